"""Find the rows of two runs that belong together: same image, game, method and objective.

Nothing is collapsed: where one side has several rows for a place, it is refused with what tells
them apart. What only one side has is counted.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components import suggest_names
from pipeline.errors import UsageError
from pipeline.storage import RunDir

GAME_COLUMNS = (
    *("dataset", "model", "weights", "players", "masking", "curve_masking", "judge"),
    *("order_model", "order_weights", "n_players"),
)
"""Columns in which rows must agree to be of one game; precision, actors and versions may differ."""
COLUMNS_BY_ACROSS_OPTION = {
    "model": ("model", "weights"),
    "masking": ("masking",),
    "curve_masking": ("curve_masking",),
    "order_model": ("order_model", "order_weights"),
    "method": ("method",),
}
"""What two runs may be told to differ in, and the columns that say it."""
IMAGE = ("shard", "key")
ROW = ("method", "objective")
COLUMNS = (
    *(
        *IMAGE,
        *GAME_COLUMNS,
        *ROW,
        "fingerprint",
        "content",
        "label",
        "prediction",
        "target",
        "order",
    ),
    *("fraction", "auc_probability", "auc_top1", "flip", "measure", "value", "status"),
)
Place = tuple[Any, ...]
"""What a row is about, as far as both sides must agree."""


@dataclass(frozen=True, kw_only=True)
class RunRows:
    """A run's rows that are ok, and where each place's row is among them; how many failed."""

    run: RunDir
    rows: pa.Table
    places: Mapping[Place, int]
    failed: int


@dataclass(frozen=True, kw_only=True)
class MatchedRows:
    """Rows that belong together, as their places in the tables of both sides, sorted by game,
    method, objective and image.

    `alone`: rows by what they are of which the other side holds none, for each side; `changed`:
    pairs left out since the bytes of their image or label differ.
    """

    sides: tuple[RunRows, RunRows]
    indices_P: np.ndarray
    against_indices_P: np.ndarray
    unmatched: tuple[Counter[str], Counter[str]]
    n_changed_pairs: int

    def format_notes(self, names: tuple[str, str]) -> list[str]:
        """A line on whatever was not compared; `names`: what the sides are called."""
        lines = []
        for side, name, alone in zip(self.sides, names, self.unmatched, strict=True):
            if alone:
                of = ", ".join(f"{what} ({rows})" for what, rows in sorted(alone.items()))
                lines.append(
                    f"{name}: {alone.total()} more rows, which the other run does not hold: {of}"
                )
            if side.failed:
                lines.append(f"{name}: {side.failed} rows failed and are not compared")
        if self.n_changed_pairs:
            lines.append(
                f"{self.n_changed_pairs} pairs of rows are of images whose bytes or label have changed; "
                "they are not compared"
            )
        return lines


def match_rows(
    here: RunDir,
    there: RunDir,
    *,
    across: Sequence[str] = (),
    where: tuple[Mapping[str, Any], Mapping[str, Any]] = ({}, {}),
) -> MatchedRows:
    """Match rows of the same game on the same image; `across`: keys of ACROSS that may differ.

    `where`: for each side, columns and the value, or list of values, of rows that count. Raises
    UsageError where a side holds a place twice or nothing matches.
    """
    if unknown := [name for name in across if name not in COLUMNS_BY_ACROSS_OPTION]:
        raise UsageError(
            f"across={unknown}: {suggest_names(unknown[0], list(COLUMNS_BY_ACROSS_OPTION))}"
        )
    free = {column for name in across for column in COLUMNS_BY_ACROSS_OPTION[name]}
    common = [column for column in (*IMAGE, *GAME_COLUMNS, *ROW) if column not in free]
    left = _side(here, where[0], common, "where")
    right = _side(there, where[1], common, "against_where")
    both = left.places.keys() & right.places.keys()
    if not both:
        raise UsageError(
            f"{here.out} and {there.out} have no row in common{_why(left, right, common)}"
        )
    order = sorted(both, key=lambda place: (*map(str, place[len(IMAGE) :]), *place[: len(IMAGE)]))
    here_P = np.array([left.places[place] for place in order])
    there_P = np.array([right.places[place] for place in order])
    content, other = left.rows["content"], right.rows["content"]
    differ = pc.not_equal(content.take(pa.array(here_P)), other.take(pa.array(there_P)))
    same_P = ~np.asarray(pc.fill_null(differ, False)).astype(bool)  # as far as both say
    if not same_P.any():
        raise UsageError(
            f"{here.out} and {there.out} have the same keys, but the bytes of all images differ"
        )
    return MatchedRows(
        sides=(left, right),
        indices_P=here_P[same_P],
        against_indices_P=there_P[same_P],
        unmatched=(_alone(left, right, both, common), _alone(right, left, both, common)),
        n_changed_pairs=int((~same_P).sum()),
    )


def filter_rows(rows: pa.Table, where: Mapping[str, Any], option: str) -> pa.Table:
    """Rows whose columns have these values. Raises UsageError where there are none."""
    for column, value in where.items():
        if column not in rows.column_names:
            known = ", ".join(
                c for c in (*GAME_COLUMNS, *ROW, "fingerprint") if c in rows.column_names
            )
            raise UsageError(f"{option}: no column {column}; use one of {known}")
        values = value if isinstance(value, list | tuple) else [value]
        try:
            wanted = pa.array(values, rows.schema.field(column).type)
        except (pa.ArrowException, TypeError, ValueError):
            raise UsageError(f"{option}: {column}={value} is no value of that column") from None
        left = rows.filter(pc.is_in(rows[column], value_set=wanted))
        if not len(left):
            there = sorted({str(v) for v in pc.unique(rows[column]).to_pylist()})
            raise UsageError(
                f"{option}: no row has {column}={value}; there is {format_first_values(there)}"
            )
        rows = left
    return rows


def format_first_values(values: Sequence[str]) -> str:
    """The first three."""
    return ", ".join(values[:3]) + (", ..." if len(values) > 3 else "")


def _side(run: RunDir, where: Mapping[str, Any], common: Sequence[str], option: str) -> RunRows:
    rows = filter_rows(run.read(list(COLUMNS)), where, f"{option} of {run.out}")
    good = rows.filter(pc.equal(rows["status"], "ok"))
    prints = good["fingerprint"].to_pylist()
    places: dict[Place, int] = {}
    for i, place in enumerate(zip(*(good[c].to_pylist() for c in common), strict=True)):
        twin = places.setdefault(place, i)
        if prints[twin] != prints[i]:
            raise UsageError(_two(run, good, twin, i, option))
    return RunRows(run=run, rows=good, places=places, failed=len(rows) - len(good))


def _two(run: RunDir, rows: pa.Table, row: int, other: int, option: str) -> str:
    """What tells two rows of one place apart, and how to choose."""
    a, b = (
        rows.select([*GAME_COLUMNS, *ROW, "fingerprint"]).take(pa.array([row, other])).to_pylist()
    )
    column = next(c for c in (*ROW, *GAME_COLUMNS, "fingerprint") if a[c] != b[c])
    values = sorted(str(row[column]) for row in (a, b))
    shown = " and ".join(value[:8] if column == "fingerprint" else value for value in values)
    return (
        f"{run.out}: {a['method']} is there with two settings for the same images: {column} is "
        f"{shown}; choose one with +{option}.{column}={values[0]}"
    )


def _alone(mine: RunRows, other: RunRows, both: set[Place], common: Sequence[str]) -> Counter[str]:
    """Rows that only `mine` has, by method and whatever the other side never holds."""
    games = [i for i, column in enumerate(common) if column not in (*IMAGE, *ROW)]
    known = {i: {place[i] for place in other.places} for i in games}
    methods = mine.rows["method"].to_pylist()
    alone: Counter[str] = Counter()
    for place in mine.places.keys() - both:
        apart = [f"{common[i]} {place[i]}" for i in games if place[i] not in known[i]]
        method = methods[mine.places[place]]
        alone[f"{method} of {', '.join(apart)}" if apart else method] += 1
    return alone


def _why(left: RunRows, right: RunRows, common: Sequence[str]) -> str:
    """The columns in which two runs never agree, and how to compare them all the same."""
    apart, names = [], []
    for i, column in enumerate(common):
        here, there = ({place[i] for place in side.places} for side in (left, right))
        if here and there and not here & there:
            said = [format_first_values(sorted(map(str, values))) for values in (here, there)]
            apart.append(f"{column} is {' and '.join(said)}")
            names += [
                name for name, columns in COLUMNS_BY_ACROSS_OPTION.items() if column in columns
            ]
    if not apart:
        return ": no image has the same game in both"
    fix = f" (across=[{','.join(dict.fromkeys(names))}] compares these)" if names else ""
    return f": {'; '.join(apart)}{fix}"
