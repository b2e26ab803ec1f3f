"""Packing published layouts and reading them back, resuming after kill -9, and malformed files."""

import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import tarfile
import time
from dataclasses import replace
from pathlib import Path

import fsspec
import pytest
from PIL import Image

from pixel_quorum.data.packers import derive_key
from pixel_quorum.data.packers.celeba import CelebA
from pixel_quorum.data.packers.cub import Cub
from pixel_quorum.data.packers.imagenet import ImageNet
from pixel_quorum.data.packers.vggface2 import VggFace2
from pixel_quorum.data.packing import plan_packing
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.tar import tar_index as indexing
from pixel_quorum.errors import UsageError
from tests.support import layouts
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))


def run_pack(images: Path, out: Path | str, *overrides: str) -> dict:
    """Pack a folder with `pixel_quorum.jobs.pack`, and return the manifest."""
    run_job_inline("pack", f"images={images}", f"out={out}", *overrides)
    with fsspec.open(f"{out}/manifest.json") as file:
        return json.load(file)


def read_samples(out: Path | str, split: str | None = None) -> dict[str, tuple]:
    """Return the image bytes, the label and the JSON record of each sample, by key."""
    data = Shards(name="x", shards=str(out), split=split)
    samples = [data.read(ref, ("json",)) for ref in data.index()]
    return {s.key: (s.encoded, s.label, json.loads(s.members["json"])) for s in samples}


def get_class_counts(manifest: dict) -> dict:
    return {split: summary["classes"] for split, summary in manifest["splits"].items()}


def test_cub_is_packed_with_labels_splits_and_boxes(tmp_path):
    root = layouts.write_cub(tmp_path / "CUB_200_2011")
    manifest = run_pack(root, tmp_path / "out", "dataset=cub", "samples_per_shard=2")
    assert get_class_counts(manifest) == {s: {"0": 1, "1": 1, "2": 1} for s in ("test", "train")}
    assert [s["name"] for s in manifest["shards"]] == [
        f"cub-{s}-00000{i}.tar" for s in ("test", "train") for i in (0, 1)
    ]
    samples = read_samples(tmp_path / "out", "test")
    key = "002.Laysan_Albatross/Laysan_Albatross_0001_1"
    encoded, label, record = samples[key]
    assert len(samples) == 3 and label == 1
    assert encoded == (root / "images" / f"{key}.jpg").read_bytes()
    assert record == {
        "boxes": [[4.0, 2.0, 24.5, 12.0]],
        "class_name": "Laysan Albatross",
        "label": 1,
        "split": "test",
    }
    names = Shards(name="x", shards="x", class_names=f"{tmp_path}/out/classnames.txt").names()
    assert names == ["Black footed Albatross", "Laysan Albatross", "Sooty Albatross"]
    assert set(read_samples(tmp_path / "out")) == set(samples) | set(
        read_samples(tmp_path / "out", "train")
    )


def test_packed_boxes_are_rasterised_at_their_coordinates(tmp_path):
    from pixel_quorum.inference.players.bounding_boxes import rasterise_boxes, read_labelled_boxes

    run_pack(layouts.write_cub(tmp_path / "CUB"), tmp_path / "out", "dataset=cub")
    data = Shards(name="x", shards=f"{tmp_path}/out", split="train")
    sample = data.read(next(data.index()), ("json",))
    size = {"input_size": (3, 40, 48), "crop_pct": 1.0, "interpolation": "bilinear"}
    mask_HW = rasterise_boxes(
        [box.corners for box in read_labelled_boxes(sample)],
        "xyxy",
        sample,
        size | {"crop_mode": "squash"},
    )
    rows, columns = mask_HW.nonzero().T
    assert (int(columns.min()), int(rows.min())) == (1, 2)
    assert (int(columns.max()) + 1, int(rows.max()) + 1) == (22, 12)  # 21.5 is rounded


