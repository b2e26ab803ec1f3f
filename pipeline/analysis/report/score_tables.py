"""Lay out scores as a table. Every table of scores is built here.

A score has a label on each of several axes, such as the method, the model and the metric. A
`Layout` puts some axes on the rows and others on the columns, and selects, orders and renames their
labels. Nothing is tested here, so a score keeps the mark that it has brought.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise
from typing import Any, NamedTuple

from ...errors import UsageError
from ..statistics.ranking import Mark
from .tables import Table

TEXT_MARKS = {"best": "*", "tie": "~", None: ""}
OPTIMISED_MARK = "†"
MAX_LISTED_LABELS = 12
Place = tuple[str | None, ...]
"""A row or a column, as the key of its label on each of its axes."""


class MarkedValue(NamedTuple):
    """A formatted value with its marks.

    Attributes:
        interval: The text that follows the marks. A narrow table has it below the value.
        remark: A further line, such as the name of the best control.
    """

    value: str
    mark: Mark | None = None
    is_optimised: bool = False
    interval: str = ""
    remark: str = ""

    def format(self, *, is_text: bool, separator: str = " ") -> str:
        """Return the content of a table's cell."""
        signs = TEXT_MARKS[self.mark] * is_text + OPTIMISED_MARK * self.is_optimised
        text = separator.join(filter(None, [self.value + signs, self.interval]))
        return "\n".join(filter(None, [text, self.remark]))


class Label(NamedTuple):
    """A value of an axis, such as one method.

    Attributes:
        text: What a reader sees, unless the layout renames it. The `signs`, such as ↑, follow it.
        key: What tells it from other labels, if its text does not.
        spellings: The names by which a layout can refer to it besides these two, the best first.
    """

    text: str
    key: str = ""
    signs: str = ""
    spellings: Sequence[str] = ()

    @property
    def identity(self) -> str:
        """The value that equal labels share."""
        return self.key or self.text

    @property
    def names(self) -> list[str]:
        """All names by which a layout can refer to it."""
        return [*self.spellings, self.identity, self.text]


@dataclass(frozen=True)
class Score:
    """The content of one cell. It may lack a label on an axis that does not concern it.

    Attributes:
        block: A rule separates two rows whose first scores differ in this.
    """

    labels: Mapping[str, Label]
    value: MarkedValue
    block: str = ""

    def locate(self, axes: Iterable[str]) -> Place:
        """Return its row or its column, given the axes of these."""
        return tuple(self.labels[x].identity if x in self.labels else None for x in axes)


@dataclass(frozen=True, kw_only=True)
class Layout:
    """Where the scores stand in a table. Without an order, they stand as they first occur.

    Attributes:
        rows: The axes of the rows, each of which gets a column of labels.
        columns: The axes of the columns, beginning with the outermost heading.
        select: For any axis, the names of the labels that are shown, in their order.
        names: The text to show for a label or an axis, by any of its names.
        is_sorted: Whether the other axes are in order too: numbers by size, and equal labels of an
            outer axis together.
    """

    rows: Sequence[str]
    columns: Sequence[str]
    select: Mapping[str, Sequence[str]] = field(default_factory=dict)
    names: Mapping[str, str] = field(default_factory=dict)
    is_sorted: bool = False

    def select_scores[Entry: Score](self, scores: Sequence[Entry]) -> list[Entry]:
        """Keep the selected scores, or raise `UsageError` if a selected name does not occur."""
        for axis, wanted in self.select.items():
            labels = [score.labels[axis] for score in scores if axis in score.labels]
            known = {name for label in labels for name in label.names}
            if unknown := [name for name in wanted if name not in known]:
                choices = list(dict.fromkeys(label.names[0] for label in labels))
                raise UsageError(
                    f"table.select.{axis}: The rows have no {axis} {unknown[0]}. Choose among "
                    f"{', '.join(choices[:MAX_LISTED_LABELS])}."
                )
        return [
            score
            for score in scores
            if all(
                axis not in score.labels or not set(wanted).isdisjoint(score.labels[axis].names)
                for axis, wanted in self.select.items()
            )
        ]

    def format_label(self, label: Label) -> str:
        """Return the text of a label, as the layout has renamed it, with its signs."""
        names = (self.names[name] for name in label.names if name in self.names)
        return next(names, label.text) + label.signs


