"""Compute all statistics of a run: means and mean curves per group, and comparisons of methods.

A group is the set of rows with one fingerprint and one objective. All intervals come from a
bootstrap over images, or over clusters of images.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import GroupName
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table
from ...analysis.statistics import Band, group_rows
from ...analysis.statistics.attributes import read_attribute, read_units, select_subset
from ...analysis.statistics.bootstrap import BootstrapSums
from ...analysis.statistics.directions import read_metric_directions
from ...analysis.statistics.stored_rows import StoredRows
from ...analysis.statistics.value_ranges import get_value_range
from ...attribution.methods.base import MethodTraits
from ...attribution.metrics.direction import Directions, get_direction_sign
from ...core.components.limits import AUC_COLUMNS, NORMALISED_AUC
from ...core.storage import RunDir
from ...core.system.name_hashes import hash_names
from ...studies.base import AggregationOptions
from ...studies.base.titles import GroupKey, build_group_names, distinguish_metrics
from .best_method import BestMethod, find_best_methods
from .cells import Cell, Ranking, collect_cells, rank_in_cells
from .comparison_groups import ScoredRows, build_stored_method
from .comparisons import Comparisons, compare_methods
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
    accumulate_sums,
)
from .edits import compare_with_previous_versions
from .interactions import InteractionSummary, summarize_interactions
from .maskings import MaskingComparison, compare_under_maskings
from .metric_grid import MetricGrid, build_metric_grids, collect_metric_names, name_scored_players
from .model_differences import ModelComparison, compare_models
from .pairs import PairSummary, summarize_pairs
from .paper_tables import (
    build_paper_tables,
    build_published_columns,
    collect_published_entries,
)
from .questions import add_question_labels
from .seed_pools import PooledSeeds, find_seed_pools
from .sufficiency import Sufficiency, measure_sufficiency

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

    summary: dict[str, Any]
    name: GroupName
    fraction_G: np.ndarray
    curves: Mapping[str, Band]
    subsets: Mapping[str, Mapping[str, Band]] = field(default_factory=dict)
    counts: Mapping[str, int] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class CurvesAggregate:
    """All statistics of the main evaluation in one run directory.

    Attributes:
        groups: The summary of each group, sorted by labels and objective.
        names: The display name of each fingerprint.
        directions: The metric's declaration `more_is_better` for each fingerprint.
        paper_tables: The tables that the setting `table` describes.
        pools: The pooled summary for each objective, by the fingerprints of the pooled seeds.
        metric_grids: The methods by metrics, for each model and dataset.
        verdicts: The best method of each set of comparable methods.
        sufficiency: How many players are enough, for each set of comparable methods.
        interactions: The share of interactions, for each group that has them.
        pairs: The results of `banzhaf_pairs`, for each model and setting.
        masking_comparisons: The methods whose orders were scored under several maskings.
        cells: The cells of a sweep, if the rows come from one.
        cell_rankings: The ranking of the methods in those cells, for each objective.
        model_comparisons: The cells that differ only in their model.
        edits: The differences of edited methods from their previous versions.
        styles: The display name and the colour of each method.
        confidence: The confidence level of all intervals.
    """

    groups: list[GroupSummary]
    names: Mapping[str, GroupName]
    directions: Mapping[str, Directions]
    stored_rows: StoredRows
    paper_tables: list[Table]
    pools: Mapping[tuple[str, ...], list[GroupSummary]]
    comparisons: Comparisons
    metric_grids: list[MetricGrid]
    verdicts: list[BestMethod]
    sufficiency: list[Sufficiency]
    interactions: list[InteractionSummary]
    pairs: list[PairSummary]
    masking_comparisons: list[MaskingComparison]
    cells: list[Cell]
    cell_rankings: list[Ranking]
    model_comparisons: list[ModelComparison]
    edits: list[dict[str, Any]]
    styles: MethodStyles
    confidence: float

    @property
    def pooled_groups(self) -> list[GroupSummary]:
        """The summaries of all pools of seeds."""
        return [group for pool in self.pools.values() for group in pool]

    @property
    def pooled_fingerprints(self) -> set[str]:
        """The fingerprints of the groups that are part of a pool of seeds."""
        return {fingerprint for fingerprints in self.pools for fingerprint in fingerprints}

    @cached_property
    def curveless_fingerprints(self) -> set[str]:
        """The fingerprints of the metrics without a curve, which a table for people shows once."""
        columns = (column for grid in self.metric_grids for column in grid.columns)
        cells = (
            cell for column in columns if not column.objective for cell in column.cells.values()
        )
        firsts = {cell.summary["fingerprint"] for cell in cells}
        return firsts.union(*(seeds for seeds in self.pools if firsts.intersection(seeds)))

    @cached_property
    def repeated_groups(self) -> set[tuple[str, str]]:
        """The fingerprint and objective of the groups that such a table therefore leaves out."""
        summaries = (group.summary for group in self.groups)
        inserted = {row["fingerprint"] for row in summaries if row["objective"] == "insertion"}
        return {(fingerprint, "deletion") for fingerprint in inserted & self.curveless_fingerprints}

    def get_sign(self, summary: Mapping[str, Any], quantity: str = "value") -> int:
        """Return +1 if more is better in a column of a group's summary, and -1 if less is."""
        directions = self.directions.get(summary["fingerprint"])
        return get_direction_sign(summary["measure"], summary["objective"], directions, quantity)