@pytest.mark.parametrize("separator", [" ", ",", ", ", "; ", " , "])
@pytest.mark.parametrize("first_id", [0, 1])
def test_a_copy_of_cub_may_have_other_ids_and_separators_and_no_boxes(
    tmp_path, separator, first_id
):
    columns = {
        "classes.txt": ["Sooty_Albatross", "St._Lucia_Oriole"],
        "images.txt": ["oriole/0.jpg", "albatross/0.jpg"],
        "image_class_labels.txt": [first_id + 1, first_id],
        "train_test_split.txt": [1, 0],
    }
    for name, values in columns.items():
        lines = [f"{key}{separator}{value}\n" for key, value in enumerate(values, first_id)]
        (tmp_path / name).write_text("".join(lines))
    reader = Cub(root=str(tmp_path))
    assert reader.class_names() == ["Sooty Albatross", "St. Lucia Oriole"]
    assert [(entry.key, entry.label, entry.split, entry.boxes) for entry in reader.entries()] == [
        ("oriole/0", 1, "train", ()),
        ("albatross/0", 0, "test", ()),
    ]


def test_missing_images_are_skipped_on_request_unless_all_are_missing(tmp_path, capsys):
    root = layouts.write_celeba(tmp_path / "celeba")
    first, *others = sorted((root / "Img/img_align_celeba").iterdir())
    first.unlink()
    run_pack(root, tmp_path / "out", "dataset=celeba", "skip_missing=true")
    labels = {key: label for key, (_, label, _) in read_samples(tmp_path / "out").items()}
    assert labels == {"000002": 2936, "000003": 2879}
    assert f"listed but do not exist:\n  {first}\n" in capsys.readouterr().out
    for image in others:
        image.unlink()
    with pytest.raises(UsageError, match=r"3 images are missing\. Restore .* paths\.$"):
        run_pack(root, tmp_path / "none", "dataset=celeba", "skip_missing=true")


def test_the_copy_of_celeba_from_kaggle_is_packed_by_an_attribute(tmp_path):
    files = {f"img_align_celeba/img_align_celeba/{i}.jpg": layouts.make_jpeg(i) for i in (1, 2)}
    files["list_attr_celeba.csv"] = "image_id,Bald,Smiling\r\n1.jpg,1,-1\r\n2.jpg,-1,1\r\n"
    files["list_eval_partition.csv"] = "image_id,partition\r\n1.jpg,0\r\n2.jpg,2\r\n"
    root = layouts.write_files(tmp_path / "celeba", files)
    manifest = run_pack(root, tmp_path / "out", "dataset=celeba", "source.target=Smiling")
    assert get_class_counts(manifest) == {"train": {"0": 1}, "test": {"1": 1}}
    with pytest.raises(UsageError, match=r"identity_CelebA\.txt.*source\.target=Smiling"):
        run_pack(root, tmp_path / "people", "dataset=celeba")


def test_an_unfinished_download_is_refused_although_it_has_its_index(tmp_path):
    files = {f"__{i}.jpg": layouts.make_jpeg(i) for i in range(30)}
    root = layouts.write_files(tmp_path / "photos", files)
    run_pack(root, tmp_path / "out", "dataset.name=x", "source=folder")
    (tar,) = (tmp_path / "out").glob("*.tar")
    tar.write_bytes(tar.read_bytes()[:8192].ljust(tar.stat().st_size, b"\0"))
    os.utime(tar, (1, 1))
    with pytest.raises(UsageError, match="unfinished download"):
        list(Shards(name="x", shards=str(tar)).index())


def test_celeba_is_labelled_by_identity_or_by_attribute(tmp_path):
    root = layouts.write_celeba(tmp_path / "celeba")
    manifest = run_pack(root, tmp_path / "out", "dataset=celeba")
    assert get_class_counts(manifest) == {
        "train": {"2879": 1},
        "validation": {"2936": 1},
        "test": {"2879": 1},
    }
    samples = read_samples(tmp_path / "out")
    assert samples["000002"] == (
        (root / "Img/img_align_celeba/000002.jpg").read_bytes(),
        2936,
        {
            "attributes": {"Smiling": -1, "Young": -1},
            "class_name": "2937",
            "identity": "2937",
            "label": 2936,
            "split": "validation",
        },
    )
    options = ("dataset=celeba", "source.target=Young", "source.images=img_celeba")
    run_pack(root, tmp_path / "young", *options, "source.boxes=list_bbox_celeba.txt")
    samples = read_samples(tmp_path / "young")
    assert [label for _, label, _ in samples.values()] == [1, 0, 0]
    assert samples["000003"][2]["boxes"] == [[9, 7, 29, 37]]
    assert (tmp_path / "young/classnames.txt").read_text() == "not Young\nYoung\n"
    with pytest.raises(UsageError, match=r"source.target=Young2: Use identity or one of Smiling"):
        run_pack(root, tmp_path / "x", "dataset=celeba", "source.target=Young2")
    with pytest.raises(UsageError, match="boxes refer to the unaligned images"):
        run_pack(root, tmp_path / "x", "dataset=celeba", "source.boxes=list_bbox_celeba.txt")


