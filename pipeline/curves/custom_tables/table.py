"""Select the scores of a user's table, mark them, and write its caption and its records."""

from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import product

from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...analysis.report.tables import Record, Table, explain_radius, format_count_range
from ...analysis.statistics.intervals import get_min_sample_size
from ...core.components import suggest_names
from ...core.system.counts import join_words
from ...errors import UsageError
from ..analysis.aggregate import TableAggregate
from ..analysis.columns import GridCell, GridColumn, MethodId
from ..analysis.magnitudes import describe_magnitudes
from ..analysis.subject import Subject
from ..report.marks import (
    ACROSS_COLUMNS_NOTE,
    CONTROLS_NOTE,
    IMAGES_ROW,
    WEAK_NOTE,
    explain_missing_marks,
    format_best_control,
    format_cell,
)
from .request import TableRequest
from .scores import BUILT_IN_AXES, CONTROLS_LABEL, NAMED_AXES, ScoreLabeller, StoredScore

OUTER_AXES = ("subset", "dataset", "model", "target")
"""If a layout lacks one of these axes although it varies, it becomes an outer heading."""


def build_custom_table(request: TableRequest, aggregates: Sequence[TableAggregate]) -> Table:
    """Lay out a table from the aggregation of each of its subsets, or raise `UsageError`."""
    labeller = ScoreLabeller(aggregates, request.axes)
    scores = list(labeller.iter_scores())
    _check_names(request, scores)
    scores = _drop_unasked_scores(request.layout.select_scores(scores), request)
    if not scores:
        raise UsageError("table.select: No result has all the selected values. Select fewer axes.")
    layout = _complete_layout(request.layout, scores, labeller.options)
    columns = _select_columns(scores)
    scores = [_mark_score(score, columns) for score in _fill_gaps(scores, layout)]
    scores, layout = _name_settings(scores, layout)
    table = ScoreTable(scores, layout)
    counts = _list_image_counts(table)
    summaries = (summary for column in columns.values() for summary in column.summaries)
    return ScoreTable([*scores, *counts], layout).build(
        list(_describe_scores(table)),
        [*_describe_tests(table, columns), describe_magnitudes(aggregates[0].styles, summaries)],
        records=list(_iter_records(table)),
        subject=_describe_subject(table),
        label=f"tab:{request.name}",
    )


def _check_names(request: TableRequest, scores: Sequence[StoredScore]) -> None:
    """Raise `UsageError` for an axis or a renamed label that no score has."""
    axes = list(dict.fromkeys([*NAMED_AXES, *(axis for x in scores for axis in x.labels)]))
    for axis in request.axes:
        if axis not in axes:
            raise UsageError(
                f"table: The rows have no axis {axis}. Use {', '.join(NAMED_AXES)}, or a setting "
                f"of the runs, such as players.grid. {suggest_names(axis, axes)}"
            )
    names = {*axes, *(x for score in scores for y in score.labels.values() for x in y.names)}
    for name in request.names:
        if name not in names:
            raise UsageError(
                f"table.names.{name}: No axis and no value has this name. "
                f"{suggest_names(name, sorted(names))}"
            )


def _drop_unasked_scores(scores: Iterable[StoredScore], request: TableRequest) -> list[StoredScore]:
    """Keep the costs and the single controls only if the request selects them."""
    scores = [x for x in scores if x.column or "metric" in request.select]
    if "method" in request.select or all(x.labels["method"] != CONTROLS_LABEL for x in scores):
        return scores
    return [x for x in scores if x.labels["method"] == CONTROLS_LABEL or not x.cells[0].is_control]


