"""Draw the images on which a method wins and loses most, with each method's map and score."""

from collections.abc import Iterator, Sequence

from matplotlib.figure import Figure

from ...analysis.report import figures
from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.grid import Grid, Picture
from ..analysis.aggregate import CurvesAggregate
from ..analysis.columns import GridCell
from ..analysis.differences import Contrast, Extreme
from ..analysis.metric_grid import GridMethod
from .differences import describe_image, iter_methods, select_ranking_metric
from .gallery_tiles import OrderGallery
from .marks import ARROWS
from .method_pictures import draw_heatmap
from .metric_table import MetricTable
from .table_columns import TableColumns

N_IMAGES = 6
MAX_CLASS_LENGTH = 32


def draw_extremes(
    aggregate: CurvesAggregate, only: Sequence[str], width_inches: float
) -> Iterator[tuple[str, Figure]]:
    """Yield the file name and the figure of the wins and of the losses of each method.

    `only` chooses these methods, and the further methods that are drawn beside them.

    Raises:
        ValueError: If an image cannot be read.
    """
    gallery = OrderGallery(aggregate.stored_rows.run, aggregate.names, aggregate.options.plugins)
    names: list[str] = []
    for table, contrasts in iter_methods(TableColumns(aggregate)):
        chosen = [x for name in only for x in table.grid.methods if _get_name(x) == name]
        for contrast in select_ranking_metric(aggregate, contrasts):
            if only and contrast.method not in chosen:
                continue
            pair = [contrast.method, contrast.reference]
            methods = chosen + [method for method in pair if method not in chosen]
            for kind, extremes in (("wins", contrast.wins), ("losses", contrast.losses)):
                if not extremes:
                    continue
                column = contrast.column
                name = table.grid.shorten_title(contrast.method)
                words = [kind, name, _name_table(table), column.metric, column.objective]
                names += slugify_distinctly([" ".join(filter(None, words))], taken=names)
                grid = _build_grid(table, contrast, kind, extremes[:N_IMAGES], methods, gallery)
                yield (
                    names[-1],
                    figures.draw_figure([grid], width_inches * grid.n_columns / N_IMAGES),
                )


def _name_table(table: MetricTable) -> str:
    """Return the table's model if that tells it from the other tables, and else its label."""
    models = [grid.subject.models for grid in table.aggregate.metric_grids]
    is_distinct = len(set(models)) == len(models) > 1
    return table.grid.subject.models if is_distinct else table.label


def _get_name(method: GridMethod) -> str:
    return next((cell.summary["method"] for cell in method.cells if cell.summary), method.title)


def _build_grid(
    table: MetricTable,
    contrast: Contrast,
    kind: str,
    extremes: Sequence[Extreme],
    methods: Sequence[GridMethod],
    gallery: OrderGallery,
) -> Grid:
    """Give each image a column, with the map and the score of each method below the image."""
    aggregate, columns, targets = table.aggregate, [], []
    for extreme in extremes:
        image = describe_image(aggregate, extreme)
        stored_rows = aggregate.scores.scored_rows.stored_rows
        rows = stored_rows.read_full_rows([tuple(image.values())]).to_pylist()
        column: list[Picture | None] = [None] * (1 + len(methods))
        for number, method in enumerate(methods, start=1):
            cell = method.cells[contrast.index]
            own = (x for x in rows if x["fingerprint"] in cell.fingerprints and x["status"] == "ok")
            if row := next((x for x in own if x["objective"] == cell.summary["objective"]), None):
                reader = gallery.get_image_reader(row)
                reader.read(image["shard"], image["key"])
                score = f"{_find_score(table, cell, extreme.row):.3f}"
                column[number] = Picture(
                    draw_heatmap(gallery.add_display_columns(row), reader), badge=score
                )
                if method is contrast.method:
                    column[0] = Picture(reader.pixels_HWC)
        columns.append(column)
        targets.append(
            aggregate.scores.row_columns["target_name"][extreme.row].as_py() or image["key"]
        )
    first, second = map(table.name_method, (contrast.method, contrast.reference))
    metric = table.titles[contrast.index] + ARROWS[contrast.column.sign]
    setup = f" ({_name_table(table)})" if table.label else ""
    return Grid(
        list(zip(*columns, strict=True)),
        title=f"Largest {kind} of {first} against {second}: {metric}{setup}",
        column_titles=[target[:MAX_CLASS_LENGTH] for target in targets],
        row_titles=["input and explained class", *map(table.name_method, methods)],
    )


def _find_score(table: MetricTable, cell: GridCell, row_of_image: int) -> float:
    """Return a cell's value for one image, averaged over its seeds."""
    scores = table.aggregate.scores
    seeds = scores.scored_rows.arrange(cell.groups, scores.compared_value_N)
    image = table.aggregate.stored_rows.image_N[row_of_image]
    return float(seeds.keep_images(seeds.image_n == image).value_Rn.mean())
