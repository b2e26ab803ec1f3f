"""Boxes mean the same in every annotation format, and reach the samples of every dataset."""

import io
import json
import shutil
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image, ImageOps

from pixel_quorum.attribution.methods import Attribution
from pixel_quorum.attribution.metrics.boxes import Boxes
from pixel_quorum.data.annotations.sources import read_box_sources
from pixel_quorum.data.packers.boxes.coordinates import BoxConvention
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.answers.box import Box
from pixel_quorum.inference.game import build_toy_game, drive_coroutine
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.bounding_boxes import read_labelled_boxes
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.annotation_files import (
    WRITERS,
    open_images,
    read_boxes,
    read_samples,
    write_coco,
    write_text,
    write_voc,
    write_yolo,
)

SIZE = (60, 40)
BOXES = {
    "a/1.png": [("cat", 0, 0, 30, 20), ("dog", 30, 20, 60, 40)],
    "b/1.png": [("dog", 7, 3, 23, 39)],
    "b/x.2.png": [("cat", 11, 13, 17, 19)],
    "b/none.png": [],
}
EXPECTED = {path[:-4].replace(".", "_"): boxes for path, boxes in BOXES.items()}
SQUASH = {
    **{"input_size": (3, 20, 20), "mean": (0, 0, 0), "std": (1, 1, 1), "crop_pct": 1.0},
    **{"interpolation": "bicubic", "crop_mode": "squash"},
}


def write_images(folder: Path, paths=tuple(BOXES), size=SIZE) -> Path:
    for path in paths:
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        Image.new("RGB", size).save(folder / path)
    return folder


def measure_energy(sample, target: int = 0, **settings) -> float:
    """The heat of the four quarters is 1, 2, 3 and 4."""
    game, _ = build_toy_game(lambda coalitions: coalitions.double().sum(1), 4)
    game = replace(
        game,
        ends=replace(game.ends, classes=(target,)),
        view=View(
            torch.zeros(3, 20, 20), SQUASH, replace(sample, class_names=["cat", "dog", "ox"])
        ),
        regions_HW=PatchGrid(grid=2).cut(20, 20),
    )
    heat = Attribution(order=[3, 2, 1, 0], evaluations=0, scores_N=torch.tensor([1.0, 2, 3, 4]))
    metric = Boxes(measure="energy", **settings)
    return drive_coroutine(metric.judge(heat, "insertion", game), lambda query: None)["value"]


@pytest.mark.parametrize("kind", WRITERS)
def test_every_format_gives_the_same_boxes_to_every_form_of_dataset(tmp_path, kind):
    images = write_images(tmp_path / "set" / "images")
    boxes = WRITERS[kind](tmp_path / "set", BOXES, SIZE)
    listed = write_text(images / "all.csv", "path\n" + "\n".join(BOXES))
    assert read_boxes(open_images(images)) == EXPECTED
    assert read_boxes(open_images(listed, boxes=boxes)) == EXPECTED
    found_from_above = read_boxes(open_images(tmp_path / "set"))
    assert found_from_above == {
        f"images/{key}": image_boxes for key, image_boxes in EXPECTED.items()
    }
    assert not any(read_boxes(open_images(images, boxes="none")).values())

    listed.unlink()
    (images / "b/x.2.png").rename(images / "b/x_2.png")
    for form in ("tar", "gztar", "zip"):
        archive = shutil.make_archive(str(tmp_path / form), form, images)
        assert read_boxes(Shards(name="x", shards=archive, boxes=str(boxes))) == EXPECTED


@pytest.mark.parametrize("kind", WRITERS)
def test_energy_counts_the_boxes_of_the_explained_class(tmp_path, kind):
    images = write_images(tmp_path / "images")
    sample = read_samples(open_images(images, boxes=WRITERS[kind](tmp_path, BOXES, SIZE)))["a/1"]
    energies = [measure_energy(sample, target) for target in range(3)]
    assert energies == pytest.approx([0.1, 0.4, float("nan")], nan_ok=True)
    assert measure_energy(sample, classes="all") == pytest.approx(0.5)
    assert measure_energy(sample, form="xywh", target=1) == pytest.approx(0.4)
    with pytest.raises(ValueError, match="No box has the explained class 2"):
        measure_energy(sample, 2, classes="target")


