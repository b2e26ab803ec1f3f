"""Find where methods are better or worse than a reference: in groups, and on single images.

All groups, methods, metrics and tables of an aggregation are one family of tests. Each interval has
Bonferroni's correction for their number, so equal methods seldom show any significant group.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from ...analysis.statistics.groups import split_by_group
from ...analysis.statistics.intervals import (
    Estimate,
    estimate_difference,
    get_min_sample_size,
    has_too_few_samples,
)
from ...analysis.statistics.pooled_ratios import linearise_ratios
from ...analysis.statistics.score_array import align_rows
from ...analysis.statistics.value_ranges import get_difference_range
from ...studies.base import AggregationOptions
from .columns import GridCell, GridColumn
from .comparisons import (
    NOT_TOLD_APART,
    TOO_FEW_IMAGES,
    format_verdict,
    get_verdict_sign,
    name_difference,
)
from .image_groups import ImageGroups
from .metric_grid import GridMethod, MetricGrid
from .scores import Scores

N_EXTREMES = 10
"""The number of largest wins, and of largest losses, that are kept for a method and a column."""


class Difference(NamedTuple):
    """The mean of a method minus the reference over `n` images. `group` is None for all images."""

    group: str | None
    n: int
    mean: float
    low: float = math.nan
    high: float = math.nan
    verdict: str = TOO_FEW_IMAGES

    @property
    def is_significant(self) -> bool:
        """Whether the method is shown to be better or worse."""
        return self.verdict not in (TOO_FEW_IMAGES, NOT_TOLD_APART)


class GroupEstimate(NamedTuple):
    """A group's mean difference, the number of its images that differ, and the metric's sign."""

    name: str
    estimate: Estimate
    n_differing: int
    sign: int


class Extreme(NamedTuple):
    """An image with one of the largest differences. `row` indexes the scores of the method."""

    row: int
    value: float
    reference_value: float


@dataclass(frozen=True, kw_only=True, eq=False)
class Contrast:
    """One method against the reference, in one column of a table.

    Attributes:
        index: The position of the column in its grid.
        is_optimised: Whether either method has searched on the column's curve.
        wins: The images with the largest wins, from the largest. It is None without a direction,
            and for estimated values, whose errors would decide. `losses` are their opposite.
    """

    grid: MetricGrid
    index: int
    method: GridMethod
    reference: GridMethod
    is_optimised: bool
    overall: Difference
    groups: list[Difference] = field(default_factory=list)
    wins: Sequence[Extreme] | None = None
    losses: Sequence[Extreme] | None = None

    @property
    def column(self) -> GridColumn:
        """The metric, or one of its two curves."""
        return self.grid.columns[self.index]


def contrast_methods(
    scores: Scores,
    grids: Sequence[MetricGrid],
    image_groups: ImageGroups | None,
    options: AggregationOptions,
) -> list[Contrast]:
    """Compare each method of each table with `against`, or else with the table's best method."""
    contrasts: list[Contrast] = []
    owners, estimates = [], []
    for grid, index, method, reference in _iter_pairs(grids, options.against):
        column, cells = grid.columns[index], (method.cells[index], reference.cells[index])
        pair = _PairedRows(scores, column, *cells)
        if not len(pair.row_n):
            continue
        can_rank = column.sign and not column.is_estimate
        contrasts.append(
            Contrast(
                grid=grid,
                index=index,
                method=method,
                reference=reference,
                is_optimised=any(cell.is_optimised for cell in cells),
                overall=pair.describe_all_images(),
                wins=pair.find_extremes(column.sign) if can_rank else None,
                losses=pair.find_extremes(-column.sign) if can_rank else None,
            )
        )
        if image_groups is not None:
            for estimate in pair.estimate_groups(image_groups):
                owners.append(contrasts[-1])
                estimates.append(estimate)
    for owner, difference in zip(owners, judge_groups(estimates, options.confidence), strict=True):
        owner.groups.append(difference)
    return contrasts


def judge_groups(groups: Sequence[GroupEstimate], confidence: float) -> Iterator[Difference]:
    """Test each group at a level that gives `confidence` to all groups together."""
    n_tests = sum(_can_be_tested(group, confidence) for group in groups)
    confidence = 1 - (1 - confidence) / max(1, n_tests)
    for group in groups:
        known = group.name, group.estimate.n, group.estimate.mean
        if not _can_be_tested(group, confidence):
            yield Difference(*known)
            continue
        low, high = group.estimate.compute_interval(confidence)
        verdict = name_difference(group.estimate.mean, group.sign)
        yield Difference(*known, low, high, verdict if low > 0 or high < 0 else NOT_TOLD_APART)


