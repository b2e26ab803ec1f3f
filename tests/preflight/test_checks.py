"""`pixel-quorum check` warns about models and datasets that have known mistakes."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from safetensors.torch import save_file
from torch import nn
from torch.testing import assert_close

from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.attribution.methods.controls import AlmostFlat, PixelNoise
from pixel_quorum.attribution.methods.input_x_gradient import InputXGradient
from pixel_quorum.attribution.methods.rollout import Rollout
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.data import Sample
from pixel_quorum.data.decoding.images import decode_image
from pixel_quorum.data.packers.demo import Demo
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.answers.box import Box
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.models import ImagePreprocessor, Model
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.tasks.torchvision_detectors import TorchvisionDetector
from pixel_quorum.models.torchvision import read_detector_preprocessing
from pixel_quorum.preflight.checks import check_model_and_data
from pixel_quorum.preflight.preprocessing import list_variants
from pixel_quorum.preflight.significance import compute_sign_flip_p_value
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.small_detectors import SIZE, build_bright_square_detector

pytestmark = pytest.mark.usefixtures("one_thread")


@pytest.fixture(scope="module")
def shard(tmp_path_factory) -> str:
    """Return a tar with an unreadable file, followed by the labelled demo images."""
    members = {"0.jpg": b"no image"}
    for entry in Demo().entries():
        members[f"{entry.key}.{entry.extension}"] = Path(str(entry.image)).read_bytes()
        members[f"{entry.key}.cls"] = str(entry.label).encode()
    return str(write_tar(tmp_path_factory.mktemp("check") / "x.tar", members))


def run_checks(model, shard, images=4, masking=None, **arguments):
    data = Shards(name="x", shards=shard)
    return check_model_and_data(
        model, data, data.index(), maskings=[masking or Zero()], images=images, **arguments
    )


@pytest.mark.slow
def test_correctly_configured_model_gets_no_warning(resnet18, shard):
    report = run_checks(resnet18, shard, images=8)
    assert report.warnings == [] and "warning" not in report.format_text()
    assert report.facts["images"] == "8, 8 of them labelled"
    assert report.facts["classes"] == "1000; labels from 282 to 985"
    assert report.facts["features"] == "512 features, followed by a linear classifier"
    assert "zero" in report.tables[0] and "as configured" in report.tables[1]


RESIZE_CONFIG = {
    "input_size": (3, 32, 32),
    "interpolation": "bilinear",
    "crop_pct": 1.0,
    "crop_mode": "center",
}


class Colours(nn.Module):
    """The logit of class k is positive if channel `channels[k]` is brighter than `grey`."""

    def __init__(self, channels: list[int], grey: float = 0.0):
        super().__init__()
        self.fc = nn.Linear(3, len(channels))
        self.fc.weight.data = 20 * torch.eye(3)[channels]
        self.fc.bias.data = torch.full((len(channels),), -20 * grey)

    def forward(self, x_BCHW):
        return self.fc(x_BCHW.mean((2, 3)))


def check_colour_model(module, path, mean=0.5, std=0.5, **arguments):
    """Check a `Colours` module on eight reddish images of class 0 and eight bluish of class 2."""
    members = {}
    for index in range(16):
        label, rng = 2 * (index % 2), np.random.default_rng(index)
        pixels = rng.integers(60, 140, (32, 32, 3), dtype=np.uint8)
        pixels[..., label] += 60
        members[f"{index:02}.png"] = encode(Image.fromarray(pixels), "PNG")
        members[f"{index:02}.cls"] = str(label).encode()
    preprocessing = RESIZE_CONFIG | {"mean": (mean,) * 3, "std": (std,) * 3}
    model = Model(module=module.eval(), preprocessing=preprocessing)
    return run_checks(model, str(write_tar(path / "x.tar", members)), images=16, **arguments)


@pytest.mark.parametrize("bgr", [False, True])
def test_the_table_gives_the_accuracy_of_each_preprocessing(bgr, tmp_path):
    lines = (
        check_colour_model(Colours([2, 1, 0] if bgr else [0, 1, 2]), tmp_path)
        .tables[1]
        .splitlines()
    )
    assert lines[2].split()[:3] == ["as", "configured", f"{1 - bgr:.3f}"]
    assert lines[-1].split()[:2] == ["BGR", f"{bgr:.3f}"]


def test_heatmaps_that_miss_the_planted_image_get_a_warning(tmp_path):
    """All pixels have the same gradient, but its product with a grey pixel is zero."""
    methods = {"saliency": Saliency(), "input_x_gradient": InputXGradient(), "rollout": Rollout()}
    report = check_colour_model(Colours([0, 1, 2]), tmp_path, methods=methods)
    warnings = [warning for warning in report.warnings if warning.startswith(tuple(methods))]
    assert [warning.partition(":")[0] for warning in warnings] == ["saliency", "rollout"]
    assert (
        "grey background (AUC 0.50," in warnings[0]
        and "not a supported plain Vision" in warnings[1]
    )
    assert "input_x_gradient" in report.tables[-1] and "rollout" not in report.tables[-1]


def test_controls_get_no_warning_for_being_noise(tmp_path):
    methods = {"pixel_noise": PixelNoise(), "almost_flat": AlmostFlat(), "saliency": Saliency()}
    report = check_colour_model(Colours([0, 1, 2]), tmp_path, methods=methods)
    assert {warning.partition(":")[0] for warning in report.warnings} & {*methods} == {"saliency"}


class ClassAgnosticHeatMap(HeatMap):
    """Highlights all pixels that are not grey, whatever the target class is."""

    def heatmaps(self, model, images_BCHW, targets):
        return images_BCHW.abs().sum(1)


def test_heatmaps_that_ignore_the_class_get_a_warning(tmp_path):
    methods = {"agnostic": ClassAgnosticHeatMap(), "input_x_gradient": InputXGradient()}
    report = check_colour_model(Colours([0, 1, 2]), tmp_path, methods=methods)
    warnings = [warning for warning in report.warnings if warning.startswith(tuple(methods))]
    assert len(warnings) == 1 and warnings[0].startswith("agnostic: Of two images")


@pytest.mark.thorough
@pytest.mark.parametrize("colour", [0, 2])
def test_detector_is_checked_on_the_explained_box(colour, tmp_path):
    """Every image except the last has a red square. The detector finds red or blue squares."""
    members = {}
    for index in range(8):
        levels, left = np.zeros((SIZE, SIZE, 3), np.uint8), 12 * index
        levels[24:36, left : left + 12, 0] = 0 if index == 7 else 250
        members[f"{index}.png"] = encode(Image.fromarray(levels), "PNG")
        boxes = [] if index == 7 else [[left, 24, left + 12, 36]]
        members[f"{index}.json"] = json.dumps({"boxes": boxes, "labels": [1] * len(boxes)}).encode()
    network = build_bright_square_detector([float(i == colour) for i in range(3)])
    model = Model(
        module=TorchvisionDetector(network), preprocessing=read_detector_preprocessing(network)
    )
    arguments = {"answer": Box(least=0.0), "methods": {"saliency": Saliency()}, "images": 8}
    report = run_checks(
        model, str(write_tar(tmp_path / "x.tar", members)), target="label", **arguments
    )
    assert report.facts["answer"] == "box(least=0); 7 of 8 images have an answer"
    assert "softmax" not in report.facts and "classes" not in report.facts
    assert "in 1 of 8 images: 7: The sample's JSON holds no box" in report.warnings[0]
    p_all, p_none = report.tables[0].splitlines()[2].split()[1:3]
    assert (float(p_all) > 0.9) == (colour == 0) and p_none == "0.000"
    assert any(
        "better with other preprocessing (BGR)" in warning for warning in report.warnings
    ) == (colour == 2)
    has_warning = any(warning.startswith("saliency") for warning in report.warnings)
    assert "saliency" in report.tables[-1] and has_warning == (colour == 2)


def test_sign_flip_p_value_matches_exact_values():
    assert compute_sign_flip_p_value(torch.ones(4)) == pytest.approx(1 / 16, abs=0.01)
    assert compute_sign_flip_p_value(torch.tensor([3.0, -1.0])) == pytest.approx(1 / 2, abs=0.02)
    assert (
        compute_sign_flip_p_value(torch.zeros(5)) == 1
        and compute_sign_flip_p_value(-torch.ones(9)) == 1
    )


@pytest.mark.slow
def test_masking_that_hides_nothing_gets_a_warning(resnet18, shard):
    (warning,) = run_checks(resnet18, shard, images=3, masking=Blur(sigma=1, kernel=5)).warnings
    assert warning.startswith(
        "blur(sigma=1, kernel=5): With the whole image masked, the prediction"
    )


@pytest.mark.thorough
def test_extreme_prototype_scale_gets_a_softmax_warning(shard, tmp_path):
    save_file({"p": torch.randn(8, 64)}, tmp_path / "p.safetensors")
    arguments = {"name": "test_vit", "weights": "random", "kwargs": {"num_classes": 0}}
    warnings = {
        scale: run_checks(
            DualEncoder(
                **arguments, prototypes=str(tmp_path / "p.safetensors"), scale=scale
            ).load(),
            shard,
        ).warnings
        for scale in (1.0, 10.0, 10_000.0)
    }
    assert any(warning.startswith("The softmax is nearly uniform") for warning in warnings[1.0])
    assert not any("softmax" in warning for warning in warnings[10.0])
    assert any(warning.startswith("The softmax is saturated") for warning in warnings[10_000.0])
    for scale_warnings in warnings.values():  # The images have ImageNet labels.
        assert any("is not one of the model's 8 classes" in warning for warning in scale_warnings)


def test_a_variant_gives_the_same_input_as_its_settings():
    pixels = np.random.default_rng(0).integers(0, 256, (48, 40, 3), np.uint8)
    sample = Sample(shard="", key="", encoded=encode(Image.fromarray(pixels), "PNG"), label=0)
    config = RESIZE_CONFIG | {"mean": (0.2, 0.3, 0.4), "std": (0.5, 0.6, 0.7)}
    x_CHW = ImagePreprocessor(config)(Image.fromarray(pixels))
    variants = list_variants(config)
    assert len(variants) == 9
    for variant in variants:
        expected_CHW = ImagePreprocessor(config | variant.changes)(Image.fromarray(pixels))
        assert_close(variant.apply(sample, x_CHW), expected_CHW, atol=1e-4, rtol=0)
    reversed_CHW = ImagePreprocessor(config)(Image.fromarray(pixels[..., ::-1]))
    assert_close(variants[-1].apply(sample, x_CHW), reversed_CHW, atol=1e-4, rtol=0)


def test_unlabelled_images_are_compared_only_with_bgr(tiny_model, photographs, tmp_path):
    encoded = encode(decode_image(next(iter(photographs.values()))).resize((200, 160)))
    unlabelled = str(write_tar(tmp_path / "bare.tar", {"a.jpg": encoded, "b.jpg": encoded}))
    report = run_checks(tiny_model, unlabelled)
    assert report.facts["classes"] == "10; no labels"
    assert [line.split()[0] for line in report.tables[1].splitlines()[2:]] == ["as", "BGR"]
    # Two images are too few for a significant difference.
    assert not any("other preprocessing" in warning for warning in report.warnings)
    broken = str(write_tar(tmp_path / "broken.tar", {"a.jpg": b"no image"}))
    with pytest.raises(UsageError, match=r"None of the images can be read: .+ \(\d+"):
        run_checks(tiny_model, broken)


@pytest.mark.thorough
def test_the_job_prints_tables(shard, capsys):
    arguments = ["dataset.name=x", f"dataset.shards={shard}", "images=2", "model=timm"]
    arguments += ["model.name=test_vit", "model.weights=random", "masking=token_drop"]
    run_job_inline(
        "check", *arguments, "players.grid=5", "methods=[random_0]", "curve_maskings=[zero]"
    )
    output = capsys.readouterr().out
    for words in (
        "2, 2 of them labelled",
        "token_drop  ",
        "zero  ",
        "BGR",
        "warning: The softmax is nearly",
    ):
        assert words in output
