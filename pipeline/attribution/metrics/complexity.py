"""Complexity metrics, which measure whether an explanation concentrates on few players.

They use only the method's scores, not the model. Let s_i be the absolute scores of the n players in
ascending order.

- Sparseness (Chalasani et al., ICML 2020) is the Gini index
  1 - 2 sum_i s_i (n - i + 1/2) / (n sum s). It is 0 if all scores are equal, and 1 - 1/n if only
  one score is not 0.
- Entropy (Bhatt, Weller & Moura, IJCAI 2020) is -sum_i p_i ln p_i with p_i = s_i / sum s. For the
  same two cases it is ln n and 0.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import numpy as np

from ...errors import UsageError
from ...inference.game import Game, Objective
from ..methods import Attribution, Method
from ..methods.gain_map import has_magnitudes
from .measures import UNIT_RANGE, BaseMetric, Measure, Measures
from .protocol import MetricTask


@dataclass(frozen=True, kw_only=True)
class Complexity(BaseMetric, place="metric"):
    """Score how strongly the importance is concentrated on a few players.

    The metric needs scores or the gains of a search. The scores of a heatmap are its means over the
    players, so that all methods are measured at the same resolution.
    """

    component_id: ClassVar[str] = "pipeline.judges.complexity.Complexity"

    # sparseness: the Gini index of the scores | entropy: their entropy in nats
    measure: Literal["sparseness", "entropy"] = "sparseness"

    measures: ClassVar[Measures] = {
        # A better model often uses more of the object, so the tolerance is wide.
        "sparseness": Measure(
            more_is_better=True, value_range=UNIT_RANGE, tolerance=0.2, needs_controls=True
        ),
        "entropy": Measure(more_is_better=False, needs_controls=True),
    }
    has_curve: ClassVar[bool] = False
    reads_pixels: ClassVar[bool] = False
    reads_magnitudes: ClassVar[bool] = True

    def forwards(self, n_players: int) -> int:
        """Return 0 forward passes, because this metric does not run the model."""
        return 0

    def fits(self, methods: Mapping[str, Method], n_players: int) -> None:
        """Check that every method produces scores."""
        unscored = [name for name, method in methods.items() if not has_magnitudes(method)]
        if unscored:
            raise UsageError(
                f"metrics: The measure {self.measure} needs scores, but {', '.join(unscored)} "
                "ranks regions without scores. Remove it from methods, or choose another metric."
            )

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return the sparseness or entropy of the absolute scores as `value`, for any objective.

        An order without scores raises UsageError. Scores that are all 0 count as equal scores.
        """
        yield from ()
        if attribution.scores_N is None:
            raise UsageError(
                f"metrics: The measure {self.measure} needs scores, but this order has none. Use a "
                "method that scores the regions, or choose another metric."
            )
        # Rows store float32, so this rounding gives a stored order the same value as a new order.
        score_N = np.sort(attribution.scores_N.float().abs().double().numpy())
        if not score_N.any():
            score_N = np.ones_like(score_N)
        compute = compute_gini_index if self.measure == "sparseness" else compute_entropy
        return {"measure": self.measure, "value": compute(score_N)}


def compute_gini_index(score_N: np.ndarray) -> float:
    """Compute the Gini index of non-negative scores in ascending order, with a positive sum."""
    n_players = len(score_N)
    weight_N = (n_players - np.arange(n_players) - 0.5) / n_players
    return float(1 - 2 * (score_N * weight_N).sum() / score_N.sum())


def compute_entropy(score_N: np.ndarray) -> float:
    """Compute the entropy in nats of non-negative scores, after normalising them to a sum of 1."""
    fractions = score_N[score_N > 0] / score_N.sum()
    return float(-(fractions * np.log(fractions)).sum())
