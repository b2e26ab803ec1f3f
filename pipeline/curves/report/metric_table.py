"""Present the methods by metrics in the terminal, in the report, in LaTeX and as records."""

import math
import re
import textwrap
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from ...analysis.report.file_names import number_stems
from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...analysis.report.tables import (
    Record,
    Table,
    format_number,
    format_wide_table,
    wrap_text,
)
from ...attribution.metrics.direction import MORE_IS_BETTER
from ...attribution.metrics.pixel_steps import PixelSteps
from ...core.system.counts import format_count, join_words
from ...core.system.error_messages import end_sentence
from ..analysis.aggregate import TableAggregate
from ..analysis.columns import GridCell
from ..analysis.magnitudes import describe_magnitudes, mark_magnitudes
from ..analysis.metric_grid import GridMethod, MetricGrid
from .column_titles import build_column_titles
from .marks import (
    ARROWS,
    CONTROL_ROW,
    CONTROLS_NOTE,
    WEAK_NOTE,
    explain_missing_marks,
    format_best_control,
    format_cell,
)

WIDE_HEADING_WIDTH = 21
MIN_HEADING_WIDTH = 7
MAX_WIDE_COLUMNS = 2
"""With more columns, the headings are narrow, and a paper has each interval below its mean."""
COMMON_IMAGES_NOTE = "All means of a column cover the same images, which all its methods have."