@pytest.mark.parametrize("kind", ["csv", "coco", "yolo"])
def test_an_annotation_file_is_a_dataset_labelled_by_its_boxes(tmp_path, kind):
    write_images(tmp_path / "images")
    data = open_images(WRITERS[kind](tmp_path, BOXES, SIZE), only_with_boxes=True)
    assert read_boxes(data) == {
        f"images/{key}": image_boxes for key, image_boxes in EXPECTED.items() if image_boxes
    }
    assert data.names() == ["cat", "dog"]
    labels = [(sample.label, *sample.other_labels) for sample in read_samples(data).values()]
    assert labels == [(0, 1), (1,), (0,)]


def test_a_flat_archive_is_labelled_by_its_boxes_like_its_folder(tmp_path):
    images = write_images(tmp_path / "images", ["1.png", "2.png"])
    boxes = write_coco(tmp_path, {"1.png": BOXES["b/1.png"], "2.png": BOXES["a/1.png"]}, SIZE)
    archive = shutil.make_archive(str(tmp_path / "flat"), "tar", images)
    for data in (open_images(images), Shards(name="x", shards=archive, boxes=str(boxes))):
        labels = {key: (s.label, *s.other_labels) for key, s in read_samples(data).items()}
        assert (data.names(), labels) == (["cat", "dog"], {"1": (1,), "2": (0, 1)})


def test_a_detector_gets_its_own_index_for_the_class_of_a_box(tmp_path):
    images = write_images(tmp_path / "images")
    sample = read_samples(open_images(images, boxes=write_coco(tmp_path, BOXES, SIZE)))["a/1"]
    model: Any = SimpleNamespace(preprocessing=SQUASH, class_names=["N/A", "dog", "ox", "cat"])
    source: Any = SimpleNamespace(sample=sample)
    box, label = Box(rank=1)._select_labelled_box(model, source)
    assert (box.tolist(), label) == ([10, 10, 20, 20], 1)
    with pytest.raises(ValueError, match="labelled 'cat', which is not the name"):
        Box(prompt="a ship.")._select_labelled_box(model, source)


def list_stamps(data) -> list[str]:
    return [index.stamp for index, _ in data.select_samples()]


def test_changed_boxes_change_the_stamp_and_only_their_own_sample(tmp_path):
    images = write_images(tmp_path / "images")
    write_yolo(tmp_path, BOXES, SIZE)
    before = open_images(images)
    stamps, samples = list_stamps(before), read_samples(before)
    assert list_stamps(open_images(images)) == stamps
    write_yolo(tmp_path, BOXES | {"b/1.png": [("dog", 8, 3, 23, 39)]}, SIZE)
    after = open_images(images)
    assert list_stamps(after) != stamps
    assert [key for key, sample in read_samples(after).items() if sample != samples[key]] == ["b/1"]


def test_voc_files_that_count_from_zero_are_recognised(tmp_path):
    write_voc(tmp_path, BOXES, SIZE, first=0)
    assert read_boxes(open_images(write_images(tmp_path / "JPEGImages"))) == EXPECTED


def test_coco_crowds_are_objects_and_empty_boxes_are_left_out(tmp_path):
    file = write_coco(tmp_path, BOXES, SIZE)
    content = json.loads(file.read_text())
    content["annotations"] += [
        {"image_id": 3, "category_id": 3, "bbox": [0, 0, 60, 40], "iscrowd": 1},
        {"image_id": "1", "category_id": 3, "bbox": [5, 5, 0, 4]},
    ]
    file.write_text(json.dumps(content), encoding="utf-16")
    crowd = {"b/none": [("cat", 0, 0, 60, 40)]}
    assert read_boxes(open_images(write_images(tmp_path / "images"))) == EXPECTED | crowd


def test_yolo_polygons_become_boxes_in_their_own_split(tmp_path):
    write_images(tmp_path, ["train/images/1.png", "valid/images/1.png"])
    write_text(tmp_path / "train/labels/1.txt", "0 0.5 0.5 1 1\n")
    write_text(tmp_path / "valid/labels/1.txt", "1 0.1 0.5 0.5 0.25 0.3 0.75\r\n\r\n")
    text = "path: /gone\ntrain: ../train/images\nval: ../valid/images\nnames: {0: yes, 1: no}"
    config = write_text(tmp_path / "data.yaml", text)
    polygon = [("no", 6, 10, 30, 30)]
    assert read_boxes(open_images(config, split="val")) == {"valid/images/1": polygon}
    assert read_boxes(open_images(tmp_path / "valid/images")) == {"1": polygon}
    assert read_boxes(open_images(tmp_path / "train", boxes=config)) == {
        "images/1": [("yes", 0, 0, 60, 40)]
    }
    write_text(tmp_path / "train/labels/1.txt", "2 0.5 0.5 1 1\n")
    with pytest.raises(UsageError, match=r"1.txt:1: Expected one of the 2 class indices"):
        read_boxes(open_images(config))