def test_vggface2_training_identities_get_the_first_labels(tmp_path):
    root = layouts.write_vggface2(tmp_path / "vgg")
    boxes = "source.boxes=[bb_landmark/loose_bb_test.csv]"
    manifest = run_pack(root, tmp_path / "out", "dataset=vggface2", boxes)
    assert get_class_counts(manifest) == {"test": {"2": 1}, "train": {"0": 2, "1": 1}}
    assert manifest["splits"]["test"]["boxes"] == 1 and not manifest["splits"]["train"]["boxes"]
    encoded, label, record = read_samples(tmp_path / "out", "test")["n000001/0001_01"]
    assert (encoded, label) == ((root / "test/n000001/0001_01.jpg").read_bytes(), 2)
    assert record["boxes"] == [[5, 6, 25, 27]] and record["identity"] == "n000001"
    assert record["attributes"] == {"name": "14th Dalai Lama", "gender": "m"}
    names = (tmp_path / "out/classnames.txt").read_text().splitlines()
    assert names == ["A Fine Frenzy", "A. A. Gill", "14th Dalai Lama"]


def test_annotations_saved_by_a_spreadsheet_give_the_same_entries(tmp_path):
    """The files get semicolons, empty columns, decimal commas, UTF-16 and doubled quotes."""

    def read_entries(reader):
        return reader.class_names(), [replace(e, image="", origin="") for e in reader.entries()]

    def save_as_spreadsheet(path, separator=r"[ ,]+"):
        text = re.sub(r"\.([05])\b", r",\1", re.sub(separator, ";", path.read_text().strip()))
        path.write_text(text.replace("\n", ";;\n") + "\n;;;\n", encoding="utf-16")

    roots = {name: getattr(layouts, f"write_{name}")(tmp_path / name) for name in READERS}
    boxes = ["bb_landmark/loose_bb_test.csv"]
    readers = [
        Cub(root=str(roots["cub"])),
        CelebA(root=str(roots["celeba"]), images="img_celeba", boxes="list_bbox_celeba.txt"),
        VggFace2(root=str(roots["vggface2"]), boxes=boxes),
    ]
    readers += [
        ImageNet(root=str(roots["imagenet"]), truth=truth, synsets="ids.txt")
        for truth in ("wnids.txt", "ILSVRC2012_validation_ground_truth.txt")
    ]
    before = [read_entries(reader) for reader in readers]
    for name in ("cub", "celeba", "imagenet"):
        for path in roots[name].rglob("*.txt"):
            save_as_spreadsheet(path)
    people = roots["vggface2"] / "identity_meta.csv"
    people.write_text(re.sub(r' "(.*?)"', r'" ""\1"""', people.read_text()), encoding="utf-8-sig")
    (roots["vggface2"] / boxes[0]).write_text("n000001\\0001_01.jpg;5,0;6;20;21\r\n")
    assert [read_entries(reader) for reader in readers] == before
    (roots["vggface2"] / boxes[0]).write_text("NAME_ID,X,Y,W,H\n0001_01,5,6,20,21\n")
    with pytest.raises(
        UsageError, match=r"No box belongs to an image .* first listed image is '0001_01'"
    ):
        read_entries(readers[2])


TRUTH = "source.truth=ILSVRC2012_validation_ground_truth.txt"


