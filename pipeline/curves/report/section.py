"""Build the main evaluation's section of the HTML report.

The section has the table of methods by metrics, the curves, the interactions, and the gallery.
"""

import math
from collections import defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from markupsafe import Markup

from ...analysis.report import Section
from ...analysis.report.content import ScoreColumn, describe_estimates
from ...analysis.report.document import Document
from ...analysis.report.gallery import Gallery
from ...analysis.report.glossary import explain_headings
from ...analysis.report.grid import Grid
from ...analysis.report.templates import render_grid, render_template
from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...attribution.methods.base import MethodTraits
from ..analysis.aggregate import CurvesAggregate
from ..analysis.summaries import GroupSummary
from .assumptions import InputPicture, draw_input
from .best_method import find_best_methods
from .details import build_details, describe_added_passes
from .differences import list_named_images
from .gallery_tiles import OrderGallery, build_tiles
from .interactions import build_interaction_views, list_example_images, name_findings
from .mean_curves import MetricCharts, build_metric_charts
from .method_pictures import draw_images_by_methods, draw_mosaics_by_methods
from .metric_table import shows_main_table
from .pair_links import LINKS_LEGEND
from .pairs import PairView, build_pair_views
from .paper_tables import PaperTableBlock
from .steps import explain_sufficiency, state_sufficiency
from .table_columns import TableColumns
from .tables import (
    build_changes_table,
    build_confidence_table,
    format_published_sources,
    split_by_metric,
)
from .trade_offs import build_cost_grids, build_parameter_grids

MAX_PICTURED_GRIDS = 4
"""A large sweep shows images by methods and plots only for its first cells."""
ImageScores = dict[tuple[str, ...], list[tuple[str, str, float]]]
"""The `scores` of each gallery entry, by its dataset, shard and key."""


def build_section(
    aggregate: CurvesAggregate,
    columns: TableColumns,
    document: Document,
    n_gallery_images: int,
    linked_images: Sequence[tuple[str, ...]] = (),
) -> Section:
    """Render the section and collect the data for its charts and its gallery.

    The gallery shows the first images of the run, the examples of interactions, and the
    `linked_images`, which are the (dataset, shard, key) that other sections link to. Its entries
    are built when they are iterated.
    """
    stored_rows, run = aggregate.stored_rows, aggregate.stored_rows.run
    n_images = len(stored_rows.first_rows)
    examples = [*list_example_images(aggregate), *list_named_images(columns)]
    examples *= bool(n_gallery_images)
    first_images = stored_rows.get_first_images(n_gallery_images)
    images = list(dict.fromkeys([*first_images, *examples, *linked_images]))
    gallery_rows = _drop_repeated_orders(
        stored_rows.read_full_rows(images).drop_columns(["heat", "mosaic_heat", "pixel_steps"]),
        aggregate.repeated_groups,
    )

    def name_column(fingerprint: str, objective: str) -> str:
        column = columns.find_group(fingerprint, objective)
        return column.add_setup(column.title)

    gallery = OrderGallery(run, aggregate.names, aggregate.options.plugins, name_column)
    metric_charts = build_metric_charts(aggregate, columns)
    pair_views = build_pair_views(aggregate, columns, gallery if n_gallery_images else None)
    pictured = list(columns.tables.values())[:MAX_PICTURED_GRIDS]
    pictures = {
        kind: [
            (table.label, render_grid(grid))
            for table in pictured
            if (grid := draw(stored_rows, table, gallery, n_gallery_images)).rows
        ]
        for kind, draw in (("images", draw_images_by_methods), ("mosaics", draw_mosaics_by_methods))
    }
    protocols = _build_protocols(
        aggregate, columns, document, gallery if n_gallery_images else None
    )
    scores = collect_scores(aggregate, columns, images) if images else {}
    entries = gallery.iter_entries(gallery_rows, build_tiles, len(images))
    return Section(
        html=_render_html(
            aggregate, columns, document, metric_charts, pair_views, pictures, protocols
        ),
        models=list(dict.fromkeys(group.name.model for group in aggregate.groups)),
        datasets=list(dict.fromkeys(str(group.summary["dataset"]) for group in aggregate.groups)),
        run=run,
        failed_rows=aggregate.failures.rows,
        charts=[chart for metric in metric_charts for chart in metric.charts],
        methods=_describe_method_styles(aggregate, columns),
        score_columns=describe_columns(aggregate, columns),
        n_images=n_images,
        n_mistakes=len(np.unique(stored_rows.image_N[stored_rows.correct_N == 0])),
        gallery_entries=(
            replace(x, scores=scores.get((x.dataset, x.shard, x.key), ())) for x in entries
        ),
    )