@pytest.mark.parametrize(
    "text",
    [
        "path,left,top,right,bottom\n1.png,0.5,0.25,1.0,0.5",
        "ImageID,XMin,XMax,YMin,YMax,IsGroupOf\n1,0.5,1,0.25,0.5,1",
        "image;x_center;y_center;w;h\n1.png;0,75;0,375;0,5;0,25",
        "Boxes\n\nfile,bbox_left,bbox_top,bbox_width,bbox_height\n1.png,30,10,30,10",
        "file,x,y,w,h,width,height\n1.png,45,15,30,10,60,40",
        'image_id,bbox\n1,"[0.75, 0.375, 0.5, 0.25]"',
        "file,xmin,ymin,xmax,ymax,width,height\n1.png,300,100,600,200,600,400",
    ],
)
def test_box_columns_are_recognised(tmp_path, text):
    write_images(tmp_path, ["1.png"])
    data = open_images(write_text(tmp_path / "list.csv", text))
    assert read_boxes(data) == {"1": [(None, 30, 10, 60, 20)]}


def test_a_list_of_boxes_is_paired_with_a_list_of_classes(tmp_path):
    write_images(tmp_path, ["1.png"])
    row = {"path": "1.png", "boxes": [[1, 2, 3, 4], [5, 6, 7, 8]], "labels": ["dog", "cat"]}
    data = open_images(write_text(tmp_path / "list.jsonl", json.dumps(row)), box_format="xyxy")
    assert read_boxes(data) == {"1": [("dog", 1, 2, 3, 4), ("cat", 5, 6, 7, 8)]}


def test_an_ambiguous_box_convention_requires_a_setting(tmp_path):
    images = write_images(tmp_path / "images", ["1.png"])
    file = write_text(tmp_path / "list.csv", 'path,bbox\nimages/1.png,"[2, 4, 20, 30]"')
    with pytest.raises(UsageError, match=r"box_format to xyxy .* or xywh"):
        read_boxes(open_images(images, boxes=file))
    assert len(read_samples(open_images(file))) == 1
    with pytest.raises(ValueError, match=r"box_format to xyxy .* or xywh"):
        read_boxes(open_images(file))
    assert read_boxes(open_images(file, box_format="xywh"))["images/1"] == [(None, 2, 4, 22, 34)]
    file.write_text("path,x1,y1,x2,y2\n1.png,0.1,0.1,0.5,0.5\n1.png,3,3,9,9")
    with pytest.raises(UsageError, match="some boxes seem to be fractions"):
        read_boxes(open_images(images, boxes=file))


def test_fractions_in_a_samples_own_json_are_not_one_pixel(tmp_path):
    (sample,) = read_samples(open_images(write_images(tmp_path, ["1.png"]))).values()
    sample = replace(sample, members={"json": b'{"boxes": [0.5, 0.5, 0.5, 0.5]}'})
    assert measure_energy(sample, form="xywh") == pytest.approx(0.4)


def test_boxes_of_another_image_size_require_box_fit(tmp_path):
    images = write_images(tmp_path / "images", ["1.png"])
    write_coco(tmp_path, {"1.png": [("cat", 10, 10, 50, 20)]}, (100, 100))
    with pytest.raises(ValueError, match="100 x 100 pixels, but the image has 60 x 40"):
        read_boxes(open_images(images))
    assert read_boxes(open_images(images, box_fit="stretch")) == {"1": [("cat", 6, 4, 30, 8)]}
    assert read_boxes(open_images(images, box_fit="clip")) == {"1": [("cat", 10, 10, 50, 20)]}
    file = write_text(tmp_path / "list.csv", "path,left,top,right,bottom\n1.png,9,9,120,80")
    with pytest.raises(ValueError, match="far beyond the 60 x 40 pixels"):
        read_boxes(open_images(images, boxes=file))


