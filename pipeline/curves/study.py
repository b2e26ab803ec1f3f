"""Aggregate the rows of the main evaluation. Other packages use this module through `STUDY`."""

import math
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import pyarrow as pa

from ..analysis.report.content import MeanCurve
from ..analysis.report.method_styles import STYLES_FILE_STEM
from ..analysis.report.tables import explain_radius
from ..analysis.statistics.groups import LABEL_COLUMNS
from ..analysis.statistics.summary_files import build_typed_table
from ..attribution.metrics.direction import (
    MORE_IS_BETTER,
    get_declared_directions,
    get_direction_sign,
    get_measure_name,
)
from ..attribution.metrics.protocol import MetricTraits
from ..core.components.limits import AUC_COLUMNS
from ..core.storage import RunDir
from ..core.system.terminal import ProgressLines
from ..data.stored_images import TABLE_STEM
from ..errors import UsageError
from ..studies.base import AggregationOptions, CellScore, Study, StudySummary
from ..studies.base.work import build_methods
from .analysis.aggregate import (
    CurvesAggregate,
    aggregate_curves,
)
from .analysis.columns import GridCell
from .analysis.curve_sums import AUC_NAMES
from .analysis.paper_tables import PUBLISHED_COLUMNS
from .analysis.scores import Scores
from .analysis.summaries import OBJECTIVE_SPECIFIC_COLUMNS, GroupSummary, Summary
from .custom_tables.files import renew_custom_tables
from .evaluation import Evaluation
from .report.column_titles import build_column_titles
from .report.differences import list_extremes
from .report.document import build_document, format_main_tables, list_image_warnings
from .report.interactions import collect_interaction_numbers
from .report.marks import ACROSS_COLUMNS_NOTE, WEAK_NOTE, explain_missing_marks, format_cell
from .report.pairs import collect_pair_numbers
from .report.section import build_section
from .report.table_columns import TableColumns
from .rows import CURVES

GROUP_COLUMNS = (
    *("title", *LABEL_COLUMNS, "objective", "fingerprint"),
    *("metric", "measure", "n", "seeds"),
)
"""The columns of curves.parquet that describe the group of a mean curve."""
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
            run,
            options,
            lambda table: on_table(format_main_tables(TableColumns(table))),
            ProgressLines(),
        )
    else:
        aggregate = aggregate_curves(run, options)
    columns = TableColumns(aggregate)
    document = build_document(aggregate, columns)
    numbers, directions = _collect_tracked_numbers(aggregate)
    extra_files: dict[str, pa.Table | None] = {"curves": build_curves_table(aggregate)}
    extra_files["agreement"] = None  # The file of an earlier release would describe other rows.
    extra_files[STYLES_FILE_STEM] = aggregate.styles.to_table()
    rows_by_file = vars(aggregate.comparisons) | {"interactions": aggregate.interaction_shares}
    rows_by_file |= {"edits": aggregate.edits, "extremes": list_extremes(columns)}
    rows_by_file |= {"by_attribute": aggregate.by_attribute}
    for name, rows in rows_by_file.items():
        extra_files[name] = build_typed_table(rows) if rows else None
    return StudySummary(
        run=run,
        name="summary",
        rows=[group.summary for group in aggregate.groups],
        document=document,
        subject=aggregate.subject.text,
        caveats=list_image_warnings(aggregate),
        failures=aggregate.failures.text,
        build_section=partial(build_section, aggregate, columns, document),
        numbers=numbers | collect_interaction_numbers(aggregate) | collect_pair_numbers(aggregate),
        extra_files=extra_files,
        build_image_files=partial(_build_image_files, aggregate.scores),
        renew_custom_tables=partial(renew_custom_tables, run.out, options.plugins),
        directions=directions,
        cell_scores=[_build_cell_score(aggregate, columns, group) for group in aggregate.groups],
        cells=aggregate.options.cells,
        cell_legend=_explain_cell_scores(aggregate),
        optional_columns=[*OBJECTIVE_SPECIFIC_COLUMNS, *PUBLISHED_COLUMNS],
    )


def _build_image_files(scores: Scores) -> dict[str, Iterable[pa.Table] | None]:
    return {"scores": scores.iter_batches(), TABLE_STEM: [scores.annotations.table.to_arrow()]}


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
    for group in [*aggregate.groups, *aggregate.pooled_groups]:
        labels = {column: group.summary.get(column) for column in GROUP_COLUMNS}
        labels |= {
            "method": group.name.method,
            "seeds": labels["seeds"] or (group.group.pool and 1),
        }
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
            if sign := group.group.get_sign(column):
                directions[tracker_name] = "max" if sign > 0 else "min"
    return numbers, directions


def _explain_cell_scores(aggregate: CurvesAggregate) -> str:
    grids = aggregate.metric_grids
    sentences = [explain_radius(aggregate.confidence), ACROSS_COLUMNS_NOTE]
    sentences += [WEAK_NOTE] * any(grid.controls for grid in grids)
    return " ".join([*sentences, *explain_missing_marks(x for y in grids for x in y.columns)])


def _build_cell_score(
    aggregate: CurvesAggregate, columns: TableColumns, result: GroupSummary
) -> CellScore:
    """Return the mean result of a group as a score for comparing the runs of a sweep."""
    summary, group = result.summary, result.group
    quantity = aggregate.options.quantity
    measure = group.measure if quantity == "value" else quantity
    measure_name = AUC_NAMES.get(measure) or measure
    has_twin = math.isnan(summary["auc_probability"]) and any(
        other is not result
        and other.group.fingerprint == group.fingerprint
        and math.isclose(other.summary["value"], summary["value"])
        for other in aggregate.groups
    )
    shown = columns.find(summary).content
    cell = shown.cells[shown.find_method(group)]
    # A single seed, or a second order of a method, has no marks of its own in the main table.
    is_shown = group.objective == cell.groups[0].objective and len(cell.groups) == 1
    mean, low, high = (summary[quantity + end] for end in ("", "_low", "_high"))
    unmarked = GridCell(groups=[group], mean=mean, low=low, high=high)
    (title,) = build_column_titles([shown])
    if not shown.objective and summary["evaluations_total"] > summary["evaluations"]:
        title += f" of its {group.objective} order"
    return CellScore(
        fingerprint=group.fingerprint,
        name=f"{group.objective} {measure_name}",
        value=summary[quantity],
        shown=format_cell(cell if is_shown else unmarked),
        n=summary["n"],
        more_is_better=MORE_IS_BETTER[group.get_sign()],
        shared_name=measure_name if has_twin else "",
        display_name=f"{aggregate.styles.format_title(group.name.method)}: {title}",
    )


STUDY = Study(
    kind=CURVES,
    aggregate=summarize_curves,
    aggregate_table_first=summarize_curves,
    is_more_better=is_more_better,
)
