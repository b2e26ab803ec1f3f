"""Compute all statistics of a run: means and mean curves per group, and comparisons of methods.

A group is the set of rows with one fingerprint and one objective. All intervals come from a
bootstrap over images, or over clusters of images.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from ...analysis.report import GroupName
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table
from ...analysis.statistics import group_rows
from ...analysis.statistics.attributes import read_attribute, read_units, select_subset
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.methods.base import Method, MethodTraits
from ...attribution.metrics.direction import get_direction_sign
from ...core.storage import RunDir
from ...core.storage.provenance import StoredSettings
from ...core.system.name_hashes import hash_names
from ...studies.base import AggregationOptions
from ...studies.base.titles import GroupKey, build_group_names
from .best_method import BestMethod, find_best_methods
from .cells import Cell, Ranking, collect_cells, rank_in_cells
from .comparison_groups import ScoredRows, build_comparison_groups
from .comparisons import Comparisons, compare_methods
from .curve_sums import accumulate_sums
from .edits import Edit, compare_with_previous_versions
from .interactions import InteractionSummary, summarize_interactions
from .maskings import MaskingComparison, compare_under_maskings
from .metric_grid import GridCell, MetricGrid, build_metric_grids, find_weak_groups
from .model_differences import ModelComparison, compare_models
from .pairs import PairSummary, summarize_pairs
from .paper_tables import build_paper_tables, build_published_columns, collect_published_entries
from .questions import add_question_labels
from .row_settings import RowSettings, read_row_settings
from .seed_pools import find_seed_pools
from .subject import Subject
from .sufficiency import Sufficiency, measure_sufficiency
from .summaries import GroupSummarizer, GroupSummary, Summary


@dataclass(frozen=True, kw_only=True)
class CurvesAggregate:
    """The result of one aggregation, with all its numbers and marks. Outputs only format it.

    Attributes:
        groups: The summary of each group, sorted by labels and objective.
        names: The display name of each fingerprint.
        settings: What produced the rows of each fingerprint.
        subject: The models, the targets and the images of all rows.
        subjects: The same for the rows of each measure.
        paper_tables: The tables that the setting `table` describes.
        pools: The pooled summary for each objective, by the fingerprints of the pooled seeds.
        metric_grids: The methods by metrics, for each model and dataset.
        verdicts: The best method of each set of comparable methods.
        weak_groups: The fingerprint and objective of the groups that do not beat the controls.
        sufficiency: How many players are enough, for each set of comparable methods.
        interactions: The share of interactions, for each group that has them.
        pairs: The results of `banzhaf_pairs`, for each model and setting.
        masking_comparisons: The methods whose orders were scored under several maskings.
        cells: The cells of a sweep, if the rows come from one.
        cell_rankings: The ranking of the methods in those cells, for each objective.
        model_comparisons: The cells that differ only in their model.
        edits: The differences of edited methods from their previous versions.
        styles: The display name and the colour of each method.
        quantity: The column of the summary by which the methods are compared.
    """

    groups: list[GroupSummary]
    names: Mapping[str, GroupName]
    settings: Mapping[str, RowSettings]
    subject: Subject
    subjects: Mapping[str, Subject]
    stored_rows: StoredRows
    paper_tables: list[Table]
    pools: Mapping[tuple[str, ...], list[GroupSummary]]
    comparisons: Comparisons
    metric_grids: list[MetricGrid]
    verdicts: list[BestMethod]
    weak_groups: set[tuple[str, str]]
    sufficiency: list[Sufficiency]
    interactions: list[InteractionSummary]
    pairs: list[PairSummary]
    masking_comparisons: list[MaskingComparison]
    cells: list[Cell]
    cell_rankings: list[Ranking]
    model_comparisons: list[ModelComparison]
    edits: list[Edit]
    styles: MethodStyles
    quantity: str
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
    def table_cells(self) -> dict[tuple[str, str], GridCell]:
        """The cells of all grids by fingerprint and objective, under the first seed for a pool."""
        columns = (column for grid in self.metric_grids for column in grid.columns)
        cells = (cell for column in columns for cell in column.cells.values())
        return {(cell.summary["fingerprint"], cell.summary["objective"]): cell for cell in cells}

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

    def get_sign(self, summary: Summary, quantity: str = "value") -> int:
        """Return +1 if more is better in a column of a group's summary, and -1 if less is."""
        directions = self.settings[summary["fingerprint"]].metric.directions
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
    labels = {key["fingerprint"]: key["judge"] for key in keys}
    settings = read_row_settings(provenance, labels, options.plugins)
    keys = [{**key, "judge": settings[key["fingerprint"]].metric.label} for key in keys]
    keys = add_question_labels(keys, settings)
    names = build_group_names(keys, provenance)

    is_deletion_N = np.array([key["objective"] == "deletion" for key in keys])[group_N]
    sums, quantity_N = accumulate_sums(stored_rows, group_N, unit_N, is_deletion_N, options)
    summarizer = GroupSummarizer(stored_rows, keys, settings, group_N, unit_N, sums, options)
    commands = list(map(StoredSettings.parse, provenance))
    published_entries = collect_published_entries(commands)
    groups: dict[tuple[str, str], GroupSummary] = {}
    for index, key in enumerate(keys):
        fingerprint, objective = key["fingerprint"], key["objective"]
        published = build_published_columns(published_entries.get(fingerprint, {}), objective)
        groups[fingerprint, objective] = summarizer.summarize_group(
            index, names[fingerprint], published
        )
    for fingerprint in names:
        summaries = [group.summary for (other, _), group in groups.items() if other == fingerprint]
        _add_total_cost(summaries, settings[fingerprint].method)

    measures = [group.summary["measure"] for group in groups.values()]
    scored_rows = ScoredRows(
        stored_rows=stored_rows,
        keys=keys,
        names=names,
        measures=measures,
        group_N=group_N,
        value_N=quantity_N,
        cluster_N=cluster_N,
        unit_N=unit_N,
        pools=find_seed_pools(keys, names, settings),
        quantity=options.quantity,
        settings=settings,
        plugins=options.plugins,
    )
    comparison_groups = build_comparison_groups(scored_rows)
    comparisons = compare_methods(scored_rows, comparison_groups, options)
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
        comparison_groups,
        [group.summary for group in groups.values()],
        [group.summary for pool in pools.values() for group in pool],
        comparisons,
        options,
    )
    weak = find_weak_groups(metric_grids, scored_rows)
    styles = MethodStyles.load(run, methods, options.display_names)
    return CurvesAggregate(
        groups=list(groups.values()),
        names=names,
        settings=settings,
        subject=Subject.from_rows(scored_rows, names, options.subset),
        subjects={
            name: Subject.from_rows(
                scored_rows,
                [key["fingerprint"] for key, x in zip(keys, measures, strict=True) if x == name],
                options.subset,
            )
            for name in set(measures)
        },
        stored_rows=stored_rows,
        edits=compare_with_previous_versions(scored_rows, options.confidence),
        paper_tables=build_paper_tables(groups, commands),
        pools=pools,
        metric_grids=metric_grids,
        comparisons=comparisons,
        verdicts=find_best_methods(comparison_groups, comparisons, weak, options.confidence),
        weak_groups=weak,
        sufficiency=measure_sufficiency(scored_rows, mean_forwards),
        interactions=interactions,
        pairs=pairs.summaries,
        masking_comparisons=compare_under_maskings(scored_rows, comparison_groups, options),
        cells=cells,
        cell_rankings=rank_in_cells(cells, weak, options.confidence),
        model_comparisons=compare_models(cells, interactions, pairs.row_shares, options.confidence),
        styles=replace(styles, metric_names=_collect_metric_names(settings)),
        quantity=options.quantity,
        confidence=options.confidence,
    )


def _collect_metric_names(settings: Mapping[str, RowSettings]) -> dict[str, str]:
    """Map the label of each metric to its name, unless several metrics have that name."""
    names = {str(row.metric.label): row.metric.name for row in settings.values()}
    counts = Counter(names.values())
    return {label: name for label, name in names.items() if name and counts[name] == 1}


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


def _group_and_sort(stored_rows: StoredRows) -> tuple[Sequence[GroupKey], np.ndarray]:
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
