"""A method that plays on players of its own, whatever those of the run: its scores become heat.

So LIME cuts superpixels, HSIC a coarse grid, and a subset search the groups of another method's
heat; all are then judged alike, and may cut players in turn.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pipeline.components.limits import Component
from pipeline.errors import UsageError
from pipeline.game import Game, Objective, Query, VariantGameQuery
from pipeline.masking import Masking
from pipeline.methods import (
    Attribution,
    Explanation,
    Method,
    MethodCoroutine,
    rank_players_by_heatmap,
)
from pipeline.players import Players, View, build_blank_view, compute_rank_scores
from pipeline.players.patch_grid import PatchGrid

NOMINAL = {"input_size": (3, 224, 224), "mean": (0.5,) * 3, "std": (0.5,) * 3}
"""Of the image on which own players are counted before there is one."""


@dataclass(frozen=True, kw_only=True)
class OwnPlayers(Component):
    """`method` on `players`, hidden by `masking`. A pixel has its player's score, or where the
    method gives none the rank along its order; `smooth`: bilinear between patches of a grid."""

    component_id: ClassVar[str] = "pipeline.methods.own_players.OwnPlayers"

    method: Method
    players: Players
    masking: Masking
    smooth: bool = False

    searches = False

    def __post_init__(self):
        if self.smooth and not isinstance(self.players, PatchGrid):
            raise UsageError("smooth=true: only patches of a grid have values to go between")

    @property
    def objectives(self) -> tuple[Objective, ...]:
        return self.method.objectives

    def most_forwards(self, n_players: int) -> int:
        """Those of the method, of the prior that cuts its players, and of its end points."""
        height, width = NOMINAL["input_size"][1:]
        heat_HW = torch.arange(float(height * width)).view(height, width) if self._prior else None
        regions_HW = self.players(build_blank_view(NOMINAL), heat_HW)
        return self._cutting + self.method.most_forwards(int(regions_HW.max()) + 1)

    def explain(self, game: Game) -> MethodCoroutine:
        """The run's players by their mean heat, for each objective."""
        assert game.view is not None and game.regions_HW is not None
        found, regions_HW = yield from self._found(game.view.image_CHW, game.target)
        return {
            objective: rank_players_by_heatmap(
                self._heat(one, regions_HW), game.regions_HW, one.evaluations + self._cutting
            )
            for objective, one in found.items()
        }

    def heat(self, image_CHW: Tensor, target: int) -> Generator[Query, Any, Tensor]:
        """Importance per pixel (H, W), of the first objective."""
        found, regions_HW = yield from self._found(image_CHW, target)
        return self._heat(next(iter(found.values())), regions_HW)

    @property
    def _prior(self) -> Any:
        return getattr(self.players, "prior", None)

    @property
    def _cutting(self) -> int:
        return self._prior.most_forwards(1) if self._prior else 0

    def _found(
        self, image_CHW: Tensor, target: int
    ) -> Generator[Query, Any, tuple[Explanation, Tensor]]:
        """What the method finds, and the players (H, W) that it was asked about."""
        heat_HW, cuts = None, []
        if self._prior is not None:
            heat_HW = yield from self._prior.heat(image_CHW, target)

        def cut(view: View) -> Tensor:
            cuts.append(self.players(view, heat_HW))
            return cuts[-1]

        found = yield VariantGameQuery(self.method.explain, cut=cut, masking=self.masking)
        return found, cuts[-1]

    def _heat(self, found: Attribution, regions_HW: Tensor) -> Tensor:
        n = int(regions_HW.max()) + 1
        scores_N = found.scores_N
        if scores_N is None:
            scores_N = torch.from_numpy(compute_rank_scores(found.order, n))
        if not self.smooth:
            return scores_N.float()[regions_HW]
        grid = round(n**0.5)
        cells_gg = scores_N.float().view(1, 1, grid, grid)
        return interpolate(cells_gg, regions_HW.shape, mode="bilinear", align_corners=False)[0, 0]
