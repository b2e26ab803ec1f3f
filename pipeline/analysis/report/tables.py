"""Format numbers for table cells, and tables as plain text, CSV, Markdown and LaTeX."""

import math
import textwrap
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import zip_longest
from typing import Any

from ...core.system.csv_text import format_csv
from ...core.system.markdown_text import escape_markdown
from .latex_tables import Column, format_latex_table

Record = dict[str, str | float | None]
"""One row of a file for programs, by the names of its columns."""
MAX_DECIMALS = 6
TEXT_WIDTH = 100


def _format_radius(mean: float, low: float, high: float) -> str:
    """Format the longer side of a mean's interval, as in "±0.012", or return "" if it has none."""
    radius = max(mean - low, high - mean)
    # A bootstrap of equal values has only rounding errors, which do not make it certain.
    if math.isnan(radius) or radius <= 1e-5 * abs(mean):
        return ""
    return f"±{radius:{choose_number_format([mean], '.3f')}}"


def format_mean(
    mean: float, low: float, high: float, template: str = "{}", separator: str = " "
) -> str:
    """Format a metric's mean as in "0.512 ±0.032", or as "-" for NaN. `template` adds its marks."""
    if math.isnan(mean):
        return "-"
    text = template.format(format(mean, choose_number_format([mean], ".3f")))
    return separator.join(filter(None, [text, _format_radius(mean, low, high)]))


def format_summary_mean(summary: Mapping[str, Any], name: str) -> str:
    """Format the columns `<name>`, `<name>_low` and `<name>_high`, or return "-" without them."""
    return format_mean(*(summary.get(name + end, math.nan) for end in ("", "_low", "_high")))


def explain_radius(confidence: float) -> str:
    """Return the legend of `format_mean`."""
    return f"± is the longer side of the {100 * confidence:g}% interval."


def format_interval(summary: Mapping[str, Any], name: str, number_format: str = ".3f") -> str:
    """Format a difference or a rate with both bounds, as in "0.032 [0.004, 0.071]".

    Unlike ±, the bounds show whether a difference is significant. `summary` has the columns
    `<name>`, `<name>_low` and `<name>_high`. Decimals are added if a value would read as zero.
    """
    mean, low, high = summary[name], summary[f"{name}_low"], summary[f"{name}_high"]
    known_values = [value for value in (mean, low, high) if not math.isnan(value)]
    return format_bounds(mean, low, high, choose_number_format(known_values, number_format))


def format_bounds(
    value: float, low: float, high: float, number_format: str, separator: str = " "
) -> str:
    """Format a value with its bounds. A NaN interval is left out, and a NaN value gives "-"."""
    if math.isnan(value) or math.isnan(low):
        return format_number(value, number_format)
    return f"{value:{number_format}}{separator}[{low:{number_format}}, {high:{number_format}}]"


def format_number(value: float, number_format: str) -> str:
    """Format a number, or return "-" for NaN."""
    return "-" if math.isnan(value) else format(value, number_format)


def choose_number_format(values: Sequence[float], number_format: str) -> str:
    """Add decimals to a format until no non-zero value is rounded to zero.

    Returns:
        A format specification that never prints -0. If `MAX_DECIMALS` are not enough, the original
        decimals are kept, or scientific notation is used if all values would read as zero.
    """
    prefix, _, decimals_text = number_format.removesuffix("f").partition(".")
    min_decimals = int(decimals_text)
    for decimals in range(min_decimals, MAX_DECIMALS + 1):
        if all(value == 0 or abs(value) >= 0.5 * 10**-decimals for value in values):
            return f"{prefix}z.{decimals}f"
    all_read_as_zero = max(map(abs, values)) < 0.5 * 10**-min_decimals
    return f"{prefix}.1e" if all_read_as_zero else f"{prefix}z.{min_decimals}f"


def format_count_range(counts: Sequence[int]) -> str:
    """Return "16 to 24", or "24" if all counts are equal."""
    return " to ".join(map(str, sorted({min(counts), max(counts)})))


def format_image_count(summary: Mapping[str, Any], failed_unit: str = "") -> str:
    """Format the number of images behind a mean, as in "98 (+2 failed)".

    `failed_unit` ends in a space, as in "rows ". The brackets are omitted if nothing failed.
    """
    if not summary["failed"]:
        return str(summary["n"])
    return f"{summary['n']} (+{summary['failed']} {failed_unit}failed)"


