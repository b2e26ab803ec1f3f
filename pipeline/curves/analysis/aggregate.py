"""Compute all statistics of a run: means and mean curves per group, and comparisons of methods.

A group is the set of rows with one fingerprint and one objective. The tables of methods by metrics
need only the rows' values, so they are complete before any curve is read.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property, partial

from ...analysis.report import GroupName
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Record, Table
from ...analysis.statistics.stored_rows import StoredRows
from ...core.storage import RunDir
from ...studies.base import AggregationOptions
from .agreement import Agreement, measure_agreement
from .cell_index import CellIndex
from .cells import MetricRankings, add_unswept_models, rank_by_metric
from .columns import ColumnBuilder, GridColumn
from .comparisons import Comparisons, check_reference, compare_methods, iter_attribute_rows
from .curve_sums import CurveReadings, read_curves
from .differences import Contrast, contrast_methods
from .edits import Edit, compare_with_previous_versions
from .image_groups import divide_images
from .interactions import list_interaction_shares
from .maskings import MaskingComparison, compare_under_maskings
from .metric_grid import MetricGrid, arrange_grids
from .model_differences import ModelComparison, compare_models
from .pairs import PairSummary, summarize_pairs
from .paper_tables import build_paper_tables, build_published_columns, collect_published_entries
from .row_settings import RowSettings
from .row_values import Failures, read_row_values
from .savings import SavingSummary, summarize_savings
from .scored_rows import GroupLabels, ScoredRows
from .scores import Scores
from .seed_deviations import SeedDeviation, measure_seed_deviations
from .subject import Subject
from .sufficiency import Sufficiency, measure_sufficiency, select_needed_players
from .summaries import GroupSummarizer, GroupSummary


@dataclass(frozen=True, kw_only=True)
class TableAggregate:
    """The part of an aggregation that needs no curve.

    Attributes:
        columns: The columns of all tables, with one for each objective even without a curve.
        metric_grids: The methods by metrics, for each model and dataset.
        cell_index: The cells of a sweep to which each fingerprint belongs.
        edits: The differences of edited methods from their previous versions.
        contrasts: Where each method wins and loses, if `against`, `by` or `margin` asks for that.
    """

    columns: Mapping[GroupLabels, GridColumn]
    metric_grids: list[MetricGrid]
    cell_index: CellIndex
    edits: list[Edit]
    styles: MethodStyles
    scores: Scores
    contrasts: list[Contrast]
    options: AggregationOptions

    @property
    def confidence(self) -> float:
        """The level of all intervals and tests."""
        return self.options.confidence

    @property
    def stored_rows(self) -> StoredRows:
        """The rows of the requested subset."""
        return self.scores.scored_rows.stored_rows

    @property
    def names(self) -> Mapping[str, GroupName]:
        """The name of each fingerprint."""
        return self.scores.scored_rows.names

    @property
    def settings(self) -> Mapping[str, RowSettings]:
        """What has produced the rows of each fingerprint."""
        return self.scores.scored_rows.settings

    @cached_property
    def repeated_groups(self) -> set[tuple[str, str]]:
        """The deletion rows of metrics without curves, for which people see the insertion rows."""
        groups = [group for group in self.scores.scored_rows.groups if not group.has_curve]
        return {(x.fingerprint, "deletion") for x in groups if x.objective == "insertion"}


@dataclass(frozen=True, kw_only=True)
class CurvesAggregate(TableAggregate):
    """The result of one aggregation, with all its numbers and marks. Outputs only format it.

    Attributes:
        groups: The summary of each group, sorted by labels and objective.
        pooled_groups: The same for each method with several seeds.
        paper_tables: The tables that the setting `table` describes.
        by_attribute: Each group's mean for each value of the attribute `by`.
        steps: The columns of the main tables again, with the steps until the flip as their values.
        interaction_shares: The rows of interactions.parquet.
        pairs: The results of `banzhaf_pairs`, for each model and setting.
        masking_comparisons: The methods whose orders were scored under several maskings.
        metric_rankings: The methods by the cells of a sweep, for each metric.
        agreements: How far the columns of each of `metric_grids` agree on the ranking.
        seed_deviations: The deviation between the seeds of each method, for each metric.
        model_comparisons: The cells that differ only in their model.
    """

    groups: list[GroupSummary]
    pooled_groups: list[GroupSummary]
    subject: Subject
    paper_tables: list[Table]
    comparisons: Comparisons
    by_attribute: list[Record]
    steps: Mapping[GroupLabels, GridColumn]
    sufficiency: list[Sufficiency]
    savings: list[SavingSummary]
    interaction_shares: list[Record]
    pairs: list[PairSummary]
    masking_comparisons: list[MaskingComparison]
    metric_rankings: list[MetricRankings]
    agreements: list[list[Agreement]]
    seed_deviations: list[SeedDeviation]
    model_comparisons: list[ModelComparison]
    failures: Failures


def aggregate_curves(
    run: RunDir,
    options: AggregationOptions,
    on_table: Callable[[TableAggregate], None] = lambda table: None,
    report_progress: Callable[[str, float], None] = lambda step, share: None,
) -> CurvesAggregate:
    """Group the rows of a run, summarise each group, and compare the methods.

    `on_table` is called before the curves are read, unless the quantity is read off them.
    """
    scored_rows, values, failures, scores = read_row_values(run, options)
    commands, confidence = run.read_stored_settings(), options.confidence
    entries = collect_published_entries(commands)
    published = {
        group: build_published_columns(entries.get(group.fingerprint, {}), group.objective)
        for group in scored_rows.groups
    }
    on_curves = partial(report_progress, "Averaging the curves")
    curves: CurveReadings | None = None
    if options.quantity not in values:
        curves = read_curves(scored_rows, options, on_curves)
        scored_rows = replace(scored_rows, value_N=curves.columns[options.quantity])
        scores = replace(scores, scored_rows=scored_rows)

    def summarize(rows: ScoredRows) -> ColumnBuilder:
        summarizer = GroupSummarizer(rows, values, published, options)
        if curves and options.quantity not in values:
            summarizer.add_curves(curves)
        return ColumnBuilder(summarizer, confidence)

    builder = summarize(scored_rows)
    columns = builder.build_all_columns()
    check_reference(columns, options.against)
    cell_index = CellIndex.from_records(options.cells, scored_rows.names)
    grids = arrange_grids(scored_rows, columns, cell_index, options.subset)
    image_groups = divide_images(scores, options.by) if options.by else None
    asks_where = options.against or options.by or options.margin
    table = TableAggregate(
        columns={column.labels: column for column in columns},
        metric_grids=grids,
        cell_index=cell_index,
        edits=compare_with_previous_versions(scored_rows, confidence),
        styles=_load_styles(scored_rows, options),
        scores=scores,
        contrasts=contrast_methods(scores, grids, image_groups, options) if asks_where else [],
        options=options,
    )
    on_table(table)

    if curves is None:
        curves = read_curves(scored_rows, options, on_curves)
        builder.summarizer.add_curves(curves)
    groups, pooled_groups = builder.summarizer.average_curves()
    flip_N = curves.columns["flip"]
    steps = [builder.rank_by_steps(x, flip_N) for grid in grids for x in grid.columns if x.cells]
    sufficiency = (measure_sufficiency(scored_rows, column, curves.columns) for column in steps)
    savings = summarize_savings(scores, image_groups, options.by, confidence)
    pairs = summarize_pairs(scored_rows, confidence)
    rankings = rank_by_metric(builder, add_unswept_models(options.cells, grids), grids, summarize)
    return CurvesAggregate(
        **{field.name: getattr(table, field.name) for field in fields(table)},
        groups=groups,
        pooled_groups=pooled_groups,
        subject=Subject.from_rows(scored_rows, scored_rows.names, options.subset),
        paper_tables=build_paper_tables(groups, commands, table.styles),
        comparisons=compare_methods(columns, scored_rows.unit_C, options),
        by_attribute=[*iter_attribute_rows(scored_rows, image_groups, options)]
        if image_groups
        else [],
        steps={column.labels: column for column in steps if column.cells},
        sufficiency=sorted(filter(None, sufficiency), key=lambda x: -len(x.column.cells)),
        savings=savings.summaries,
        interaction_shares=list_interaction_shares(
            scored_rows,
            curves.has_curve_N,
            confidence,
            partial(report_progress, "Measuring interactions"),
        ),
        pairs=pairs.summaries,
        masking_comparisons=compare_under_maskings(scored_rows, grids, options),
        metric_rankings=rankings,
        agreements=[measure_agreement(scored_rows, grid, options) for grid in grids],
        seed_deviations=measure_seed_deviations(scored_rows, grids, cell_index),
        model_comparisons=compare_models(
            rankings[0].cells if rankings else [],
            select_needed_players(scored_rows, flip_N),
            savings.saved_N,
            pairs.row_shares,
            confidence,
        ),
        failures=failures,
    )


def _load_styles(scored_rows: ScoredRows, options: AggregationOptions) -> MethodStyles:
    pools = dict.fromkeys(group.pool.name for group in scored_rows.groups if group.pool)
    methods = [name.method for name in (*scored_rows.names.values(), *pools)]
    commands = [settings.stored for settings in scored_rows.settings.values()]
    run = scored_rows.stored_rows.run
    return MethodStyles.load(run, methods, options.display_names, commands)