class _Protocol(NamedTuple):
    """What the report says about one table's measurement. `facts` are a statement's records."""

    label: str
    paragraph: str
    settings: str
    facts: Sequence[Mapping[str, str]]
    picture: InputPicture | None


def _build_protocols(
    aggregate: CurvesAggregate, columns: TableColumns, document: Document, gallery: Gallery | None
) -> list[_Protocol]:
    """Describe each table. A picture that an earlier table has shown is not repeated."""
    protocols: list[_Protocol] = []
    for number, (stem, table) in enumerate(columns.tables.items()):
        paragraph, _, settings = document.texts[f"{stem}/protocol"].rpartition("\n")
        picture = None
        if gallery is not None and number < MAX_PICTURED_GRIDS:
            picture = draw_input(aggregate, table.grid, gallery)
        picture = None if picture in (x.picture for x in protocols) else picture
        facts = document.get_records(f"{stem}/facts")
        protocols.append(_Protocol(table.label, paragraph, settings, facts, picture))
    return protocols


def _drop_repeated_orders(rows: pa.Table, repeated: Container[tuple[str, str]]) -> pa.Table:
    """Drop the successful rows without a curve whose order or value another row shows."""
    columns = ("dataset", "shard", "key", "order_fingerprint", "objective")
    orders = list(zip(*(rows[column].to_pylist() for column in columns), strict=True))
    has_curve_R = np.asarray(rows["fraction"].is_valid())
    is_identified_R = np.asarray(rows["order_fingerprint"].is_valid())  # Old rows lack it.
    with_curve = set(compress(orders, has_curve_R & is_identified_R))
    is_new_R = np.array([order not in with_curve for order in orders], bool)
    groups = zip(rows["fingerprint"].to_pylist(), rows["objective"].to_pylist(), strict=True)
    is_new_R &= np.array([group not in repeated for group in groups], bool)
    return rows.filter(has_curve_R | is_new_R | np.asarray(rows["error"].is_valid()))


def _render_html(
    aggregate: CurvesAggregate,
    columns: TableColumns,
    document: Document,
    metric_charts: Sequence[MetricCharts],
    pair_views: Sequence[PairView],
    pictures: Mapping[str, Sequence[tuple[str, Markup]]],
    protocols: Sequence[_Protocol],
) -> Markup:
    """Fill the template section.html."""
    best_methods = find_best_methods(aggregate, columns)
    cells = [(name, cell.summary) for column in columns for name, _, cell in column.rows]
    return render_template(
        Path(__file__).with_name("section.html"),
        document=document,
        tables=columns.tables,
        paper_stems=[x for x, block in document.items() if isinstance(block, PaperTableBlock)],
        heading_terms=explain_headings(column.heading for column in columns),
        shows_main_table=shows_main_table,
        verdicts=[best for best in best_methods if best.is_stated],
        accuracies=_format_accuracies(aggregate.groups),
        passes_note=describe_added_passes(aggregate.styles, [summary for _, summary in cells]),
        metric_charts=metric_charts,
        estimates_note=describe_estimates([x for metric in metric_charts for x in metric.curves]),
        pictures=pictures,
        parameter_plots=_render_plots(build_parameter_grids(aggregate)),
        cost_plots=_render_plots(build_cost_grids(columns.tables)),
        has_searches=any(MethodTraits(x.method).searches for x in aggregate.settings.values()),
        protocols=protocols,
        has_gallery=bool(pictures["images"]),
        interactions=list(build_interaction_views(aggregate, name_findings(aggregate, columns))),
        pair_views=pair_views,
        links_legend=LINKS_LEGEND,
        sufficiency=[
            (x, state_sufficiency(x), explain_sufficiency(x, columns))
            for x in aggregate.sufficiency
        ],
        details=build_details(columns, best_methods),
        confidence_percent=100 * aggregate.confidence,
        confidence_tables=split_by_metric(aggregate, columns, build_confidence_table),
        changes_tables=split_by_metric(aggregate, columns, build_changes_table),
        published_sources=format_published_sources([x | {"title": name} for name, x in cells]),
    )


