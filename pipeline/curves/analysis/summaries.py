"""Summarise each group of rows by its means and mean curves, with bootstrap intervals."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import pyarrow as pa

from ...analysis.report import GroupName
from ...analysis.report.tables import Record
from ...analysis.statistics import Band
from ...analysis.statistics.bootstrap import BootstrapSums
from ...analysis.statistics.stored_rows import StoredRows
from ...analysis.statistics.value_ranges import get_value_range
from ...core.components.limits import AUC_COLUMNS, NORMALISED_AUC
from ...studies.base import AggregationOptions
from ...studies.base.titles import GroupKey
from .curve_sums import (
    CORRECTNESS_NAMES,
    CURVE_COLUMNS,
    DEFAULT_MEASURE,
    HIGHEST_COLUMNS,
    MEAN_COLUMNS,
    REMOVAL_COLUMNS,
    RESULT_COLUMNS,
    SCALAR_COLUMNS,
    GroupSums,
)
from .row_settings import RowSettings
from .seed_pools import PooledSeeds

Summary = dict[str, Any]
"""One row of summary.parquet, whose columns depend on the objective and on the metric."""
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
        summary: The group's row of summary.parquet.
        fraction_G: The x values of the mean curves.
        curves: The mean curve of each of `CURVE_COLUMNS`.
        subsets: The same curves for the `correct` and for the `wrong` predictions. A subset without
            images is left out.
        counts: The number of images with a `correct` and with a `wrong` prediction.
    """

    summary: Summary
    name: GroupName
    fraction_G: np.ndarray
    curves: Mapping[str, Band]
    subsets: Mapping[str, Mapping[str, Band]] = field(default_factory=dict)
    counts: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True)
