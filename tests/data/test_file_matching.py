"""An image gets its own stored file, or none, and an ambiguous match is refused."""

import io
import tarfile
from pathlib import Path

import fsspec
import numpy as np
import pytest
import torch

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.file_matching import FileMatcher
from pixel_quorum.data.keyed_files import KeyedFiles
from pixel_quorum.data.map_folders import MapFolder
from pixel_quorum.data.mask_files import MaskFolder
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.files import encode, write_tar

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
        build_matcher(images, files, limit=limit, seed=None).check()


@pytest.mark.parametrize("stem", ["all", "memory://stacks/all"])
def test_one_file_needs_the_keys_of_the_images(stem):
    with fsspec.open(f"{stem}.npz", "wb") as named, fsspec.open(f"{stem}.npy", "wb") as stack:
        np.savez(named, **{"cat/1": [1], "dog/1.png": [2]})
        np.save(stack, [[1], [2]])
    matcher = build_matcher(NAMESAKES, "", f"{stem}.npz")
    assert np.load(io.BytesIO(matcher.read("a.tar", "dog/1"))) == [2]
    with pytest.raises(UsageError, match="for each image"):
        KeyedFiles("path", f"{stem}.npy", "npy").check()


def read_maps(folder_type, images, files):
    write_paths("images", images)
    write_paths("maps", files)
    data, folder = Shards(name="images", shards="images"), folder_type("folder", "maps")
    folder.check_matches(data)
    return b" ".join(
        content for ref in data.index() for content in folder.read(data.read(ref)).values()
    ).decode()


@pytest.mark.parametrize(
    ("folder_type", "images", "files"),
    [
        (MapFolder, NUMBERED, "a/0.npz b/0.png"),
        (MapFolder, NUMBERED, "a.tar/0.npz b.tar/0.npz"),
        (MapFolder, NAMESAKES, "val/cat/1.png val/dog/1.png.npz"),
        (MaskFolder, NUMBERED, "a/0_mask.png a/0_mask_2.png b/0.jpg"),
        (MaskFolder, NUMBERED, "a.tar/0.mask.png b.tar/0.mask.png"),
        (MaskFolder, "a.tar/1.png a.tar/cat/2.png", "val/1.png val/cat/2.png"),
    ],
)
def test_each_image_gets_its_own_maps(folder_type, images, files):
    assert read_maps(folder_type, images, files) == files


@pytest.mark.parametrize(
    ("folder_type", "images", "files"),
    [
        (MapFolder, NUMBERED, "0.npz"),
        (MapFolder, NAMESAKES, "1.png"),
        (MaskFolder, NUMBERED, "0.png"),
        (MaskFolder, NUMBERED, "0_mask.jpg"),
        (MaskFolder, NAMESAKES, "1_segmentation.png"),
        (MaskFolder, "a.tar/x.png a.tar/x_1.png", "x_1.png"),
    ],
)
def test_a_map_that_fits_two_images_is_refused(folder_type, images, files):
    with pytest.raises(UsageError, match=f"folder: The file {files} in maps fits both"):
        read_maps(folder_type, images, files)


def test_maps_behind_a_link_are_found_and_checked():
    write_paths("elsewhere", "1.png")
    Path("maps").mkdir()
    Path("maps/cat").symlink_to(Path("elsewhere").absolute())
    assert read_maps(MapFolder, "a.tar/cat/1.png", "") == "1.png"
    with pytest.raises(UsageError, match="fits both"):
        read_maps(MapFolder, "b.tar/cat/1.png", "")


@pytest.mark.thorough
def test_a_run_divides_no_image_by_the_label_map_of_another_shard():
    torch.save(pets.network(0).state_dict(), "pets.pth")
    image = pets.draw_pet("dog", np.random.default_rng(0))[0]
    for shard, n_regions in (("a", 2), ("b", 4)):
        write_tar(Path(f"{shard}.tar"), {"0.png": encode(image, "PNG")})
        Path("maps", shard).mkdir(parents=True)
        np.savez(f"maps/{shard}/0.npz", regions=np.indices(image.size)[0] % n_regions)
    command = (
        *("run", "report=false", "dataset=*.tar", "model.weights=pets.pth", "out=run"),
        *(setting for setting in pets.SETTINGS if not setting.startswith("players")),
        *STATEMENTS,
        *("methods=[random_0]", "players=label_maps", "players.member=null"),
    )
    with pytest.raises(UsageError, match=r"fits both '0' of a\.tar and '0' of b\.tar"):
        run_job_inline(*command, "players.folder=maps/a")
    assert run_job_inline(*command, "players.folder=maps") == 0
    rows = RunDir("run", CURVES).read(["shard", "n_players"]).to_pylist()
    assert {row["shard"]: row["n_players"] for row in rows} == {"a.tar": 2, "b.tar": 4}
