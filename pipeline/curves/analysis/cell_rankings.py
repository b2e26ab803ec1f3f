"""Decide whether the methods have the same ranking in all cells of a sweep.

Cells may differ in their model, masking or metric, so methods are compared only within a cell, by
the tests of its column. A measurement that several cells hold counts once.
"""

import itertools
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
from scipy import stats

from .columns import GridCell, GridColumn

SAME_VALUE_TOLERANCE = 1e-5
"""A measurement that is repeated in other batches differs by at most this much."""


@dataclass(frozen=True, kw_only=True)
class MethodPair:
    """Two methods, and how `first` fares against `second` in each distinct cell that has both.

    Attributes:
        leads: By the cell's name, +1 if `first` has the better mean, -1 if `second` has, or else 0.
        significant: The cells in which their column's test finds the lead significant.
        is_reversed_significantly: Whether each method is significantly ahead in some cell, even
            after Bonferroni's correction for the number of cells.
    """

    first: str
    second: str
    leads: Mapping[str, int]
    significant: Sequence[str]
    is_reversed_significantly: bool

    def list_cells(self, lead: int) -> list[str]:
        """Return the cells in which `first` is ahead for a `lead` of 1, or behind for -1."""
        return [cell for cell, own in self.leads.items() if own == lead]

    @property
    def is_reversed(self) -> bool:
        """Whether each method is ahead in some cell."""
        return bool(self.list_cells(1) and self.list_cells(-1))


@dataclass(frozen=True)
class CellRanking:
    """One curve of a metric in all cells. `objective` is None for a metric without curves.

    Attributes:
        columns: The column of each cell, by the cell's name.
    """

    objective: str | None
    columns: Mapping[str, GridColumn]

    @cached_property
    def results(self) -> dict[str, dict[str, GridCell]]:
        """The result of each method that has a mean, by the cell's name and the method's label."""
        return {
            name: {cell.label: cell for cell in column.scored_cells}
            for name, column in self.columns.items()
        }

    @cached_property
    def controls(self) -> set[str]:
        """The methods that ignore the model."""
        return {x for own in self.results.values() for x, cell in own.items() if cell.is_control}

    @cached_property
    def ranked_cells(self) -> list[str]:
        """The cells in which a method may be called better than another."""
        return [name for name, column in self.columns.items() if column.ranking.is_ranked]

    @cached_property
    def methods(self) -> list[str]:
        """The methods, beginning with those that most often have the better mean."""
        n_leads = Counter[str]()
        for name, results in self.results.items():
            ranking = self.columns[name].ranking
            for first, second in itertools.permutations(results.values(), 2):
                n_leads[first.label] += ranking.compare_means(first.method, second.method)
        methods = dict.fromkeys(itertools.chain(*self.results.values()))
        return sorted(methods, key=lambda x: (self.mean_ranks.get(x, math.inf), -n_leads[x]))

    def get_rank(self, cell: str, method: str) -> int | None:
        """Return a method's rank in a cell, or None if the cell ranks no methods."""
        return self.columns[cell].ranking.ranks.get(self.results[cell][method].method)

    @cached_property
    def mean_ranks(self) -> dict[str, float]:
        """The mean rank among the methods that every cell has. Tied methods share their ranks.

        A method that only some cells have would push the others down in these cells alone.
        """
        results = self.results.values()
        common = [x for x in next(iter(results), ()) if all(x in own for own in results)]
        cells = self._list_distinct_cells(common)
        if len(cells) < 2 or len(common) < 2 or len(self.ranked_cells) < len(results):
            return {}
        rank_CM = stats.rankdata(
            [[self.get_rank(cell, x) for x in common] for cell in cells], axis=1
        )
        return dict(zip(common, rank_CM.mean(0).tolist(), strict=True))

    @cached_property
    def pairs(self) -> list[MethodPair]:
        """The pairs of methods that have been measured in several distinct ways."""
        pairs = itertools.starmap(self._compare_pair, itertools.combinations(self.methods, 2))
        return [pair for pair in pairs if len(pair.leads) > 1]

    @property
    def has_one_measurement(self) -> bool:
        """Whether several cells rank the same methods, and all of them have the same values."""
        is_complete = all(len(own) == len(self.methods) > 1 for own in self.results.values())
        return is_complete and len(self.ranked_cells) > 1 == len(
            self._list_distinct_cells(self.methods)
        )

    def _compare_pair(self, first: str, second: str) -> MethodPair:
        cells = self._list_distinct_cells([first, second])
        leads, significant, certain_leads = {}, [], set()
        for name in cells:
            ranking = self.columns[name].ranking
            pair = self.results[name][first].method, self.results[name][second].method
            leads[name] = ranking.compare_means(*pair)
            if (conclusion := ranking.conclusions.get(pair)) and conclusion.is_significant:
                significant.append(name)
                if conclusion.p * len(cells) <= 1 - ranking.confidence:
                    certain_leads.add(leads[name])
        return MethodPair(
            first=first,
            second=second,
            leads=leads,
            significant=significant,
            is_reversed_significantly=certain_leads >= {1, -1},
        )

    def _list_distinct_cells(self, methods: Sequence[str]) -> list[str]:
        """Return the ranked cells with some methods, unless an earlier cell has their values."""
        distinct, earlier_values = [], {}
        for name in self.ranked_cells:
            column, results = self.columns[name], self.results[name]
            if all(method in results for method in methods):
                scores = column.ranking.scores.select(results[x].method for x in methods)
                means = (round(mean, 3) for mean in scores.means.values())
                key = column.labels.model, column.labels.weights, scores.image_n.tobytes(), *means
                candidates = earlier_values.setdefault(key, [])
                if not any(_are_same(scores.value_Rn, value_Rn) for value_Rn in candidates):
                    candidates.append(scores.value_Rn)
                    distinct.append(name)
        return distinct


def _are_same(first: np.ndarray, second: np.ndarray) -> bool:
    return np.allclose(first, second, atol=SAME_VALUE_TOLERANCE, equal_nan=True)