def _can_be_tested(group: GroupEstimate, confidence: float) -> bool:
    """Ties do not count, because a few differences have the same sign too often by chance."""
    has_differences = group.n_differing >= get_min_sample_size(confidence)
    return has_differences and not has_too_few_samples(group.estimate, confidence)


def _iter_pairs(
    grids: Sequence[MetricGrid], against: str | None
) -> Iterator[tuple[MetricGrid, int, GridMethod, GridMethod]]:
    """Yield each method's columns. Controls are left out if the table has further methods."""
    for grid in grids:
        if (reference := _find_reference(grid, against)) is None:
            continue
        others = [method for method in grid.methods if method is not reference]
        for method in [method for method in others if not method.is_control] or others:
            for index, column in enumerate(grid.columns):
                if all(x.cells[index].method in column.ranking.scores for x in (method, reference)):
                    yield grid, index, method, reference


def _find_reference(grid: MetricGrid, against: str | None) -> GridMethod | None:
    for index, column in enumerate(grid.columns):
        cell = column.find_cell(against)
        chosen = column.ranking.best if against is None else cell and cell.method
        for method in grid.methods:
            if method.cells[index].method == chosen:
                return method
    return grid.methods[0] if against is None else None


class _PairedRows:
    """The rows of two methods on the n images that both have, with one line for each seed.

    Attributes:
        row_n: The rows of the first method's first seed.
    """

    def __init__(self, scores: Scores, column: GridColumn, first: GridCell, second: GridCell):
        self._scores, self._rows, self._ranking = scores, scores.scored_rows, column.ranking
        self._methods = first.method, second.method
        self._sign = get_verdict_sign(column, first, second)
        rows = [self._rows.counted_rows[group] for group in (*first.groups, *second.groups)]
        row_Sn, _ = align_rows(rows, self._rows.stored_rows.image_N)
        row_Sn = row_Sn[:, ((row_Sn >= 0) & np.isfinite(self._rows.value_N[row_Sn])).all(0)]
        self._rows_Sn = np.split(row_Sn, [len(first.groups)])
        self.row_n = row_Sn[0]

    def describe_all_images(self) -> Difference:
        """Return the difference with the interval and the verdict of the main table's test."""
        estimate = self._ranking.scores.contrast(*self._methods)
        known = None, estimate.n, estimate.mean
        if (test := self._ranking.conclusions.get(self._methods)) is None:
            return Difference(*known)
        return Difference(*known, test.low, test.high, format_verdict(test, self._sign))

    def find_extremes(self, sign: int) -> list[Extreme]:
        """Return the images on which `sign` times the difference is positive and largest."""
        value_N = self._scores.compared_value_N
        first_n, second_n = (value_N[row_Sn].mean(0) for row_Sn in self._rows_Sn)
        lead_n = sign * (first_n - second_n)
        return [
            Extreme(int(self.row_n[i]), float(first_n[i]), float(second_n[i]))
            for i in np.argsort(-lead_n, kind="stable")[:N_EXTREMES]
            if lead_n[i] > 0
        ]

    def estimate_groups(self, image_groups: ImageGroups) -> Iterator[GroupEstimate]:
        """Yield the mean difference of each group that has images."""
        counts = self._rows.stored_rows.rows["counts"]
        is_pooled = counts[int(self.row_n[0])].is_valid
        within = get_difference_range(self._ranking.value_range)

        def read_values(row_m: np.ndarray) -> np.ndarray:
            # A ratio of sums has to be formed within the group.
            return linearise_ratios(counts.take(row_m)) if is_pooled else self._rows.value_N[row_m]

        positions = split_by_group(image_groups.code_N[self.row_n], len(image_groups.names))
        for name, own in zip(image_groups.names, positions, strict=True):
            if len(own):
                first_m, second_m = (
                    np.mean([*map(read_values, x[:, own])], 0) for x in self._rows_Sn
                )
                difference_m, cluster_m = first_m - second_m, self._rows.cluster_N[self.row_n[own]]
                estimate = estimate_difference(difference_m, cluster_m, within=within)
                yield GroupEstimate(name, estimate, int(np.count_nonzero(difference_m)), self._sign)
