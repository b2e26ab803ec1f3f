"""mu-Fidelity (Bhatt, Weller & Moura, IJCAI 2020).

The metric hides random sets S of grid cells. It is the correlation between the summed importance of
S and the drop f(x) - f(x without S), where f is the target's probability.
"""

from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from scipy.stats import pearsonr, spearmanr
from torch import Tensor

from ...core.components.limits import MAX_SAMPLES, at_least, between, inside, setting
from ...inference.game import Coalitions, Game, Objective, VariantGameQuery
from ...inference.players import build_grid_regions
from ..methods import Attribution
from .importance import compute_pixel_importance, compute_player_importance, is_constant
from .measures import BaseMetric, Measure, Measures
from .protocol import MetricTask


@dataclass(frozen=True, kw_only=True)
class MuFidelity(BaseMetric, place="metric"):
    """Correlate the importance of random sets of cells with the effect of hiding them.

    The cells are hidden with the run's evaluation masking.
    """

    component_id: ClassVar[str] = "pipeline.judges.mu_fidelity.MuFidelity"

    # The number of random sets of cells.
    samples: int = setting(32, between(3, MAX_SAMPLES))
    # The number of cells per side. null uses the players as cells.
    grid: int | None = setting(9, at_least(1))
    subset: float = setting(0.2, inside(0, 1))  # The fraction of the cells in each set.
    # spearman (as in Xplique) | pearson (as in the paper)
    correlation: Literal["spearman", "pearson"] = "spearman"
    seed: int = 0  # The seed of the random sets.

    measures: ClassVar[Measures] = {
        "mu_fidelity": Measure(
            more_is_better=True, title="mu-fidelity", scale=1, follows_confidence=True
        )
    }
    has_curve: ClassVar[bool] = False
    reads_magnitudes: ClassVar[bool] = True

    @property
    def reads_pixels(self) -> bool:
        """Whether the cells are summed from the heatmap, instead of being the players."""
        return self.grid is not None

    def forwards(self, n_players: int) -> int:
        """Return the number of forward passes: one for each random set."""
        return self.samples

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return as `value` the correlation between importance and the effect of hiding cells.

        The cells are the patches of a grid with `grid` patches per side, or the players if `grid`
        is None.

        The objective has no effect. An empty explanation gets the value 0. Otherwise, ValueError is
        raised if either quantity is the same for all sets.
        """
        if self.grid is None:
            importance_N = compute_player_importance(attribution, game.n_players)
            if is_constant(importance_N):
                return {"measure": "mu_fidelity", "value": 0.0}
            return (yield from self._correlate(importance_N, game))
        heatmap_HW = compute_pixel_importance(attribution, game)
        if is_constant(heatmap_HW):
            return {"measure": "mu_fidelity", "value": 0.0}
        cells_HW = build_grid_regions(self.grid, *heatmap_HW.shape)
        importance_N = cells_HW.flatten().bincount(heatmap_HW.flatten().double())
        play = partial(self._correlate, importance_N)
        return (yield VariantGameQuery(play, cut=lambda view: cells_HW))

    def _correlate(self, importance_N: Tensor, game: Game) -> MetricTask:
        """Hide random sets of the game's players, and correlate their importance with the drop."""
        n_hidden = max(1, round(self.subset * game.n_players))
        indices_CN = np.tile(np.arange(game.n_players), (self.samples, 1))
        positions_CN = game.rng(self.seed).permuted(indices_CN, axis=1)
        hidden_CN = torch.from_numpy(positions_CN < n_hidden)
        outputs = yield Coalitions(~hidden_CN)
        drop_C = (game.ends.probability_C[1] - outputs.probability_C).numpy()
        importance_C = (hidden_CN.double() @ importance_N).numpy()
        if np.ptp(drop_C) == 0 or np.ptp(importance_C) == 0:
            raise ValueError(
                "mu-Fidelity is undefined, because every set has the same importance or the same "
                f"effect on the output. Increase the metric's `samples` (now {self.samples}) or "
                f"`subset` (now {self.subset}). If the output is constant "
                "for this image, use another metric."
            )
        correlate = spearmanr if self.correlation == "spearman" else pearsonr
        result: Any = correlate(importance_C, drop_C)
        return {"measure": "mu_fidelity", "value": float(result.statistic)}