@pytest.mark.parametrize(
    "options",
    [
        (TRUTH, "source.synsets=meta.mat"),
        (TRUTH, "source.synsets=ids.txt"),
        ("source.truth=wnids.txt",),
        ("source.truth=LOC_val_solution.csv",),
    ],
)
def test_imagenet_validation_images_get_the_index_of_their_class(tmp_path, options):
    root = layouts.write_imagenet(tmp_path / "imagenet")
    run_pack(root, tmp_path / "out", "dataset=imagenet", *options)
    samples = read_samples(tmp_path / "out", "validation")
    assert [label for _, label, _ in samples.values()] == [0, 2, 1, 0]
    encoded, _, record = samples["ILSVRC2012_val_00000002"]
    assert encoded == (root / "val/ILSVRC2012_val_00000002.JPEG").read_bytes()
    assert (record["synset"], record["class_name"]) == ("n01484850", "great white shark")
    assert record.get("boxes") == ([[1, 2, 30, 20], [3, 4, 9, 9]] if "LOC" in options[0] else None)


def test_imagenet_training_images_are_labelled_by_their_folders(tmp_path):
    root = layouts.write_imagenet(tmp_path / "imagenet")
    os.rename(root / "train", root / "both")
    options = ("dataset=imagenet", "source.train=both", "source.val=null")
    assert get_class_counts(run_pack(root, tmp_path / "out", *options)) == {
        "train": {"0": 2, "1": 2, "2": 2}
    }
    assert "n01443537/n01443537_18" in read_samples(tmp_path / "out", "train")
    (root / "few.txt").write_text("n01484850 shark, fish\nn01440764 tench\nn01443537 goldfish\n")
    run_pack(root, tmp_path / "few", *options, "source.classes=few.txt")
    labels = {key[:9]: label for key, (_, label, _) in read_samples(tmp_path / "few").items()}
    assert labels == {"n01440764": 1, "n01443537": 2, "n01484850": 0}
    with pytest.raises(UsageError, match=r"source.synsets is not set, .*meta.mat"):
        run_pack(root, tmp_path / "x", "dataset=imagenet", TRUTH)
    with pytest.raises(UsageError, match=r"source.truth: .* has no class directories"):
        run_pack(root, tmp_path / "x", "dataset=imagenet")


def test_plain_folders_class_folders_and_csv_lists_are_packed(tmp_path):
    flat = layouts.write_pets(tmp_path / "flat")
    (flat / "cat/again").symlink_to(flat)  # This link forms a loop.
    manifest = run_pack(flat, tmp_path / "out", "dataset.name=flat")
    assert (
        get_class_counts(manifest) == {"": {}}
        and manifest["shards"][0]["name"] == "flat-000000.tar"
    )
    assert [(k, label) for k, (_, label, _) in read_samples(tmp_path / "out").items()] == [
        ("cat/1", None),
        ("cat/more/2", None),
        ("dog/1", None),
    ]
    split = layouts.write_pets(tmp_path / "split", ("train", "val"))
    options = ("source=image_folder", "source.splits=[train,val]")
    assert get_class_counts(run_pack(split, tmp_path / "pets", *options)) == {
        s: {"0": 2, "1": 1} for s in ("train", "val")
    }
    assert read_samples(tmp_path / "pets", "val")["val/dog/1"][1] == 1
    rows = "path,label,split,left,top,right,bottom,age\ncat/1.jpg,cat,a,1,2,3,4,7\n"
    (flat / "images.csv").write_text(rows + 'dog/1.jpeg,"dog",b,,,,,\n')
    run_pack(flat, tmp_path / "csv", "source=csv")
    samples = read_samples(tmp_path / "csv")
    annotations = {
        k: (n, record.get("boxes"), record.get("attributes"))
        for k, (_, n, record) in samples.items()
    }
    assert annotations == {"cat/1": (0, [[1, 2, 3, 4]], {"age": "7"}), "dog/1": (1, None, None)}


READERS = {"cub": Cub, "celeba": CelebA, "vggface2": VggFace2, "imagenet": ImageNet}


