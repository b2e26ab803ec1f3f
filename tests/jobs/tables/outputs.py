"""Read the means, the counts and the marks that each output of a command shows."""

import csv
import json
import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from pathlib import Path

import pyarrow.parquet as pq

from tests.jobs.tables import parsers
from tests.support.wandb_files import read_wandb_runs

METHOD_PATTERN = re.compile(
    r"(?i)\b(?:(?P<saliency>saliency)|(?P<input_x_gradient>input.x.gradient)|(?P<random_0>random)"
    r"|(?P<moxi_insertion>moxi)|(?P<narrow_center>narrow_center|centre)|(?P<steady>steady)"
    r"|(?P<pixel_noise>pixel_noise|noise)|(?P<almost_flat>almost_flat|flat)|(?P<sharp>sharp)"
    r"|(?P<contrast>contrast)|(?P<fragile>fragile)|(?P<sobel_edges>sobel_edges|edges))"
)
MEAN_PATTERN = re.compile(r"\(?(-?\d+\.\d+(?:e[-+]\d+)?)")
OTHER_HEADING = re.compile(r"forward|passes|seconds|images|mean.rank")
OTHER_TABLE_HEADING = re.compile(
    r"verdict|unseen|within|quantity|needed|difference|behind|flip|top-1 AUC$"
)
"""Matches a heading of the tables that show something other than the means of the metrics."""


@dataclass(frozen=True, kw_only=True)
class Cell:
    """One displayed mean. `n` and `is_best` are None if its table does not show them.

    Attributes:
        label: The other texts of its row.
        rounding: The largest error that its digits allow.
    """

    method: str
    heading: str
    mean: float
    label: str = ""
    rounding: float = 0.0
    n: int | None = None
    is_best: bool | None = None

    @cached_property
    def objective(self) -> str | None:
        """The curve that its heading or its row names after the method, if any."""
        text = f"{self.heading} {self.label.partition(', ')[2]}"
        return match[0] if (match := re.search(r"\b(insertion|deletion)\b", text)) else None

    def __str__(self) -> str:
        details = f", n={self.n}" * (self.n is not None) + ", best" * bool(self.is_best)
        return f"{self.label or self.method} | {self.heading}: {self.mean:.4f}{details}"


@dataclass(frozen=True)
class Table:
    """The columns of means. The main table has a row for each method and a column for each metric.

    `caption` is None in a table for programs.
    """

    columns: list[list[Cell]]
    is_main: bool = False
    caption: str | None = None

    @property
    def cells(self) -> list[Cell]:
        return [cell for column in self.columns for cell in column]


def find_method(text: str) -> str | None:
    return match.lastgroup if (match := METHOD_PATTERN.search(text)) else None


def read_text_table(
    table: parsers.TextTable, *, is_main: bool | None = None, has_marks: bool = False
) -> Table:
    """Read the means of a table for people. By default, its arrows identify the main table.

    The main table shows marks, and so does any table with a bold cell.
    """
    headings = table.headings
    if headings[0] != "method" or any(map(OTHER_TABLE_HEADING.search, headings)):
        return Table([])
    if is_main is None:
        is_main = bool(re.search("[↑↓]", "".join(headings)))
    shown = [index for index, heading in enumerate(headings) if not OTHER_HEADING.search(heading)]
    has_marks |= is_main or any(parsers.BOLD in text for row in table.rows for text in row)
    columns: dict[int, list[Cell]] = {}
    for row in table.rows:
        label = ", ".join(text for text in row if text and not re.match(r"[-(\d]", text))
        count = re.match(r"\d+", row[headings.index("images")]) if "images" in headings else None
        for index in shown:
            mean = MEAN_PATTERN.match(text := row[index])
            method = find_method(text if "control" in row[0] else row[0])
            if mean and method:
                cell = Cell(
                    method=method,
                    label=label,
                    heading=headings[index],
                    mean=float(mean[1]),
                    rounding=0.5 * 10.0 ** Decimal(mean[1]).as_tuple().exponent,
                    n=int(count[0]) if count else None,
                    is_best=("*" in text or parsers.BOLD in text) if has_marks else None,
                )
                columns.setdefault(index, []).append(cell)
    return Table(list(columns.values()), is_main, table.caption)


def read_records(records: Iterable[Mapping]) -> list[Table]:
    """Read the main tables from records in which a mean `x` has `x/n` and `x/mark`."""
    columns_by_setup: dict[str, dict[str, list[Cell]]] = {}
    for record in records:
        for heading in (name.removesuffix("/n") for name in record if name.endswith("/n")):
            if (mean := read_number(record[heading])) is None:
                continue
            arrow = {"True": " ↑", "False": " ↓"}[str(record[f"{heading}/more_is_better"])]
            cell = Cell(
                method=find_method(record["method"]),
                heading=heading + arrow,
                mean=mean,
                n=int(record[f"{heading}/n"]),
                is_best=record[f"{heading}/mark"] == "best",
            )
            columns = columns_by_setup.setdefault(record.get("setup", ""), {})
            columns.setdefault(heading, []).append(cell)
    return [Table(list(columns.values()), is_main=True) for columns in columns_by_setup.values()]


