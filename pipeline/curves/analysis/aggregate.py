"""Compute all statistics of a run: means and mean curves per group, and comparisons of methods.

A group is the set of rows with one fingerprint and one objective. The tables of methods by metrics
need only the rows' values, so they are complete before any curve is read.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property, partial

from ...analysis.report import GroupName
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Record
from ...analysis.statistics.stored_rows import StoredRows
from ...core.storage import RunDir
from ...studies.base import AggregationOptions
from .added_runs import add_later_runs, list_model_cells
from .agreement import Agreement, measure_agreement
from .cell_index import CellIndex
from .cells import MetricRankings, rank_by_metric
from .columns import ColumnBuilder, GridColumn
from .comparisons import Comparisons, check_reference, compare_methods, iter_attribute_rows
from .curve_sums import CurveReadings, read_curves
from .differences import Contrast, contrast_methods
from .edits import Edit, compare_with_previous_versions
from .image_groups import ImageGroups, divide_images
from .interactions import list_interaction_shares
from .maskings import MaskingComparison, compare_under_maskings
from .metric_grid import MetricGrid, arrange_grids
from .model_differences import ModelComparison, compare_models
from .pairs import PairSummary, summarize_pairs
from .paper_tables import build_published_columns, collect_published_entries
from .row_settings import RowSettings
from .row_values import Failures, read_row_values
from .savings import SavingSummary, summarize_savings
from .scored_rows import GroupLabels, ScoredRows
from .scores import Scores
from .seed_deviations import SeedDeviation, measure_seed_deviations
from .subject import Subject
from .sufficiency import Sufficiency, measure_sufficiency, select_needed_players
from .summaries import GroupSummarizer, GroupSummary

AVERAGING_STEP = "Averaging the curves"


@dataclass(frozen=True, kw_only=True)
class TableAggregate:
    """The part of an aggregation that needs no curve.

    Attributes:
        builder: It has the tested columns, with one for each objective even without a curve.
        metric_grids: The methods by metrics, for each model and dataset.
        cell_index: The cells of a sweep to which each fingerprint belongs.
        edits: The differences of edited methods from their previous versions.
        image_groups: The groups of images that the setting `by` names.
        contrasts: Where each method wins and loses, if `against`, `by` or `margin` asks for that.
        options: Their `cells` include the runs that were added after a sweep.
    """

    builder: ColumnBuilder
    metric_grids: list[MetricGrid]
    cell_index: CellIndex
    edits: list[Edit]
    styles: MethodStyles
    scores: Scores
    image_groups: ImageGroups | None
    contrasts: list[Contrast]
    failures: Failures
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


def aggregate_tables(
    run: RunDir,
    options: AggregationOptions,
    report_progress: Callable[[str, float], None] = lambda step, share: None,
) -> TableAggregate:
    """Group the rows of a run, and compare the methods. Only some quantities need the curves."""
    scored_rows, values, failures, scores = read_row_values(run, options)
    entries = collect_published_entries(run.read_stored_settings())
    published = {
        group: build_published_columns(entries.get(group.fingerprint, {}), group.objective)
        for group in scored_rows.groups
    }
    curves: CurveReadings | None = None
    if options.quantity not in values:
        curves = read_curves(scored_rows, options, partial(report_progress, AVERAGING_STEP))
        scored_rows = replace(scored_rows, value_N=curves.columns[options.quantity])
    builder = ColumnBuilder(
        GroupSummarizer(scored_rows, values, published, options), options.confidence
    )
    if curves:
        builder.summarizer.add_curves(curves)
    check_reference(builder.columns, options.against)
    cell_index = CellIndex.from_records(options.cells, scored_rows.names)
    grids = arrange_grids(scored_rows, builder.columns, cell_index, options.subset)
    if cell_index.fingerprints:
        options = replace(options, cells=add_later_runs(scored_rows, options.cells, grids))
        cell_index = CellIndex.from_records(options.cells, scored_rows.names)
    scores = replace(scores, scored_rows=scored_rows, cells=options.cells)
    image_groups = divide_images(scores, options.by) if options.by else None
    asks_where = options.against or options.by or options.margin
    return TableAggregate(
        builder=builder,
        metric_grids=grids,
        cell_index=cell_index,
        edits=compare_with_previous_versions(scored_rows, options.confidence),
        styles=_load_styles(scored_rows, options),
        scores=scores,
        image_groups=image_groups,
        contrasts=contrast_methods(scores, grids, image_groups, options) if asks_where else [],
        failures=failures,
        options=options,
    )


def aggregate_curves(
    run: RunDir,
    options: AggregationOptions,
    on_table: Callable[[TableAggregate], None] = lambda table: None,
    report_progress: Callable[[str, float], None] = lambda step, share: None,
) -> CurvesAggregate:
    """Compute all statistics of a run.

    `on_table` is called before the curves are read, unless the quantity is read off them.
    """
    table = aggregate_tables(run, options, report_progress)
    on_table(table)

    builder, grids, scores = table.builder, table.metric_grids, table.scores
    scored_rows, image_groups, confidence = builder.rows, table.image_groups, options.confidence
    if (curves := builder.summarizer.curves) is None:
        curves = read_curves(scored_rows, options, partial(report_progress, AVERAGING_STEP))
        builder.summarizer.add_curves(curves)
    groups, pooled_groups = builder.summarizer.average_curves()
    flip_N = curves.columns["flip"]
    steps = [builder.rank_by_steps(x, flip_N) for grid in grids for x in grid.columns if x.cells]
    sufficiency = (measure_sufficiency(scored_rows, column, curves.columns) for column in steps)
    savings = summarize_savings(scores, image_groups, options.by, confidence)
    pairs = summarize_pairs(scored_rows, confidence)
    cells = table.options.cells if table.cell_index.fingerprints else list_model_cells(grids)
    rankings = rank_by_metric(builder, cells, grids, options.subset)
    return CurvesAggregate(
        **{field.name: getattr(table, field.name) for field in fields(table)},
        groups=groups,
        pooled_groups=pooled_groups,
        subject=Subject.from_rows(scored_rows, scored_rows.names, options.subset),
        comparisons=compare_methods(builder.columns, scored_rows.unit_C, options),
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
        seed_deviations=measure_seed_deviations(scored_rows, grids, table.cell_index),
        model_comparisons=compare_models(
            rankings[0].cells if rankings else [],
            select_needed_players(scored_rows, flip_N),
            savings.saved_N,
            pairs.row_shares,
            confidence,
        ),
    )


def _load_styles(scored_rows: ScoredRows, options: AggregationOptions) -> MethodStyles:
    pools = dict.fromkeys(group.pool.name for group in scored_rows.groups if group.pool)
    methods = [name.method for name in (*scored_rows.names.values(), *pools)]
    commands = [settings.stored for settings in scored_rows.settings.values()]
    run = scored_rows.stored_rows.run
    return MethodStyles.load(run, methods, options.display_names, commands)