@pytest.mark.parametrize(
    ("layout", "file", "line", "bad", "expected"),
    [
        ("cub", "images.txt", 2, "2", "<image id> <path below images>"),
        ("cub", "image_class_labels.txt", 3, "3 1_0", "<image id> <class id>"),
        ("cub", "image_class_labels.txt", 3, "3 4", "a class id from 1 to 3"),
        ("cub", "train_test_split.txt", 1, "1 2", "1 for train, 0 for test"),
        ("cub", "bounding_boxes.txt", 4, "4 1.0 2.0 nan 3.0", "<image id> <x> <y> <width>"),
        ("cub", "images.txt", 2, "1 x.jpg", "It is also on line 1."),
        ("celeba", "Anno/identity_CelebA.txt", 2, "000002.jpg x", "number of the person"),
        ("celeba", "Anno/list_attr_celeba.txt", 4, "000002.jpg -1 0", "-1 or 1 for each of the 2"),
        ("celeba", "Anno/list_attr_celeba.txt", 1, "4", "number of images (3 lines follow)"),
        ("celeba", "Eval/list_eval_partition.txt", 1, "000001.jpg 3", "<image> <0, 1 or 2>"),
        ("vggface2", "identity_meta.csv", 3, "n000002, x, 1, 2, f", "1 train, 0 test"),
        ("imagenet", "ILSVRC2012_validation_ground_truth.txt", 2, "4", "from 1 to 3"),
        ("imagenet", "LOC_val_solution.csv", 3, "a,n01440764 1 2 3", "once per box"),
    ],
)
def test_a_malformed_line_is_reported_with_file_and_line_number(
    tmp_path, layout, file, line, bad, expected
):
    root = getattr(layouts, f"write_{layout}")(tmp_path / "tree")
    reader = READERS[layout]
    lines = (root / file).read_text().splitlines()
    lines[line - 1] = bad
    (root / file).write_text("\n".join(lines) + "\n")
    options = {"truth": file, "synsets": "meta.mat"} if layout == "imagenet" else {}
    with pytest.raises(UsageError) as caught:
        plan_packing(reader(root=str(root), **options), name="x")
    message = str(caught.value)
    assert (
        message.startswith(f"{root / file}:{line}: Expected ") and f"but found {bad!r}." in message
    )
    assert expected in message and "\n" not in message


def test_missing_and_conflicting_files_are_named(tmp_path):
    root = layouts.write_cub(tmp_path / "cub")
    image = root / "images/002.Laysan_Albatross/Laysan_Albatross_0000_0.jpg"
    content = image.read_bytes()
    image.unlink()
    with pytest.raises(UsageError) as caught:
        run_pack(root, tmp_path / "out", "dataset=cub")
    assert str(caught.value) == (
        f"{image} does not exist, although {root}/images.txt:3 lists it. "
        "Restore the files or correct the paths. To pack only the images that exist, set "
        "skip_missing=true."
    )
    image.write_bytes(content)
    lines = (root / "bounding_boxes.txt").read_text().splitlines()
    (root / "bounding_boxes.txt").write_text("\n".join(lines[:-1]))
    with pytest.raises(
        UsageError, match=r"bounding_boxes.txt: There is no line for '6', which .*:6 refers to"
    ):
        run_pack(root, tmp_path / "out", "dataset=cub")
    (root / "train_test_split.txt").unlink()
    with pytest.raises(UsageError, match=r"train_test_split.txt: No such file"):
        run_pack(root, tmp_path / "out", "dataset=cub")
    flat = layouts.write_files(tmp_path / "flat", {"a.jpg": b"1", "a.png": b"2"})
    with pytest.raises(UsageError, match=r"a.png: The key 'a' is also the key of .*a.jpg'"):
        run_pack(flat, tmp_path / "out")
    with pytest.raises(UsageError, match=r"images: .*/nowhere is not a directory"):
        run_pack(tmp_path / "nowhere", tmp_path / "out")
    os.rename(flat / "a.png", flat / "b.png")
    layouts.write_files(tmp_path / "out", {"other.tar": b""})
    with pytest.raises(UsageError, match=r"other.tar is not part of this packing"):
        run_pack(flat, tmp_path / "out")


