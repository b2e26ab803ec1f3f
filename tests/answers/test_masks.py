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

from jobs import evaluate
from pipeline.api import explain
from pipeline.engine import Engine
from pipeline.evaluation.build import build_curves_work
from pipeline.models import Model
from pipeline.models.segmenters import Segmenter, extract_logit_maps
from tests.support.files import encode, write_tar
from tests.support.small_detectors import CHANNELS, Backbone, randomise_weights

SIZE, CLASSES = 64, 4


class Features(nn.Module):
    """Maps as torchvision's segmenters read them."""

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
SIDE = {"hidden_size": 32, "num_hidden_layers": 4, "num_attention_heads": 2}
BEIT = {**SIDE, "intermediate_size": 32, "image_size": SIZE, "patch_size": 8}
TRANSFORMERS = {
    "Segformer": SEGFORMER,
    "Beit": BEIT | {"out_indices": [1, 2, 3, 4], "pool_scales": [1, 2]},
}


def segmenter(kind: str) -> Any:
    """With random weights; no class is everywhere."""
    torch.manual_seed(0)
    if kind in TORCHVISION:
        made = TORCHVISION[kind]()
    else:
        config = getattr(transformers, f"{kind}Config")(**TRANSFORMERS[kind], num_labels=CLASSES)
        made = getattr(transformers, f"{kind}ForSemanticSegmentation")(config)
    randomise_weights(made)
    *_, bias_K = (one for one in made.parameters() if one.shape == (CLASSES,))
    with torch.no_grad():
        bias_K -= extract_logit_maps(made(images())).mean((0, 2, 3))
    return made


def images() -> Tensor:
    """Normalised (2, 3, H, W)."""
    coarse_BChw = torch.randn(2, 3, 4, 4, generator=torch.Generator().manual_seed(0))
    return interpolate(coarse_BChw, (SIZE, SIZE))


def by_hand(network: nn.Module, image_CHW: Tensor, region_HW: Tensor, label: int) -> float:
    """As whoever has the network alone would compute it."""
    given: Any = network(image_CHW[None])
    logits_BKhw = given.logits if hasattr(network, "config") else given["out"]
    p_BKHW = interpolate(logits_BKhw.softmax(1), (SIZE, SIZE), mode="bilinear")
    return float(p_BKHW[0, label][region_HW].mean())


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore:images")
@pytest.mark.parametrize("kind", [*TORCHVISION, *TRANSFORMERS])
def test_a_curve_is_made_of_the_networks_own_output(kind):
    network = segmenter(kind)
    x_BCHW = images()
    found = explain(network, x_BCHW, method="random_0", grid=2, answer="mask")
    for i, said in enumerate(found.said):
        with Image.open(io.BytesIO(said["region"])) as picture:
            region_HW = torch.from_numpy(np.array(picture))
        assert region_HW.dtype == torch.bool and 0 < region_HW.sum() < SIZE**2
        curve = found.curves[i]["insertion"]
        image_CHW, wanted = torch.zeros_like(x_BCHW[i]), []
        for place in [None, *found.order[i]]:
            if place is not None:
                row, column = (slice(32 * one, 32 * one + 32) for one in divmod(place, 2))
                image_CHW[:, row, column] = x_BCHW[i, :, row, column]
            with torch.no_grad():
                wanted.append(by_hand(network, image_CHW, region_HW, said["target"]))
        np.testing.assert_allclose(curve.probability, wanted, atol=1e-5)


class Bright(nn.Module):
    """Classes dark and bright, of squares of 8 pixels."""

    def __init__(self):
        super().__init__()
        self.mean = nn.Conv2d(3, 1, 8, 8, bias=False)
        nn.init.constant_(self.mean.weight, 1 / (3 * 8**2))

    def forward(self, x_BCHW: Tensor) -> Tensor:
        return torch.cat([6 - 12 * self.mean(x_BCHW), 12 * self.mean(x_BCHW) - 6], 1)


def test_gradient_methods_point_at_the_region():
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 16:24, 40:48], image_CHW[:, 48:56, 8:16] = 0.9, 0.2
    for method in ["saliency", "integrated_gradients", "gradcam", "hirescam", "eigencam"]:
        found = explain(Bright(), image_CHW, method=method, grid=4)
        assert found.target == [1]
        assert found.order[0][0] == 1 * 4 + 2, method


def test_rows_of_a_labelled_region(tmp_path):
    """The mask is of the photograph, twice as large as what the model reads."""
    photo, classes = Image.new("RGB", (2 * SIZE, 2 * SIZE)), np.full((2 * SIZE, 2 * SIZE), 255)
    photo.paste((230, 230, 230), (80, 32, 96, 48))
    classes[32:48, 80:112], classes[0, 0] = 1, 0  # as wide again as what is bright
    mask = Image.fromarray(classes.astype(np.uint8))
    members = {"a.png": encode(photo, "PNG"), "a.mask.png": encode(mask, "PNG")}
    members["b.png"] = members["a.png"]
    write_tar(tmp_path / "s.tar", members)
    known = {"input_size": (3, SIZE, SIZE), "mean": (0.0,) * 3, "std": (1.0,) * 3}
    known |= {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "squash"}
    model = Model(module=Segmenter(Bright()), preprocessing=known, name="bright")
    data = ["dataset.name=x", f"dataset.shards={tmp_path}/s.tar", "out=run", "target=label"]
    asked = ["players=patch7", "players.grid=4", "methods=[moxi_insertion]", "answer=mask"]
    settings = evaluate.main.settings([*data, *asked])
    work = build_curves_work(settings, model=model)
    work.check_settings()
    refs = work.data.index()
    tasks = [
        work.compute_rows(work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {})
        for ref in refs
    ]
    found = [row for rows in Engine(model).run(tasks, in_flight=2) for row in rows]
    row, failed = sorted(found, key=lambda one: one["key"])
    assert row["status"] == "ok", row["error"]
    assert row["answer"] == "mask" and row["target"] == row["prediction"] == 1
    with Image.open(io.BytesIO(row["region"])) as picture:
        region_HW = np.array(picture)
    assert region_HW.sum() == 8 * 16 and region_HW[16:24, 40:56].all()
    assert row["order"][0] == 1 * 4 + 2
    p_hw = torch.full((1, 1, 8, 8), -12.0).sigmoid()  # of cells of the output
    p_hw[0, 0, 2, 5] = 1 / (1 + np.exp(12 - 24 * 230 / 255))
    p_HW = interpolate(p_hw, (SIZE, SIZE), mode="bilinear")[0, 0]
    assert row["probability"][-1] == pytest.approx(float(p_HW[region_HW].mean()), abs=1e-4)
    assert failed["status"] == "failed" and "b has no member mask.png" in failed["error"]