def _complete_layout(
    layout: Layout, scores: Sequence[StoredScore], options: Sequence[str]
) -> Layout:
    """Add the axes without which a table would hide a difference, or two scores share a cell.

    A later run can bring a further model or setting, so a missing axis is no error.
    """
    rows, columns, outer = list(layout.rows), list(layout.columns), []

    def list_placed() -> list[str]:
        return [*rows, *outer, *columns]

    def is_hidden(axis: str, placed: Sequence[str]) -> bool:
        """Check whether an axis tells apart two measurements that some axes do not."""
        labelled: dict[Hashable, dict[Hashable, set[str]]] = {}
        for score in (x for x in scores if axis in x.labels):
            sources = labelled.setdefault(score.locate(placed), {})
            sources.setdefault(score.source, set()).add(score.labels[axis].identity)
        return axis not in list_placed() and any(
            len(set(map(frozenset, sources.values()))) > 1 for sources in labelled.values()
        )

    if is_hidden("method", []):
        rows.insert(0, "method")
    if is_hidden("objective", []):
        columns.append("objective")
    if "metric" not in list_placed() and len({x.labels["metric"].names[0] for x in scores}) > 1:
        columns.insert(
            columns.index("objective") if "objective" in columns else len(columns), "metric"
        )
    for axis in OUTER_AXES:
        if is_hidden(axis, [x for x in list_placed() if x != "method"]):
            outer.append(axis)
    for axis in (*options, "metric", "setup", "variant"):
        if is_hidden(axis, list_placed()):
            (rows if axis == "variant" or axis.startswith("methods.") else outer).append(axis)
    return replace(layout, rows=rows, columns=[*outer, *columns])


def _fill_gaps(scores: Sequence[StoredScore], layout: Layout) -> Iterator[StoredScore]:
    """Repeat a score along a setting of the columns, or a curve of the rows, that it lacks."""
    axes = [axis for axis in layout.columns if axis not in BUILT_IN_AXES]
    axes += [axis for axis in layout.rows if axis == "objective"]
    labels = {
        axis: {x.labels[axis].identity: x.labels[axis] for x in scores if axis in x.labels}
        for axis in axes
    }
    for score in scores:
        missing = [axis for axis in axes if axis not in score.labels and labels[axis]]
        for added in product(*(labels[axis].values() for axis in missing)):
            yield replace(score, labels={**score.labels, **dict(zip(missing, added, strict=True))})


def _select_columns(scores: Sequence[StoredScore]) -> dict[GridColumn, GridColumn]:
    """Map each tested column to its part that the table shows."""
    shown: dict[GridColumn, set[MethodId]] = {}
    for score in scores:
        if score.column:
            shown.setdefault(score.column, set()).update(cell.method for cell in score.cells)
    return {column: column.select(methods) for column, methods in shown.items()}


def _mark_score(score: StoredScore, columns: dict[GridColumn, GridColumn]) -> StoredScore:
    """Give a mean its mark among those that are shown. The best control becomes the first cell."""
    if not score.column:
        return score
    column = columns[score.column]
    cells = [column.cells[cell.method] for cell in score.cells]
    best = column.find_best(cells) or cells[0]
    if score.labels["method"] != CONTROLS_LABEL:
        return replace(score, value=format_cell(best), cells=cells)
    name = score.aggregate.styles.format_title(best.name.method)
    return replace(score, value=format_best_control(best, cells, name), cells=[best])


def _name_settings(
    scores: Sequence[StoredScore], layout: Layout
) -> tuple[list[StoredScore], Layout]:
    """Name a setting by its last part, above its column of labels or beside each of its values."""
    options = [axis for axis in (*layout.rows, *layout.columns) if axis not in BUILT_IN_AXES]
    ends = [option.rpartition(".")[2] for option in options]
    names = {x: end if ends.count(end) == 1 else x for x, end in zip(options, ends, strict=True)}
    names |= layout.names

    def name_label(axis: str, label: Label) -> Label:
        is_heading = axis in options and axis in layout.columns
        return label._replace(text=f"{names[axis]}={label.text}") if is_heading else label

    scores = [
        replace(x, labels={axis: name_label(axis, label) for axis, label in x.labels.items()})
        for x in scores
    ]
    return scores, replace(layout, names=names)


def _list_image_counts(table: ScoreTable[StoredScore]) -> list[Score]:
    """Return a last row with the number of images of each column, unless all numbers are equal."""
    counts: dict[Hashable, list[int]] = {place: [] for place in table.columns}
    for (_, place), score in table.cells.items():
        counts[place].append(score.cells[0].n)
    if len({n for own in counts.values() for n in own}) == 1:
        return []
    axes = table.layout.columns
    return [
        Score(
            {x: score.labels[x] for x in axes if x in score.labels}
            | {table.layout.rows[0]: IMAGES_ROW},
            MarkedValue(format_count_range(counts[place])),
            block=IMAGES_ROW.text,
        )
        for place, score in table.columns.items()
    ]


