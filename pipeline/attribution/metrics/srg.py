"""Symmetric relevance gain (SRG; Bluecher, Vielhaben & Strodthoff, arXiv 2401.06654).

SRG is the area between the curve of an order and the curve of the reversed order. For deletion it
is AUC(least important first) - AUC(most important first), and for insertion it is the opposite
difference. An effect that the masking has on both curves cancels out.
"""

from dataclasses import dataclass
from typing import ClassVar

from ...inference.game import Game, Objective
from ..methods import Attribution
from .curve_sampling import CurveSample, is_searched_curve
from .curves import compute_curve_fractions, reverse_order
from .measures import BaseMetric, Measure, Measures
from .protocol import MetricTask


@dataclass(frozen=True, kw_only=True)
class Srg(BaseMetric):
    """Score the area between the probability curves of an order and of its reverse.

    Higher is better for both objectives. The row stores the curve of the order itself.
    """

    component_id: ClassVar[str] = "pipeline.judges.srg.Srg"

    measures: ClassVar[Measures] = {
        "srg": Measure(more_is_better=True, title="SRG", scale=1, follows_confidence=True)
    }
    reads_pixels: ClassVar[bool] = False

    def forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: one per inner point of both curves."""
        return 2 * (n_players - 1)

    def judge(
        self, attribution: Attribution, objective: Objective, game: Game, points: int | None = None
    ) -> MetricTask:
        """Evaluate both curves, and return the area between them as `value`."""
        order = attribution.order
        own_points = None if is_searched_curve(attribution, game) else points
        sample = CurveSample.draw(order, game.n_players, own_points, game.key)
        outputs = yield from sample.play(objective, game, attribution.path)
        fraction_G = compute_curve_fractions(order, game.share_N)
        columns = sample.build_columns(outputs, fraction_G, objective)

        least_first = reverse_order(order, game.n_players)
        reverse = CurveSample.draw(least_first, game.n_players, points, game.key)
        reverse_outputs = yield from reverse.play(objective, game)
        reverse_fraction_G = compute_curve_fractions(least_first, game.share_N)
        reverse_auc = reverse.estimate_auc(
            reverse_fraction_G, reverse_outputs.probability_C.numpy()
        )

        gain = reverse_auc - sample.estimate_auc(fraction_G, outputs.probability_C.numpy())
        return columns | {"measure": "srg", "value": gain if objective == "deletion" else -gain}
