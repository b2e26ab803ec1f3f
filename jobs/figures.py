"""Draw the mean curves and the orders of a run as figures for a paper, in PDF, SVG and PNG.

The command reads <out>/curves.parquet and writes to <out>/figures. Each objective gets a figure
that is one column wide, and both objectives together get a figure that is two columns wide. Each
objective also gets a grid of images by methods, in which the regions are coloured by their step.
A further grid shows the heatmaps. With several models, each has its own grids, and the files
without a model in their name show all models. After `aggregate against=...`, the largest wins and
losses are drawn too. Further plots show each metric against a swept number and against the methods'
cost. The tables for a paper are in <out>/tables.

    pixel-quorum figures out=runs/mine
    pixel-quorum figures out=runs/mine 'keys=[cat/12,dog/3]' 'only=[mine,gradcam]'
"""

import sys
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import above, at_least, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import LABEL_CHECK_MODE

if TYPE_CHECKING:
    from matplotlib.figure import Figure

    from pixel_quorum.analysis.report import MeanCurve
    from pixel_quorum.analysis.report.method_styles import MethodStyles
    from pixel_quorum.core.storage import Storage

N_GRID_IMAGES = 4
"""The number of images in a grid, unless the user names them."""


@dataclass(frozen=True)
class FiguresConfig:
    """The settings of `pixel-quorum figures`. conf/figures.yaml explains each of them."""

    out: str = MISSING
    quantities: list[str] = field(default_factory=list)
    subset: str = "all"
    label_check: str = setting("stop", LABEL_CHECK_MODE)
    formats: list[str] = field(default_factory=list)
    single: float = setting(3.25, above(0))
    double: float = setting(6.75, above(0))
    dpi: int = setting(300, at_least(1))
    keys: list[str] = field(default_factory=list)
    only: list[str] = field(default_factory=list)
    shards: Any = None
    plugins: list[str] = field(default_factory=list)


@entry_point("figures", FiguresConfig)
def main(config: FiguresConfig) -> None:
    """Draw the requested quantities that the run has curves of, and print the path of each file.

    Scripts read that list of paths, so the notes on the figures go to the standard error.
    """
    from pixel_quorum.analysis.report import figures, paper
    from pixel_quorum.analysis.report.content import describe_estimates
    from pixel_quorum.analysis.report.method_styles import MethodStyles
    from pixel_quorum.analysis.statistics.label_fit import check_stored_labels
    from pixel_quorum.core.storage import Storage, open_rows
    from pixel_quorum.curves.rows import CURVES

    check_choices("quantities", config.quantities, paper.Y_LABELS)
    check_choices("formats", config.formats, figures.METADATA_WITHOUT_DATE)
    run = Storage(config.out)
    all_curves = load_curves(run, config.plugins)
    subsets = sorted({curve.subset for curve in all_curves})
    if not all_curves:
        print("The run has no mean curves, which need a metric with curves.")
    elif config.subset not in subsets:
        raise UsageError(
            f"subset={config.subset}: The run has no curves of this subset. Use one of "
            f"{', '.join(subsets)}."
        )
    if config.subset != "all":
        rows = open_rows(config.out, CURVES, "current")
        check_stored_labels(rows, f"subset={config.subset}", config.label_check)
    curves = [
        curve
        for curve in all_curves
        if curve.subset == config.subset and curve.quantity in config.quantities
        if not config.only or curve.name.method in config.only
    ]
    styles = MethodStyles.load(run, [curve.name.method for curve in all_curves])
    if config.only:
        check_choices("only", config.only, styles.colours)

    def save(named_figures: Iterable[tuple[str, Figure]]) -> None:
        for name, figure in named_figures:
            for extension in config.formats:
                path = run.path("figures", f"{name}.{extension}")
                run.write(path, figures.render_figure(figure, extension, config.dpi))
                print(path)

    save(paper.draw_paper_figures(curves, config.single, config.double, styles))
    if note := describe_estimates(curves):
        print(note, file=sys.stderr)
    try:
        if note := list_marked_curves(config, curves):
            print(note, file=sys.stderr)
        grids = [*draw_grids(config, styles), *draw_comparisons(config)]
    except UsageError as error:  # Unlike the curves, the grids need the run's plugins.
        if config.keys:
            raise
        print(f"warning: The grids of images are left out. {error}", file=sys.stderr)
    else:
        save(grids)


def load_curves(run: Storage, plugins: list[str]) -> list[MeanCurve]:
    """Read curves.parquet, and compute the estimated curves if the file has left them empty."""
    import pyarrow.compute as pc

    from pixel_quorum.analysis.report import paper
    from pixel_quorum.core.storage import open_rows
    from pixel_quorum.migrations.records import lacks_estimated_curves

    points = paper.read_points(run)
    if lacks_estimated_curves(points):
        from pixel_quorum.core.storage.selections import describe_pooled_selections
        from pixel_quorum.curves.analysis.aggregate import aggregate_curves
        from pixel_quorum.curves.rows import CURVES
        from pixel_quorum.curves.study import build_curves_table
        from pixel_quorum.studies.base import AggregationOptions

        rows = open_rows(run.out, CURVES, "current")
        for sentence in describe_pooled_selections(rows):
            print(f"warning: {sentence}", file=sys.stderr)
        table = build_curves_table(aggregate_curves(rows, AggregationOptions(plugins=plugins)))
        points = table.filter(pc.is_in(table["fingerprint"], points["fingerprint"].unique()))
    return paper.parse_mean_curves(points)


