"""Boxes and masks that miss their objects are refused, and the advice leads to the right value."""

import json
import re
from pathlib import Path

import numpy as np
import pytest
from PIL import Image, ImageOps
from torch import nn

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import Sample
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.players.bounding_boxes import LabelledBox
from pixel_quorum.preflight.boxes import BoxedImage, describe_misplaced_boxes
from tests.preflight.trained_models import read_fix
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
SIZE = (64, 48)
PREPROCESSING = "{input_size:[3,48,64],mean:[0,0,0],std:[1,1,1],crop_pct:1.0,crop_mode:squash}"
NETWORK = ("model=module", f"model.name={__name__}.build_network", "plugins=[tests]")
SETTINGS = (*NETWORK, f"model.preprocessing={PREPROCESSING}", "players.grid=2", "label_check=skip")
SETTINGS += ("methods=[center_gaussian]", "out=run", "dataset.name=toy")


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def build_network() -> nn.Module:
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(3, 3))


def draw_scenes(count=12, low=(0, 0), high=(48, 32)) -> list[tuple[Image.Image, np.ndarray]]:
    """Return noisy images with a red square, which starts between `low` and `high`."""
    rng, scenes = np.random.default_rng(0), []
    for _ in range(count):
        image = Image.fromarray(rng.integers(100, 130, (*SIZE[::-1], 3), np.uint8))
        start_2 = rng.integers(low, np.add(high, 1))
        image.paste("red", tuple(box := [*start_2.tolist(), *(start_2 + 16).tolist()]))
        scenes.append((image, np.array(box, float)))
    return scenes


def write_scenes(annotate, scenes=None, label=0, **fields) -> str:
    members = {}
    for number, (image, box_4) in enumerate(scenes or draw_scenes()):
        record = {"boxes": np.reshape(annotate(box_4), (-1, 4)).tolist(), **fields}
        members[f"{number}.png"] = encode(image, "PNG")
        members |= {f"{number}.json": json.dumps(record).encode(), f"{number}.cls": b"%d" % label}
    return str(write_tar(Path("toy.tar"), members))


def score(*settings, job="run", metric="energy") -> list[float]:
    """Run a command, and return the stored values in the order of the keys."""
    assert run_job_inline(job, *settings, *SETTINGS, f"metrics=[{metric}]", "report=false") == 0
    rows = RunDir("run", CURVES).read(["key", "value"]).to_pylist()
    return [row["value"] for row in sorted(rows, key=lambda row: int(row["key"]))]


