"""Explain a segmented region, for every supported kind of segmenter."""

import io
from typing import Any

import numpy as np
import pytest
import torch
import transformers
from PIL import Image
from torch import Tensor, nn
from torch.nn.functional import interpolate
from torchvision.models.segmentation import FCN, LRASPP, DeepLabV3
from torchvision.models.segmentation.deeplabv3 import DeepLabHead
from torchvision.models.segmentation.fcn import FCNHead

from pixel_quorum.api import explain
from pixel_quorum.curves.build import build
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models import Model
from pixel_quorum.models.tasks.segmenters import Segmenter, extract_logit_maps
from pixel_quorum.studies.base.registry import build_checks
from tests.support.files import encode, write_tar
from tests.support.small_detectors import CHANNELS, Backbone, randomise_weights

SIZE, CLASSES = 64, 4


class Features(nn.Module):
    """A backbone that returns the feature maps that torchvision's segmenters expect."""

    def __init__(self):
        super().__init__()
        self.low, self.high = Backbone(), nn.Conv2d(CHANNELS, CHANNELS, 3, 2, 1)

    def forward(self, x_BCHW: Tensor) -> dict[str, Tensor]:
        low = self.low(x_BCHW)
        return {"out": low, "low": low, "high": self.high(low)}


TORCHVISION = {
    "deeplab": lambda: DeepLabV3(Features(), DeepLabHead(CHANNELS, CLASSES)),
    "fcn": lambda: FCN(Features(), FCNHead(CHANNELS, CLASSES)),
    "lraspp": lambda: LRASPP(Features(), CHANNELS, CHANNELS, CLASSES),
}
SEGFORMER = {"depths": [1, 1, 1, 1], "hidden_sizes": [8, 16, 24, 32], "decoder_hidden_size": 16}
LAYER_SIZES = {"hidden_size": 32, "num_hidden_layers": 4, "num_attention_heads": 2}
BEIT = {**LAYER_SIZES, "intermediate_size": 32, "image_size": SIZE, "patch_size": 8}
TRANSFORMERS = {
    "Segformer": SEGFORMER,
    "Beit": BEIT | {"out_indices": [1, 2, 3, 4], "pool_scales": [1, 2]},
}


def build_segmenter(kind: str) -> Any:
    """Build a random segmenter whose logits are centred, so that no class covers the image."""
    torch.manual_seed(0)
    if kind in TORCHVISION:
        network = TORCHVISION[kind]()
    else:
        config = getattr(transformers, f"{kind}Config")(**TRANSFORMERS[kind], num_labels=CLASSES)
        network = getattr(transformers, f"{kind}ForSemanticSegmentation")(config)
    randomise_weights(network)
    *_, bias_K = (parameter for parameter in network.parameters() if parameter.shape == (CLASSES,))
    with torch.no_grad():
        bias_K -= extract_logit_maps(network(draw_images())).mean((0, 2, 3))
    return network


def draw_images() -> Tensor:
    """Draw two normalised images (2, 3, H, W)."""
    coarse_BChw = torch.randn(2, 3, 4, 4, generator=torch.Generator().manual_seed(0))
    return interpolate(coarse_BChw, (SIZE, SIZE))


def compute_reference_value(
    network: nn.Module, image_CHW: Tensor, region_HW: Tensor, label: int
) -> float:
    """Compute a region's mean probability with the plain network."""
    outputs: Any = network(image_CHW[None])
    logits_BKhw = outputs.logits if hasattr(network, "config") else outputs["out"]
    p_BKHW = interpolate(logits_BKhw.softmax(1), (SIZE, SIZE), mode="bilinear")
    return float(p_BKHW[0, label][region_HW].mean())


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore:images")
@pytest.mark.parametrize("kind", [*TORCHVISION, *TRANSFORMERS])
def test_mask_curve_matches_the_plain_network(kind):
    network = build_segmenter(kind)
    x_BCHW = draw_images()
    result = explain(network, x_BCHW, method="random_0", grid=2, answer="mask")
    for i, columns in enumerate(result.answer_details):
        with Image.open(io.BytesIO(columns["region"])) as region_image:
            region_HW = torch.from_numpy(np.array(region_image))
        assert region_HW.dtype == torch.bool and 0 < region_HW.sum() < SIZE**2
        curve = result.curves[i]["insertion"]
        image_CHW, expected = torch.zeros_like(x_BCHW[i]), []
        for player in [None, *result.order[i]]:
            if player is not None:
                row, column = (slice(32 * index, 32 * index + 32) for index in divmod(player, 2))
                image_CHW[:, row, column] = x_BCHW[i, :, row, column]
            with torch.no_grad():
                expected.append(
                    compute_reference_value(network, image_CHW, region_HW, columns["target"])
                )
        np.testing.assert_allclose(curve.probability, expected, atol=1e-5)