@dataclass(frozen=True)
class MetricTable:
    """A grid with the names and the confidence level of its run.

    Attributes:
        label: What tells the table from others, which is its cell in a sweep. It may be empty.
    """

    aggregate: TableAggregate
    grid: MetricGrid
    label: str = ""

    @cached_property
    def titles(self) -> list[str]:
        """The heading of each column."""
        return build_column_titles(self.grid.columns)

    @property
    def subject(self) -> str:
        """The beginning of each caption, with whatever else tells the table from others."""
        text, label = self.grid.subject.text, self.label
        return f"{text.removesuffix('.')} ({label})." if label else text

    def format_text(self) -> str:
        """Lay out the table in `TEXT_WIDTH` columns, with its legend and its notes below it."""
        table = self._wrap_headings(self._table)
        body = format_wide_table(replace(table, title=self.label))
        paragraphs = filter(None, [self.describe_controls(), table.title, *self.list_notes()])
        return "\n".join([body, *map(wrap_text, paragraphs)])

    def describe_controls(self) -> str:
        """Name the columns in which no method beats all controls. It is empty without controls."""
        if not self.grid.controls:
            return ""
        lost, untested = [], []
        for index, title in enumerate(self.titles):
            wins = {method.cells[index].beats_controls for method in self.grid.listed_methods}
            if True not in wins and self.grid.columns[index].sign:
                (lost if False in wins else untested).append(title)
        sentences = []
        if lost:
            sentences.append(
                f"No method significantly beats all controls in {self._name_columns(lost)}."
            )
        if untested:
            columns = self._name_columns(untested)
            sentences.append(
                f"There are too few images for a test against the controls in {columns}."
            )
        columns = [column for column in self.grid.columns if column.scored_cells]
        if sentences or not any(column.sign for column in columns):
            return " ".join(sentences)
        extent = "" if all(column.sign for column in columns) else " that has a direction"
        return f"In every column{extent}, at least one method beats all controls."

    def _name_columns(self, titles: Sequence[str]) -> str:
        if len(titles) == len(self.titles) > 1:
            return "any column"
        return f"{'these columns' if len(titles) > 1 else 'this column'}: {'; '.join(titles)}"

    def build_files(self) -> Table:
        """Build the table that is written as text, CSV, Markdown and LaTeX."""
        text, paper = self._wrap_headings(self._table), self.for_paper
        finding = self.describe_controls()
        text = replace(text, title=_join(self.subject, text.title, finding, *self.list_notes()))
        paper = replace(
            paper, title=_join(paper.title, finding, *self.list_notes(with_errors=False))
        )
        return replace(text, records=self.list_records(), for_paper=paper, subject=self.subject)

    @property
    def for_paper(self) -> Table:
        """The table in which the best means are bold, and their rivals are underlined."""
        return self._table.for_paper or self._table

    def list_records(self) -> list[Record]:
        """Return the unformatted values, with one record for each method and each control."""
        records = []
        for method in self.grid.methods:
            record: Record = {"setup": self.grid.label} if self.grid.label else {}
            record["method"] = method.title
            details: Record = {"is_control": method.is_control} if self.grid.controls else {}
            for index, column in enumerate(self.grid.columns):
                cell = method.cells[index]
                name = column.record_name
                record[name] = cell.mean
                values = {"low": cell.low, "high": cell.high, "n": cell.n, "mark": cell.mark}
                values |= {"optimised": cell.is_optimised, "reason": cell.reason}
                values["more_is_better"] = MORE_IS_BETTER[column.sign]
                values["reads_magnitudes"] = bool(mark_magnitudes(column.summaries))
                if self.grid.controls:
                    best = self.grid.find_best_control(index)
                    values["beats_controls"] = cell.beats_controls
                    values["best_control"] = best and best.title
                details |= {f"{name}/{key}": value for key, value in values.items()}
            details["shown_name"] = self.name_method(method)
            records.append(record | {"forwards": method.forwards} | details)
        return records

    def list_notes(self, *, with_errors: bool = True) -> list[str]:
        """Explain each dash and each mean over fewer images, and count the empty heatmaps."""
        names_by_note: dict[tuple[str, str], list[str]] = {}
        for index, title in enumerate(self.titles):
            for method in self.grid.methods:
                cell = method.cells[index]
                is_hidden = method.is_control and self.grid.controls and not cell.summary
                if not is_hidden and (
                    note := describe_gap(self.grid, cell, with_errors=with_errors)
                ):
                    names_by_note.setdefault((title, note), []).append(self.name_method(method))
        headings_by_note: dict[tuple[str, str], list[str]] = {}
        for (heading, note), names in names_by_note.items():
            listed = ("; " if any("," in name for name in names) else ", ").join(names)
            subject = "All methods" if len(names) == len(self.grid.methods) else listed
            headings_by_note.setdefault((subject, note), []).append(heading)
        notes = [
            f"{subject} in {'; '.join(heads)}: {note}"
            for (subject, note), heads in headings_by_note.items()
        ]
        empty_notes = [
            f"{self.name_method(method)}: {describe_empty_heatmaps(method)}"
            for method in self.grid.methods
            if method.n_empty
        ]
        return [*notes, *empty_notes]

    @cached_property
    def _table(self) -> Table:
        """All cells, below headings that are not wrapped yet."""
        layout = Layout(rows=["method"], columns=["metric"])
        return ScoreTable(list(self._iter_scores()), layout).build(
            list(self._explain_means()),
            list(self._explain_caveats()),
            is_narrow=len(self.grid.columns) > MAX_WIDE_COLUMNS,
        )

    def _iter_scores(self) -> Iterator[Score]:
        """Yield each column: its means, any published values, and at last the passes."""
        methods = self.grid.listed_methods
        for index, column in enumerate(self.grid.columns):
            cells = [method.cells[index] for method in methods]
            heading = self.titles[index] + ARROWS[column.sign] + mark_magnitudes(column.summaries)
            yield from self._list_column(
                Label(heading), map(format_cell, cells), self._fold_controls(index)
            )
            published = [cell.summary.get("published_auc_probability", math.nan) for cell in cells]
            if column.objective and not all(map(math.isnan, published)):
                yield from self._list_column(
                    Label(f"published {column.objective}", key=f"published {heading}"),
                    (MarkedValue(format_number(value, ".4f")) for value in published),
                    MarkedValue(""),
                )
        passes = (MarkedValue(format_number(method.forwards, ",.0f")) for method in methods)
        yield from self._list_column(Label("forward passes per image"), passes, MarkedValue("0"))

    def _list_column(
        self, heading: Label, values: Iterable[MarkedValue], control: MarkedValue
    ) -> list[Score]:
        """Label the value of each listed method, and that of the controls if they have a line."""
        scores = [
            Score({"method": Label(self.name_method(x), key=x.title), "metric": heading}, value)
            for x, value in zip(self.grid.listed_methods, values, strict=True)
        ]
        labels = {"method": Label(CONTROL_ROW), "metric": heading}
        return scores + [Score(labels, control, block=CONTROL_ROW)] * bool(self.grid.controls)

    def _wrap_headings(self, table: Table) -> Table:
        is_roomy = len(self.grid.columns) <= MAX_WIDE_COLUMNS
        width = WIDE_HEADING_WIDTH if is_roomy else MIN_HEADING_WIDTH
        columns = zip(table.heads, *table.rows, strict=True)
        return replace(table, heads=[_wrap_heading(head, cells, width) for head, *cells in columns])

    def _fold_controls(self, index: int) -> MarkedValue:
        """Return a column's cell in the line of the controls."""
        if not (best := self.grid.find_best_control(index)):
            return MarkedValue("-")
        cells = (control.cells[index] for control in self.grid.controls)
        return format_best_control(best.cells[index], cells, self.name_method(best))

    def _explain_means(self) -> Iterator[str]:
        cells = [cell for method in self.grid.listed_methods for cell in method.cells]
        all_cells = [cell for method in self.grid.methods for cell in method.cells]
        is_partial = any(0 < cell.n < self.grid.n_images for cell in cells)
        images = "up to " * is_partial + format_count(self.grid.n_images, "images")
        images += " (incomplete)" * self.grid.subject.is_incomplete
        level = f"{100 * self.aggregate.confidence:g}%"
        yield f"Means of {images} ± the longer side of their {level} intervals."
        if any(len(cell.fingerprints) > 1 for cell in cells):
            yield "The intervals show the variation between images, and not that between seeds."
        if any(cell.n and cell.n_left_out for cell in all_cells):
            yield COMMON_IMAGES_NOTE
        if points := " or ".join(map(str, self.grid.curve_points)):
            yield f"The estimates use about {points} points of each curve."
        if self.grid.controls:
            yield from (CONTROLS_NOTE, WEAK_NOTE)

    def _explain_caveats(self) -> Iterator[str]:
        yield from explain_missing_marks(self.grid.columns)
        summaries = (cell.summary for method in self.grid.listed_methods for cell in method.cells)
        yield describe_magnitudes(self.aggregate.styles, summaries)
        names_by_rules: dict[str, list[str]] = {}
        for method in self.grid.methods:
            for rules in {cell.outdated_rules for cell in method.cells if cell.outdated_rules}:
                names_by_rules.setdefault(rules, []).append(self.name_method(method))
        for rules, names in names_by_rules.items():
            yield f"For {join_words(names)}, some values follow {rules}."
            yield "To score the stored orders again, repeat the command that computed them."

    def name_method(self, method: GridMethod) -> str:
        """Return the display name of a method, as the table's first column shows it."""
        return self.aggregate.styles.format_title(self.grid.shorten_title(method))


