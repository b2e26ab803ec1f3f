"""An image gets its own stored file, or none, and an ambiguous match is refused."""

import io
import tarfile
from pathlib import Path

import fsspec
import numpy as np
import pytest

from pipeline.data.file_matching import FileMatcher
from pipeline.data.keyed_files import KeyedFiles
from pipeline.data.shards import Shards
from pipeline.errors import UsageError

NUMBERED = "a.tar/0.png b.tar/0.png"
NAMESAKES = "a.tar/cat/1.png a.tar/dog/1.png"


@pytest.fixture(autouse=True)
def work_in_tmp_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write_paths(root, paths):
    """Write files that hold their own path. A folder that ends in .tar becomes a tar."""
    for path in paths.split():
        tar_name, is_tar, name = path.partition(".tar/")
        file = Path(root, f"{tar_name}.tar" if is_tar else path)
        file.parent.mkdir(parents=True, exist_ok=True)
        if not is_tar:
            file.write_text(path)
            continue
        with tarfile.open(file, "a") as tar:
            member = tarfile.TarInfo(name)
            member.size = len(path)
            tar.addfile(member, io.BytesIO(path.encode()))


def build_matcher(images, files, location="maps", **selection):
    write_paths("images", images)
    write_paths("maps", files)
    data = Shards(name="images", shards="images", **selection)
    return FileMatcher(KeyedFiles("path", location, "npy"), data)


@pytest.mark.parametrize(
    ("images", "files"),
    [
        (NUMBERED, "a.tar/0.npy b.tar/0.npy"),
        (NUMBERED, "a.tar/0.png.npy b.tar/0.png.npy"),
        (NUMBERED, "a/0.npy b/0.npy"),
        (NUMBERED, "a.tar/0.npy"),
        (NUMBERED, "a/0.npy"),
        ("a.tar/0.png b.tar/1.png", "a.tar/0.npy a.tar/1.npy"),
        (
            "a.tar/cat/cat_0.png a.tar/cat/x.png a.tar/dog/y.png",
            "cat/cat.0.npy cat/x.PNG.npy y.npy",
        ),
        ("a.tar/x_A.png a.tar/x_B.png", "m.tar/x.A.npy m.tar/x.B.npy"),
        ("a.tar/1.png a.tar/cat/1.png", "1.png.npy"),
        (NAMESAKES, "val/cat/1.npy val/dog/1.npy"),
        (NAMESAKES, "cat/1.npy"),
    ],
)
def test_the_first_images_get_these_files_and_the_rest_get_none(images, files):
    matcher = build_matcher(images, files)
    names = [image.removesuffix(".png").split("/", 1) for image in images.split()]
    n_files = len(files.split())
    assert f"for {n_files} of {len(names)} images" in matcher.check()
    assert [matcher.read(*name).decode() for name in names[:n_files]] == files.split()
    for name in names[n_files:]:
        with pytest.raises(ValueError, match="has no file"):
            matcher.read(*name)


def test_a_subfolder_with_another_set_fills_no_gap():
    summary = build_matcher(NAMESAKES, "cat/1.npy old/dog/1.npy").check()
    assert summary == "maps has a file for 1 of 2 images: 1 by key (cat/1.npy for cat/1)."


@pytest.mark.parametrize("limit", [None, 1])
@pytest.mark.parametrize(
    ("images", "files", "remedy"),
    [
        (NUMBERED, "0.npy", "with the shard's name"),
        (NUMBERED, "all.tar/0.npy", "with the shard's name"),
        (NUMBERED, "x.tar/0.npy y.tar/0.npy", "the name of the shard"),
        (NAMESAKES, "1.npy", "as cat/1.npy"),
        (NAMESAKES, "train/cat/1.npy val/cat/1.npy", "narrow the path"),
        (NAMESAKES, "cat/1.npz", "It holds cat/1.npz.* extension"),
    ],
)
def test_an_unclear_match_is_refused_whichever_images_are_selected(images, files, remedy, limit):
    with pytest.raises(UsageError, match=remedy):
        build_matcher(images, files, limit=limit).check()


@pytest.mark.parametrize("stem", ["all", "memory://stacks/all"])
def test_one_file_needs_the_keys_of_the_images(stem):
    with fsspec.open(f"{stem}.npz", "wb") as named, fsspec.open(f"{stem}.npy", "wb") as stack:
        np.savez(named, **{"cat/1": [1], "dog/1.png": [2]})
        np.save(stack, [[1], [2]])
    matcher = build_matcher(NAMESAKES, "", f"{stem}.npz")
    assert np.load(io.BytesIO(matcher.read("a.tar", "dog/1"))) == [2]
    with pytest.raises(UsageError, match="for each image"):
        KeyedFiles("path", f"{stem}.npy", "npy").check()