@pytest.fixture(scope="module")
def right_values(tmp_path_factory):
    """The energy inside the true boxes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("right"))
        return score(write_scenes(lambda box_4: box_4), "cluster.actors=0")


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    ("annotate", "named", "remedy"),
    [
        (lambda x: x / 2, "box_size=<", "dataset.box_size=0.5"),
        (lambda x: x * [3.5, 224 / 48, 3.5, 224 / 48], "box_size=[<", "dataset.box_size=[224,224]"),
        (lambda x: [*x[:2], 16, 16], "box_format to xywh", "dataset.box_format=xywh"),
        (lambda x: x[[1, 0, 3, 2]], "box_format=yxyx", "dataset.box_format=yxyx"),
    ],
)
def test_the_named_setting_gives_the_values_of_right_boxes(annotate, named, remedy, right_values):
    with pytest.raises(UsageError, match=re.escape(named)):
        score(tar := write_scenes(annotate))
    assert score(tar, remedy) == pytest.approx(right_values)


def test_the_format_that_fits_all_boxes_is_advised_first():
    misread = write_scenes(lambda x: [*x[:2], *(x[:2] + x[2:])], box_frame={"units": "pixels"})
    with pytest.raises(UsageError) as caught:
        score(misread)
    assert re.findall(r"dataset\.box_[a-z]+=\w*", str(caught.value))[0] == "dataset.box_format=xyxy"


@pytest.mark.parametrize("job", ["run", "check"])
def test_clipping_does_not_admit_the_boxes_of_larger_copies(job):
    with pytest.raises(UsageError, match="state the size"):
        score(write_scenes(lambda x: 1.5 * x), "dataset.box_fit=clip", "dataset.limit=2", job=job)


def test_a_stated_size_replaces_the_rows_of_confirmed_boxes(right_values):
    tar = write_scenes(lambda x: x / 2)
    assert score(tar, "dataset.box_size=1") != pytest.approx(right_values)
    assert score(tar, "dataset.box_size=0.5") == pytest.approx(right_values)


@pytest.mark.parametrize(
    ("annotate", "size", "cause"),
    [(lambda x: x / 2, 2, "another size"), (lambda x: x[[1, 0, 3, 2]] / 2, 0.5, "yxyx")],
)
def test_boxes_of_a_stated_size_are_tested_too(annotate, size, cause):
    with pytest.raises(UsageError, match=cause):
        score(write_scenes(annotate), f"dataset.box_size={size}")


def test_fractions_may_overhang_the_image():
    scenes = draw_scenes(2, low=(48, 32))
    in_pixels = score(write_scenes(lambda x: x, scenes))
    assert score(write_scenes(lambda _: [0.75, 2 / 3, 1.01, 1], scenes)) == pytest.approx(in_pixels)


def test_numbered_classes_of_boxes_follow_the_labels_or_are_refused(right_values):
    tar = write_scenes(lambda x: [x, [0, 0, 4, 4]], label=2, box_classes=[2, 1])
    shifted = score(tar, "target=label", "dataset.class_outputs=label-1")
    assert shifted == pytest.approx(right_values)
    with pytest.raises(UsageError, match="no box has the number of the image's class"):
        score(write_scenes(lambda x: [x, [0, 0, 4, 4]], label=0, box_classes=[1, 2]))


def judge(scenes, annotate=lambda x: x, **options) -> str:
    images = []
    for image, box_4 in scenes:
        sample = Sample(shard="", key="", encoded=encode(image, "PNG", **options), label=0)
        box = LabelledBox(list(annotate(box_4)), None)
        images.append(BoxedImage(sample, [box], image.size))
    return describe_misplaced_boxes(images)


@pytest.mark.parametrize("count", [1, 3, 12, 40])
@pytest.mark.parametrize(
    ("low", "high"),
    [((0, 0), (12, 8)), ((2, 2), (2, 2)), ((24, 16), (24, 16)), ((40, 24), (48, 32))],
)
def test_objects_in_a_corner_or_in_the_centre_are_sound(low, high, count):
    assert not judge(draw_scenes(count, low, high))


def test_objects_that_extend_beyond_one_edge_are_sound():
    assert not judge(draw_scenes(20, (44, 0), (56, 32)))


@pytest.mark.parametrize("scale", [0.5, 1.4])
def test_another_scale_of_central_objects_is_found(scale):
    assert "another size" in judge(draw_scenes(6, (24, 16), (24, 16)), lambda x: scale * x)


def test_boxes_of_narrower_copies_are_found():
    scenes = [*draw_scenes(3, (0, 0), (8, 4)), *draw_scenes(3, (48, 32))]
    assert not judge(scenes) and "another size" in judge(scenes, lambda x: x * [0.6, 1, 0.6, 1])


def test_boxes_in_the_top_left_are_refused_if_the_images_do_not_decide():
    scenes = [(Image.new("RGB", SIZE), box_4) for _, box_4 in draw_scenes(20)]
    assert not judge(scenes) and "smaller copies" in judge(scenes, lambda x: x / 2)


def test_boxes_of_the_upright_view_are_found():
    (tag := Image.Exif())[0x0112] = 3
    scenes = [(image.rotate(180), box_4) for image, box_4 in draw_scenes()]
    assert read_fix(judge(scenes, exif=tag)) == ["dataset.exif=true"]


def crop_like_model(mask: Image.Image) -> Image.Image:
    return mask.crop((8, 0, 56, 48))


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (crop_like_model, ""),
        (lambda mask: mask.resize((32, 24)), ""),
        (lambda mask: mask.resize((48, 48), Image.Resampling.NEAREST), "Resize each mask"),
        (ImageOps.flip, "upside down"),
        (ImageOps.invert, "masks.object=0"),
    ],
)
def test_masks_that_miss_their_objects_are_refused(change, cause):
    members = {}
    for number, (image, box_4) in enumerate(draw_scenes(24, (8, 0), (40, 32))):
        (mask := Image.new("L", SIZE)).paste(255, tuple(box_4.astype(int).tolist()))
        members[f"{number}.png"] = encode(image, "PNG")
        members[f"{number}.seg.png"] = encode(change(mask).point(lambda x: 255 * (x > 127)), "PNG")
    command = ("check", str(write_tar(Path("toy.tar"), members)), *NETWORK, "images=1")
    command += ("model.preprocessing={input_size:[3,48,48],crop_pct:1.0}", "players.grid=2")
    command += ("model.preprocessing.mean=[0,0,0]", "model.preprocessing.std=[1,1,1]")
    command += (
        "model.preprocessing={crop_mode:center,interpolation:bilinear}",
        "model.output=softmax",
    )
    command += ("methods=[random_0]", "metrics=[mask_iou]", "masks.member=seg.png")
    if not cause:
        assert run_job_inline(*command) == 0
        return
    with pytest.raises(UsageError, match=cause):
        run_job_inline(*command)
