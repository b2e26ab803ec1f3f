"""Split the tables of plain text, CSV, Markdown, LaTeX and HTML into the texts of their cells.

The first line of a bold cell ends in `BOLD`, whatever the format. The same holds for `UNDERLINED`.
"""

import html
import re
from dataclasses import dataclass
from itertools import pairwise

BOLD, UNDERLINED = "<bold>", "<underlined>"


@dataclass
class TextTable:
    headings: list[str]
    rows: list[list[str]]
    caption: str = ""


def join_continued_rows(lines: list[list[str]]) -> list[list[str]]:
    """Append each line without a first cell to the row above it."""
    rows = lines[:1]
    for line in lines[1:]:
        if line[0]:
            rows.append(line)
        else:
            rows[-1] = [" ".join(pair).strip() for pair in zip(rows[-1], line, strict=True)]
    return rows


def parse_text(text: str) -> list[TextTable]:
    """Find the tables by the dashes below their headings. The caption is the rest of a paragraph.

    A wide table that continues in the next paragraph becomes one table.
    """
    tables: list[TextTable] = []
    can_continue = False
    for paragraph in text.split("\n\n"):
        table = parse_paragraph(paragraph.splitlines())
        if table and can_continue and is_continuation(tables[-1], table):
            last = tables[-1]
            last.headings += table.headings[1:]
            last.rows = [row + rest[1:] for row, rest in zip(last.rows, table.rows, strict=True)]
            last.caption += f" {table.caption}"
        elif table:
            tables.append(table)
        can_continue = table is not None
    return tables


def is_continuation(first: TextTable, second: TextTable) -> bool:
    has_same_rows = [row[0] for row in first.rows] == [row[0] for row in second.rows]
    is_unfinished = not re.search("Means? ", first.caption) and "images" not in first.headings
    return has_same_rows and is_unfinished and first.headings[1] != second.headings[1]


def parse_paragraph(lines: list[str]) -> TextTable | None:
    rules = [number for number, line in enumerate(lines) if re.fullmatch("-+(  -+)+", line)]
    if not rules:
        return None
    rule = rules[0]
    starts = [match.start() for match in re.finditer("-+", lines[rule])]

    def split(line: str) -> list[str]:
        return [line[start:end].strip() for start, end in pairwise([*starts, None])]

    def is_aligned(line: str) -> bool:
        has_gaps = not any(line[start - 2 : start].strip() for start in starts[1:])
        return has_gaps and len(line) <= len(lines[rule])

    top = max((n for n in range(rule) if split(lines[n])[0] == "method"), default=rule - 1)
    end = next((n for n in range(rule, len(lines)) if not is_aligned(lines[n])), len(lines))
    (headings,) = join_continued_rows(list(map(split, lines[top:rule])))
    rows = join_continued_rows(list(map(split, lines[rule + 1 : end])))
    return TextTable(headings, rows, " ".join(lines[:top] + lines[end:]))


def parse_markdown(text: str) -> TextTable:
    def clean(cell: str) -> str:
        cell = re.sub(r"\*\*(.+?)\*\*", rf"\1{BOLD}", cell.replace("</ins>", UNDERLINED))
        return re.sub(r"\\|<ins>", "", cell).strip()

    lines = text.splitlines()
    headings, _, *rows = (
        list(map(clean, re.split(r"(?<!\\)\|", line)[1:-1])) for line in lines if line[:1] == "|"
    )
    return TextTable(headings, rows, clean(" ".join(line for line in lines if line[:1] != "|")))


def parse_latex(text: str) -> TextTable:
    def clean(cell: str) -> str:
        for command, sign in {"uparrow": "↑", "downarrow": "↓", "pm": "±"}.items():
            cell = cell.replace(f"$\\{command}$", sign)
        cell = re.sub(r"\\textbf\{(.*)\}", rf"\1{BOLD}", cell)
        cell = re.sub(r"\\underline\{(.*)\}", rf"\1{UNDERLINED}", cell)
        return re.sub(
            r"\$\\d?dagger\$|\\parbox\[t\]\{.*?\}|\\(raggedright|strut|allowbreak)|[\\{}]", "", cell
        ).strip()

    def split(block: str) -> list[list[str]]:
        lines = [line[:-2] for line in block.splitlines() if line.endswith(r"\\")]
        return join_continued_rows([list(map(clean, re.split(r"(?<!\\)&", x))) for x in lines])

    table = TextTable([], [], clean(" ".join(re.findall(r"\\caption(.*)", text))))
    for part in text.split(r"\toprule")[1:]:  # A wide table continues with further columns.
        head, _, body = part.partition(r"\midrule")
        (headings,), rows = split(head), split(body)
        start = re.findall(r"\\begin\{tabular\}\{(l*)", text)[0].count("l") * bool(table.headings)
        table.headings += headings[start:]
        table.rows = [
            x + y[start:] for x, y in zip(table.rows or [[]] * len(rows), rows, strict=True)
        ]
    return table


def parse_html(text: str) -> list[TextTable]:
    """Return the tables of a page. A caption is the text up to the next table or heading."""

    def clean(cell: str) -> str:
        plain = html.unescape(re.sub("<[^>]*>", " ", cell))
        return " ".join(plain.split()) + BOLD * ("<b>" in cell) + UNDERLINED * ("<u>" in cell)

    tables = []
    page = re.sub(r"<(script|style)\b.*?</\1>", "", text, flags=re.DOTALL)
    for body, rest in re.findall(r"<table(.*?)</table>(.*?)(?=<table|<h\d|$)", page, re.DOTALL):
        headings, *rows = (
            list(map(clean, re.split(r"<t[hd]\b[^>]*>", row)[1:])) for row in body.split("<tr")[1:]
        )
        tables.append(TextTable(headings, rows, clean(rest)))
    return tables
