"""Present the methods by metrics in the terminal, in the report, in LaTeX and as records."""

import math
import textwrap
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, NamedTuple

from ...analysis.report.tables import Table, choose_number_format, format_interval, format_number
from ...core.system.counts import format_count
from ...core.system.error_messages import end_sentence
from ..analysis.aggregate import CurvesAggregate
from ..analysis.best_method import BestMethod
from ..analysis.metric_grid import GridCell, GridColumn, GridMethod, MetricGrid
from .cells import TEXT_WIDTH, format_wide_table, wrap_text

TEXT_MARKS = {"best": "*", "tie": "~", None: ""}
OPTIMISED_MARK = "†"
ARROWS = {1: " ↑", -1: " ↓", 0: ""}
NARROW_HEADING_WIDTH = 9
MAX_WIDE_COLUMNS = 2
"""With more columns, a paper's table has each interval below its mean."""


class MetricTable(NamedTuple):
    """A grid with the names and the confidence level of its run."""

    aggregate: CurvesAggregate
    grid: MetricGrid

    def format_text(self) -> str:
        """Lay out the table in `TEXT_WIDTH` columns, with its legend and its notes below it."""
        table = self._build_text_table()
        body = format_wide_table(replace(table, title=self.grid.label))
        return "\n".join([body, *map(wrap_text, [table.title, *self.list_notes()])])

    def build_files(self) -> Table:
        """Build the table that is written as text, CSV, Markdown and LaTeX."""
        text, paper = self._build_text_table(), self.build_for_paper()
        text = replace(text, title=" ".join([text.title, *self.list_notes()]))
        paper = replace(paper, title=" ".join([paper.title, *self.list_notes(with_errors=False)]))
        return replace(text, records=self.list_records(), for_paper=paper)

    def build_for_paper(self, *, wraps_headings: bool = True) -> Table:
        """Build the table in which the best means are bold, and their rivals are underlined."""
        is_narrow = len(self.grid.columns) > MAX_WIDE_COLUMNS
        table = self._lay_out(is_narrow=is_narrow, is_text=False, wraps_headings=wraps_headings)
        labels = next(column.labels for column in self.grid.columns if column.labels)
        setup = self.grid.label or f"{labels['model']} on {labels['dataset']}"
        return replace(table, title=f"Results for {setup}. {table.title}")

    def list_records(self) -> list[dict[str, Any]]:
        """Return the unformatted values, with one record for each method."""
        records = []
        for method in self.grid.methods:
            record: dict[str, Any] = {"setup": self.grid.label} if self.grid.label else {}
            record["method"] = method.title
            details = {}
            for column, cell in zip(self.grid.columns, method.cells, strict=True):
                name = column.heading + (f" over {column.over}" if column.over else "")
                record[name] = cell.mean
                values = {"low": cell.low, "high": cell.high, "n": cell.n, "mark": cell.mark}
                values |= {"optimised": cell.is_optimised, "reason": cell.reason}
                values["more_is_better"] = column.sign > 0 if column.sign else None
                details |= {f"{name}/{key}": value for key, value in values.items()}
            records.append(record | {"forwards": method.forwards} | details)
        return records

    def list_display_records(self) -> list[dict[str, str]]:
        """Return the formatted cells by their headings, for a tracker's table."""
        table = self._lay_out(is_narrow=False, is_text=True)
        headings = [heading.replace("\n", " ") for heading in table.heads]
        return [dict(zip(headings, row, strict=True)) for row in table.rows]

    def list_notes(self, *, with_errors: bool = True) -> list[str]:
        """Explain each dash and each mean over fewer images, and count the empty heatmaps."""
        names_by_note: dict[tuple[str, str], list[str]] = {}
        for index, column in enumerate(self.grid.columns):
            for method in self.grid.methods:
                if note := self._describe_gap(method.cells[index], with_errors=with_errors):
                    names_by_note.setdefault((column.heading, note), []).append(self._name(method))
        headings_by_note: dict[str, list[str]] = {}
        for (heading, note), names in names_by_note.items():
            subject = "all methods" if len(names) == len(self.grid.methods) else ", ".join(names)
            headings_by_note.setdefault(f"{subject}: {note}", []).append(heading)
        notes = [f"{', '.join(heads)} of {note}" for note, heads in headings_by_note.items()]
        return notes + [
            f"{self._name(method)}: The heatmap is empty for "
            f"{format_count(method.n_empty, 'images')}, which the means include."
            for method in self.grid.methods
            if method.n_empty
        ]

    def _describe_gap(self, cell: GridCell, *, with_errors: bool) -> str:
        reason = end_sentence(cell.reason) if cell.reason else ""
        if cell.n_failed:
            images = format_count(cell.n + cell.n_failed, "images")
            return f"It has failed on {cell.n_failed:,} of {images}. {reason * with_errors}".strip()
        if math.isnan(cell.mean):
            return reason or "The mean is undefined."
        if cell.n < self.grid.n_images:
            return f"The mean covers only {format_count(cell.n, 'images')}."
        return ""

    def _build_text_table(self) -> Table:
        """Save width until the table fits: first the intervals go below, and then the passes."""
        for is_narrow in (False, True):
            table = self._lay_out(is_narrow=is_narrow, is_text=True)
            if max(map(len, replace(table, title="").to_text().splitlines())) <= TEXT_WIDTH:
                return table
        rows = [[f"{name}\n  passes: {passes}", *cells] for name, *cells, passes in table.rows]
        return replace(table, heads=table.heads[:-1], rows=rows)

    def _lay_out(self, *, is_narrow: bool, is_text: bool, wraps_headings: bool = True) -> Table:
        """Format all cells. Plain text has signs for the marks that other formats set in type."""
        headings = ["method"]
        rows = [[self._name(method)] for method in self.grid.methods]
        marked: dict[str | None, set[tuple[int, int]]] = {mark: set() for mark in TEXT_MARKS}
        for index, column in enumerate(self.grid.columns):
            cells = [method.cells[index] for method in self.grid.methods]
            for number, cell in enumerate(cells):
                marked[cell.mark].add((number, len(headings)))
                rows[number].append(_format_cell(cell, is_narrow=is_narrow, is_text=is_text))
            headings.append(_format_heading(column, is_narrow=is_narrow and wraps_headings))
            published = [cell.summary.get("published_auc_probability", math.nan) for cell in cells]
            if column.objective and not all(map(math.isnan, published)):
                headings.append(f"published\n{column.objective}")
                for row, value in zip(rows, published, strict=True):
                    row.append(format_number(value, ".4f"))
        headings += ["passes"] if is_narrow else ["forwards/image", "images"]
        for row, method in zip(rows, self.grid.methods, strict=True):
            row.append(format_number(method.forwards, ",.0f"))
            row += [] if is_narrow else [str(max(cell.n for cell in method.cells))]
        legend = " ".join(self._iter_legend(is_narrow=is_narrow, is_text=is_text))
        return Table(
            headings,
            rows,
            legend,
            bold_cells=marked["best"],
            underlined_cells=marked["tie"],
            is_wide=is_narrow,
        )

    def _iter_legend(self, *, is_narrow: bool, is_text: bool) -> Iterator[str]:
        cells = [cell for method in self.grid.methods for cell in method.cells]
        images = format_count(self.grid.n_images, "images")
        level = f"{100 * self.aggregate.confidence:g}%"
        if is_narrow:
            yield f"Means of {images} ± the longer side of their {level} intervals, and each"
            yield "method's forward passes per image."
        else:
            yield f"Means of {images} with {level} intervals."
        if points := " or ".join(map(str, self.grid.curve_points)):
            yield f"The estimates use about {points} points of each curve."
        if any(cell.mark for cell in cells):
            yield (
                "* is the best, and ~ cannot be told from it."
                if is_text
                else "The best is bold, and underlined methods cannot be told from it."
            )
        if any(cell.is_optimised for cell in cells):
            yield f"{OPTIMISED_MARK} marks a curve that the method's search has optimised."

    def _name(self, method: GridMethod) -> str:
        return self.aggregate.styles.format_title(method.title)