def format_text_table(headers: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Lay out a table for the terminal in left-aligned columns, without a final line break.

    A cell may have several lines.
    """
    head = _split_lines(headers)
    body = [line for row in rows for line in _split_lines(row)]
    widths = [max(len(line[column]) for line in [*head, *body]) for column in range(len(headers))]
    rule = ["-" * width for width in widths]
    return "\n".join(
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        for line in [*head, rule, *body]
    )


def format_wide_table(table: Table) -> str:
    """Lay out a table under its title, and continue below with the columns that do not fit."""
    n_label_columns = table.n_label_columns

    def format_columns(columns: Sequence[int]) -> str:
        shown = [*range(n_label_columns), *columns]
        heads, *rows = ([row[column] for column in shown] for row in (table.heads, *table.rows))
        return format_text_table(heads, rows)

    blocks = [[n_label_columns]]
    for column in range(n_label_columns + 1, len(table.heads)):
        if max(map(len, format_columns([*blocks[-1], column]).splitlines())) > TEXT_WIDTH:
            blocks.append([])
        blocks[-1].append(column)
    body = "\n\n".join(map(format_columns, blocks))
    return f"{wrap_text(table.title)}\n{body}" if table.title else body


def wrap_text(text: str, bullet: str = "") -> str:
    """Break a paragraph into lines of `TEXT_WIDTH`, but never inside a path or a setting."""
    return textwrap.fill(
        text,
        TEXT_WIDTH,
        initial_indent=bullet,
        subsequent_indent=" " * len(bullet),
        break_long_words=False,
        break_on_hyphens=False,
    )


def _split_lines(cells: Sequence[str]) -> list[Sequence[str]]:
    """Turn a row into one row for each line of its tallest cell."""
    return list(zip_longest(*(cell.split("\n") for cell in cells), fillvalue=""))


@dataclass(frozen=True)
class Table:
    """A table of formatted cells that can be written in several formats.

    Attributes:
        records: Optional unformatted values for programs, one mapping for each row. If they are
            given, the CSV contains them instead of `heads` and `rows`.
        bold_cells: The (row, column) of the cells that Markdown and LaTeX set in bold.
        for_paper: Another layout of the same results, which Markdown and LaTeX use instead.
        underlined_cells: The cells that Markdown and LaTeX underline.
        n_label_columns: The number of columns that name a row. Each part of a split table has them.
        nested_heads: For LaTeX, the parts of each heading. Neighbours share equal first parts.
        label: The key by which a LaTeX document refers to the table.
        ruled_rows: The rows above which LaTeX draws a rule.
        subject: A sentence on the model and the data, with which Markdown and LaTeX begin the
            caption.
        note: A remark below the table in its text and Markdown files, and in LaTeX's caption.
    """

    heads: Sequence[str]
    rows: Sequence[Sequence[str]]
    title: str = ""
    records: Sequence[Mapping[str, Any]] = field(default_factory=tuple)
    bold_cells: Collection[tuple[int, int]] = ()
    for_paper: Table | None = None
    underlined_cells: Collection[tuple[int, int]] = ()
    n_label_columns: int = 1
    nested_heads: Sequence[Sequence[str]] = ()
    label: str = ""
    ruled_rows: Collection[int] = ()
    subject: str = ""
    note: str = ""

    def drop_empty_cells(self) -> Table:
        """Drop the columns of dashes, and the rows that have only dashes after their name."""
        rows = [row for row in self.rows if set(row[1:]) - {"-"}]
        kept = [i for i in range(len(self.heads)) if any(row[i] != "-" for row in rows)]
        heads = [self.heads[i] for i in kept]
        return replace(self, heads=heads, rows=[[row[i] for i in kept] for row in rows])

    def to_text(self) -> str:
        """Return the title and the aligned columns, for the terminal."""
        body = format_text_table(self.heads, self.rows)
        return f"{self.title}\n{body}" if self.title else body

    def list_display_records(self) -> list[dict[str, str]]:
        """Return the formatted cells by their headings, each in one line."""
        heads, *rows = ([x.replace("\n", " ") for x in row] for row in (self.heads, *self.rows))
        return [dict(zip(heads, row, strict=True)) for row in rows]

    def to_csv(self) -> str:
        """Return the records, or else the formatted cells, as CSV with a header line."""
        records = self.records or [dict(zip(self.heads, row, strict=True)) for row in self.rows]
        columns = list(dict.fromkeys(column for record in records for column in record))
        return format_csv(columns or self.heads, records)

    def to_markdown(self) -> str:
        """Return the table in GitHub's Markdown, below its title in bold."""
        heads = list(map(escape_markdown, self.heads))
        marked = self._mark_up_rows()
        lines = [
            " | ".join(cells).replace("\n", " ") for cells in [heads, ["---"] * len(heads), *marked]
        ]
        body = "".join(f"| {line} |\n" for line in lines)
        body += f"\n{escape_markdown(self.note)}\n" if self.note else ""
        return f"**{escape_markdown(self.title)}**\n\n{body}" if self.title else body

    def to_latex(self) -> str:
        """Return the table in as many parts as the page of a paper needs."""
        commands = dict.fromkeys(self.underlined_cells, r"\underline")
        commands |= dict.fromkeys(self.bold_cells, r"\textbf")
        columns = [
            Column(
                heads=heads,
                cells=[str(row[j]) for row in self.rows],
                commands=[commands.get((i, j), "") for i in range(len(self.rows))],
            )
            for j, heads in enumerate(self.nested_heads or [[x] for x in self.heads or [""]])
        ]
        caption = self.title
        if self.note:
            caption = f"{caption.removesuffix('.')}. {self.note}" if caption else self.note
        return format_latex_table(
            columns,
            caption,
            label=self.label,
            n_label_columns=self.n_label_columns,
            ruled_rows=self.ruled_rows,
        )

    def to_all_formats(self) -> dict[str, str]:
        """Return the content of the table's file for each extension: txt, csv, md and tex."""
        paper = self.for_paper or self
        paper = replace(paper, title=f"{self.subject} {paper.title}".strip())
        return {
            "txt": "\n\n".join(filter(None, [self.to_text(), self.note])) + "\n",
            "csv": self.to_csv(),
            "md": paper.to_markdown(),
            "tex": paper.to_latex(),
        }

    def _mark_up_rows(self) -> list[list[str]]:
        """Escape all cells for Markdown, and mark the first line of bold and underlined cells."""
        formats = dict.fromkeys(self.underlined_cells, "<ins>{}</ins>")
        formats |= dict.fromkeys(self.bold_cells, "**{}**")

        def mark_up(cell: str, position: tuple[int, int]) -> str:
            first, *others = map(escape_markdown, cell.split("\n"))
            return "\n".join([formats.get(position, "{}").format(first), *others])

        return [
            [mark_up(cell, (i, j)) for j, cell in enumerate(row)] for i, row in enumerate(self.rows)
        ]
