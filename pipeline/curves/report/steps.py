"""Say how many players are enough for the model's decision, and how many each method needs."""

from ...analysis.report.document import Output, TableBlock
from ...analysis.report.score_tables import Label, Layout, MarkedValue, Score, ScoreTable
from ...core.system.counts import format_count
from ..analysis.aggregate import CurvesAggregate
from ..analysis.columns import GridColumn
from ..analysis.sufficiency import Sufficiency
from .marks import ARROWS, IMAGES_ROW, explain_missing_marks
from .metric_table import MetricTable
from .table_columns import TableColumns

CAPTION = (
    "The mean number of steps until the explained class becomes the prediction in insertion, or "
    "stops being it in deletion. A column covers the images on which all its methods get there. A "
    "method that gets there on fewer than half as many images as another has a dash."
)


def build_step_blocks(aggregate: CurvesAggregate, columns: TableColumns) -> dict[str, TableBlock]:
    """Build a table for each main table that has curves. `steps_2` belongs to `results_2`."""
    blocks = {}
    for stem, table in columns.tables.items():
        titles = zip(table.grid.columns, table.titles, strict=True)
        if steps := {
            index: (title.replace(" AUC", "", 1), aggregate.steps[column.labels])
            for index, (column, title) in enumerate(titles)
            if column.labels in aggregate.steps
        }:
            blocks[stem.replace("results", "steps")] = _build_block(table, steps)
    return blocks


def _build_block(table: MetricTable, steps: dict[int, tuple[str, GridColumn]]) -> TableBlock:
    """`steps` has the title and the steps of some columns of the main table, by their indices."""
    headings = {
        index: Label(f"steps needed, {title}", key=str(index), signs=ARROWS[column.sign])
        for index, (title, column) in steps.items()
    }
    scores = []
    for method in table.grid.methods:
        name = Label(table.name_method(method), key=method.title)
        cells = {i: column.cells.get(method.cells[i].method) for i, (_, column) in steps.items()}
        for index, x in cells.items() if any(cells.values()) else ():
            value = MarkedValue(f"{x.mean:.1f}", x.mark, x.is_optimised) if x else MarkedValue("-")
            scores.append(Score({"method": name, "curve": headings[index]}, value))
    for index, (_, column) in steps.items():
        count = MarkedValue(str(max(column.ranking.scores.counts.values())))
        scores.append(
            Score({"method": IMAGES_ROW, "curve": headings[index]}, count, block="images")
        )
    content = ScoreTable(scores, Layout(rows=["method"], columns=["curve"])).build(
        [CAPTION], explain_missing_marks(column for _, column in steps.values())
    )
    return TableBlock(content, Output.PAGE)


def state_sufficiency(result: Sufficiency) -> str:
    """Say in one clause how many players are enough, and at which probability."""
    group = result.cell.groups[0]
    answer = "answer" if group.settings.stored.answer else "decision"
    if not result.n:
        images = format_count(result.n_blank, "images")
        return f"A blank image gives the model's {answer} for the {images} that all methods have"
    verb = "is" if result.players_needed == 1 else "are"
    return (
        f"{result.players_needed:g} of {result.n_players} {group.players_noun} {verb} enough for "
        f"the model's {answer}, with a probability of {result.probability:.2f}"
    )


def explain_sufficiency(result: Sufficiency, columns: TableColumns) -> str:
    """Say on which method, curve and images `state_sufficiency` rests."""
    if not result.n:
        return "Another masking may help, such as masking=black or masking=blur."
    column = columns.find(result.cell.summary)
    method = column.names[result.cell.fingerprints[0]]
    text = (
        f"These are the medians of {format_count(result.n, 'images')} in the order of {method}, on "
        f'the curve of "{column.add_setup(column.title)}". The whole image gives a probability of '
        f"{result.whole_probability:.2f}."
    )
    if result.n_blank:
        text += (
            f" For {format_count(result.n_blank, 'images')}, a blank image already gives the same "
            "result. Such images are not counted; another masking may explain them."
        )
    return text
