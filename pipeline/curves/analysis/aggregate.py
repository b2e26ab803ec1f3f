"""Compute all statistics of a run: means and mean curves per group, and comparisons of methods.

A group is the set of rows with one fingerprint and one objective. The tables of methods by metrics
need only the rows' values, so they are complete before any curve is read.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial

from ...analysis.report import GroupName
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Record, Table
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.metrics.direction import get_direction_sign
from ...core.storage import RunDir
from ...studies.base import AggregationOptions
from .agreement import Agreement, measure_agreement
from .best_method import BestMethod, find_best_methods
from .cell_index import CellIndex
from .cells import (
    Cell,
    MetricRankings,
    Ranking,
    Summaries,
    add_unswept_models,
    collect_cells,
    rank_by_metric,
    rank_in_cells,
)
from .comparison_groups import ScoredRows, build_comparison_groups
from .comparisons import Comparisons, collect_beaten, compare_methods, find_conclusions
from .curve_sums import CurveReadings, read_curves
from .differences import Contrast, contrast_methods
from .edits import Edit, compare_with_previous_versions
from .image_groups import divide_images
from .interactions import list_interaction_shares
from .maskings import MaskingComparison, compare_under_maskings
from .metric_grid import (
    GridBuilder,
    MetricGrid,
    complete_cell_summaries,
    find_weak_groups,
)
from .model_differences import ModelComparison, compare_models
from .pairs import PairSummary, summarize_pairs
from .paper_tables import build_paper_tables, build_published_columns, collect_published_entries
from .row_settings import RowSettings
from .row_values import Failures, read_row_values
from .savings import SavingSummary, summarize_savings
from .scores import Scores
from .seed_deviations import SeedDeviation, measure_seed_deviations
from .subject import Subject
from .sufficiency import Sufficiency, measure_sufficiency
from .summaries import GroupSummarizer, GroupSummary, Summary


@dataclass(frozen=True, kw_only=True)
class TableAggregate:
    """The part of an aggregation that needs no curve.

    Attributes:
        metric_grids: The methods by metrics, for each model and dataset.
        cells: The cells of a sweep under their first metric, if the rows come from one.
        cell_index: The cells of a sweep to which each fingerprint belongs.
        edits: The differences of edited methods from their previous versions.
        contrasts: Where each method wins and loses, if `against`, `by` or `margin` asks for that.
    """

    metric_grids: list[MetricGrid]
    cells: list[Cell]
    cell_index: CellIndex
    edits: list[Edit]
    styles: MethodStyles
    confidence: float
    scores: Scores
    by: str | None
    contrasts: list[Contrast]


@dataclass(frozen=True, kw_only=True)
class CurvesAggregate(TableAggregate):
    """The result of one aggregation, with all its numbers and marks. Outputs only format it.

    Attributes:
        groups: The summary of each group, sorted by labels and objective.
        paper_tables: The tables that the setting `table` describes.
        pools: The pooled summary for each objective, by the fingerprints of the pooled seeds.
        weak_groups: The fingerprint and objective of the groups that do not beat the controls.
        beaten: For each fingerprint and objective, the fingerprints that are significantly worse.
            It lacks the groups whose column has no best method.
        interaction_shares: The rows of interactions.parquet.
        pairs: The results of `banzhaf_pairs`, for each model and setting.
        masking_comparisons: The methods whose orders were scored under several maskings.
        cell_rankings: The ranking of the methods in those cells, for each objective.
        metric_rankings: The same for each metric.
        agreements: How far the columns of each of `metric_grids` agree on the ranking.
        seed_deviations: The deviation between the seeds of each method, for each metric.
        model_comparisons: The cells that differ only in their model.
    """

    groups: list[GroupSummary]
    names: Mapping[str, GroupName]
    settings: Mapping[str, RowSettings]
    subject: Subject
    stored_rows: StoredRows
    paper_tables: list[Table]
    pools: Mapping[tuple[str, ...], list[GroupSummary]]
    comparisons: Comparisons
    verdicts: list[BestMethod]
    weak_groups: set[tuple[str, str]]
    beaten: Mapping[tuple[str, str], frozenset[str]]
    sufficiency: list[Sufficiency]
    savings: list[SavingSummary]
    interaction_shares: list[Record]
    pairs: list[PairSummary]
    masking_comparisons: list[MaskingComparison]
    cell_rankings: list[Ranking]
    metric_rankings: list[MetricRankings]
    agreements: list[list[Agreement]]
    seed_deviations: list[SeedDeviation]
    model_comparisons: list[ModelComparison]
    options: AggregationOptions
    failures: Failures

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

    def get_sign(self, summary: Summary, quantity: str = "value") -> int:
        """Return +1 if more is better in a column of a group's summary, and -1 if less is."""
        directions = self.settings[summary["fingerprint"]].metric.directions
        return get_direction_sign(summary["measure"], summary["objective"], directions, quantity)


