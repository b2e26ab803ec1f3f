"""Show the marks of a ranking, as signs in plain text, and in type on a page or in a paper."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple, Self

from ...analysis.report.tables import Table, format_mean
from ...analysis.statistics.ranking import Mark
from ..analysis.columns import GridCell, GridColumn

CONTROL_ROW = "best control"
TEXT_MARKS = {"best": "*", "tie": "~", None: ""}
OPTIMISED_MARK = "†"
OPTIMISED_NOTE = f"{OPTIMISED_MARK} marks a curve that the method's search has optimised."
ARROWS = {1: " ↑", -1: " ↓", 0: ""}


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

    @classmethod
    def from_cell(cls, cell: GridCell) -> Self:
        """Format a mean, in parentheses if it is not shown to beat the controls."""
        value, _, interval = format_mean(cell.mean, cell.low, cell.high).partition(" ")
        if value == "-":
            return cls(value)
        return cls(f"({value})" if cell.is_weak else value, cell.mark, cell.is_optimised, interval)

    @classmethod
    def from_controls(cls, best: GridCell, controls: Iterable[GridCell], name: str) -> Self:
        """Format the best of some controls, with the highest mark of any, so as to hide no tie."""
        marks = {control.mark for control in controls}
        mark = "best" if "best" in marks else "tie" if "tie" in marks else None
        return cls.from_cell(replace(best, mark=mark, is_weak=False))._replace(remark=name)

    def format(self, *, is_text: bool, separator: str = " ") -> str:
        """Return the content of a table's cell."""
        signs = TEXT_MARKS[self.mark] * is_text + OPTIMISED_MARK * self.is_optimised
        text = separator.join(filter(None, [self.value + signs, self.interval]))
        return "\n".join(filter(None, [text, self.remark]))


def build_marked_table(
    heads: Sequence[str],
    rows: Sequence[Sequence[str | MarkedValue]],
    legend: tuple[Sequence[str], Sequence[str]],
    *,
    is_narrow: bool = False,
    **fields: Any,
) -> Table:
    """Build a table as plain text, with its layout for a page or a paper in `for_paper`.

    `legend` has the sentences before and after those on the marks, and `fields` those of `Table`.
    """
    values = {(i, j): x for i, row in enumerate(rows) for j, x in enumerate(row)}
    marks: dict[tuple[int, int], Mark | None] = {
        place: x.mark for place, x in values.items() if isinstance(x, MarkedValue)
    }

    def lay_out(*, is_text: bool) -> Table:
        separator = "\n" if is_narrow and not is_text else " "
        cells = [
            [x if isinstance(x, str) else x.format(is_text=is_text, separator=separator) for x in y]
            for y in rows
        ]
        sentences = [*legend[0], *_explain_marks(marks.values(), is_text=is_text), *legend[1]]
        return Table(
            heads,
            cells,
            " ".join(filter(None, sentences)),
            bold_cells={place for place, mark in marks.items() if mark == "best"},
            underlined_cells={place for place, mark in marks.items() if mark == "tie"},
            **fields,
        )

    return replace(lay_out(is_text=True), for_paper=lay_out(is_text=False))


def _explain_marks(marks: Collection[Mark | None], *, is_text: bool) -> list[str]:
    if "tie" not in marks:
        return ["* is the best." if is_text else "The best is bold."] * ("best" in marks)
    if is_text:
        return ["* is the best, and ~ cannot be told from it."]
    return ["The best is bold, and underlined methods cannot be told from it."]


def explain_missing_marks(columns: Iterable[GridColumn]) -> list[str]:
    """Return the legend of †, and say why any of some columns has no best method."""
    columns = [column for column in columns if column.scored_cells]
    optimised = [x for x in columns if any(cell.is_optimised for cell in x.scored_cells)]
    sentences = [OPTIMISED_NOTE] * bool(optimised)
    if any(not column.ranking.is_fair for column in optimised):
        sentences.append("Its column has no best method.")
    if any(not column.ranking.is_fair and column not in optimised for column in columns):
        sentences.append("A column that mixes earlier and present rules has no best method.")
    if undirected := [x.metric for x in columns if not x.ranking.sign and x.cells]:
        sentences += [
            f"{metric} has no best method until it declares more_is_better."
            for metric in dict.fromkeys(undirected)
        ]
    return sentences
