"""Aggregate the rows of the main evaluation. Other packages use this module through `STUDY`."""

import math
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from functools import partial
from numbers import Real
from typing import Any

import pyarrow as pa

from ..analysis.report.content import MeanCurve, describe_estimates
from ..analysis.report.document import (
    Document,
    Output,
    Pictures,
    TableBlock,
    Text,
    build_record_block,
)
from ..analysis.report.method_styles import STYLES_FILE_STEM
from ..analysis.statistics import LABEL_COLUMNS, build_typed_table
from ..attribution.metrics.direction import (
    get_declared_directions,
    get_direction_sign,
    get_measure_name,
)
from ..attribution.metrics.protocol import MetricTraits
from ..core.components.limits import AUC_COLUMNS
from ..core.storage import RunDir
from ..core.system.counts import format_count
from ..core.system.terminal import ProgressLines
from ..data.stored_images import TABLE_STEM
from ..errors import UsageError
from ..studies.base import AggregationOptions, CellScore, Study, StudySummary
from ..studies.base.work import build_methods
from .analysis.aggregate import (
    CurvesAggregate,
    aggregate_curves,
)
from .analysis.comparison_groups import GroupLabels
from .analysis.curve_sums import AUC_NAMES
from .analysis.paper_tables import PUBLISHED_COLUMNS
from .analysis.scores import Scores
from .analysis.summaries import OBJECTIVE_SPECIFIC_COLUMNS, GroupSummary, Summary
from .evaluation import Evaluation
from .report.assumptions import format_statement, state_table
from .report.column_titles import build_column_titles
from .report.differences import list_extremes
from .report.edits import format_edits
from .report.interactions import (
    build_interaction_charts,
    collect_interaction_numbers,
    describe_findings,
)
from .report.mean_curves import build_tracker_charts, list_main_curves
from .report.pairs import (
    collect_pair_numbers,
    describe_pair_summaries,
    draw_pair_examples,
)
from .report.protocol import describe_protocol
from .report.section import build_section
from .report.table_columns import TableColumns
from .report.tables import build_further_tables, list_marked_curves
from .report.terminal import format_main_result, format_main_tables, list_image_warnings
from .report.tracker_samples import build_tracker_samples
from .report.views import ResultViews, build_views
from .rows import CURVES

GROUP_COLUMNS = (
    *("title", *LABEL_COLUMNS, "objective", "fingerprint"),
    *("metric", "measure", "n", "seeds"),
)
"""The columns of curves.parquet that describe the group of a mean curve."""
ANONYMOUS_COLUMNS = frozenset(
    {
        *("title", "dataset", "model", "players", "masking", "curve_masking", "method"),
        *("objective", "metric", "judge", "measure", "subset", "fingerprint"),
    }
)
"""The summary's columns of text that a private tracker gets."""
CURVES_SCHEMA = pa.schema(
    [
        *((x, pa.int64() if x in ("n", "seeds") else pa.string()) for x in GROUP_COLUMNS),
        *((name, pa.string()) for name in ("subset", "quantity")),
        *((name, pa.float64()) for name in ("fraction", "mean", "low", "high")),
        *((name, pa.bool_()) for name in ("is_estimate", "is_coarse")),
    ]
)


def summarize_curves(
    run: RunDir, options: AggregationOptions, on_table: Callable[[str], None] | None = None
) -> StudySummary:
    """Compute the statistics of a run, and arrange them for files, the report and trackers.

    `on_table` gets the tables before any curve is read. The later steps then print their progress.
    """
    if on_table:
        aggregate = aggregate_curves(
            run, options, lambda table: on_table(format_main_tables(table)), ProgressLines()
        )
    else:
        aggregate = aggregate_curves(run, options)
    views = build_views(aggregate)
    numbers, directions = _collect_tracked_numbers(aggregate)
    extra_files: dict[str, pa.Table | None] = {"curves": build_curves_table(aggregate)}
    extra_files["agreement"] = None  # The file of an earlier release would describe other rows.
    extra_files[STYLES_FILE_STEM] = aggregate.styles.to_table()
    rows_by_file = vars(aggregate.comparisons) | {"interactions": aggregate.interaction_shares}
    rows_by_file |= {"edits": aggregate.edits, "extremes": list_extremes(aggregate)}
    for name, rows in rows_by_file.items():
        extra_files[name] = build_typed_table(rows) if rows else None
    return StudySummary(
        run=run,
        name="summary",
        rows=[group.summary for group in aggregate.groups],
        document=_build_document(views, options),
        subject=aggregate.subject.text,
        caveats=list_image_warnings(aggregate),
        failures=aggregate.failures.text,
        build_section=partial(build_section, run, views, options),
        numbers=numbers | collect_interaction_numbers(aggregate) | collect_pair_numbers(aggregate),
        extra_files=extra_files,
        build_image_files=partial(_build_image_files, aggregate.scores),
        directions=directions,
        cell_scores=[_build_cell_score(aggregate, group) for group in aggregate.groups],
        optional_columns=[*OBJECTIVE_SPECIFIC_COLUMNS, *PUBLISHED_COLUMNS],
    )