def aggregate_curves(run: RunDir, options: AggregationOptions) -> CurvesAggregate:
    """Group the rows of a run, summarise each group, and compare the methods.

    Raises:
        UsageError: If no rows match the options, or if an option names an unknown method.
    """
    stored_rows = StoredRows.read(run)
    in_subset_N = select_subset(run, stored_rows.rows, options.subset, options.plugins)
    stored_rows = stored_rows.select(in_subset_N)
    cluster_N, unit_N = _assign_clusters(stored_rows, options)
    keys, group_N = _group_and_sort(stored_rows)
    provenance = run.read_all_metadata()
    metadata = run.index_provenance()
    keys = add_question_labels(distinguish_metrics(keys, metadata), provenance)
    names = build_group_names(keys, provenance)

    objective_by_group = {index: key["objective"] for index, key in enumerate(keys)}
    sums, quantity_N = accumulate_sums(stored_rows, group_N, unit_N, objective_by_group, options)
    summarizer = GroupSummarizer(stored_rows, keys, group_N, unit_N, sums, options)
    published_entries = collect_published_entries(provenance)
    groups: dict[tuple[str, str], GroupSummary] = {}
    for index, key in enumerate(keys):
        fingerprint, objective = key["fingerprint"], key["objective"]
        published = build_published_columns(published_entries.get(fingerprint, {}), objective)
        group = summarizer.summarize_group(index, names[fingerprint], published)
        own_metadata = metadata.get(fingerprint, {})
        group.summary["scored_over"] = name_scored_players(group.summary, own_metadata)
        groups[fingerprint, objective] = group
    for fingerprint in names:
        summaries = [group.summary for (other, _), group in groups.items() if other == fingerprint]
        _add_total_cost(summaries, build_stored_method(provenance, fingerprint, options.plugins))

    scored_rows = ScoredRows(
        stored_rows=stored_rows,
        keys=keys,
        names=names,
        measures=[group.summary["measure"] for group in groups.values()],
        group_N=group_N,
        value_N=quantity_N,
        cluster_N=cluster_N,
        unit_N=unit_N,
        pools=find_seed_pools(keys, names, provenance),
        directions=read_metric_directions(provenance, options.plugins),
        quantity=options.quantity,
        provenance=provenance,
        plugins=options.plugins,
    )
    comparisons = compare_methods(scored_rows, options)
    mean_forwards = {
        fingerprint: group.summary["evaluations"]
        for (fingerprint, objective), group in groups.items()
        if objective == "insertion"
    }
    methods = [
        name.method for name in (*names.values(), *(pool.name for pool in scored_rows.pools))
    ]
    interactions = summarize_interactions(scored_rows, options)
    pairs = summarize_pairs(scored_rows, options.confidence)
    cells = collect_cells(scored_rows, options.cells)
    pools = {pool.fingerprints: summarizer.summarize_pool(pool) for pool in scored_rows.pools}
    metric_grids = build_metric_grids(
        scored_rows,
        [group.summary for group in groups.values()],
        [group.summary for pool in pools.values() for group in pool],
        comparisons,
        options.confidence,
    )
    styles = MethodStyles.load(run, methods, options.display_names)
    return CurvesAggregate(
        groups=list(groups.values()),
        names=names,
        directions=scored_rows.directions,
        stored_rows=stored_rows,
        edits=compare_with_previous_versions(scored_rows, options.confidence),
        paper_tables=build_paper_tables(groups, provenance),
        pools=pools,
        metric_grids=metric_grids,
        comparisons=comparisons,
        verdicts=find_best_methods(comparisons, options.confidence),
        sufficiency=measure_sufficiency(scored_rows, mean_forwards),
        interactions=interactions,
        pairs=pairs.summaries,
        masking_comparisons=compare_under_maskings(scored_rows, options.confidence),
        cells=cells,
        cell_rankings=rank_in_cells(cells, options.confidence),
        model_comparisons=compare_models(cells, interactions, pairs.row_shares, options.confidence),
        styles=replace(styles, metric_names=collect_metric_names(metric_grids)),
        confidence=options.confidence,
    )


