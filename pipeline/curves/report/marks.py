"""Format the means of a ranking with their marks, and explain why marks are missing."""

from collections.abc import Iterable
from dataclasses import replace

from ...analysis.report.score_tables import OPTIMISED_MARK, Label, MarkedValue
from ...analysis.report.tables import format_mean
from ..analysis.columns import GridCell, GridColumn

CONTROL_ROW = "best control"
IMAGES_ROW = Label("images", key="number of images")
OPTIMISED_NOTE = f"{OPTIMISED_MARK} marks a curve that the method's search has optimised."
CONTROLS_NOTE = "Controls are heatmaps that ignore the model, such as a spot in the centre."
WEAK_NOTE = "Parentheses mark a method that paired tests cannot show to beat every control."
ACROSS_COLUMNS_NOTE = (
    "The marks compare all means with the same model, images and metric, also across columns."
)
ARROWS = {1: " ↑", -1: " ↓", 0: ""}


def format_cell(cell: GridCell) -> MarkedValue:
    """Format a mean, in parentheses if it is not shown to beat the controls."""
    value, _, interval = format_mean(cell.mean, cell.low, cell.high).partition(" ")
    if value == "-":
        return MarkedValue(value)
    is_weak = cell.is_weak and not cell.is_control
    return MarkedValue(f"({value})" if is_weak else value, cell.mark, cell.is_optimised, interval)


def format_best_control(best: GridCell, controls: Iterable[GridCell], name: str) -> MarkedValue:
    """Format the best of some controls, with the highest mark of any, so as to hide no tie."""
    marks = {control.mark for control in controls}
    mark = "best" if "best" in marks else "tie" if "tie" in marks else None
    return format_cell(replace(best, mark=mark))._replace(remark=name)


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
