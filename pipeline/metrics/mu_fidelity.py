"""mu-Fidelity (Bhatt, Weller & Moura, IJCAI 2020): does what hidden cells are said to be worth
follow what hiding them costs?

Correlation, over random sets S of `subset` of all cells, of the importance summed over S and of
f(x) - f(x without S), f the target's probability.
"""

from collections.abc import Generator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from scipy.stats import pearsonr, spearmanr
from torch import Tensor

from pipeline.components.limits import Component, at_least, inside, setting
from pipeline.game import Coalitions, Game, Objective, Query, VariantGameQuery
from pipeline.methods import Attribution
from pipeline.metrics import Verdict, compute_pixel_importance, compute_player_importance
from pipeline.players import build_grid_regions


@dataclass(frozen=True, kw_only=True)
class MuFidelity(Component, place="judge"):
    """The run's masking hides the cells."""

    component_id: ClassVar[str] = "pipeline.judges.mu_fidelity.MuFidelity"

    samples: int = setting(32, at_least(3))  # random sets of cells
    grid: int | None = setting(9, at_least(1))  # cells a side; null: the players
    subset: float = setting(0.2, inside(0, 1))  # of the cells are hidden at a time
    # spearman, as Xplique | pearson, as the paper
    correlation: Literal["spearman", "pearson"] = "spearman"
    seed: int = 0

    more_is_better: ClassVar[Mapping[str, bool]] = {"mu_fidelity": True}

    def forwards(self, n_players: int) -> int:
        return self.samples

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """The correlation, the same for both objectives of one order."""
        if self.grid is None:
            return (
                yield from self._correlated(compute_player_importance(found, game.n_players), game)
            )
        heat_HW = compute_pixel_importance(found, game)
        cells_HW = build_grid_regions(self.grid, *heat_HW.shape)
        worth_N = cells_HW.flatten().bincount(heat_HW.flatten().double())
        return (
            yield VariantGameQuery(partial(self._correlated, worth_N), cut=lambda view: cells_HW)
        )

    def _correlated(self, worth_N: Tensor, game: Game) -> Generator[Query, Any, dict[str, Any]]:
        rng, n = game.rng(self.seed), game.n_players
        hidden = max(1, round(self.subset * n))
        places_CN = rng.permuted(np.tile(np.arange(n), (self.samples, 1)), axis=1)
        hidden_CN = torch.from_numpy(places_CN < hidden)
        outputs = yield Coalitions(~hidden_CN)
        drop_C = (game.ends.probability_C[1] - outputs.probability_C).numpy()
        worth_C = (hidden_CN.double() @ worth_N).numpy()
        if np.ptp(drop_C) == 0 or np.ptp(worth_C) == 0:
            raise ValueError("mu-Fidelity: every set is worth the same, or costs the same")
        measured = spearmanr if self.correlation == "spearman" else pearsonr
        found: Any = measured(worth_C, drop_C)
        return {"measure": "mu_fidelity", "value": float(found.statistic)}
