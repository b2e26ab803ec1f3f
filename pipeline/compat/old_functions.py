"""Functions that earlier releases offered to plugins, by what does the same today."""

from collections.abc import Callable, Generator
from typing import Any

import torch
from torch import Tensor
from torchcam.methods.core import _CAM

from pipeline.components import build_component, get_component_name
from pipeline.game import Game
from pipeline.methods import HeatMap, MultiPointGradientMethod, require_gradient
from pipeline.methods.subset import Subset
from pipeline.metrics.curves import compute_auc
from pipeline.models import Model
from pipeline.players import build_prefix_coalitions


def Moxi(**settings: Any) -> Subset:
    """Greedy search for one `objective`."""
    return build_component({"_target_": "pipeline.methods.moxi.Moxi"} | settings)


def UndesirableGreedy(**settings: Any) -> Subset:
    """Greedy search for players that stand in the target's way."""
    place = "pipeline.methods.undesirable_greedy.UndesirableGreedy"
    return build_component({"_target_": place} | settings)


def by_heat(method: Any, game: Game) -> Generator[Any, Any, Any]:
    """`HeatMap.explain` of any method with `heat`."""
    return HeatMap.explain(method, game)


def gradient_heat(method: Any, image_CHW: Tensor, target: int) -> Generator[Any, Any, Tensor]:
    """`HeatMap.heat` of any method with `heatmaps`."""
    return HeatMap.heat(method, image_CHW, target)


def mean_over_points(method: Any, image_CHW: Tensor, target: int) -> Generator[Any, Any, Tensor]:
    """`Stepping.mean` of any method with `points` and `summed`."""
    return MultiPointGradientMethod.mean(method, image_CHW, target)


def hooked(extractor: Callable[..., _CAM], model: Model) -> _CAM:
    """torchcam's extractor on the model's `feature_layer`, to be used within `with`."""
    read = model.feature_map
    return extractor(model.module, read.layer, reshape_transform=read.layout.to_maps)


@torch.enable_grad()
def differentiable_logits(model: Model, images_BCHW: Tensor) -> Tensor:
    """Logits (B, K) with their graph."""
    return require_gradient(model.module(images_BCHW.detach().requires_grad_(True)))


def coalitions(order: list[int], n_players: int, objective: str) -> Tensor:
    """What is visible after each pick, bool (len(order), N)."""
    picked_CN = build_prefix_coalitions(order, n_players)
    return picked_CN if objective == "insertion" else ~picked_CN


def singles(n_players: int, objective: str) -> Tensor:
    """Coalitions (N, N): one player visible each, or hidden."""
    one_NN = torch.eye(n_players, dtype=torch.bool)
    return one_NN if objective == "insertion" else ~one_NN


def mean_of_steps(y_G: Any) -> float:
    """Mean over all points but the first."""
    return compute_auc(y_G, y_G, "mean")


def judged_under(masking: Any) -> dict[str, str]:
    """The column that says it, where it is not the run's."""
    return {} if masking is None else {"curve_masking": get_component_name(masking)}