class GroupSummarizer:
    """Turns the accumulated sums of groups into means with intervals.

    Attributes:
        keys: The labels, objective and fingerprint of each group.
        group_N: The group index of each row.
        unit_N: The bootstrap unit of each row.
        sums: The accumulated sums, by group index.
    """

    stored_rows: StoredRows
    keys: Sequence[GroupKey]
    settings: Mapping[str, RowSettings]
    group_N: np.ndarray
    unit_N: np.ndarray
    sums: Mapping[int, GroupSums]
    options: AggregationOptions

    def summarize_group(self, group: int, name: GroupName, extra_columns: Record) -> GroupSummary:
        """Compute the summary row and the mean curves of one group.

        The means are NaN if all its rows failed.
        """
        key = self.keys[group]
        sums = self.sums[group]
        ok_N = self._select_ok_rows([group])
        summary = {
            "title": name.title,
            **key,
            "subset": self.options.subset,
            "n": int(ok_N.sum()),
            "failed": int((self.group_N == group).sum() - ok_N.sum()),
            "measure": self._find_measure(group),
        }
        if key["objective"] == "insertion" and sums.all_have_curves:
            summary |= dict(zip(MISSED_COLUMNS, sums.missed_B.tolist(), strict=True))
            summary |= self._compute_means([group], SCALAR_COLUMNS)
        else:
            summary |= self._compute_means([group], RESULT_COLUMNS)
        summary |= {column: sums.compute_mean(column) for column in MEAN_COLUMNS}
        lowest, highest = get_value_range(summary["measure"])
        summary["value_low"] = max(summary["value_low"], lowest)
        summary["value_high"] = min(summary["value_high"], highest)
        summary["accuracy"] = self._compute_accuracy(ok_N)
        summary |= extra_columns
        players = "patches" if str(key["players"]).startswith("grid") else "regions"
        is_over_players = self.settings[key["fingerprint"]].metric.is_over_players
        summary["scored_over"] = players if is_over_players else None
        return self._add_curves(summary, name, [group])

    def summarize_pool(self, pool: PooledSeeds) -> list[GroupSummary]:
        """Average the groups of a method that ran with several seeds, for each objective."""
        summaries = []
        for objective in dict.fromkeys(key["objective"] for key in self.keys):
            groups = [
                index
                for index, key in enumerate(self.keys)
                if key["objective"] == objective and key["fingerprint"] in pool.fingerprints
            ]
            if not groups:
                continue
            summary = {
                "title": pool.name.title,
                **self.keys[groups[0]],
                "method": pool.name.method,
                "subset": self.options.subset,
                "seeds": len(groups),
                "n": self._count_images(groups),
                **self._compute_means(groups, RESULT_COLUMNS),
            }
            summaries.append(self._add_curves(summary, pool.name, groups))
        return summaries

    def _select_ok_rows(
        self, groups: Sequence[int], correctness: Sequence[int] = ANY_CORRECTNESS
    ) -> np.ndarray:
        """Return a mask of the successful rows of these groups that have this correctness.

        The correctness is 1 for a correct prediction, 0 for a wrong one, and -1 without a label.
        """
        in_groups_N = np.isin(self.group_N, groups) & self.stored_rows.ok_N
        return in_groups_N & np.isin(self.stored_rows.correct_N, correctness)

    def _count_images(
        self, groups: Sequence[int], correctness: Sequence[int] = ANY_CORRECTNESS
    ) -> int:
        """Count the distinct images among the successful rows of these groups."""
        return len(np.unique(self.stored_rows.image_N[self._select_ok_rows(groups, correctness)]))

    def _count_units(
        self, groups: Sequence[int], correctness: Sequence[int] = ANY_CORRECTNESS
    ) -> int:
        """Count the independent images or clusters among the successful rows of these groups."""
        return len(np.unique(self.unit_N[self._select_ok_rows(groups, correctness)]))

    def _find_measure(self, group: int) -> str:
        """Return the name of the quantity that a group measures, such as `auc_probability`.

        If all its rows failed, other rows of the same metric are used, and else `DEFAULT_MEASURE`.
        """
        metric = self.settings[self.keys[group]["fingerprint"]].metric
        if metric.function_measure:
            return metric.function_measure
        siblings = [index for index, key in enumerate(self.keys) if key["judge"] == metric.label]
        for groups in ([group], siblings):
            ok_N = pa.array(self._select_ok_rows(groups))
            if len(measures := self.stored_rows.rows["measure"].filter(ok_N).drop_null()):
                return measures[0].as_py()
        return DEFAULT_MEASURE

    def _compute_accuracy(self, ok_N: np.ndarray) -> float:
        """Return the model's top-1 accuracy on these rows, or NaN if they have no labels."""
        correct = self.stored_rows.correct_N[ok_N]
        labelled = correct[correct >= 0]
        return float(labelled.mean()) if len(labelled) else math.nan

    def _compute_band(
        self, groups: Sequence[int], columns: slice, correctness: Sequence[int] = ANY_CORRECTNESS
    ) -> Band | None:
        """Return the means and intervals of some columns of the groups' sums.

        The result is None if the groups have no successful row with this correctness.
        """
        all_sums = [
            self.sums[group].by_correctness[value].select_columns(columns)
            for group in groups
            for value in correctness
            if value in self.sums[group].by_correctness
        ]
        if not all_sums:
            return None
        n_units = self._count_units(groups, correctness)
        return _add_sums(all_sums).compute_band(n_units, self.options.confidence)

    def _compute_partial_band(self, groups: Sequence[int], column: str) -> tuple[Band, int]:
        """Return the mean of a value that only some rows have, and the number of those rows.

        Without such rows, the result is an empty band and 0.
        """
        candidates = [self.sums[group].partial.get(column) for group in groups]
        all_sums = [sums for sums in candidates if sums is not None and sums.n]
        if not all_sums:
            return Band.build_empty(1), 0
        total = _add_sums(all_sums)
        n_units = min(total.n, self._count_units(groups))
        return total.compute_band(n_units, self.options.confidence), total.n

    def _compute_means(self, groups: Sequence[int], columns: Sequence[str]) -> dict[str, float]:
        """Return the summary columns with the means and interval bounds of these groups.

        They cover `columns`, the normalised AUC, and the `REMOVAL_COLUMNS` that any row has.
        """
        means: dict[str, float] = {}
        n_scalars = len(SCALAR_COLUMNS)
        band = self._compute_band(groups, slice(n_scalars)) or Band.build_empty(n_scalars)
        for column in columns:
            means |= _get_mean_columns(column, band, SCALAR_COLUMNS.index(column))

        band, n_rows = self._compute_partial_band(groups, NORMALISED_AUC)
        means["n_normalised"] = n_rows
        means |= _get_mean_columns(NORMALISED_AUC, band, 0)
        for column in REMOVAL_COLUMNS:
            band, n_rows = self._compute_partial_band(groups, column)
            if n_rows:
                means |= _get_mean_columns(column, band, 0)
                means["n_removed"] = n_rows
        return means

    def _compute_curves(
        self, groups: Sequence[int], correctness: Sequence[int] = ANY_CORRECTNESS
    ) -> dict[str, Band]:
        """Return the mean curve of each of `CURVE_COLUMNS`, or no curves if there are no rows."""
        band = self._compute_band(groups, slice(len(SCALAR_COLUMNS), None), correctness)
        if band is None:
            return {}
        curves = {}
        for index, column in enumerate(CURVE_COLUMNS):
            start = index * self.options.grid
            points = slice(start, start + self.options.grid)
            arrays = {name: values_K[points] for name, values_K in vars(band).items()}
            if column in UNIT_RANGE_COLUMNS:
                arrays = {name: values_G.clip(0, 1) for name, values_G in arrays.items()}
            curves[column] = Band(**arrays)
        return curves

    def _add_curves(self, summary: Summary, name: GroupName, groups: Sequence[int]) -> GroupSummary:
        """Combine a summary row with the mean curves of all, correct and wrong predictions."""
        subsets = {}
        counts = {}
        for correctness in CORRECT_AND_WRONG:
            subset = CORRECTNESS_NAMES[correctness]
            counts[subset] = self._count_images(groups, [correctness])
            if subset_curves := self._compute_curves(groups, [correctness]):
                subsets[subset] = subset_curves
        empty_band = Band.build_empty(self.options.grid)
        empty_curves: dict[str, Band] = dict.fromkeys(CURVE_COLUMNS, empty_band)
        return GroupSummary(
            summary=summary,
            name=name,
            fraction_G=np.linspace(0, 1, self.options.grid),
            curves=self._compute_curves(groups) or empty_curves,
            subsets=subsets,
            counts=counts,
        )


def _add_sums(all_sums: Sequence[BootstrapSums]) -> BootstrapSums:
    """Return the total of one or more sums. A single sum is returned itself, not copied."""
    return sum(all_sums[1:], all_sums[0])


def _get_mean_columns(column: str, band: Band, index: int) -> dict[str, float]:
    """Return one point of a band as the columns `<column>`, `<column>_low` and `<column>_high`."""
    low = float(band.low_G[index])
    high = float(band.high_G[index])
    if column in UNIT_RANGE_COLUMNS:
        low, high = max(low, 0.0), min(high, 1.0)
    return {column: float(band.mean_G[index]), f"{column}_low": low, f"{column}_high": high}
