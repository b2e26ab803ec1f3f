"""Run a method on its own players, independently of the players of the run."""

from collections.abc import Generator
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import torch
from torch import Tensor
from torch.nn.functional import interpolate

from ...core.components.limits import setting
from ...errors import UsageError
from ...inference.game import Game, Objective, Query, VariantGameQuery
from ...inference.masking import Masking
from ...inference.masking.donors import Donors
from ...inference.players import Players, View, build_blank_view, compute_rank_scores
from ...inference.players.patch_grid import PatchGrid
from ...inference.players.protocol import PlayersTraits
from .base import (
    Attribution,
    Explanation,
    Method,
    MethodTraits,
    get_explained_output,
    list_searched_maskings,
    list_used_maskings,
)
from .heatmaps import CostedHeatmap, CostedHeatmapCoroutine, HeatmapRanker, rank_players_by_heatmap
from .stored_heatmaps import find_stored_heatmaps

NOMINAL_PREPROCESSING = {"input_size": (3, 224, 224), "mean": (0.5,) * 3, "std": (0.5,) * 3}
"""Describes the blank image on which the players are counted before a real image is available."""


@dataclass(frozen=True, kw_only=True)
class OwnPlayers(HeatmapRanker):
    """Runs a method with its own players and masking, and turns its scores into a heatmap.

    For example, LIME can use superpixels, HSIC a coarse grid, and a subset search the groups of
    another method's heatmap. All these methods are then evaluated on the run's players, and their
    heatmaps can define players in turn. Each pixel gets the score of its player. If the method
    returns no scores, the pixel gets a score from the player's rank.

    With `sharp`, the heatmap consists of the ranks of the scores, and rows store all of it. A
    metric over pixels can then score a stored row without running the method again.
    """

    component_id: ClassVar[str] = "pipeline.methods.own_players.OwnPlayers"

    method: Method
    players: Players
    masking: Masking
    smooth: bool = False  # Interpolate bilinearly between the patches of a grid.
    # Store the ranks of the scores at full resolution, so that no pixel metric repeats the method.
    sharp: bool = setting(False, later=True)

    searches = False

    def __post_init__(self):
        """Raise UsageError if `smooth` is set with `sharp`, or without a `PatchGrid`."""
        if self.smooth and self.sharp:
            raise UsageError(
                "sharp=true: Interpolated scores have no borders to keep. Set sharp=false or "
                "smooth=false."
            )
        if self.smooth and not isinstance(self.players, PatchGrid):
            raise UsageError(
                "smooth=true: Scores can be interpolated only between the patches of a grid. Set "
                "smooth=false, or use a PatchGrid as the method's players."
            )

    @property
    def explains(self) -> str:
        """The output that the inner method explains."""
        return get_explained_output(self.method)

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives of the wrapped method."""
        return self.method.objectives

    @property
    def has_one_heatmap(self) -> bool:
        """Whether `heat` serves every objective. A search may find another order for each."""
        return not self.method.searches

    @property
    def can_keep_heatmap(self) -> bool:
        """False if the heatmap also depends on other images, or on files beside the image."""
        reads_files = find_stored_heatmaps(self) or PlayersTraits(self.players).read_external_file
        reads_sample = reads_files or PlayersTraits(self.players).members
        has_donors = any(isinstance(masking, Donors) for masking in self.other_maskings)
        return super().can_keep_heatmap and not (reads_sample or has_donors)

    @property
    def has_pooled_heatmap(self) -> bool:
        """Whether rows store only a reduced copy of the heatmap."""
        return not self.sharp

    @property
    def has_whole_heatmap(self) -> bool:
        """Whether rows store the heatmap at the size of the input."""
        return self.sharp

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The maskings of the wrapped method, and of its players' prior."""
        prior = PlayersTraits(self.players).prior
        return (
            *list_used_maskings(self.method, self.masking),
            *MethodTraits(prior).other_maskings,
        )

    @property
    def searched_maskings(self) -> list[str]:
        """The maskings whose curves the wrapped method optimises."""
        return list_searched_maskings(self.method, self.masking)

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes of the method and of its players' prior.

        `n_players` is ignored. The method's own players are counted on a blank image of 224 x 224
        pixels, so a real image may have more or fewer players.
        """
        height, width = NOMINAL_PREPROCESSING["input_size"][1:]
        heat_HW = torch.arange(float(height * width)).view(height, width) if self._prior else None
        regions_HW = self.players(build_blank_view(NOMINAL_PREPROCESSING), heat_HW)
        return self._prior_forwards + self.method.most_forwards(int(regions_HW.max()) + 1)

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the method's heatmap for each objective."""
        assert game.view is not None
        attributions, regions_HW = yield from self._run_method(game.view.image_CHW, game.target)
        return [
            CostedHeatmap(
                self._build_heatmap(attribution, regions_HW),
                attribution.evaluations + self._prior_forwards,
                [objective],
            )
            for objective, attribution in attributions.items()
        ]

    def rank_by_heatmap(self, heat_HW: Tensor, regions_HW: Tensor, evaluations: int) -> Attribution:
        """Rank the run's players by this method's heatmap."""
        attribution = rank_players_by_heatmap(heat_HW, regions_HW, evaluations)
        if not self.sharp:
            return attribution
        # Rows store half precision, which would merge close scores but keeps their ranks apart.
        _, rank_HW = heat_HW.unique(return_inverse=True)
        scaled_HW = (rank_HW / rank_HW.max().clamp_min(1)).half().float()
        return replace(attribution, heat_hw=scaled_HW, full_heat_HW=None)

    def heat(self, image_CHW: Tensor, target: int) -> Generator[Query, Any, Tensor]:
        """Compute the heatmap (H, W) for the method's first objective."""
        explanation, regions_HW = yield from self._run_method(image_CHW, target)
        return self._build_heatmap(next(iter(explanation.values())), regions_HW)

    @property
    def _prior(self) -> Any:
        """The heatmap method from which the players are built, or None if they need no heatmap."""
        return PlayersTraits(self.players).prior

    @property
    def _prior_forwards(self) -> int:
        """The number of forward passes that building the players costs."""
        return self._prior.most_forwards(1) if self._prior else 0

    def _run_method(
        self, image_CHW: Tensor, target: int
    ) -> Generator[Query, Any, tuple[Explanation, Tensor]]:
        """Run the method on its own players, and return its result and their regions (H, W)."""
        prior_heat_HW = None
        if self._prior is not None:
            prior_heat_HW = yield from self._prior.heat(image_CHW, target)
        recorded_regions: list[Tensor] = []

        def build_regions(view: View) -> Tensor:
            """Split the image into the method's players, and keep the regions for the heatmap."""
            recorded_regions.append(self.players(view, prior_heat_HW))
            return recorded_regions[-1]

        explanation = yield VariantGameQuery(
            self.method.explain, cut=build_regions, masking=self.masking
        )
        return explanation, recorded_regions[-1]

    def _build_heatmap(self, attribution: Attribution, regions_HW: Tensor) -> Tensor:
        """Give each pixel the score of its player, or interpolate the scores if `smooth` is set.

        If the attribution has no scores, they are derived from the ranks in its order.
        """
        n_players = int(regions_HW.max()) + 1
        scores_N = attribution.scores_N
        if scores_N is None:
            scores_N = torch.from_numpy(compute_rank_scores(attribution.order, n_players))
        if not self.smooth:
            return scores_N.float()[regions_HW]
        side = round(n_players**0.5)
        grid_11hw = scores_N.float().view(1, 1, side, side)
        return interpolate(grid_11hw, regions_HW.shape, mode="bilinear", align_corners=False)[0, 0]