def build_metric_tables(aggregate: TableAggregate) -> dict[str, MetricTable]:
    """Return the table of each grid, by its file stem."""
    grids = aggregate.metric_grids
    labels = aggregate.cell_index.label_parts([(grid.fingerprints, grid.label) for grid in grids])
    pairs = zip(grids, labels, strict=True)
    return number_stems("results", (MetricTable(aggregate, *pair) for pair in pairs))


def shows_main_table(table: MetricTable) -> bool:
    """Check whether the terminal prints this table, instead of a sweep's overview of cells."""
    index = table.aggregate.cell_index
    return index.has_one_ranking or not index.find_cells(table.grid.fingerprints)


def describe_gap(grid: MetricGrid, cell: GridCell, *, with_errors: bool = True) -> str:
    """Say why a cell of a grid has no mean, or a mean over fewer images. Otherwise, return ""."""
    reason = end_sentence(cell.reason) if cell.reason else ""
    too_few = "Too few images are left to compare it." * bool(cell.n_left_out and not cell.n)
    if cell.n_failed:
        images = format_count(cell.n_rows, "images")
        return _join(
            f"It has failed on {cell.n_failed:,} of {images}.", too_few, reason * with_errors
        )
    if too_few:
        return f"It has only {format_count(cell.n_rows, 'images')}, too few to compare it."
    if math.isnan(cell.mean):
        return reason or "The mean is undefined."
    if cell.n < grid.n_images:
        return f"The mean covers only {format_count(cell.n, 'images')}."
    return ""


def describe_empty_heatmaps(method: GridMethod) -> str:
    """Count the images on which a method's heatmap is constant."""
    images = format_count(method.n_empty, "images")
    return f"The heatmap is empty for {images}, which the means include."


def suggest_changes(tables: Collection[MetricTable]) -> list[str]:
    """Advise a metric if a table has only optimised columns, and controls where they may win."""
    advice = []
    for grid in (table.grid for table in tables):
        columns = [column for column in grid.columns if len(column.scored_cells) > 1]
        is_optimised = any(cell.is_optimised for x in columns for cell in x.scored_cells)
        if is_optimised and not any(column.ranking.is_fair for column in columns):
            advice = ["Add `imputed` to metrics for columns that no search has optimised."]
    for table in tables:
        if table.grid.controls or all(method.is_control for method in table.grid.methods):
            continue
        for column, title in zip(table.grid.columns, table.titles, strict=True):
            metric = column.stored_metric
            is_deletion = metric.has_class(PixelSteps) and column.objective == "deletion"
            if column.declaration.needs_controls or (is_deletion and column.sign < 0):
                return [*advice, f'Add `controls` to methods: a trivial heatmap may win "{title}".']
    return advice


def _join(*sentences: str) -> str:
    return " ".join(filter(None, sentences))


def _wrap_heading(heading: str, cells: Sequence[str], min_width: int) -> str:
    """Break a heading so that it is hardly wider than its cells or `min_width`."""
    heading = re.sub("^estimated ", "estim. ", heading)
    heading = re.sub(" (?=[↑↓]|image$)", "\N{NO-BREAK SPACE}", heading)
    words = [*"\n".join(cells).splitlines(), *re.findall("[^ ,]+", heading)]
    width = max(min_width, *map(len, words))
    lines = textwrap.wrap(heading, width, break_long_words=False, break_on_hyphens=False)
    lines = [line.removesuffix(",") if len(line) > width else line for line in lines]
    return "\n".join(lines).replace("\N{NO-BREAK SPACE}", " ")
