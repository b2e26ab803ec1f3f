"""Labels in file names and in unnamed lists, and advice that leads to them."""

import json
from pathlib import Path

import pytest
from PIL import Image

from pixel_quorum.data.shards import Shards
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from tests.support.files import encode, write_tar

IMAGE = encode(Image.new("RGB", (64, 64)))


def write_images(root: Path, names: list[str]) -> None:
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(IMAGE)


def read_classes(data: Shards) -> list[str | None]:
    names = data.names() or []
    samples = map(data.read, data.index())
    return [None if sample.label is None else names[sample.label] for sample in samples]


def test_classes_in_file_names_are_offered_and_read(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    names = ["Bengal_1.jpg", "Bengal_20.jpg", "cover.jpg", "shiba_inu.3.jpg", "shiba_inu_4.jpg"]
    write_images(tmp_path / "pets", names)
    summary = summarize_dataset(Images(name="x", path=str(tmp_path / "pets")))
    assert "dataset.class_in_name=true" in summary and "2 names: Bengal, shiba_inu" in summary
    folder = Images(name="x", path=str(tmp_path / "pets"), class_in_name=True)
    tar = write_tar(tmp_path / "pets.tar", dict.fromkeys(names, IMAGE))
    expected = ["Bengal", "Bengal", None, "shiba_inu", "shiba_inu"]
    assert read_classes(folder) == expected
    assert read_classes(Shards(name="x", shards=str(tar), class_in_name=True)) == expected
    assert "2 from the file names" in summarize_dataset(folder)


def test_numbered_photographs_have_no_classes_in_their_names(tmp_path):
    write_images(tmp_path, ["001.jpg", "002.jpg", "2024_01_05.jpg"])
    assert "class_in_name" not in summarize_dataset(Images(name="x", path=str(tmp_path)))
    with pytest.raises(UsageError, match="No file is named by a class"):
        Images(name="x", path=str(tmp_path), class_in_name=True).names()


def test_the_validation_list_of_tiny_imagenet_is_offered_and_read(tmp_path):
    write_images(tmp_path, ["val/images/val_0.JPEG", "val/images/val_1.JPEG"])
    write_images(tmp_path, ["train/n01443537/images/a.JPEG", "train/n02124075/images/b.JPEG"])
    file = tmp_path / "val/val_annotations.txt"
    file.write_text("val_0.JPEG\tn02124075\t0\t32\t44\t62\nval_1.JPEG\tn01443537\t5\t6\t57\t59\n")
    summary = summarize_dataset(Images(name="x", path=str(tmp_path)))
    assert "If val/val_annotations.txt has the labels, give that file" in summary
    data = Images(name="x", path=str(file))
    assert read_classes(data) == ["n02124075", "n01443537"]
    record = json.loads(data.read(next(data.index()), ["json"]).members["json"])
    assert record["boxes"] == [[0, 32, 45, 63]]


def test_numbers_after_a_class_name_are_not_part_of_the_name(tmp_path):
    write_images(tmp_path, ["a.jpg", "b.jpg"])
    (tmp_path / "list.txt").write_text("a.jpg snowy owl 1 2 30 40\nb.jpg crow 5 6 7 8\n")
    assert read_classes(Images(name="x", path=str(tmp_path / "list.txt"))) == ["snowy owl", "crow"]
