"""Functions that earlier releases offered to plugins, implemented with today's code.

`old_names.toml` makes them available under their old names, in their old modules.
"""

from collections.abc import Callable, Generator
from typing import Any

import torch
from torch import Tensor
from torchcam.methods.core import _CAM

from ..components import build_component, get_component_name
from ..game import Game
from ..methods import HeatMap, MultiPointGradientMethod, rank_players_by_heatmap, require_gradient
from ..methods.base import use_for_all_objectives
from ..methods.subset import Subset
from ..metrics.curves import compute_auc
from ..models import Model
from ..players import build_prefix_coalitions


def build_moxi(**settings: Any) -> Subset:
    """Build MoXI's greedy search from the arguments of the former class `Moxi`.

    Args:
        **settings: The old constructor arguments, such as `objective`.

    Returns:
        The equivalent `Subset` method.
    """
    return build_component({"_target_": "pipeline.methods.moxi.Moxi"} | settings)


def build_undesirable_greedy(**settings: Any) -> Subset:
    """Build the greedy search for players that lower the target's probability.

    Args:
        **settings: The constructor arguments of the former class `UndesirableGreedy`.

    Returns:
        The equivalent `Subset` method.
    """
    old_class = "pipeline.methods.undesirable_greedy.UndesirableGreedy"
    return build_component({"_target_": old_class} | settings)


def explain_by_heatmap(method: Any, game: Game) -> Generator[Any, Any, Any]:
    """Rank the players by a method's heatmap, as `HeatMap.explain` does for its subclasses.

    Args:
        method: An object with `heat`, `most_forwards` and `objectives`. It need not inherit from
            `HeatMap`.
        game: The game of one image.

    Yields:
        The requests of `heat`.

    Returns:
        The same attribution for each objective.
    """
    assert game.view is not None and game.regions_HW is not None
    heat_HW = yield from method.heat(game.view.image_CHW, game.target)
    n_forwards = method.most_forwards(game.n_players)
    attribution = rank_players_by_heatmap(heat_HW, game.regions_HW, n_forwards)
    return use_for_all_objectives(attribution, method.objectives)


def request_heatmap(method: Any, image_CHW: Tensor, target: int) -> Generator[Any, Any, Tensor]:
    """Request one image's heatmap from the engine, as `HeatMap.heat` does for its subclasses.

    Args:
        method: An object with a batched `heatmaps` method.
        image_CHW: The normalised image.
        target: The class to explain.

    Returns:
        A coroutine that returns the heatmap.
    """
    return HeatMap.heat(method, image_CHW, target)


def average_over_points(method: Any, image_CHW: Tensor, target: int) -> Generator[Any, Any, Tensor]:
    """Average a gradient method's values over its points, like `MultiPointGradientMethod.mean`.

    Args:
        method: An object with `points` and `summed`.
        image_CHW: The normalised image.
        target: The class to explain.

    Returns:
        A coroutine that returns the mean of the method's values over its points.
    """
    return MultiPointGradientMethod.mean(method, image_CHW, target)


def attach_cam_extractor(extractor: Callable[..., _CAM], model: Model) -> _CAM:
    """Hook a torchcam extractor to the model's feature layer.

    Args:
        extractor: A class of `torchcam.methods`.
        model: The loaded model.

    Returns:
        The extractor. Use it in a `with` block, which removes the hooks at its end.
    """
    feature_map = model.feature_map
    return extractor(model.module, feature_map.layer, reshape_transform=feature_map.layout.to_maps)


@torch.enable_grad()
def compute_differentiable_logits(model: Model, images_BCHW: Tensor) -> Tensor:
    """Run the model with autograd enabled.

    Args:
        model: The loaded model.
        images_BCHW: The normalised images.

    Returns:
        The logits of shape (B, K), with their graph.
    """
    return require_gradient(model.module(images_BCHW.detach().requires_grad_(True)))


def build_curve_coalitions(order: list[int], n_players: int, objective: str) -> Tensor:
    """Build the coalition after each step of an insertion or deletion curve.

    Args:
        order: The players in the order in which they are inserted or deleted.
        n_players: The number of players.
        objective: "insertion" or "deletion".

    Returns:
        A boolean tensor of shape (len(order), N). True means visible.
    """
    picked_CN = build_prefix_coalitions(order, n_players)
    return picked_CN if objective == "insertion" else ~picked_CN


def build_single_player_coalitions(n_players: int, objective: str) -> Tensor:
    """Build the coalitions that differ from the empty or the full image in one player.

    Args:
        n_players: The number of players.
        objective: With "insertion" only one player is visible. Otherwise only one is hidden.

    Returns:
        A boolean tensor of shape (N, N). True means visible.
    """
    single_NN = torch.eye(n_players, dtype=torch.bool)
    return single_NN if objective == "insertion" else ~single_NN


def average_curve_steps(y_G: Any) -> float:
    """Average a curve over all its points except the first.

    Args:
        y_G: The values of the curve.

    Returns:
        The mean.
    """
    return compute_auc(y_G, y_G, "mean")


def get_curve_masking_column(masking: Any) -> dict[str, str]:
    """Name the masking of a metric that does not use the run's `curve_masking`.

    Args:
        masking: The metric's own masking, or None.

    Returns:
        The row's column `curve_masking`, or an empty dictionary for None.
    """
    return {} if masking is None else {"curve_masking": get_component_name(masking)}