def _list_texts(table: ScoreTable[StoredScore], axis: str) -> list[str]:
    """Return the distinct texts of an axis's labels."""
    labels = (score.labels[axis] for score in table.cells.values() if axis in score.labels)
    return list(dict.fromkeys(map(table.layout.format_label, labels)))


def _describe_subject(table: ScoreTable[StoredScore]) -> str:
    """Name the models, the targets and the images of the largest subset."""
    aggregate = max(table.scores, key=lambda score: score.cells[0].n).aggregate
    fingerprints = {x for score in table.scores for cell in score.cells for x in cell.fingerprints}
    subject = Subject.from_rows(aggregate.builder.rows, fingerprints, aggregate.options.subset)
    return subject._replace(shown_models=join_words(_list_texts(table, "model"))).text


def _describe_scores(table: ScoreTable[StoredScore]) -> Iterator[str]:
    """Name what all cells have in common, and explain the intervals and the costs."""
    placed = [*table.layout.rows, *table.layout.columns]
    first = table.scores[0]

    def name_fixed(*axes: str) -> list[str]:
        return [text for axis in axes if axis not in placed for text in _list_texts(table, axis)]

    means = [score for score in table.scores if score.column]
    metrics = [score.labels["metric"] for score in means]
    is_named = "metric" in placed and all(
        set(x.names).isdisjoint(table.layout.names) for x in metrics
    )
    titles = (
        [f'"{x.text}"{x.signs}' for x in metrics] * (not is_named)
        if means
        else name_fixed("metric")
    )
    quantity = " under ".join(filter(None, [*name_fixed("objective"), join_words(titles)]))
    settings = [
        f"{axis}={' or '.join(texts)}"
        for axis in table.layout.select
        if axis not in BUILT_IN_AXES and (texts := name_fixed(axis))
    ]
    methods = join_words(name_fixed("method"))
    details = [f"of {quantity}" * bool(quantity), f"for {methods}" * bool(methods)]
    details.append(f"with {join_words(settings)}" * bool(settings))
    yield " ".join(filter(None, ["The values are means", *details])) + "."
    if means:
        yield explain_radius(first.aggregate.confidence)
    if any(score.column and score.column.is_estimate for score in means):
        yield "The estimates use only some points of each curve."
    if any(cell.n_failed or cell.n_left_out for score in means for cell in score.cells):
        yield "An image on which any method has no result is left out for all methods."
    if len(means) < len(table.scores):
        yield "The costs are per image, and do not include the scoring."
    if len(table.cells) < len(table.rows) * len(table.columns):
        yield "A cell with - has no stored result, and takes part in no comparison."


def _describe_tests(
    table: ScoreTable[StoredScore], columns: dict[GridColumn, GridColumn]
) -> Iterator[str]:
    """Say which means the marks compare, and for how many methods their tests are corrected."""
    marked = {whole: part for whole, part in columns.items() if part.ranking.marks}
    places = {(x.column, place) for (_, place), x in table.cells.items() if x.column in marked}
    if len(places) > len(marked):
        yield ACROSS_COLUMNS_NOTE
    if marked:
        count = format_count_range([len(column.scored_cells) for column in marked])
        yield f"The paired tests are corrected for the {count} methods that were evaluated alike."
        minimum = get_min_sample_size(table.scores[0].aggregate.confidence)
        if any(score.cells[0].n < minimum for score in table.scores if score.column in marked):
            yield f"Fewer than {minimum} images are too few for a conclusion."
    if any(score.labels["method"] == CONTROLS_LABEL for score in table.scores):
        yield CONTROLS_NOTE
    if any(score.value.value.startswith("(") for score in table.scores):
        yield WEAK_NOTE
    yield from explain_missing_marks(columns.values())


def _iter_records(table: ScoreTable[StoredScore]) -> Iterator[Record]:
    """Yield one record for each cell, with the names that the settings have."""
    layout = table.layout
    axes = dict.fromkeys([*layout.rows, *layout.columns, *NAMED_AXES])
    for score in filter(None, map(table.cells.get, product(table.rows, table.columns))):
        labels = {x: score.labels[x].names[0] if x in score.labels else None for x in axes}
        cell = score.cells[0] if score.column else GridCell(mean=score.cost, n=score.cells[0].n)
        yield labels | {
            "value": cell.mean,
            "low": cell.low,
            "high": cell.high,
            "n": cell.n,
            "mark": score.value.mark,
            "optimised": score.value.is_optimised,
        }