def aggregate_curves(
    run: RunDir,
    options: AggregationOptions,
    on_table: Callable[[TableAggregate], None] = lambda table: None,
    report_progress: Callable[[str, float], None] = lambda step, share: None,
) -> CurvesAggregate:
    """Group the rows of a run, summarise each group, and compare the methods.

    `on_table` is called before the curves are read, unless the quantity is read off them.
    """
    scored_rows, columns, facts, failures, scores = read_row_values(run, options)
    keys, confidence = scored_rows.keys, options.confidence
    commands = run.read_stored_settings()
    entries = collect_published_entries(commands)
    published = [
        build_published_columns(entries.get(key["fingerprint"], {}), key["objective"])
        for key in keys
    ]
    summarizer = GroupSummarizer(scored_rows, columns, published, options)

    def include_curves() -> CurveReadings:
        curves = read_curves(scored_rows, options, partial(report_progress, "Averaging the curves"))
        summarizer.add_curves(curves)
        return curves

    if options.quantity not in columns:
        scored_rows = replace(scored_rows, value_N=include_curves().columns[options.quantity])
        scores = replace(scores, scored_rows=scored_rows)
    comparison_groups = build_comparison_groups(scored_rows)
    conclusions = find_conclusions(comparison_groups, options)
    grids = GridBuilder(
        scored_rows,
        comparison_groups,
        [group.summary for group in summarizer.summarize_groups()],
        [group.summary for pool in summarizer.summarize_pools().values() for group in pool],
        conclusions,
        facts,
        options,
    ).build_grids()
    image_groups = divide_images(scores, options.by) if options.by else None
    tests = {x.labels: (x, own) for x, own in zip(comparison_groups, conclusions, strict=True)}
    asks_where = options.against or options.by or options.margin
    records = add_unswept_models(options.cells, grids)
    table = TableAggregate(
        metric_grids=grids,
        scores=scores,
        by=options.by,
        contrasts=contrast_methods(scores, grids * bool(asks_where), tests, image_groups, options),
        cells=collect_cells(scored_rows, records),
        cell_index=CellIndex.from_records(options.cells, scored_rows.names),
        edits=compare_with_previous_versions(scored_rows, confidence),
        styles=_load_styles(scored_rows, options),
        confidence=confidence,
    )
    on_table(table)

    comparisons = compare_methods(
        scored_rows, comparison_groups, conclusions, image_groups, options
    )
    curves = summarizer.curves or include_curves()
    groups = {
        (key["fingerprint"], key["objective"]): group
        for key, group in zip(keys, summarizer.summarize_groups(), strict=True)
    }
    pools = summarizer.summarize_pools()
    summaries = _index_summaries(groups.values(), pools)

    def summarize(image_rows: ScoredRows | None) -> Summaries:
        if image_rows is None:
            return summaries
        own = GroupSummarizer(image_rows, columns, published, options)
        if options.quantity not in columns:
            own.add_curves(curves)
        return _index_summaries(own.summarize_groups(), own.summarize_pools())

    complete_cell_summaries(table.metric_grids, list(summaries.values()))
    mean_forwards = {
        fingerprint: group.summary["evaluations"]
        for (fingerprint, objective), group in groups.items()
        if objective == "insertion"
    }
    savings = summarize_savings(scores, image_groups, options.by, confidence)
    shares = list_interaction_shares(
        scored_rows,
        curves.has_curve_N,
        confidence,
        partial(report_progress, "Measuring interactions"),
    )
    pairs = summarize_pairs(scored_rows, confidence)
    cell_index = table.cell_index
    weak = find_weak_groups(grids, scored_rows)
    masking_comparisons = compare_under_maskings(scored_rows, comparison_groups, options)
    labels = cell_index.label_parts([(x.fingerprints, x.group_label) for x in masking_comparisons])
    return CurvesAggregate(
        **vars(table),
        groups=list(groups.values()),
        names=scored_rows.names,
        settings=scored_rows.settings,
        subject=Subject.from_rows(scored_rows, scored_rows.names, options.subset),
        stored_rows=scored_rows.stored_rows,
        paper_tables=build_paper_tables(groups, commands, table.styles),
        pools=pools,
        comparisons=comparisons,
        verdicts=find_best_methods(comparison_groups, comparisons, weak, confidence),
        weak_groups=weak,
        beaten=collect_beaten(comparison_groups, conclusions),
        sufficiency=measure_sufficiency(scored_rows, curves.columns["flip"], mean_forwards),
        savings=savings.summaries,
        interaction_shares=shares,
        pairs=pairs.summaries,
        masking_comparisons=[
            replace(comparison, group_label=label)
            for comparison, label in zip(masking_comparisons, labels, strict=True)
        ],
        cell_rankings=rank_in_cells(table.cells, summarize, confidence),
        metric_rankings=rank_by_metric(scored_rows, records, grids, summarize, confidence),
        agreements=[measure_agreement(scored_rows, grid, options) for grid in grids],
        seed_deviations=measure_seed_deviations(scored_rows, grids, cell_index),
        model_comparisons=compare_models(
            table.cells, savings.saved_N, pairs.row_shares, confidence
        ),
        options=options,
        failures=failures,
    )


def _index_summaries(
    groups: Iterable[GroupSummary], pools: Mapping[tuple[str, ...], Sequence[GroupSummary]]
) -> Summaries:
    summaries = {((x.summary["fingerprint"],), x.summary["objective"]): x.summary for x in groups}
    for seeds, pool in pools.items():
        summaries |= {(seeds, group.summary["objective"]): group.summary for group in pool}
    return summaries


def _load_styles(scored_rows: ScoredRows, options: AggregationOptions) -> MethodStyles:
    names = (*scored_rows.names.values(), *(pool.name for pool in scored_rows.pools))
    methods = [name.method for name in names]
    commands = [settings.stored for settings in scored_rows.settings.values()]
    run = scored_rows.stored_rows.run
    return MethodStyles.load(run, methods, options.display_names, commands)