@pytest.mark.parametrize("exif", [None, True])
@pytest.mark.parametrize("orientation", range(1, 9))
def test_boxes_stay_on_their_object_in_rotated_images(tmp_path, orientation, exif):
    pixels = np.zeros((40, 60), np.uint8)
    pixels[4:10, 6:30] = 255
    tag = Image.Exif()
    tag[0x0112] = orientation
    (tmp_path / "images").mkdir()
    Image.fromarray(pixels).save(tmp_path / "images/1.png", exif=tag)
    with Image.open(tmp_path / "images/1.png") as stored:
        upright = ImageOps.exif_transpose(stored)
    corners = upright.getbbox()
    assert corners is not None
    on_upright, on_stored = [("cat", *corners)], [("cat", 6, 4, 30, 10)]
    files = [write_yolo(tmp_path, {"1.png": on_upright}, upright.size)]
    if orientation > 4:  # The stated size shows which of the two images was annotated.
        files.append(write_coco(tmp_path, {"1.png": on_upright}, upright.size))
        files.append(write_voc(tmp_path / "voc", {"1.png": on_stored}, SIZE))
    for file in files:
        boxes_by_key = read_boxes(open_images(tmp_path / "images", boxes=file, exif=exif))
        assert boxes_by_key == {"1": on_upright if exif else on_stored}


def test_equal_file_names_never_get_each_others_boxes(tmp_path):
    images = write_images(tmp_path / "images", ["a/1.png", "b/1.png", "b/2.png"])
    box = [("cat", 1, 2, 9, 9)]
    file = write_coco(tmp_path, {"1.png": box, "2.png": box}, SIZE)
    samples = read_samples(open_images(images, boxes=file))
    assert len(read_labelled_boxes(samples["b/2"])) == 1
    with pytest.raises(ValueError, match="fits several images"):
        read_labelled_boxes(samples["a/1"])
    write_coco(tmp_path, {"a/1.png": box, "b/2.png": box}, SIZE)
    assert read_boxes(open_images(images / "b", boxes=file)) == {"1": [], "2": box}
    write_coco(tmp_path, {"other.png": box}, SIZE)
    with pytest.raises(UsageError, match=r"No image of the dataset is named .* other.png"):
        read_boxes(open_images(images, boxes=file))


def test_faulty_discovered_annotations_fail_only_when_boxes_are_read(tmp_path):
    images = write_images(tmp_path / "images")
    write_coco(tmp_path, BOXES, SIZE)
    write_yolo(tmp_path, BOXES, SIZE)
    assert len(read_samples(open_images(images))) == 4
    with pytest.raises(ValueError, match=r"several formats.*dataset.boxes=<path>"):
        read_boxes(open_images(images))


@pytest.mark.parametrize("as_rows", [False, True])
def test_the_objects_column_of_hugging_face_gives_boxes(tmp_path, as_rows):
    buffer = io.BytesIO()
    Image.new("RGB", SIZE).save(buffer, "PNG")
    objects = [
        [
            {"bbox": [x, y, x2 - x, y2 - y], "category": int(name == "dog")}
            for name, x, y, x2, y2 in image_boxes
        ]
        for image_boxes in BOXES.values()
    ]
    if not as_rows:
        objects = [
            {key: [o[key] for o in image_boxes] for key in ("bbox", "category")}
            for image_boxes in objects
        ]
    images = [{"bytes": buffer.getvalue(), "path": path} for path in BOXES]
    feature = {"category": {"names": ["cat", "dog"], "_type": "ClassLabel"}}
    features = {"objects": [feature] if as_rows else {"feature": feature, "_type": "Sequence"}}
    table = pa.table({"image": images, "objects": objects, "width": [60] * 4, "height": [40] * 4})
    metadata = {"huggingface": json.dumps({"info": {"features": features}})}
    pq.write_table(table.replace_schema_metadata(metadata), tmp_path / "train.parquet")
    assert read_boxes(open_images(tmp_path / "train.parquet")) == EXPECTED

    folder = write_images(tmp_path / "folder")
    rows = (
        {"file_name": path, "objects": image_boxes}
        for path, image_boxes in zip(BOXES, objects, strict=True)
    )
    write_text(folder / "metadata.jsonl", "\n".join(map(json.dumps, rows)))
    assert read_boxes(open_images(folder))["a/1"] == [(0, 0, 0, 30, 20), (1, 30, 20, 60, 40)]


def test_the_stated_image_size_is_read_like_the_coordinates(tmp_path):
    file = tmp_path / "boxes.csv"
    header = "path;width;height;xmin;ymin;xmax;ymax\n"
    file.write_text(f"{header}a.jpg;640,0;480,0;1,5;2;30;40\n")
    assert read_box_sources([file], BoxConvention()).images[0].size == (640, 480)
    file.write_text(f"{header}a.jpg;about 640;480;1;2;30;40\n")
    with pytest.raises(UsageError, match=r"boxes\.csv:2: Expected the image's width and height"):
        read_box_sources([file], BoxConvention())