def _add_total_cost(summaries: Sequence[dict[str, Any]], method: Any) -> None:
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
    group_N: np.ndarray
    unit_N: np.ndarray
    sums: Mapping[int, GroupSums]
    options: AggregationOptions

    def summarize_group(
        self, group: int, name: GroupName, extra_columns: Mapping[str, Any]
    ) -> GroupSummary:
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
            "measure": self._find_measure(ok_N, key["judge"]),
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
        return self._add_curves({**summary, **extra_columns}, name, [group])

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

    def _find_measure(self, ok_N: np.ndarray, metric_name: str | None) -> str:
        """Return the name of the quantity that these rows measure, such as `auc_probability`.

        If no row is selected, other rows of the same metric are used, and else `DEFAULT_MEASURE`.
        """
        rows = self.stored_rows.rows
        measures = rows["measure"].filter(pa.array(ok_N)).drop_null()
        if not len(measures):
            has_same_metric = pc.equal(rows["judge"].cast(pa.string()), metric_name)
            measures = rows["measure"].filter(pc.fill_null(has_same_metric, False)).drop_null()
        return measures[0].as_py() if len(measures) else DEFAULT_MEASURE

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

    def _add_curves(
        self, summary: dict[str, Any], name: GroupName, groups: Sequence[int]
    ) -> GroupSummary:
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


def _group_and_sort(stored_rows: StoredRows) -> tuple[list[dict[str, Any]], np.ndarray]:
    """Return the key of each group, sorted by labels, and the group index of each row."""
    keys, group_N = group_rows(stored_rows.rows, "objective")
    order = sorted(range(len(keys)), key=lambda index: tuple(map(str, keys[index].values())))
    return [keys[index] for index in order], np.argsort(order)[group_N]


def _assign_clusters(
    stored_rows: StoredRows, options: AggregationOptions
) -> tuple[np.ndarray, np.ndarray]:
    """Return a cluster code and a bootstrap unit ID for each row. By default, units are clusters.

    An image without a value of the attribute `options.cluster` is a cluster of its own. The unit ID
    is a hash of the cluster's name, so it is the same in every run.
    """
    image_N = stored_rows.image_N
    run, rows = stored_rows.run, stored_rows.rows
    if options.cluster is None:
        values = read_units(run, rows, options.plugins)
    else:
        values = read_attribute(run, rows, options.cluster, "cluster", options.plugins)
    if values is None:
        images, image_index_N = np.unique(image_N, return_inverse=True)
        return image_N, hash_names(stored_rows.get_image_names(images))[image_index_N]

    code_by_value = {
        value: code for code, value in enumerate(dict.fromkeys(values)) if value is not None
    }
    code_N = np.array([code_by_value.get(value, -1) for value in values])
    cluster_N = np.where(code_N < 0, code_N.max() + 1 + image_N, code_N)
    _, first_rows, cluster_index_N = np.unique(cluster_N, return_index=True, return_inverse=True)
    first_images = stored_rows.get_image_names(image_N[first_rows])
    cluster_names = [
        image if values[row] is None else (options.cluster, values[row])
        for row, image in zip(first_rows.tolist(), first_images, strict=True)
    ]
    return cluster_N, hash_names(cluster_names)[cluster_index_N]