def _build_image_files(scores: Scores) -> dict[str, Iterable[pa.Table] | None]:
    return {"scores": scores.iter_batches(), TABLE_STEM: [scores.annotations.table.to_arrow()]}


def _build_document(views: ResultViews, options: AggregationOptions) -> Document:
    """Collect the texts, the tables, the charts and the pictures of a result."""
    aggregate = views.aggregate
    terminal = Text(format_main_result(views), Output.TERMINAL, is_wrapped=False)
    document = Document({"terminal": terminal} | _collect_texts(views) | _collect_tables(views))
    columns = TableColumns(aggregate, views.metric_tables.values())
    charts = build_tracker_charts(aggregate, columns)
    charts += build_interaction_charts(aggregate, views.findings)
    document |= {chart.key: chart for chart in charts}
    anonymous_rows = (
        {name: x for name, x in row.items() if isinstance(x, Real) or name in ANONYMOUS_COLUMNS}
        for row in (group.summary for group in aggregate.groups)
    )
    document["summary"] = build_record_block(anonymous_rows, Output.PRIVATE_TRACKER)
    document["summary/images"] = Pictures(
        partial(build_tracker_samples, aggregate.stored_rows, aggregate.names, options.plugins)
    )
    document["pairs/images"] = Pictures(partial(draw_pair_examples, aggregate, options.plugins))
    return document


def _collect_texts(views: ResultViews) -> dict[str, Text]:
    """Return the conclusions by their names in a tracker."""
    aggregate = views.aggregate
    anonymous = {"answer": format_headline(aggregate)}
    anonymous |= {f"verdict/{verdict.context}": verdict.text for verdict in aggregate.verdicts}
    anonymous["edits"] = format_edits(aggregate.edits, views.metric_tables.values())
    anonymous["maskings/leads"] = " ".join(views.leads)
    anonymous["interactions/findings"] = describe_findings(aggregate)
    anonymous["curves/estimates"] = describe_estimates(
        [curve for group in aggregate.groups for curve in list_main_curves(group)]
    )
    anonymous["curves/magnitudes"] = list_marked_curves(aggregate)
    named = describe_pair_summaries(aggregate)
    named |= {f"{name}/verdict": " ".join(view.paragraphs) for name, view in views.sweeps.items()}
    for name, table in views.metric_tables.items():
        named[f"{name}/protocol"] = describe_protocol(aggregate, table.grid)
        named[f"{name}/statement"] = format_statement(aggregate, table.grid)
        anonymous[f"{name}/controls"] = table.describe_controls()
    texts = {name: Text(text, Output.ANY_TRACKER) for name, text in anonymous.items()}
    return texts | {name: Text(text, Output.TRACKER) for name, text in named.items()}


def _collect_tables(views: ResultViews) -> dict[str, TableBlock]:
    """Return the tables by the stems of their files."""
    aggregate, subject = views.aggregate, views.aggregate.subject.text
    tables = {name: view.table for name, view in views.sections.items() if view.table.rows}
    tables |= {**build_further_tables(views), **views.pair_tables, **views.agreement_tables}
    trackers = dict.fromkeys([*views.sections, "interactions", "pairs"], Output.TRACKER)
    trackers |= dict.fromkeys(views.masking_tables, Output.ANY_TRACKER)
    blocks = {
        name: TableBlock(
            replace(table, subject=table.subject or subject),
            Output.FILES | trackers.get(name, Output.NONE),
        )
        for name, table in tables.items()
    }
    for name, metric_table in views.metric_tables.items():
        table = metric_table.build_files()
        reasons = {key for record in table.records for key in record if key.endswith("/reason")}
        blocks[name] = TableBlock(table, Output.FILES | Output.ANY_TRACKER, named_columns=reasons)
        facts = state_table(aggregate, metric_table.grid).list_records()
        blocks[f"{name}/facts"] = build_record_block(facts)
    return blocks


def format_headline(aggregate: CurvesAggregate) -> str:
    """State how many players are enough for the model's decision, and how many each method needs.

    The line is empty if the run has no insertion curves of the predicted class.
    """
    if not aggregate.sufficiency:
        return ""
    result = aggregate.sufficiency[0]
    text = result.text + (f", {result.group_label}" if result.group_label else "")
    if not result.n:
        return f"{text}. Another masking may help, such as masking=black or masking=blur."
    format_title = aggregate.styles.format_title
    basis = (
        f"median of {format_count(result.n, 'images')}, in the order of "
        f"{format_title(result.best.name)}; {result.whole_probability:.2f} for the whole image"
    )
    means = ", ".join(
        f"{format_title(method.name)} {method.players_needed:.1f}{'†' * method.is_optimised}"
        for method in result.methods
    )
    headline = f"{text} ({basis}); mean number of {result.players_noun} needed: {means}"
    return f"{headline}. {result.blank_note}" if result.n_blank else headline