def build_metric_tables(aggregate: CurvesAggregate) -> dict[str, MetricTable]:
    """Return the table of each grid, by its file stem."""
    return {
        "results" if number == 1 else f"results_{number}": MetricTable(aggregate, grid)
        for number, grid in enumerate(aggregate.metric_grids, start=1)
    }


def collect_metric_records(aggregate: CurvesAggregate) -> list[dict[str, Any]]:
    """Return the records of all tables. If there are several, the key `setup` tells them apart."""
    tables = build_metric_tables(aggregate).values()
    return [record for table in tables for record in table.list_records()]


def list_stated_verdicts(aggregate: CurvesAggregate) -> list[BestMethod]:
    """Return the best methods that get a sentence. For several metrics, the marks are enough."""
    shown = {
        (cell.summary["fingerprint"], column.labels["objective"])
        for grid in aggregate.metric_grids
        if not grid.has_several_metrics
        for column in grid.columns
        for cell in column.cells.values()
    }
    return [
        verdict.rename(aggregate.styles.format_title)
        for verdict in aggregate.verdicts
        if any((fingerprint, verdict.objective) in shown for fingerprint in verdict.marks)
    ]


def _format_heading(column: GridColumn, *, is_narrow: bool) -> str:
    lines = [column.heading + ARROWS[column.sign], *([f"over {column.over}"] * bool(column.over))]
    if is_narrow:
        wrapper = textwrap.TextWrapper(NARROW_HEADING_WIDTH, break_long_words=False)
        if column.metric.isidentifier() and column.metric.islower():  # It is no written heading.
            lines = [line.replace("_", " ") for line in lines]
        lines = list(map(wrapper.fill, lines))
    return "\n".join(lines)


def _format_cell(cell: GridCell, *, is_narrow: bool, is_text: bool) -> str:
    if math.isnan(cell.mean):
        return "-"
    marks = TEXT_MARKS[cell.mark] * is_text + OPTIMISED_MARK * cell.is_optimised
    if not is_narrow:
        values = {"mean": cell.mean, "mean_low": cell.low, "mean_high": cell.high}
        return format_interval(values, "mean") + marks
    spec = choose_number_format([cell.mean], ".3f")
    # A bootstrap of equal values has no width, which does not make the mean certain.
    radius = max(cell.mean - cell.low, cell.high - cell.mean)
    return f"{cell.mean:{spec}}{marks}" + (f"\n±{radius:{spec}}" if radius > 0 else "")
