"""Summarise each group of rows by its means and mean curves, with intervals."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, product
from operator import itemgetter
from typing import Any

import numpy as np

from ...analysis.report import GroupName, MeanCurve
from ...analysis.report.tables import Record
from ...analysis.statistics.bootstrap import Band
from ...analysis.statistics.intervals import Interval
from ...analysis.statistics.means import Sample, count_distinct, estimate_means
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.metrics.measures import UNIT_RANGE
from ...core.components.limits import AUC_COLUMNS, NORMALISED_AUC
from ...studies.base import AggregationOptions
from ...studies.base.titles import LABEL_HEADINGS
from .curve_points import CurvePoints
from .curve_sums import (
    CORRECTNESS_NAMES,
    CURVE_COLUMNS,
    HIGHEST_COLUMNS,
    MEAN_COLUMNS,
    PARTIAL_COLUMNS,
    REMOVAL_COLUMNS,
    RESULT_COLUMNS,
    SCALAR_COLUMNS,
    CurveReadings,
)
from .scored_rows import RowGroup, ScoredRows
from .seed_pools import PooledSeeds

Summary = dict[str, Any]
"""One row of summary.parquet, whose columns depend on the objective and on the metric."""
Groups = tuple[RowGroup, ...]
"""One group, or the groups of pooled seeds."""
UNIT_RANGE_COLUMNS = {*AUC_COLUMNS, *HIGHEST_COLUMNS, *REMOVAL_COLUMNS, "probability", "top1"}
"""The quantities that lie between 0 and 1. Their intervals are clipped to that range."""
ANY_CORRECTNESS = tuple(CORRECTNESS_NAMES)
CORRECT_AND_WRONG = (1, 0)
MISSED_COLUMNS = tuple(name.replace("highest", "missed") for name in HIGHEST_COLUMNS)
OBJECTIVE_SPECIFIC_COLUMNS = (
    *(
        name + suffix
        for name in (*HIGHEST_COLUMNS, *REMOVAL_COLUMNS)
        for suffix in ("", "_low", "_high")
    ),
    *MISSED_COLUMNS,
    "n_removed",
)
"""The summary columns that exist only for insertion or only for deletion."""


@dataclass(frozen=True, kw_only=True)
class GroupSummary:
    """The statistics of one group, or of several groups that differ only in their seed.

    Attributes:
        group: The rows, which are those of the first seed for pooled seeds.
        fraction_G: The x values of the mean curves.
        curves: The mean curve of each of `CURVE_COLUMNS`.
        subsets: The same curves for the `correct` and for the `wrong` predictions. A subset without
            images is left out.
        counts: The number of images with a `correct` and with a `wrong` prediction.
        is_estimate: Whether the mean curves come from a few points of each image's curve.
        coarse_points: For each subset that has too few images for such a curve, the indices in
            `fraction_G` at which it is drawn.
    """

    group: RowGroup
    summary: Summary
    name: GroupName
    fraction_G: np.ndarray
    curves: Mapping[str, Band]
    subsets: Mapping[str, Mapping[str, Band]] = field(default_factory=dict)
    counts: Mapping[str, int] = field(default_factory=dict)
    is_estimate: bool = False
    coarse_points: Mapping[str, np.ndarray] = field(default_factory=dict)

    def iter_mean_curves(self) -> Iterator[MeanCurve]:
        """Yield each curve that has values, at the points that are drawn of it."""
        summary = self.summary
        n_by_subset = {summary["subset"]: summary["n"], **self.counts}
        labels = {x: str(summary[x]) for x in LABEL_HEADINGS if summary.get(x) is not None}
        for subset, bands in {summary["subset"]: self.curves, **self.subsets}.items():
            shown = self.coarse_points.get(subset, slice(None))
            for quantity, band in bands.items():
                if not np.isnan(band.mean_G).all():
                    yield MeanCurve(
                        name=self.name,
                        labels=labels | {"model": self.name.model},
                        objective=summary["objective"],
                        quantity=quantity,
                        subset=subset,
                        n=n_by_subset[subset],
                        x_G=self.fraction_G[shown],
                        band=band.map(itemgetter(shown)),
                        is_estimate=self.is_estimate,
                        is_coarse=subset in self.coarse_points,
                    )


class GroupSummarizer:
    """Turns the rows of groups, and of pools of seeds, into means with intervals.

    `columns` has `RESULT_COLUMNS` and `evaluations` for each row, or NaN. `extra_columns` has
    further entries for the summary of each group.

    Attributes:
        summaries: The summary of each group and each pool. They have only the columns that need no
            curve, until `add_curves` completes them in place.
    """

    def __init__(
        self,
        scored_rows: ScoredRows,
        columns: Mapping[str, np.ndarray],
        extra_columns: Mapping[RowGroup, Record],
        options: AggregationOptions,
    ):
        self.rows = scored_rows
        self._values = columns
        self._columns = dict(columns)
        self._extra_columns = extra_columns
        self._options = options
        self._n_ok = np.bincount(scored_rows.group_N, scored_rows.stored_rows.ok_N).astype(int)
        pools: dict[tuple[PooledSeeds, str], list[RowGroup]] = {}
        for group in scored_rows.groups:
            if group.pool:
                pools.setdefault((group.pool, group.objective), []).append(group)
        self._pools = [tuple(groups) for groups in pools.values() if len(groups) > 1]
        singles = [(group,) for group in scored_rows.groups]
        self.summaries: dict[Groups, Summary] = {x: {} for x in (*singles, *self._pools)}
        self._means: dict[tuple[Groups, str], Interval] = {}
        self.curves: CurveReadings | None = None
        self._update_summaries(RESULT_COLUMNS)

    def select_rows(self, rows: ScoredRows) -> GroupSummarizer:
        """Summarise the same groups as far as the tables need it, if other rows count."""
        summarizer = GroupSummarizer(rows, self._values, self._extra_columns, self._options)
        if self.curves and self._options.quantity not in self._values:
            summarizer.add_curves(self.curves)
        return summarizer

    def add_curves(self, curves: CurveReadings) -> None:
        """Include the values that were read off the curves."""
        self.curves = curves
        self._columns |= curves.columns
        self._update_summaries([*HIGHEST_COLUMNS, *PARTIAL_COLUMNS])

    def average_curves(self) -> tuple[list[GroupSummary], list[GroupSummary]]:
        """Return the summaries with their mean curves, of the groups and of the pools of seeds."""
        singles = [self._attach_curves((group,), group.name) for group in self.rows.groups]
        return singles, [self._attach_curves(x, x[0].pool.name) for x in self._pools if x[0].pool]

    def _update_summaries(self, new_columns: Sequence[str]) -> None:
        """Estimate the means of further columns, and write all summaries again."""
        self._estimate_means(new_columns)
        singles = {group: self._summarize_group(group) for group in self.rows.groups}
        for fingerprint, settings in self.rows.settings.items():
            own = [singles[group] for group in self.rows.find_groups([fingerprint])]
            _add_total_cost(own, settings.method)
        for groups, summary in self.summaries.items():
            summary.clear()
            summary |= singles[groups[0]]
            if len(groups) > 1 and (pool := groups[0].pool):
                image_n = self.rows.stored_rows.image_N[self.rows.select_counted_rows(groups)]
                summary |= {"title": pool.name.title, "seeds": len(groups)}
                summary |= {"n": count_distinct(image_n)}
                summary |= self._collect_means(groups, RESULT_COLUMNS)

    def _summarize_group(self, group: RowGroup) -> Summary:
        """Summarise a group. Its means are NaN if none of its rows is counted."""
        row_n = self.rows.counted_rows[group]
        summary = {
            "title": group.name.title,
            **group.key,
            "metric": group.name.metric,
            "subset": self._options.subset,
            "n": len(row_n),
            "failed": group.errors.total(),
            "left_out": int(self._n_ok[group.index]) - len(row_n),
            "measure": group.measure,
        }
        if self.curves and self._has_highest_columns((group,)):
            missed_B = self.curves.missed_NB[row_n].sum(0)
            summary |= dict(zip(MISSED_COLUMNS, missed_B.tolist(), strict=True))
            summary |= self._collect_means((group,), SCALAR_COLUMNS)
        else:
            summary |= self._collect_means((group,), RESULT_COLUMNS)
        for column in filter(self._columns.__contains__, MEAN_COLUMNS):
            values_n = self._columns[column][row_n]
            summary[column] = _average(values_n[np.isfinite(values_n)])
        lowest, highest = group.get_value_range()
        summary["value_low"] = max(summary["value_low"], lowest)
        summary["value_high"] = min(summary["value_high"], highest)
        correct_n = self.rows.stored_rows.correct_N[row_n]
        summary["accuracy"] = _average(correct_n[correct_n >= 0])
        summary |= self._extra_columns[group]
        is_over_players = group.settings.metric.is_over_players
        summary["scored_over"] = group.players_noun if is_over_players else None
        return summary | group.settings.magnitude_columns

    def _has_highest_columns(self, groups: Groups) -> bool:
        """Check for a single group whose rows all have an insertion curve."""
        if not self.curves or len(groups) != 1:
            return False
        has_curve_n = self.curves.has_curve_N[self.rows.counted_rows[groups[0]]]
        return groups[0].objective == "insertion" and bool(has_curve_n.all())

    def _estimate_means(self, columns: Sequence[str]) -> None:
        """Estimate some columns for all groups and pools together, which share their weights."""
        columns_by_groups = {
            groups: [
                x for x in columns if x not in HIGHEST_COLUMNS or self._has_highest_columns(groups)
            ]
            for groups in self.summaries
        }
        options = self._options
        intervals = estimate_means(
            (x for entry in columns_by_groups.items() for x in self._iter_samples(*entry)),
            self.rows.unit_C,
            resamples=options.resamples,
            seed=options.seed,
            confidence=options.confidence,
        )
        names = [(groups, column) for groups, own in columns_by_groups.items() for column in own]
        self._means.update(zip(names, intervals, strict=True))

    def _iter_samples(self, groups: Groups, columns: Sequence[str]) -> Iterator[Sample]:
        row_n = self.rows.select_counted_rows(groups)
        cluster_n = self.rows.cluster_N[row_n]
        n_units = count_distinct(cluster_n)
        for column in columns:
            values_n = self._columns[column][row_n]
            within = (
                UNIT_RANGE if column in UNIT_RANGE_COLUMNS else groups[0].get_mean_range(column)
            )
            if column in PARTIAL_COLUMNS:
                defined = np.flatnonzero(np.isfinite(values_n))
                yield Sample(
                    values_n[defined], cluster_n[defined], min(len(defined), n_units), within
                )
            else:
                yield Sample(values_n.astype(np.float32), cluster_n, n_units, within)

    def _collect_means(self, groups: Groups, columns: Sequence[str]) -> dict[str, float]:
        """Return the summary columns with the means and interval bounds of these groups.

        They cover `columns`, the normalised AUC, and the `REMOVAL_COLUMNS` that any row has.
        """
        means: dict[str, float] = {}
        for column in columns:
            means |= self._get_mean_columns(groups, column)
        if not self.curves:
            return means
        row_n = self.rows.select_counted_rows(groups)
        counts = {x: int(np.isfinite(self._columns[x][row_n]).sum()) for x in PARTIAL_COLUMNS}
        means["n_normalised"] = counts[NORMALISED_AUC]
        means |= self._get_mean_columns(groups, NORMALISED_AUC)
        for column in filter(counts.get, REMOVAL_COLUMNS):
            means |= self._get_mean_columns(groups, column)
            means["n_removed"] = counts[column]
        return means

    def _get_mean_columns(self, groups: Groups, column: str) -> dict[str, float]:
        mean, low, high = self._means[groups, column]
        if column in UNIT_RANGE_COLUMNS:
            low, high = max(low, 0.0), min(high, 1.0)
        return Interval(mean, low, high).to_columns(column)

    def _compute_curves(
        self, groups: Groups, row_n: np.ndarray, correctness: Sequence[int]
    ) -> tuple[dict[str, Band], np.ndarray | None]:
        """Return the mean of each of `CURVE_COLUMNS`, and the points to draw if not all.

        The means are NaN unless each row has a curve.
        """
        n_points, confidence = self._options.grid, self._options.confidence
        bands, shown = [Band.build_empty(n_points)] * len(CURVE_COLUMNS), None
        keys = list(product([group.index for group in groups], correctness))
        if self.curves and len(row_n) and self.curves.has_curve_N[row_n].all():
            first, *others = filter(None, map(self.curves.sums.get, keys))
            n_units = count_distinct(self.rows.cluster_N[row_n])
            band = sum(others, first).compute_band(n_units, confidence)
            starts = range(0, len(band.mean_G), n_points)
            bands = [band.map(itemgetter(slice(x, x + n_points))) for x in starts]
        elif (points := self._collect_points(keys)) and len(points.row_n) == len(row_n):
            grid_G = np.linspace(0, 1, n_points)
            n_images = count_distinct(self.rows.stored_rows.image_N[row_n])
            bands = points.estimate_means(self.rows.cluster_N, n_images, grid_G, confidence)
            shown = points.choose_coarse_points(n_images, n_points)
        return {
            column: band.map(lambda x: x.clip(0, 1)) if column in UNIT_RANGE_COLUMNS else band
            for column, band in zip(CURVE_COLUMNS, bands, strict=True)
        }, shown

    def _collect_points(self, keys: Sequence[tuple[int, int]]) -> CurvePoints | None:
        """Return the points of some groups and subsets, or None if their curves are not sampled."""
        points = self.curves.points if self.curves else {}
        blocks = list(chain.from_iterable(points.get(key, ()) for key in keys))
        return CurvePoints.concatenate(blocks) if blocks else None

    def _attach_curves(self, groups: Groups, name: GroupName) -> GroupSummary:
        """Combine a summary row with the mean curves of all, correct and wrong predictions."""
        summary = self.summaries[groups]
        stored_rows, row_n = self.rows.stored_rows, self.rows.select_counted_rows(groups)
        curves, shown = self._compute_curves(groups, row_n, ANY_CORRECTNESS)
        subsets, counts, shown_by_subset = {}, {}, {summary["subset"]: shown}
        for correctness in CORRECT_AND_WRONG:
            subset = CORRECTNESS_NAMES[correctness]
            rows = row_n[stored_rows.correct_N[row_n] == correctness]
            counts[subset] = count_distinct(stored_rows.image_N[rows])
            if len(rows):
                subsets[subset], shown_by_subset[subset] = self._compute_curves(
                    groups, rows, [correctness]
                )
        sampled_groups = {group for group, _ in self.curves.points} if self.curves else set()
        return GroupSummary(
            group=groups[0],
            summary=summary,
            name=name,
            fraction_G=np.linspace(0, 1, self._options.grid),
            curves=curves,
            subsets=subsets,
            counts=counts,
            is_estimate=not sampled_groups.isdisjoint(group.index for group in groups),
            coarse_points={x: shown for x, shown in shown_by_subset.items() if shown is not None},
        )


def _average(values_n: np.ndarray) -> float:
    return float(values_n.mean()) if len(values_n) else math.nan


def _add_total_cost(summaries: Sequence[Summary], method: Method | None) -> None:
    """Add `evaluations_total`, the passes for all objectives together, to a method's summaries.

    A plugin that does not declare `has_separate_orders` is taken to have them if its objectives
    differ in their cost on equally many images.
    """
    costs = [summary["evaluations"] for summary in summaries if summary["n"]]
    costs_differ = len({summary["n"] for summary in summaries}) == 1 and len(set(costs)) > 1
    declared = MethodTraits(method).has_separate_orders
    is_separate = costs_differ if declared is None else declared
    total = (sum(costs) if is_separate else costs[0]) if costs else math.nan
    for summary in summaries:
        summary["evaluations_total"] = total
