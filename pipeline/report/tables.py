"""Numbers, tables and templates as text: tables in the forms that people paste."""

import csv
import io
import math
import re
import unicodedata
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from zlib import crc32

from markupsafe import Markup

MOST = 6
"""Digits after the point."""
LONGEST = 150
"""Bytes of a file's name, of the 255 that file systems take."""
LATEX = {"\\": r"\textbackslash{}", "~": r"\textasciitilde{}", "^": r"\textasciicircum{}"}


def render_template(template: Path, **values: Any) -> Markup:
    """A template filled in; it may import the macros that lie beside this file."""
    import jinja2  # only pages need it, workers have tables as well

    loader = jinja2.FileSystemLoader([template.parent, Path(__file__).parent])
    environment = jinja2.Environment(
        loader=loader, autoescape=True, undefined=jinja2.StrictUndefined, trim_blocks=True
    )
    return Markup(environment.get_template(template.name).render(**values))


def format_interval(summary: Mapping[str, Any], name: str, form: str = ".3f") -> str:
    """Mean and bounds, the mean alone where there are none, or a dash."""
    every = [summary[name], *(summary[f"{name}_{side}"] for side in ("low", "high"))]
    if math.isnan(every[0]):
        return "-"
    form = choose_number_format([value for value in every if not math.isnan(value)], form)
    mean, low, high = (format(value, form) for value in every)
    return mean if math.isnan(every[1]) else f"{mean} [{low}, {high}]"


def format_number(value: float, form: str) -> str:
    """A number, or a dash for NaN."""
    return "-" if math.isnan(value) else format(value, form)


def choose_number_format(values: Sequence[float], form: str) -> str:
    """`.3f` or `+.3f` with more digits, up to MOST, where something else than 0 would read as 0; 0
    has no sign."""
    start, _, digits = form.removesuffix("f").partition(".")
    shown = range(int(digits), MOST + 1)
    for places in shown:
        if all(value == 0 or abs(value) >= 0.5 * 10**-places for value in values):
            return f"{start}z.{places}f"
    hidden = max(map(abs, values)) < 0.5 * 10 ** -shown[0]
    return f"{start}.1e" if hidden else f"{start}z.{digits}f"


def format_image_count(summary: Mapping[str, Any], what: str = "") -> str:
    """Images that went in, and what failed."""
    return f"{summary['n']}" + (
        f" (+{summary['failed']} {what}failed)" if summary["failed"] else ""
    )


def format_text_table(heads: Sequence[str], cells: Sequence[Sequence[str]]) -> str:
    """A table as text."""
    widths = [max(len(row[i]) for row in [heads, *cells]) for i in range(len(heads))]
    lines = [heads, ["-" * w for w in widths], *cells]
    return "\n".join(
        "  ".join(cell.ljust(w) for cell, w in zip(row, widths, strict=True)).rstrip()
        for row in lines
    )


LATEX |= {c: f"\\{c}" for c in "&%$#_{}"}
LATEX |= {"↓": r"$\downarrow$", "↑": r"$\uparrow$"}


@dataclass(frozen=True)
class Table:
    """Heads and cells as people read them; `records`, where there are some, are what machines do:
    a mapping a row, numbers as numbers."""

    heads: Sequence[str]
    rows: Sequence[Sequence[str]]
    title: str = ""
    records: Sequence[Mapping[str, Any]] = field(default_factory=tuple)

    def to_text(self) -> str:
        """In columns of one width."""
        return "\n".join(
            [*([self.title] if self.title else []), format_text_table(self.heads, self.rows)]
        )

    def to_csv(self) -> str:
        """With a head line."""
        records = self.records or [dict(zip(self.heads, row, strict=True)) for row in self.rows]
        names = list(dict.fromkeys(name for record in records for name in record))
        buffer = io.StringIO()
        writer = csv.DictWriter(buffer, names or self.heads, lineterminator="\n")
        writer.writeheader()
        writer.writerows(records)
        return buffer.getvalue()

    def to_markdown(self) -> str:
        """As GitHub shows it."""
        lines = [self.heads, ["---"] * len(self.heads), *self.rows]
        body = "\n".join(
            f"| {' | '.join(cell.replace('|', chr(92) + '|') for cell in line)} |" for line in lines
        )
        return f"**{self.title}**\n\n{body}\n" if self.title else f"{body}\n"

    def to_latex(self) -> str:
        """A table of booktabs."""
        lines = [" & ".join(map(_escaped, line)) + r" \\" for line in (self.heads, *self.rows)]
        body = [r"\toprule", lines[0], r"\midrule", *lines[1:], r"\bottomrule"]
        columns = "l" + "c" * (len(self.heads) - 1)
        inner = [rf"\begin{{tabular}}{{{columns}}}", *body, r"\end{tabular}"]
        caption = [rf"\caption{{{_escaped(self.title)}}}"] if self.title else []
        return "\n".join([r"\begin{table}", r"\centering", *caption, *inner, r"\end{table}", ""])

    def to_all_formats(self) -> dict[str, str]:
        """By extension."""
        return {
            "txt": f"{self.to_text()}\n",
            "csv": self.to_csv(),
            "md": self.to_markdown(),
            "tex": self.to_latex(),
        }


def slugify(title: str) -> str:
    """A title as a file's name: letters and digits of any alphabet."""
    plain = re.sub(r"[\W_]+", "_", unicodedata.normalize("NFC", title).lower()).strip("_")
    return plain or (_number(title) if title else "table")


def key_to_file_name(key: str) -> str:
    """An image's key as the name of a file that is no other image's: `cat (1)` is not `cat 1`."""
    name = slugify(key)
    short = name.encode()[:LONGEST].decode(errors="ignore")
    same = short == name and not re.search(r"[^\w\s/.-]", key)
    return name if same else f"{short}_{_number(key)}"


def _number(text: str) -> str:
    return f"{crc32(text.encode()):08x}"


def _escaped(text: str) -> str:
    return "".join(LATEX.get(character, character) for character in text)