def test_skipped_and_unreadable_files_are_counted_and_named(tmp_path, capsys):
    photo = layouts.make_jpeg(1)
    names = ("a.JFIF", "cat.0.jpg", "cat.1.jpg", "Thumbs.db", "clip.mov", "._a.jpg", ".cache/b.jpg")
    files = dict.fromkeys((*names, "__MACOSX/a.jpg"), photo)
    root = layouts.write_files(
        tmp_path / "in", files | {"empty.gif": b"", "web.png": b"<!DOCTYPE html>"}
    )
    for _ in range(2):  # A repeated packing reports the same files.
        manifest = run_pack(root, tmp_path / "out")
        output = capsys.readouterr().out
        assert manifest["samples"] == 4 and "4 packed" in output and "duplicates" not in output
        assert "left out: .cache/: " in output and "left out: clip.mov: not an image" in output
        assert "1 files were packed but cannot be read:" in output
        assert "left out: empty.gif: The file is empty" in output
        assert f"{root}/web.png: The file is not an image" in output
    assert {"a", "cat_0", "cat_1"} < set(read_samples(tmp_path / "out"))
    split = layouts.write_files(tmp_path / "classes", {"__MACOSX/x.jpg": photo, "dog/a.jpg": photo})
    assert get_class_counts(run_pack(split, tmp_path / "dogs", "source=image_folder")) == {
        "": {"0": 1}
    }


def test_keys_are_paths_without_dots():
    assert derive_key("001.Black/a.b.JPG") == "001.Black/a_b"


def test_packing_is_reproducible_and_writes_valid_checksums_and_indexes(tmp_path, monkeypatch):
    root = layouts.write_cub(tmp_path / "cub")
    manifest = run_pack(root, tmp_path / "out", "dataset=cub")
    again = run_pack(root, tmp_path / "again", "dataset=cub", "workers=1")
    assert manifest == again
    for shard in manifest["shards"]:
        content = (tmp_path / "out" / shard["name"]).read_bytes()
        assert hashlib.sha256(content).hexdigest() == shard["sha256"]
        assert content == (tmp_path / "again" / shard["name"]).read_bytes()
        with tarfile.open(tmp_path / "out" / shard["name"]) as tar:
            members = tar.getmembers()
        (key,) = {m.name.rpartition(".")[0] for m in members[:3]}
        assert [m.name for m in members[:3]] == [f"{key}.{e}" for e in ("jpg", "cls", "json")]
        assert {(m.mtime, m.uid, m.uname, m.mode) for m in members} == {(0, 0, "", 0o644)}
    scans = []
    scan_tar = indexing.scan_tar
    monkeypatch.setattr(
        indexing, "scan_tar", lambda url, f, **kw: scans.append(url) or scan_tar(url, f, **kw)
    )
    samples = read_samples(tmp_path / "out")
    assert len(samples) == 6 and not scans
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    os.utime(tmp_path / "out/cub-test-000000.tar", ns=(2**62, 2**62))  # newer than its index
    assert read_samples(tmp_path / "out") == samples and len(scans) == 1


def test_only_changed_shards_are_packed_again(tmp_path):
    root = layouts.write_cub(tmp_path / "cub")
    options = ("dataset=cub", "samples_per_shard=1")
    before = run_pack(root, tmp_path / "out", *options)

    def read_inodes():
        return {p.name: p.stat().st_ino for p in (tmp_path / "out").glob("*.tar")}

    first = read_inodes()
    assert run_pack(root, tmp_path / "out", *options) == before and read_inodes() == first
    image = root / "images/001.Black_footed_Albatross/Black_footed_Albatross_0000_0.jpg"
    image.write_bytes(image.read_bytes()[::-1])  # The size stays the same.
    (tmp_path / "out/cub-test-000001.tar").write_bytes(b"cut")
    run_pack(root, tmp_path / "out", *options)
    changed = {name for name, inode in read_inodes().items() if first[name] != inode}
    assert changed == {"cub-test-000001.tar", "cub-train-000000.tar"}
    key = derive_key(f"{image.parent.name}/{image.name}")
    assert read_samples(tmp_path / "out")[key][0] == image.read_bytes()


