"""Do a method's heat maps find what a model sees? Photographs are planted in images that are grey
elsewhere: only there is anything that can speak for a class, and of two, only one speaks for its
own."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pipeline.answers import attach_question
from pipeline.engine import Engine
from pipeline.errors import UsageError
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking.zero import Zero
from pipeline.models import Model
from pipeline.players import View

FORWARDS = 64
"""Of a map, at most: what costs more is not tried."""


class PlantedScenes(NamedTuple):
    """Images (B, C, H, W), the pixels of the photograph that is explained, and those that it is
    held against (B, H, W)."""

    image_BCHW: Tensor
    target_region_BHW: Tensor
    reference_region_BHW: Tensor


def plant_images(x_BCHW: Tensor, beside_BCHW: Tensor | None = None) -> PlantedScenes:
    """Each image half as high and wide in a quarter of a grey one, held against all that is grey,
    or against another image, `beside_BCHW`, in the opposite quarter."""
    height, width = x_BCHW.shape[2] // 2, x_BCHW.shape[3] // 2
    found_BCHW = torch.zeros_like(x_BCHW)
    own_BHW, other_BHW = (torch.zeros_like(x_BCHW[:, 0], dtype=torch.bool) for _ in range(2))
    ends = ((slice(height), slice(-height, None)), (slice(width), slice(-width, None)))
    for i, small_Chw in enumerate(_halved(x_BCHW, height, width)):
        place = ends[0][i // 2 % 2], ends[1][i % 2]
        found_BCHW[i, :, *place] = small_Chw
        own_BHW[i, *place] = True
    if beside_BCHW is None:
        return PlantedScenes(found_BCHW, own_BHW, ~own_BHW)
    for i, small_Chw in enumerate(_halved(beside_BCHW, height, width)):
        place = ends[0][1 - i // 2 % 2], ends[1][1 - i % 2]
        found_BCHW[i, :, *place] = small_Chw
        other_BHW[i, *place] = True
    return PlantedScenes(found_BCHW, own_BHW, other_BHW)


def _halved(x_BCHW: Tensor, height: int, width: int) -> Tensor:
    return interpolate(x_BCHW, (height, width), mode="bilinear", antialias=True)


def compute_localisation_auc(heat_HW: Tensor, own_HW: Tensor, other_HW: Tensor) -> float:
    """How often a pixel of the photograph is hotter than one that it is held against; 0.5 by
    chance."""
    own_P, other_Q = heat_HW[own_HW], heat_HW[other_HW].sort().values
    below_P = torch.searchsorted(other_Q, own_P) + torch.searchsorted(other_Q, own_P, right=True)
    return float(below_P.double().mean() / 2 / len(other_Q))  # ties are half below


def measure_localisation(
    model: Model,
    methods: Mapping[str, Any],
    scene: PlantedScenes,
    targets: list[int],
    questions: Sequence[Any] = (),
) -> Iterator[tuple[str, Tensor | str]]:
    """Of each method that draws maps, by its name: that share for every image with its target (B,),
    or why the model cannot be explained by it. `asked`: questions about them, where no class is
    explained."""
    for name, method in methods.items():
        if not hasattr(method, "heat") or method.most_forwards(1) > FORWARDS:
            continue
        tasks = [
            _share(model, method, PlantedScenes(image_CHW, own_HW, other_HW), target)
            for image_CHW, own_HW, other_HW, target in zip(*scene, targets, strict=True)
        ]
        if questions:
            tasks = [attach_question(*one) for one in zip(questions, tasks, strict=True)]
        try:
            yield name, torch.tensor(list(Engine(model).run(tasks, in_flight=len(targets))))
        except UsageError as error:
            yield name, str(error)


def _share(model: Model, method: Any, one: PlantedScenes, target: int) -> EngineCoroutine[float]:
    """Of one image."""
    image_CHW, own_HW, other_HW = one
    whole_HW = torch.zeros(model.input_hw, dtype=torch.long)
    session = ImageSession(model, View(image_CHW, model.preprocessing), whole_HW, "")
    yield from session.prepare(Zero())
    heat_HW, _ = yield from session.play(method.heat(image_CHW, target), Zero())
    return compute_localisation_auc(heat_HW.float(), own_HW, other_HW)