def read_summary(rows: Iterable[Mapping]) -> list[Table]:
    cells = [
        Cell(method=find_method(row["method"]), heading=row["objective"], mean=x, n=int(row["n"]))
        for row in rows
        if (x := read_number(row["value"])) is not None
    ]
    return [Table([cells])]


def read_number(value) -> float | None:
    return None if value in (None, "") or math.isnan(float(value)) else float(value)


def read_csv_file(path: Path) -> list[dict[str, str]]:
    return list(csv.DictReader(path.read_text().splitlines()))


def read_files(out: Path) -> dict[str, list[Table]]:
    """Return the tables of each kind of file. Each kind must show every mean."""
    outputs = {
        "summary.csv": read_summary(read_csv_file(out / "summary.csv")),
        "summary.parquet": read_summary(pq.read_table(out / "summary.parquet").to_pylist()),
    }
    parse_by_suffix = {
        ".md": parsers.parse_markdown,
        ".tex": parsers.parse_latex,
        ".txt": lambda text: parsers.parse_text(text)[0],
    }
    outputs |= {f"tables/results{suffix}": [] for suffix in (".csv", *parse_by_suffix)}
    for path in sorted((out / "tables").glob("results*")):
        if path.suffix == ".csv":
            tables = read_records(read_csv_file(path))
        else:
            text_table = parse_by_suffix[path.suffix](path.read_text())
            has_marks = path.suffix in (".md", ".tex")
            tables = [read_text_table(text_table, is_main=True, has_marks=has_marks)]
        outputs[f"tables/results{path.suffix}"] += tables
    page = parsers.parse_html((out / "report" / "index.html").read_text())
    return outputs | {"report": list(map(read_text_table, page))}


def read_terminal(text: str) -> list[Table]:
    return list(map(read_text_table, parsers.parse_text(text)))


def _read_logging_run(out: Path) -> dict:
    (run,) = (run for run in read_wandb_runs(out) if "results/legend" in run["state"]["summary"])
    return run


def read_wandb_tables(out: Path) -> dict[str, dict]:
    """Return the `columns` and the `data` of each logged table, by its key."""
    artifacts = _read_logging_run(out)["artifact"]
    return {
        entry["path"].removesuffix(".table.json"): json.loads(Path(entry["local_path"]).read_text())
        for artifact in artifacts
        for entry in artifact["manifest"].get("contents", ())
        if entry["path"].endswith(".table.json")
    }


def read_wandb(out: Path) -> dict[str, list[Table]]:
    """Return the tables and the numbers of the one offline run that has logged results."""
    logged = _read_logging_run(out)["state"]["summary"]
    outputs: dict[str, list[Table]] = {"W&B table": [], "W&B values": [], "W&B summary": []}
    for name, content in read_wandb_tables(out).items():
        headings, rows = content["columns"], content["data"]
        records = [dict(zip(headings, row, strict=True)) for row in rows]
        if re.fullmatch(r"results\w*/table", name):
            legend = logged[name.replace("/table", "/legend")]
            table = parsers.TextTable(headings, rows, str(legend))
            outputs["W&B table"].append(read_text_table(table, is_main=True))
        elif re.fullmatch(r"results\w*/values", name):
            outputs["W&B values"] += read_records(records)
        elif name == "summary":
            outputs["W&B summary"] += read_summary(records)
    return outputs | {"W&B numbers": read_logged_numbers(logged)}


def read_logged_number(value) -> float | None:
    """W&B wraps a number for which the run has asked to keep the maximum or the minimum."""
    if isinstance(value, Mapping):
        (value,) = value.values()
    return read_number(value)


def read_logged_numbers(logged: Mapping) -> list[Table]:
    """Read `<objective>/<method and metric>/<measure>`, without the AUCs beside another measure."""
    cells: dict[tuple[str, str], Cell] = {}
    keys = (key for key in logged if "interaction" not in key)
    for key in sorted(keys, key=lambda key: not key.endswith("/auc_probability")):
        match = re.fullmatch(r"(insertion|deletion)/(.+)/(\w+)(?<!_low)(?<!_high)(?<!_top1)", key)
        if match and (mean := read_logged_number(logged[key])) is not None:
            objective, title, measure = match.groups()
            heading = f"{objective} {measure}"
            cells[objective, title] = Cell(method=find_method(title), heading=heading, mean=mean)
    return [Table([list(cells.values())])]