@dataclass(frozen=True)
class ScoreTable[Entry: Score]:
    """Selected scores in their layout. Of two scores in the same place, the later is shown."""

    scores: Sequence[Entry]
    layout: Layout

    @cached_property
    def cells(self) -> dict[tuple[Place, Place], Entry]:
        """The score in each row and column that has one."""
        return {(x.locate(self.layout.rows), x.locate(self.layout.columns)): x for x in self.scores}

    @cached_property
    def rows(self) -> dict[Place, Entry]:
        """The first score of each row, in the order of the rows."""
        return self._arrange(self.layout.rows)

    @cached_property
    def columns(self) -> dict[Place, Entry]:
        """The first score of each column, in the order of the columns."""
        return self._arrange(self.layout.columns)

    def format_labels(self, score: Score, axes: Iterable[str]) -> list[str]:
        """Return the text of a score's label on each of some axes, which may be empty."""
        return [self.layout.format_label(score.labels.get(axis, Label(""))) for axis in axes]

    def build(
        self,
        before: Sequence[str] = (),
        after: Sequence[str] = (),
        *,
        is_narrow: bool = False,
        **fields: Any,
    ) -> Table:
        """Build the table as plain text, with its form for a page or a paper in `for_paper`.

        The legend has the sentences `before` and `after` those on the marks. If `is_narrow`, a page
        has each interval below its value. `fields` are those of `Table`.
        """
        layout, n_labels = self.layout, len(self.layout.rows)
        nested_heads = [[layout.names.get(axis, axis)] for axis in layout.rows]
        for score in self.columns.values():
            nested_heads.append([*filter(None, self.format_labels(score, layout.columns))] or [""])
        values = [
            [self.cells[row, x].value if (row, x) in self.cells else None for x in self.columns]
            for row in self.rows
        ]
        marks: dict[tuple[int, int], Mark | None] = {
            (i, n_labels + j): value.mark
            for i, line in enumerate(values)
            for j, value in enumerate(line)
            if value
        }
        blocks = pairwise(score.block for score in self.rows.values())
        table = Table(
            [",\n".join(heads) for heads in nested_heads],
            [],
            bold_cells={place for place, mark in marks.items() if mark == "best"},
            underlined_cells={place for place, mark in marks.items() if mark == "tie"},
            ruled_rows=[i for i, (above, own) in enumerate(blocks, start=1) if above != own],
            n_label_columns=n_labels,
            **fields,
        )

        def fill(*, is_text: bool) -> Table:
            separator = "\n" if is_narrow and not is_text else " "
            rows = [
                self.format_labels(score, layout.rows)
                + [x.format(is_text=is_text, separator=separator) if x else "-" for x in line]
                for score, line in zip(self.rows.values(), values, strict=True)
            ]
            sentences = [*before, *_explain_marks(marks.values(), is_text=is_text), *after]
            return replace(table, rows=rows, title=" ".join(filter(None, sentences)))

        paper = replace(fill(is_text=False), nested_heads=nested_heads)
        return replace(fill(is_text=True), for_paper=paper)

    def _arrange(self, axes: Sequence[str]) -> dict[Place, Entry]:
        firsts: dict[Place, Entry] = {}
        for score in self.scores:
            firsts.setdefault(score.locate(axes), score)
        positions = [self._order_labels(axis) for axis in axes]

        def rank(place: Place) -> list[float]:
            return [own.get(key, math.inf) for own, key in zip(positions, place, strict=True)]

        return {place: firsts[place] for place in sorted(firsts, key=rank)}

    def _order_labels(self, axis: str) -> dict[str | None, int]:
        """Return the position of each label of an axis, or none if the axis has no order."""
        labels = [score.labels[axis] for score in self.scores if axis in score.labels]
        if wanted := self.layout.select.get(axis):
            labels.sort(key=lambda label: [name not in label.names for name in wanted])
        elif self.layout.is_sorted:
            labels.sort(key=lambda label: _read_number(label.identity))
        else:
            return {}
        return {key: i for i, key in enumerate(dict.fromkeys(x.identity for x in labels))}


def _read_number(text: str) -> float:
    """Return the number that a text spells, or infinity, so that other texts come last."""
    try:
        number = float(text)
    except ValueError:
        return math.inf
    return math.inf if math.isnan(number) else number


def _explain_marks(marks: Collection[Mark | None], *, is_text: bool) -> list[str]:
    if "tie" not in marks:
        return ["* is the best." if is_text else "The best is bold."] * ("best" in marks)
    if is_text:
        return ["* is the best, and ~ cannot be told from it."]
    return ["The best is bold, and underlined methods cannot be told from it."]