def is_more_better(
    settings: Mapping[str, Any], column: str, objective: str | None, method: str | None
) -> bool | None:
    """Determine whether higher values of a column are better in the rows of an evaluation.

    Less is better for all columns except `value` and the AUCs. An `objective` or `method` of None
    selects all of them. The result is None if the direction differs between the objectives.
    """
    if column != "value" and not column.startswith("auc_"):
        return False
    metric = next(iter(Evaluation.read(settings).build_metrics().values()))
    objectives = {
        method_objective
        for name, component in build_methods(settings).items()
        if method in (None, name)
        for method_objective in MetricTraits(metric).select_objectives(component)
    }
    if objective is not None:
        objectives = {str(objective)}
    measure = get_measure_name(metric)
    directions = get_declared_directions(metric)
    signs = {get_direction_sign(measure, name, directions, column) for name in objectives}
    if 0 in signs:
        raise UsageError(
            f"sweep.direction=null: The metric {measure} does not say whether more is better. Set "
            "sweep.direction to maximize or minimize, or declare the metric's `more_is_better`."
        )
    return signs == {1} if len(signs) == 1 else None


def build_curves_table(aggregate: CurvesAggregate) -> pa.Table:
    """Build curves.parquet, with one row per group, subset, quantity and fraction.

    A group without a curve has no rows. Pooled seeds are included as further groups. `seeds` is
    their number, 1 for each single seed of a pool, and null for other methods.
    """
    tables = [CURVES_SCHEMA.empty_table()]
    pooled_fingerprints = aggregate.pooled_fingerprints
    for group in [*aggregate.groups, *aggregate.pooled_groups]:
        labels = {column: group.summary.get(column) for column in GROUP_COLUMNS}
        if labels["seeds"] is None and labels["fingerprint"] in pooled_fingerprints:
            labels["seeds"] = 1
        tables += [_build_curve_table(curve, labels) for curve in group.iter_mean_curves()]
    return pa.concat_tables(tables)


def _build_curve_table(curve: MeanCurve, labels: Summary) -> pa.Table:
    """Build the rows of curves.parquet for one curve."""
    constants = labels | {
        x: getattr(curve, x) for x in ("subset", "quantity", "is_estimate", "is_coarse")
    }
    columns = {
        name: pa.repeat(pa.scalar(value, CURVES_SCHEMA.field(name).type), len(curve.x_G))
        for name, value in constants.items()
    }
    band = curve.band
    points = {"fraction": curve.x_G, "mean": band.mean_G, "low": band.low_G, "high": band.high_G}
    return pa.table(columns | points, schema=CURVES_SCHEMA)


def _collect_tracked_numbers(aggregate: CurvesAggregate) -> tuple[dict[str, float], dict[str, str]]:
    """Return each group's means and bounds by tracker name, and `max` or `min` for each mean."""
    numbers: dict[str, float] = {}
    directions: dict[str, str] = {}
    for group in aggregate.groups:
        summary = group.summary
        column_by_name = {summary["measure"]: "value"} | {auc: auc for auc in AUC_COLUMNS}
        for name, column in column_by_name.items():
            tracker_name = f"{summary['objective']}/{group.name.title}/{name}"
            for suffix in ("", "_low", "_high"):
                numbers[tracker_name + suffix] = summary[column + suffix]
            directions[tracker_name] = "max" if aggregate.get_sign(summary, column) > 0 else "min"
    return numbers, directions


def _build_cell_score(aggregate: CurvesAggregate, group: GroupSummary) -> CellScore:
    """Return the mean result of a group as a score for comparing the runs of a sweep."""
    summary = group.summary
    measure_name = AUC_NAMES.get(summary["measure"]) or summary["measure"]
    has_twin = math.isnan(summary["auc_probability"]) and any(
        other is not group
        and other.summary["fingerprint"] == summary["fingerprint"]
        and math.isclose(other.summary["value"], summary["value"])
        for other in aggregate.groups
    )
    row_id = summary["fingerprint"], summary["objective"]
    return CellScore(
        fingerprint=summary["fingerprint"],
        name=f"{summary['objective']} {measure_name}",
        value=summary["value"],
        n=summary["n"],
        more_is_better=aggregate.get_sign(summary) > 0,
        setup=GroupLabels.from_row(summary),
        beats=aggregate.beaten.get(row_id, frozenset()),
        is_ranked=row_id in aggregate.beaten,
        is_weak=row_id in aggregate.weak_groups,
        shared_name=measure_name if has_twin else "",
        display_name=_name_cell_score(aggregate, summary),
    )


def _name_cell_score(aggregate: CurvesAggregate, summary: Summary) -> str:
    """Name a group's method and metric for people, or return "" if no main table has the group."""
    for column in (column for grid in aggregate.metric_grids for column in grid.columns):
        is_same_curve = column.objective in (None, summary["objective"])
        if is_same_curve and summary["fingerprint"] in column.fingerprints:
            (title,) = build_column_titles([column])
            if not column.objective and summary["evaluations_total"] > summary["evaluations"]:
                title += f" of its {summary['objective']} order"
            return f"{aggregate.styles.format_title(summary['method'])}: {title}"
    return ""


STUDY = Study(
    kind=CURVES,
    aggregate=summarize_curves,
    aggregate_table_first=summarize_curves,
    is_more_better=is_more_better,
)