def list_marked_curves(config: FiguresConfig, curves: list[MeanCurve]) -> str:
    """Build the note on the drawn curves that sharpening a heatmap can change, if there are any."""
    from pixel_quorum.analysis.report import paper
    from pixel_quorum.core.storage.parts import find_distinct_rows
    from pixel_quorum.curves.analysis.magnitudes import read_magnitudes_note
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.runtime.report_choice import open_reported_rows

    run, names = open_reported_rows(config.out, CURVES), {x.name.title: x.name for x in curves}
    groups, _ = find_distinct_rows(paper.read_points(run), ["title", "method", "fingerprint"])
    columns = [
        (f"the curves of {metric}" if (metric := names[title].metric) else "the curves", method, x)
        for title, method, x in groups
        if title in names
    ]
    return read_magnitudes_note([run], columns, config.plugins)


def draw_grids(config: FiguresConfig, styles: MethodStyles) -> Iterator[tuple[str, Figure]]:
    """Draw the grids of images by methods, and print why any image is left out of them."""
    from pixel_quorum.analysis.report.file_names import slugify_distinctly
    from pixel_quorum.analysis.report.image_reader import read_image_rows
    from pixel_quorum.analysis.statistics.attributes import select_subset
    from pixel_quorum.analysis.statistics.stored_rows import StoredRows
    from pixel_quorum.curves.report.gallery_tiles import OrderGallery
    from pixel_quorum.curves.report.order_grid import (
        build_cells,
        draw_order_grids,
        select_drawn_rows,
    )
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.runtime.report_choice import open_reported_rows
    from pixel_quorum.studies.base.titles import build_group_names

    run = open_reported_rows(config.out, CURVES)
    images = [(None, key) for key in config.keys]
    if not images and run.count_rows():
        stored = StoredRows.read(run)
        stored = stored.select(select_subset(run, stored.rows, config.subset, config.plugins))
        images = [(shard, key) for _, shard, key in stored.get_first_images(N_GRID_IMAGES)]
    rows_by_image = [read_image_rows(run, key, shard) for shard, key in images]
    if config.only:
        rows_by_image = [[x for x in rows if x["method"] in config.only] for rows in rows_by_image]
    stored_settings = run.read_stored_settings()
    all_names = build_group_names(list(chain(*rows_by_image)), stored_settings)
    all_rows_gallery = OrderGallery(run, all_names, config.plugins)
    rows_by_image = [select_drawn_rows(rows, all_rows_gallery) for rows in rows_by_image]
    models = sorted({name.model for name in all_names.values()})
    all_entries = []
    for model, slug in zip(models, slugify_distinctly(models), strict=True):
        own_rows = [
            [x for x in rows if all_names[x["fingerprint"]].model == model]
            for rows in rows_by_image
        ]
        # The headings name only what varies among the rows that are drawn.
        names = build_group_names(list(chain(*own_rows)), stored_settings)
        gallery = OrderGallery(run, names, config.plugins)
        entries = [gallery.build_entry(rows, build_cells) for rows in own_rows if rows]
        for entry in entries:
            for error in entry.errors:
                print(f"warning: {entry.key}: {error}", file=sys.stderr)
        for name, figure in draw_order_grids(entries, styles, config.double, config.only):
            yield f"{slug}_{name}" if len(models) > 1 else name, figure
        all_entries += [
            replace(x, views=[replace(view, model=model) for view in x.views]) for x in entries
        ]
    if len(models) > 1:
        keys = [key for _, key in images]
        all_entries.sort(key=lambda entry: keys.index(entry.key))
        yield from draw_order_grids(all_entries, styles, config.double, config.only)


def draw_comparisons(config: FiguresConfig) -> Iterator[tuple[str, Figure]]:
    """Draw the plots of the present report, and the extreme images of its comparison, if any."""
    from pixel_quorum.analysis.report.figures import draw_figure
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.curves.analysis.aggregate import aggregate_curves
    from pixel_quorum.curves.report import trade_offs
    from pixel_quorum.curves.report.extremes_figure import draw_extremes
    from pixel_quorum.curves.report.metric_table import build_metric_tables
    from pixel_quorum.curves.report.savings_figure import draw_savings
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.runtime.report_choice import load_choice, open_reported_rows
    from pixel_quorum.runtime.sweep import load_cell_records
    from pixel_quorum.studies.base import AggregationOptions

    run = Storage(config.out)
    choice, cells = load_choice(run), load_cell_records(run)
    rows = open_reported_rows(config.out, CURVES)
    if not rows.has_rows():
        return
    options = AggregationOptions(**choice, plugins=config.plugins, cells=cells)
    aggregate = aggregate_curves(rows, options)
    grids = trade_offs.build_parameter_grids(aggregate, config.only)
    grids |= trade_offs.build_cost_grids(build_metric_tables(aggregate), config.only)
    for stem, grid in grids.items():
        yield stem, draw_figure([grid], config.double / (2 if grid.n_columns == 1 else 1))
    yield from draw_savings(aggregate, config.only, config.double)
    try:
        yield from draw_extremes(aggregate, config.only, config.double)
    except (ValueError, OSError) as error:
        print(f"warning: The wins and losses are left out. {error}", file=sys.stderr)


def check_choices(name: str, values: list[str], choices: Collection[str]) -> None:
    """Check that a list setting has at least one value, and only valid values."""
    listed_choices = ", ".join(choices)
    if not values:
        raise UsageError(f"{name}: The list is empty. Choose at least one of {listed_choices}.")
    for value in values:
        if value not in choices:
            raise UsageError(f"{name}: {value} is not supported. Choose among {listed_choices}.")


if __name__ == "__main__":
    main()
