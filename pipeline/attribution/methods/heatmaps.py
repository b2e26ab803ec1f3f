"""The base class of methods that compute a heatmap, and the program that batches their images."""

from collections.abc import Generator, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

import torch
from torch import Tensor

from ...core.components.limits import Component
from ...core.components.plugin_errors import is_plugin
from ...core.system.torch_state import preserve_torch_settings
from ...inference.engine import ForwardCounter, ObjectRows, Request
from ...inference.engine.device import to_device, to_host
from ...inference.game import OBJECTIVES, Game, Objective, Query
from ...inference.masking import WholeImageProgram
from ...inference.players import downsample_heatmap
from ...models import Model
from ...models.batch_limits import find_batch_limits, map_within_limits
from ...models.conv_fusion import has_mergeable_layers
from ...models.merged_layers import ORIGINAL_LAYERS
from .base import (
    Attribution,
    Explanation,
    MethodCoroutine,
    ScoringMethod,
    rank_players,
    use_for_all_objectives,
)
from .heatmap_alignment import is_coarser, resize_heatmap
from .map_sides import check_map_sides

HeatmapCoroutine = Generator[Request, Any, Tensor]
"""A coroutine that yields requests to the engine and returns a heatmap (H, W)."""
EMPTY_HEATMAP = {"empty_heatmap": True}
"""The `details` of an attribution whose heatmap has the same value everywhere."""


class CostedHeatmap(NamedTuple):
    """A method's own heatmap, with its forward passes and the objectives that it serves."""

    heat_hw: Tensor
    evaluations: int
    objectives: Sequence[Objective] = OBJECTIVES


CostedHeatmapCoroutine = Generator[Query, Any, list[CostedHeatmap]]
"""A coroutine that returns the heatmaps of one image, which is usually a single heatmap."""


class HeatmapRanker(Component):
    """The base class of methods that first compute heatmaps, and then rank the players by them.

    The first step does not use the run's masking, nor its players unless `heatmap_uses_players`
    says so. A run can therefore keep an expensive heatmap, and repeat only the second step.
    """

    uses_run_masking = False

    @property
    def can_keep_heatmap(self) -> bool:
        """False if a subclass uses the masking, or has its own `explain`, which may do so."""
        return type(self).explain is HeatmapRanker.explain and not self.uses_run_masking

    def explain(self, game: Game) -> MethodCoroutine:
        """Compute the heatmaps, and derive the order of each objective."""
        assert game.regions_HW is not None
        return self.rank_by_heatmaps((yield from self.request_heatmaps(game)), game.regions_HW)

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the heatmaps of a game's image and target."""
        raise NotImplementedError

    def rank_by_heatmaps(
        self, heatmaps: Sequence[CostedHeatmap], regions_HW: Tensor
    ) -> Explanation:
        """Rank the players by the result of `request_heatmaps`."""
        explanation: Explanation = {}
        for heat_hw, evaluations, objectives in heatmaps:
            attribution = self.rank_by_heatmap(heat_hw, regions_HW, evaluations)
            explanation |= use_for_all_objectives(attribution, objectives)
        return explanation

    def rank_by_heatmap(self, heat_HW: Tensor, regions_HW: Tensor, evaluations: int) -> Attribution:
        """Rank the players by this method's heatmap.

        Args:
            heat_HW: The result of `heat`.
            regions_HW: The player of each pixel.
            evaluations: The number of forward passes that the heatmap cost.

        Returns:
            The attribution of `rank_players_by_heatmap`.

        Raises:
            ValueError: If the heatmap is not finite.
        """
        return rank_players_by_heatmap(heat_HW, regions_HW, evaluations)


