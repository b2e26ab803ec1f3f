"""Set a table in LaTeX, so that it fits the page of a one-column article in type of 8 points.

A table that is too wide first gets its intervals below its means, and then has its long texts
broken. If it is still too wide, or too long, it continues in further tables.
"""

import math
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby, islice, zip_longest

from .latex import define_substitutes, escape_latex, format_caption
from .latex_widths import BOLD_FACTOR, break_line, measure_longest_word, measure_text

# All lengths are in points. Those of the page are a little below those of LaTeX's `article`.
PAGE_WIDTH = 343
PAGE_HEIGHT = 480
HALF_PAGE_WIDTH = 220
"""A wider table spans both columns of a page that has two."""
COLUMN_GAP = 6
LINE_HEIGHT = 10
RULE_HEIGHT = 6
CAPTION_LINE_HEIGHT = 12
CAPTION_WIDTH = PAGE_WIDTH * 0.8
"""A caption has type of 10 points, so it holds as much as this width of the table's type."""
LONG_CAPTION_WORD = 100
TEXT_WIDTHS = (160, 120, 90)
"""The widths to which the texts of a wide table are broken, one after the other."""
HEADING_WIDTHS = (120, 90, 70, 50, 0)
MIN_TEXT_WIDTH = 50
MAX_LABELS_WIDTH = 190
MAX_CELL_CHARACTERS = 300
MAX_CELL_LINES = 12
MAX_HEAD_LINES = 14
MAX_CAPTION_LINES = 17
MAX_PARTS = 12
"""LaTeX stops if too many tables wait for a page, so only the CSV file has any further cells."""
CONTINUED = "Continuation of the previous table."
CUT_OFF = "The table's CSV file has the remaining cells."
FURTHER_NOTES = "The table's text file has further notes."
TYPE_SETTINGS = r"\fontsize{8}{10}\selectfont\setlength{\tabcolsep}{3pt}"
LOOSE_LINES = r"\renewcommand{\sloppy}{\tolerance=9999 \emergencystretch=\hsize}"
"""A caption calls `\\sloppy`, which does not loosen a line enough for a long name."""
_INTERVAL = re.compile(r"(?<=[\d)†%]) (?=±|\[[-+]?\d)")


