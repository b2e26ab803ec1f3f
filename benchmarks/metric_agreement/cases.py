"""The photographs, the network and the heatmaps of the comparison, and our values for them."""

import io
import json
from dataclasses import dataclass
from functools import cache, cached_property

import numpy as np
import skimage.data
from PIL import Image, ImageDraw, ImageOps
from torch import Tensor
from torchvision.transforms.functional import normalize, to_tensor

from pixel_quorum.api.presets import build_model_component, build_preset
from pixel_quorum.attribution.methods.input_x_gradient import InputXGradient
from pixel_quorum.attribution.metrics.protocol import MetricTraits
from pixel_quorum.core.components import build_component
from pixel_quorum.curves.explainer import Explainer
from pixel_quorum.data import Sample
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.runtime.config.composition import load_preset

MODEL = "mobilenetv3_small_100.lamb_in1k"
SIDE, GRID = 224, 7
BOXES = {"chelsea": (50, 60, 200, 200), "coffee": (40, 10, 175, 170), "rocket": (95, 60, 130, 215)}
"""An arbitrary box on each photograph of scikit-image. Its mask is the ellipse in the box."""
METHODS = ("saliency", "input_x_gradient", "gradcam")
"""A fine, a signed and a smooth heatmap."""


@cache
def load_model() -> Model:
    """Load the released network once."""
    return build_model_component(MODEL).load("cpu")


@dataclass(frozen=True)
class Case:
    """One method on one photograph, whose predicted class is explained."""

    photograph: str
    method: str

    def __str__(self) -> str:
        return f"{self.photograph}/{self.method}"

    @cached_property
    def mask_HW(self) -> np.ndarray:
        """The pixels of the object."""
        mask = Image.new("L", (SIDE, SIDE))
        ImageDraw.Draw(mask).ellipse(BOXES[self.photograph], fill=255)
        return np.asarray(mask) > 0

    @cached_property
    def view(self) -> View:
        """The square photograph with its box and its mask."""
        pixels_HWC = getattr(skimage.data, self.photograph)()
        image = ImageOps.fit(Image.fromarray(pixels_HWC), (SIDE, SIDE))
        members = {
            "json": json.dumps({"boxes": [BOXES[self.photograph]]}).encode(),
            "seg.png": _encode_png(Image.fromarray(self.mask_HW)),
        }
        sample = Sample(
            shard="", key=self.photograph, encoded=_encode_png(image), label=None, members=members
        )
        preprocessing = {**load_model().preprocessing, "crop_pct": 1.0}
        image_CHW = normalize(to_tensor(image), preprocessing["mean"], preprocessing["std"])
        return View(image_CHW, preprocessing, sample)


CASES = [Case(photograph, method) for photograph in BOXES for method in METHODS]


def compute_our_values(metric: str, case: Case) -> list[float]:
    """Return a preset's values for insertion and deletion, or its only value."""
    settings = load_preset("metrics", metric)
    judge = build_component(settings | ({"member": "seg.png"} if "member" in settings else {}))
    method = build_preset("methods", case.method)
    if (metric, case.method) == ("mas", "input_x_gradient"):
        method = _Magnitudes()
    model, players, masking = load_model(), PatchGrid(grid=GRID), Zero()
    explainer = Explainer(
        model=model, players=players, masking=masking, curve_masking=masking, metric=judge
    )

    def score():
        session = ImageSession(model, case.view, players(case.view), case.photograph)
        yield from session.evaluate_full_image(masking, None)
        game = yield from session.open_game(masking)
        objectives = OBJECTIVES if MetricTraits(judge).has_curve else OBJECTIVES[:1]
        return (
            yield from explainer.explain_and_score(session, {masking: game}, method, objectives)
        )

    (results,) = Engine(model).run([score()], in_flight=1)
    for result in results.values():
        if isinstance(result, Exception):
            raise result
    return [result.columns["value"] for result in results.values()]


class _Magnitudes(InputXGradient):
    """The code of the authors of MAS is defined only for heatmaps without negative values."""

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        return super().heatmaps(model, images_BCHW, targets).abs()


def _encode_png(image: Image.Image) -> bytes:
    image.save(buffer := io.BytesIO(), "PNG")
    return buffer.getvalue()