class HeatMap(HeatmapRanker, ScoringMethod):
    """The base class of methods that give each pixel a value and rank players by their mean value.

    Most subclasses implement only `heatmaps`, which is a function of a batch of images. A subclass
    that needs many forward passes per image overrides `heat` instead.

    Attributes:
        has_one_heatmap: Whether `rank_by_heatmap`, applied to the result of `heat`, gives the order
            for every objective. A heatmap that has defined the players is then not computed again.
    """

    has_one_heatmap = True
    has_pooled_heatmap = True

    def of_model(self, /, model: Model) -> Mapping[str, Any]:
        """Describe how the results depend on the model, for the fingerprint.

        Args:
            model: The model to explain.

        Returns:
            An entry for a plugin to which earlier releases gave merged layers, or else nothing.
        """
        is_affected = is_plugin(self) and has_mergeable_layers(model.unmerged_module)
        return ORIGINAL_LAYERS if is_affected else {}

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the one heatmap that serves all objectives, with `heat`."""
        assert game.view is not None
        heat_HW = yield from self.heat(game.view.image_CHW, game.target)
        return [CostedHeatmap(heat_HW, self.most_forwards(game.n_players), self.objectives)]

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Compute the heatmap of one image.

        By default, the engine batches the image with other images and calls `heatmaps`.

        Args:
            image_CHW: The normalised image.
            target: The class to explain.

        Yields:
            Requests to the engine.

        Returns:
            The importance of each pixel (H, W), at the resolution of the model's input.
        """
        row = HeatmapRow(image_CHW, target)
        (heat_HW,) = yield Request(HeatmapProgram(self), ObjectRows([row]))
        return heat_HW

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Compute the heatmaps of a batch of images.

        Args:
            model: The model to explain. A plugin gets it with its original layers.
            images_BCHW: Normalised images on the model's device. The engine keeps the batch small
                enough for its autograd graph to fit in memory.
            targets: The class to explain for each image.

        Returns:
            The importance of each pixel (B, H, W), at the resolution of the model's input. Each
            heatmap must be finite.

        Raises:
            NotImplementedError: If the subclass overrides neither this method nor `heat`.
        """
        raise NotImplementedError


class HeatmapRow(NamedTuple):
    """One row of a request to `HeatmapProgram`: a normalised image and the class to explain."""

    image_CHW: Tensor
    target: int


@dataclass(frozen=True)
class HeatmapProgram(WholeImageProgram):
    """An engine program that answers each `HeatmapRow` with a heatmap (H, W)."""

    method: HeatMap
    gradients = True

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> Tensor:
        """Compute the heatmaps (B, H, W) of all requested images, and start their copy to the CPU.

        On a GPU, the returned CPU tensor is valid only once the device has finished the batch. The
        forward passes are reported to `count_forwards`.
        """
        rows = [row for piece in pieces for row in piece]
        heat_BHW = self.compute(model, rows)
        count_forwards(len(rows) * self.method.most_forwards(1))
        return to_host(heat_BHW)

    def compute(self, model: Model, rows: list[HeatmapRow]) -> Tensor:
        """Return the heatmaps (B, H, W) of some rows on the model's device."""
        images = [to_device(row.image_CHW, model.device) for row in rows]
        is_users = is_plugin(self.method)
        with preserve_torch_settings() if is_users else nullcontext():
            heat_BHW = map_within_limits(
                partial(self.method.heatmaps, model.unmerged if is_users else model),
                find_batch_limits(model.module),
                torch.stack(images).to(model.dtype),
                [row.target for row in rows],
            )
        if is_users and isinstance(heat_BHW, Tensor) and heat_BHW.ndim == 3:
            name = f"{type(self.method).__name__}.heatmaps"
            check_map_sides(name, heat_BHW.shape, heat_BHW.shape[1:], model)
        return heat_BHW


def rank_players_by_heatmap(heat_HW: Tensor, regions_HW: Tensor, evaluations: int) -> Attribution:
    """Score each player by the mean heatmap value of its pixels, and rank the players.

    The attribution also holds the heatmap and its downsampled copy. A constant heatmap ranks the
    players by index, and is marked in `details`. A heatmap that is not finite raises ValueError.

    The heatmap covers the input at any resolution. A finer one is averaged, and a coarser one is
    enlarged bilinearly.
    """
    advice = (
        "If the run uses a lower precision, set engine.precision=fp32. Otherwise check whether the "
        "method divides by zero on this image, or use another method."
    )
    check_is_finite(heat_HW, "The heatmap", advice)
    is_enlarged = is_coarser(heat_HW.shape, regions_HW.shape)
    heat_HW = resize_heatmap(heat_HW, regions_HW.shape)
    regions_P = regions_HW.flatten()
    scores_N = regions_P.bincount(heat_HW.flatten().double()) / regions_P.bincount()
    is_empty = bool(heat_HW.max() == heat_HW.min())
    if is_empty:  # Rounding must not rank players of different sizes.
        scores_N.fill_(float(heat_HW.max()))
    return Attribution(
        order=rank_players(scores_N),
        scores_N=scores_N,
        heat_hw=downsample_heatmap(heat_HW),
        full_heat_HW=heat_HW,
        is_enlarged=is_enlarged,
        details=dict(EMPTY_HEATMAP) if is_empty else None,
        evaluations=evaluations,
    )


def check_is_finite(heat_hw: Tensor, subject: str, advice: str) -> None:
    """Raise ValueError with advice for the heatmap's author. The model's output was finite."""
    if not heat_hw.isfinite().all():
        raise ValueError(f"{subject} holds NaN or infinite values. {advice}")