@pytest.mark.slow
def test_packing_resumes_after_a_kill_and_keeps_finished_tars(tmp_path):
    root = layouts.write_files(
        tmp_path / "flat", {f"{i:03}.jpg": layouts.make_jpeg(i) for i in range(300)}
    )
    undisturbed = run_pack(root, tmp_path / "undisturbed", "samples_per_shard=2")
    out = tmp_path / "out"
    arguments = [f"images={root}", f"out={out}", "samples_per_shard=2", "workers=2"]
    process = subprocess.Popen(
        [sys.executable, "-m", "pixel_quorum.jobs.pack", *arguments],
        cwd=ROOT,
        stderr=subprocess.DEVNULL,
    )
    deadline = time.monotonic() + 120
    while len(list(out.glob("*.index"))) < 5 and time.monotonic() < deadline:
        assert process.poll() is None
        time.sleep(0.001)
    process.send_signal(signal.SIGKILL)
    process.wait()
    finished_inodes = {p.name: p.stat().st_ino for p in out.glob("*.tar")}
    assert 5 <= len(finished_inodes) < 150 and not (out / "manifest.json").exists()
    layouts.write_files(out, {f".folder-000149.tar.{'0' * 32}": b"half a tar"})
    assert run_pack(root, out, "samples_per_shard=2") == undisturbed
    kept = {p.name for p in out.glob("*.tar") if finished_inodes.get(p.name) == p.stat().st_ino}
    assert len(kept) >= len(finished_inodes) - 2  # Tars without an index are written again.
    tars = [shard["name"] for shard in undisturbed["shards"]]
    other_files = [*(f"{name}.index" for name in tars), "manifest.json", "classnames.txt"]
    assert {p.name for p in out.iterdir()} == {*tars, *other_files, ".pixel-quorum"}
    for shard in undisturbed["shards"]:
        content = (out / shard["name"]).read_bytes()
        assert hashlib.sha256(content).hexdigest() == shard["sha256"]


def test_packing_supports_remote_stores_and_the_webdataset_reader(tmp_path):
    root = layouts.write_pets(tmp_path / "pets")
    out = f"memory://packed/{tmp_path.name}"
    manifest = run_pack(root, out, "source=image_folder", "dataset.name=pets")
    assert run_pack(root, out, "source=image_folder", "dataset.name=pets") == manifest
    samples = read_samples(out)
    assert {k: label for k, (_, label, _) in samples.items()} == {
        "cat/1": 0,
        "cat/more/2": 0,
        "dog/1": 1,
    }
    webdataset = pytest.importorskip("webdataset")
    run_pack(root, tmp_path / "out", "source=image_folder", "dataset.name=pets")
    records = list(webdataset.WebDataset(f"{tmp_path}/out/pets-000000.tar", shardshuffle=False))
    assert [(s["__key__"], s["cls"]) for s in records] == [
        ("cat/1", b"0"),
        ("cat/more/2", b"0"),
        ("dog/1", b"1"),
    ]
    assert records[0]["jpg"] == (root / "cat/1.jpg").read_bytes()


def test_split_folders_are_not_packed_as_classes(tmp_path):
    split = layouts.write_pets(tmp_path / "split", ("train", "val"))
    assert list(get_class_counts(run_pack(split, tmp_path / "pets", "source=image_folder"))) == [
        "train",
        "val",
    ]


def test_the_boxes_of_the_dataset_setting_are_packed(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("cat/1", "cat/2", "dog/1"):
        Path("pets", name).parent.mkdir(parents=True, exist_ok=True)
        Image.new("RGB", (40, 30)).save(f"pets/{name}.png")
    lines = [
        "path,x,y,width,height",
        "cat/1.png,1,2,10,20",
        "dog/1.png,5,6,7,8",
        "dog/1.png,0,0,4,4",
    ]
    Path("boxes.csv").write_text("\n".join(lines))
    settings = (
        "images=pets",
        "dataset.name=pets",
        "source=image_folder",
        "dataset.boxes=boxes.csv",
    )
    assert run_job_inline("pack", *settings) == 0
    assert "2 with boxes" in capsys.readouterr().out
    data = Shards(name="pets", shards="data/pets")
    samples = [data.read(ref, ["json"]) for ref in data.index()]
    assert [(x.label, json.loads(x.members["json"])["boxes"]) for x in samples] == [
        (0, [[1, 2, 11, 22]]),
        (0, []),
        (1, [[5, 6, 12, 14], [0, 0, 4, 4]]),
    ]
