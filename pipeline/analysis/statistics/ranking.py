"""Decide which of some results is the best, which tie with it, and which beat the controls.

Every table and every sentence takes its marks and its paired tests from a `Ranking`. The module
`intervals` explains the tests.
"""

import math
from collections.abc import Collection, Hashable, Iterable
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import combinations
from typing import Literal

from .intervals import (
    UNBOUNDED,
    Conclusion,
    Estimate,
    Range,
    draw_conclusions,
    estimate_difference,
)
from .score_array import ScoreArray
from .value_ranges import get_difference_range

Mark = Literal["best", "tie"]
MIN_COMMON_IMAGES = 3
"""Two results are only compared if both have a value on at least this many images."""
ROUNDING_TOLERANCE = 1e-12


@dataclass(frozen=True, kw_only=True, eq=False)
class Ranking[Label: Hashable]:
    """Results that can be compared image by image. Each of them must have a value.

    Attributes:
        sign: +1 if higher values are better, -1 if lower values are, and 0 if that is unknown.
        controls: The results of the methods that ignore the model.
        value_range: The lowest and the highest possible value.
        tolerance: The relative difference below which two means are equal.
        is_fair: False if the circumstances favour some results, so that none can be the best.
        family: The ranking of more results from which these were selected. It makes all tests.
    """

    scores: ScoreArray[Label]
    sign: int
    confidence: float
    controls: Collection[Label] = ()
    value_range: Range = UNBOUNDED
    tolerance: float = ROUNDING_TOLERANCE
    is_fair: bool = True
    family: Ranking[Label] | None = None

    def select(self, labels: Iterable[Label], *, is_fair: bool) -> Ranking[Label]:
        """Rank only some results. Each pair keeps its verdict, whichever others are left out."""
        scores = self.scores.select(labels)
        controls = [label for label in self.controls if label in scores]
        return replace(self, scores=scores, controls=controls, is_fair=is_fair, family=self)

    @property
    def is_ranked(self) -> bool:
        """Whether a result may be called the best."""
        return self.is_fair and bool(self.sign)

    @cached_property
    def ranks(self) -> dict[Label, int]:
        """The rank of each result by its mean, from 1. It is empty unless `is_ranked`."""
        labels = self.scores.labels if self.is_ranked else ()
        return {x: 1 + sum(self.compare_means(other, x) > 0 for other in labels) for x in labels}

    @cached_property
    def best(self) -> Label | None:
        """The first result with the best mean, with which all others are compared."""
        return next((label for label, rank in self.ranks.items() if rank == 1), None)

    def compare_means(self, first: Label, second: Label) -> int:
        """Return +1 if the first mean is better, -1 if it is worse, and otherwise 0."""
        first_mean, second_mean = self.scores.means[first], self.scores.means[second]
        if math.isclose(first_mean, second_mean, rel_tol=self.tolerance):
            return 0
        return self.sign if first_mean > second_mean else -self.sign

    @cached_property
    def _differences(self) -> dict[tuple[Label, Label], Estimate]:
        within = get_difference_range(self.value_range)
        pairs = combinations(self.scores.labels, 2)
        differences = {
            pair: estimate_difference(*self.scores.subtract(*pair), within=within) for pair in pairs
        }
        return {pair: x for pair, x in differences.items() if x.n >= MIN_COMMON_IMAGES}

    @cached_property
    def conclusions(self) -> dict[tuple[Label, Label], Conclusion]:
        """The test of the first minus the second result, for both orders of each tested pair."""
        if self.family:
            tested = self.family.conclusions.items()
            return {pair: x for pair, x in tested if all(label in self.scores for label in pair)}
        pairs = list(self._differences)
        best_pairs = [index for index, pair in enumerate(pairs) if self.best in pair]
        if len(best_pairs) != len(self.scores.labels) - 1:
            best_pairs = []  # The leader can only be called the best if it meets every other one.
        positions = {frozenset(pair): index for index, pair in enumerate(pairs)}
        leads = [
            [positions[frozenset([label, control])] for control in self.controls]
            if all(self._is_ahead(label, control) for control in self.controls)
            else []
            for label in self.scores.labels
            if label not in self.controls
        ]
        conclusions = draw_conclusions(
            list(self._differences.values()),
            confidence=self.confidence,
            best=best_pairs,
            controls=[
                index
                for index, (first, second) in enumerate(pairs)
                if (first in self.controls) != (second in self.controls)
            ],
            leads=leads,
        )
        by_pair = dict(zip(pairs, conclusions, strict=True))
        return by_pair | {(second, first): x.reverse() for (first, second), x in by_pair.items()}

    def _is_ahead(self, first: Label, second: Label) -> bool:
        """Check that two results can be tested, and that the first has the better mean."""
        is_tested = (first, second) in self._differences or (second, first) in self._differences
        return is_tested and self.compare_means(first, second) > 0

    def beats(self, first: Label, second: Label) -> bool:
        """Check whether the first result is significantly better than the second."""
        conclusion = self.conclusions.get((first, second))
        better_side = {1: "above", -1: "below"}.get(self.sign)
        return conclusion is not None and conclusion.outcome == better_side

    @cached_property
    def marks(self) -> dict[Label, Mark]:
        """`best` for the best mean, and `tie` for each result that the best does not beat."""
        best = self.best
        return (
            {}
            if best is None
            else self.mark_unbeaten([x for x in self.ranks if self.beats(best, x)])
        )

    def mark_unbeaten(self, beaten: Collection[Label]) -> dict[Label, Mark]:
        """Return the marks, given the results that the best beats. A single result gets none."""
        unbeaten = [label for label in self.ranks if label not in beaten and len(self.ranks) > 1]
        return {label: "best" if self.ranks[label] == 1 else "tie" for label in unbeaten}

    @cached_property
    def wins_over_controls(self) -> dict[Label, bool]:
        """Whether each other result beats all controls, if it shares enough images with them."""
        if self.family:
            return self.family.wins_over_controls
        wins = {}
        for label in self.scores.labels if self.controls and self.sign else ():
            tests = [self.conclusions.get((label, control)) for control in self.controls]
            if label not in self.controls and all(x and x.outcome != "few" for x in tests):
                wins[label] = all(self.beats(label, control) for control in self.controls)
        return wins