def _render_plots(grids: Mapping[str, Grid]) -> list[tuple[str, Markup]]:
    """Draw the first grids, and return each after its title."""
    shown = list(grids.values())[:MAX_PICTURED_GRIDS]
    if len(grids) > len(shown):
        note = f"The command pixel-quorum figures draws all {len(grids)} such plots."
        shown[-1] = replace(shown[-1], caption=f"{shown[-1].caption} {note}")
    return [(grid.title, render_grid(grid)) for grid in shown]


def _describe_method_styles(
    aggregate: CurvesAggregate, columns: TableColumns
) -> dict[str, dict[str, str]]:
    """Return the name, the colour and the cell of each group and each pool of seeds, by title.

    The gallery's filter offers a method once for each table, under a metric with whole curves if
    it has any.
    """
    styles = {}
    for group in (*aggregate.groups, *aggregate.pooled_groups):
        column = columns.find_group(group.summary["fingerprint"])
        name = column.name_method(group.name.title)
        colour = aggregate.styles.colours[group.name.method]
        styles[group.name.title] = {"name": name, "colour": colour, "cell": column.setup}
    titles_by_choice: dict[str, str] = {}
    positions = {column: position for position, column in enumerate(columns)}

    def rank(group: GroupSummary) -> tuple[bool, bool, int]:
        column = columns.find(group.summary)
        return math.isnan(group.summary["flip"]), not column.content.objective, positions[column]

    for group in sorted(aggregate.groups, key=rank):
        choice = columns.find(group.summary).add_setup(styles[group.name.title]["name"])
        if titles_by_choice.setdefault(choice, group.name.title) == group.name.title:
            styles[group.name.title]["choice"] = choice
    return styles


def _format_accuracies(groups: Sequence[GroupSummary]) -> list[str]:
    """Return the top-1 accuracy of each model on each labelled dataset, as a percentage.

    The model and the dataset are named only if there are several such pairs. If several groups
    share a pair, the first accuracy is used.
    """
    needs_suffix = len({(group.name.model, group.summary["dataset"]) for group in groups}) > 1
    accuracy_by_suffix: dict[str, float] = {}
    for group in groups:
        if not math.isnan(group.summary["accuracy"]):
            suffix = f" for {group.name.model} on {group.summary['dataset']}" * needs_suffix
            accuracy_by_suffix.setdefault(suffix, group.summary["accuracy"])
    return [f"{100 * accuracy:.1f}%{suffix}" for suffix, accuracy in accuracy_by_suffix.items()]


def describe_columns(aggregate: CurvesAggregate, columns: TableColumns) -> list[ScoreColumn]:
    """Describe the columns of all main tables. Pooled seeds stand by their first seed."""
    return [
        ScoreColumn(
            name=column.add_setup(column.title),
            title=column.title,
            cell=column.setup,
            objective=column.content.objective or "",
            sign=int(column.content.sign),
            is_estimate=column.content.is_estimate,
            methods=[
                aggregate.names[cell.summary["fingerprint"]].title
                for _, _, cell in sorted(column.rows, key=lambda row: row[1].is_control)
            ],
        )
        for column in columns
    ]


def collect_scores(
    aggregate: CurvesAggregate, columns: TableColumns, images: Sequence[tuple[str, ...]]
) -> ImageScores:
    """Return the value of each method in each column for some images."""
    stored_rows, value_N = aggregate.stored_rows, aggregate.scores.compared_value_N
    numbers = stored_rows.image_N[stored_rows.first_rows]
    wanted = set(images)
    names = zip(stored_rows.get_image_names(numbers), numbers.tolist(), strict=True)
    is_wanted_N = np.isin(stored_rows.image_N, [number for x, number in names if x in wanted])
    row_n = np.flatnonzero(is_wanted_N & stored_rows.ok_N & np.isfinite(value_N))
    rows = stored_rows.rows.select([*IMAGE_COLUMNS, "fingerprint", "objective"]).take(row_n)
    scores: ImageScores = defaultdict(list)
    for row, value in zip(rows.to_pylist(), value_N[row_n].tolist(), strict=True):
        if (row["fingerprint"], row["objective"]) not in aggregate.repeated_groups:
            column = columns.find_group(row["fingerprint"], row["objective"])
            title = aggregate.names[row["fingerprint"]].title
            score = (title, column.add_setup(column.title), float(f"{value:.6g}"))
            scores[tuple(row[name] for name in IMAGE_COLUMNS)].append(score)
    return scores