class BrightnessSegmenter(nn.Module):
    """Classifies each square of 8 x 8 pixels as dark or bright."""

    def __init__(self):
        super().__init__()
        self.mean = nn.Conv2d(3, 1, 8, 8, bias=False)
        nn.init.constant_(self.mean.weight, 1 / (3 * 8**2))

    def forward(self, x_BCHW: Tensor) -> Tensor:
        return torch.cat([6 - 12 * self.mean(x_BCHW), 12 * self.mean(x_BCHW) - 6], 1)


@pytest.mark.thorough
def test_gradient_methods_point_at_the_region():
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 16:24, 40:48], image_CHW[:, 48:56, 8:16] = 0.9, 0.2
    for method in ["saliency", "integrated_gradients", "gradcam", "hirescam", "eigencam"]:
        result = explain(BrightnessSegmenter(), image_CHW, method=method, grid=4)
        assert result.target == [1]
        assert result.order[0][0] == 1 * 4 + 2, method


def test_labelled_mask_is_explained_and_a_missing_mask_fails_its_row(tmp_path):
    """The mask has the size of the image, which is twice the model's input size."""
    image, classes = Image.new("RGB", (2 * SIZE, 2 * SIZE)), np.full((2 * SIZE, 2 * SIZE), 255)
    image.paste((230, 230, 230), (80, 32, 96, 48))
    classes[32:48, 80:112], classes[0, 0] = 1, 0  # The region is twice the bright area.
    mask = Image.fromarray(classes.astype(np.uint8))
    members = {"a.png": encode(image, "PNG"), "a.mask.png": encode(mask, "PNG")}
    members["b.png"] = members["a.png"]
    write_tar(tmp_path / "s.tar", members)
    preprocessing = {"input_size": (3, SIZE, SIZE), "mean": (0.0,) * 3, "std": (1.0,) * 3}
    preprocessing |= {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "squash"}
    model = Model(
        module=Segmenter(BrightnessSegmenter()), preprocessing=preprocessing, name="bright"
    )
    data = ["dataset.name=x", f"dataset.shards={tmp_path}/s.tar", "out=run", "target=label"]
    overrides = ["players=patch7", "players.grid=4", "methods=[moxi_insertion]", "answer=mask"]
    settings = main_job.main.settings([*data, *overrides, "metrics=[regions]"])
    work = build(settings, model=model)
    build_checks(work).check_settings()
    refs = work.data.index()
    tasks = [
        work.compute_rows(work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {})
        for ref in refs
    ]
    all_rows = [row for rows in Engine(model).run(tasks, in_flight=2) for row in rows]
    row, failed = sorted(all_rows, key=lambda row: row["key"])
    assert row["status"] == "ok", row["error"]
    assert row["answer"] == "mask" and row["target"] == row["prediction"] == 1
    with Image.open(io.BytesIO(row["region"])) as region_image:
        region_HW = np.array(region_image)
    assert region_HW.sum() == 8 * 16 and region_HW[16:24, 40:56].all()
    assert row["order"][0] == 1 * 4 + 2
    p_hw = torch.full((1, 1, 8, 8), -12.0).sigmoid()  # The output has 8 x 8 cells.
    p_hw[0, 0, 2, 5] = 1 / (1 + np.exp(12 - 24 * 230 / 255))
    p_HW = interpolate(p_hw, (SIZE, SIZE), mode="bilinear")[0, 0]
    assert row["probability"][-1] == pytest.approx(float(p_HW[region_HW].mean()), abs=1e-4)
    assert failed["status"] == "failed" and "b has no member mask.png" in failed["error"]