@dataclass(frozen=True, kw_only=True)
class Column:
    """One column of a table, whose texts are not escaped yet.

    Attributes:
        heads: Its heading, after those that it shares with its neighbours.
        commands: The command that marks the first line of each cell, or an empty string.
        max_width: The width to which its texts are broken.
        heading_width: The width that its heading may take, even if its cells are narrower.
    """

    heads: Sequence[str]
    cells: Sequence[str]
    commands: Sequence[str]
    max_width: float = math.inf
    heading_width: float = 0

    @cached_property
    def width(self) -> float:
        """The width of its longest line."""
        cells = map(_measure_cell, self.cells, self.commands, strict=True)
        heading = min(measure_text(self.heads[-1]), self.heading_width)
        return min(self.max_width, max(heading, measure_longest_word(self.heads[-1]), *cells))

    def stack_intervals(self) -> Column:
        """Put each interval below its value."""
        return replace(self, cells=[_INTERVAL.sub("\n", cell) for cell in self.cells])

    def format_cell(self, row: int) -> tuple[list[str], list[int]]:
        """Return the LaTeX of a cell's lines, and the number of lines that each takes in print."""
        lines, heights = [], []
        texts = self.cells[row].split("\n")
        for number, line in enumerate(texts):
            command = "" if number else self.commands[row]
            if _measure_cell(line, command) <= self.width:
                lines.append(_mark_up(line, command))
                heights.append(1)
                continue
            width = self.width / (BOLD_FACTOR if command else 1)
            parts = _break_lines(line, width, MAX_CELL_LINES // len(texts))
            text = "".join(
                _mark_up(part.rstrip(" "), command) + (" " if part[-1] == " " else r"\allowbreak{}")
                for part in parts
            ).removesuffix(r"\allowbreak{}")
            lines.append(rf"\parbox[t]{{{self.width:.1f}pt}}{{\raggedright {text}\strut}}")
            heights.append(len(parts))
        return lines, heights


def format_latex_table(
    columns: Sequence[Column],
    caption: str,
    *,
    label: str,
    n_label_columns: int,
    ruled_rows: Collection[int],
) -> str:
    """Return one or several `table` environments, which need only the booktabs package."""
    caption = _shorten_caption(" ".join(caption.split()))
    columns = [
        replace(x, heads=[*map(_shorten_cell, x.heads)], cells=[*map(_shorten_cell, x.cells)])
        for x in columns
    ]
    room = PAGE_HEIGHT - _count_caption_lines(caption) * CAPTION_LINE_HEIGHT
    tabulars = (
        tabular
        for part in _fit_columns(columns, n_label_columns)
        for tabular in _iter_tabulars(part, n_label_columns, ruled_rows, room)
    )
    parts = list(islice(tabulars, MAX_PARTS + 1))
    captions = [caption, *[CONTINUED] * (len(parts) - 1)][:MAX_PARTS]
    if len(parts) > MAX_PARTS:
        captions[-1] += f" {CUT_OFF}"
    labels = [label, *[""] * MAX_PARTS]
    return "\n".join(map(_format_environment, parts, captions, labels, strict=False))


def _shorten_cell(text: str) -> str:
    shortened = "\n".join(text[:MAX_CELL_CHARACTERS].split("\n")[:MAX_CELL_LINES])
    return text if shortened == text else f"{shortened}..."


def _fit_columns(columns: Sequence[Column], n_labels: int) -> Iterator[list[Column]]:
    """Yield the columns of each part of a table. Every part repeats the labels of the rows."""
    stacked = [column.stack_intervals() for column in columns]
    broken = [[replace(x, max_width=width) for x in stacked] for width in TEXT_WIDTHS]
    for candidate in (columns, stacked, *broken):
        if _measure_columns(candidate) <= PAGE_WIDTH:
            yield _widen_headings(candidate)
            return
    narrow = broken[-1]
    n_labels = min(n_labels, len(narrow) - 1, MAX_LABELS_WIDTH // MIN_TEXT_WIDTH)
    labels = narrow[:n_labels]
    if _measure_columns(labels) > MAX_LABELS_WIDTH:
        labels = [replace(x, max_width=MAX_LABELS_WIDTH / n_labels) for x in labels]
    part: list[Column] = []
    for _, grouped in groupby(narrow[n_labels:], key=lambda column: column.heads[0]):
        group = list(grouped)
        stays_whole = _measure_columns([*labels, *group]) <= PAGE_WIDTH
        for added in [group] if stays_whole else [[column] for column in group]:
            if part and _measure_columns([*labels, *part, *added]) > PAGE_WIDTH:
                yield _widen_headings([*labels, *part])
                part = []
            part += added
    yield _widen_headings([*labels, *part])


def _widen_headings(columns: Sequence[Column]) -> list[Column]:
    """Give the headings the room that the page has left, so that they need fewer lines."""
    candidates = ([replace(x, heading_width=width) for x in columns] for width in HEADING_WIDTHS)
    return next((x for x in candidates if _measure_columns(x) <= PAGE_WIDTH), list(columns))


def _measure_columns(columns: Sequence[Column]) -> float:
    return sum(_list_widths(columns)) + COLUMN_GAP * len(columns)


def _list_widths(columns: Sequence[Column]) -> list[float]:
    """Return the width of each column, with room for the words of the headings that it shares."""
    widths = [column.width for column in columns]
    for level in range(max((len(column.heads) for column in columns), default=1) - 1):
        for heading, span in _iter_spans(columns, level):
            needed = min(measure_longest_word(heading), TEXT_WIDTHS[-1])
            widths[span[-1]] += max(0, needed - _measure_span(widths, span))
    return widths


def _measure_span(widths: Sequence[float], span: Sequence[int]) -> float:
    return sum(widths[index] + COLUMN_GAP for index in span) - COLUMN_GAP


def _iter_spans(columns: Sequence[Column], level: int) -> Iterator[tuple[str, list[int]]]:
    """Yield each shared heading of a level with its columns. It is empty above other columns."""

    def get_shared_heads(index: int) -> Sequence[str]:
        shared = columns[index].heads[:-1]
        return shared[: level + 1] if level < len(shared) else [""]

    for heads, span in groupby(range(len(columns)), key=get_shared_heads):
        yield heads[-1], list(span)


def _iter_tabulars(
    columns: Sequence[Column], n_labels: int, ruled_rows: Collection[int], room: float
) -> Iterator[tuple[list[str], float]]:
    """Yield the lines and the width of a `tabular` environment for each page of rows."""
    n_labels = min(n_labels, len(columns))
    head = _format_head(columns)
    start = [rf"\begin{{tabular}}{{{'l' * n_labels}{'c' * (len(columns) - n_labels)}}}"]
    start += [r"\toprule", *head, r"\midrule"]
    end, width = [r"\bottomrule", r"\end{tabular}"], _measure_columns(columns)
    room -= len(head) * LINE_HEIGHT
    body, height = [], 0
    for row in range(len(columns[0].cells)):
        cells, heights = zip(*(column.format_cell(row) for column in columns), strict=True)
        n_lines = sum(map(max, zip_longest(*heights, fillvalue=1)))
        row_height = n_lines * LINE_HEIGHT + RULE_HEIGHT * (row in ruled_rows)
        if body and height + row_height > room:
            yield [*start, *body, *end], width
            body, height = [], 0
        if body and row in ruled_rows:
            body.append(r"\midrule")
        body += _format_lines(cells)
        height += row_height
    yield [*start, *body, *end], width


def _format_head(columns: Sequence[Column]) -> list[str]:
    """Return the lines of the headings, beginning with those that several columns share."""
    widths, lines = _list_widths(columns), []
    n_levels = max(len(column.heads) for column in columns)

    def break_heading(heading: str, width: float) -> list[str]:
        parts = _break_lines(heading, width, MAX_HEAD_LINES // n_levels)
        return [escape_latex(part.strip()) for part in parts]

    for level in range(n_levels - 1):
        spans = list(_iter_spans(columns, level))
        texts = [break_heading(heading, _measure_span(widths, span)) for heading, span in spans]
        for line in zip_longest(*texts, fillvalue=""):
            cells = (
                rf"\multicolumn{{{len(span)}}}{{c}}{{{text}}}"
                for text, (_, span) in zip(line, spans, strict=True)
            )
            lines.append(" & ".join(cells) + r" \\")
        rules = (rf"\cmidrule(lr){{{x[0] + 1}-{x[-1] + 1}}}" for heading, x in spans if heading)
        lines.append(" ".join(rules))
    headings = (column.heads[-1] for column in columns)
    return lines + _format_lines(list(map(break_heading, headings, widths, strict=True)))


def _break_lines(text: str, width: float, max_lines: int) -> list[str]:
    """Break a text to a width, and cut it off if it would take too much of the page."""
    parts = [part for line in text.split("\n") for part in break_line(line, width)]
    max_lines = max(2, max_lines)
    return parts if len(parts) <= max_lines else [*parts[: max_lines - 1], "..."]


def _format_lines(cells: Sequence[Sequence[str]]) -> list[str]:
    """Join the lines of some cells into rows of a `tabular` environment."""
    rows = (" & ".join(line) + r" \\" for line in zip_longest(*cells, fillvalue=""))
    # The previous rule or row would take a leading bracket or star for its own argument.
    return ["{}" + row if row.lstrip().startswith(("[", "*", "(")) else row for row in rows]


def _measure_cell(text: str, command: str) -> float:
    first, *others = map(measure_text, text.split("\n"))
    return max([first * BOLD_FACTOR if command == r"\textbf" else first, *others])


def _mark_up(text: str, command: str) -> str:
    return f"{command}{{{escape_latex(text)}}}" if command else escape_latex(text)


def _count_caption_lines(caption: str) -> int:
    return len(break_line(f"Table 10: {caption}", CAPTION_WIDTH))


def _shorten_caption(caption: str) -> str:
    """Leave out the last sentences of a caption that would take too much of the page."""
    lines = break_line(caption, CAPTION_WIDTH)
    if len(lines) <= MAX_CAPTION_LINES:
        return caption
    start = "".join(lines[: MAX_CAPTION_LINES - 1])
    return f"{start.rpartition('. ')[0] or start.strip()}. {FURTHER_NOTES}"


def _format_environment(tabular: tuple[Sequence[str], float], caption: str, label: str) -> str:
    lines, width = tabular
    heading = []
    if caption:
        has_long_word = measure_longest_word(caption) > LONG_CAPTION_WORD
        words = [break_line(word, CAPTION_WIDTH * 0.8) for word in caption.split(" ")]
        heading = [*[LOOSE_LINES] * has_long_word, format_caption(words)]
        heading += [*[rf"\label{{{label}}}"] * bool(label), r"\smallskip"]
    environment = "table*" if width > HALF_PAGE_WIDTH else "table"
    body = "\n".join([r"\centering", *heading, TYPE_SETTINGS, *lines, rf"\end{{{environment}}}"])
    return "\n".join([rf"\begin{{{environment}}}", *define_substitutes(body), body, ""])
