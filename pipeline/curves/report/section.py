"""Build the main evaluation's section of the HTML report.

The section has the table of methods by metrics, the curves, the interactions, and the gallery.
"""

import math
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from markupsafe import Markup

from ...analysis.report import Section
from ...analysis.report.content import describe_estimates
from ...analysis.report.gallery import Gallery
from ...analysis.report.glossary import explain_headings
from ...analysis.report.grid import Grid
from ...analysis.report.templates import render_grid, render_template
from ...attribution.methods.base import MethodTraits
from ...core.storage import RunDir
from ...studies.base import AggregationOptions
from ..analysis.aggregate import CurvesAggregate
from ..analysis.best_method import BestMethod
from ..analysis.sufficiency import Sufficiency
from ..analysis.summaries import GroupSummary
from . import edits
from .assumptions import InputPicture, draw_input, state_table
from .details import build_details, describe_added_passes, name_methods
from .differences import list_named_images
from .gallery_scores import collect_scores, describe_columns
from .gallery_tiles import OrderGallery, build_tiles
from .interactions import build_interaction_views, list_example_images
from .mean_curves import MetricCharts, build_metric_charts
from .method_pictures import draw_images_by_methods, draw_mosaics_by_methods
from .metric_table import shows_main_table
from .pair_links import LINKS_LEGEND
from .pairs import PairView, build_pair_views
from .protocol import describe_protocol
from .table_columns import TableColumn, TableColumns
from .tables import (
    build_changes_table,
    build_confidence_table,
    format_published_sources,
    split_by_metric,
)
from .trade_offs import build_cost_grids, build_parameter_grids
from .views import ResultViews

MAX_PICTURED_GRIDS = 4
"""A large sweep shows images by methods and plots only for its first cells."""


def build_section(
    run: RunDir,
    views: ResultViews,
    options: AggregationOptions,
    n_gallery_images: int,
    linked_images: Sequence[tuple[str, ...]] = (),
) -> Section:
    """Render the section and collect the data for its charts and its gallery.

    The gallery shows the first images of the run, the examples of interactions, and the
    `linked_images`, which are the (dataset, shard, key) that other sections link to. Its entries
    are built when they are iterated.
    """
    aggregate = views.aggregate
    stored_rows = aggregate.stored_rows
    n_images = len(stored_rows.first_rows)
    examples = [*list_example_images(aggregate), *list_named_images(aggregate)]
    examples *= bool(n_gallery_images)
    first_images = stored_rows.get_first_images(n_gallery_images)
    images = list(dict.fromkeys([*first_images, *examples, *linked_images]))
    gallery_rows = _drop_repeated_orders(
        stored_rows.read_full_rows(images).drop_columns(["heat", "mosaic_heat", "pixel_steps"]),
        aggregate.repeated_groups,
    )
    columns = TableColumns(aggregate, views.metric_tables.values())

    def name_column(fingerprint: str, objective: str) -> str:
        column = columns.find_group(fingerprint, objective)
        return column.add_setup(column.title)

    gallery = OrderGallery(run, aggregate.names, options.plugins, name_column)
    metric_charts = build_metric_charts(aggregate, columns)
    pair_views = build_pair_views(aggregate, columns, gallery if n_gallery_images else None)
    pictured = list(views.metric_tables.values())[:MAX_PICTURED_GRIDS]
    pictures = {
        kind: [
            (table.label, render_grid(grid))
            for table in pictured
            if (grid := draw(stored_rows, table, gallery, n_gallery_images)).rows
        ]
        for kind, draw in (("images", draw_images_by_methods), ("mosaics", draw_mosaics_by_methods))
    }
    protocols = _build_protocols(views, gallery if n_gallery_images else None)
    scores = collect_scores(aggregate, columns, images) if images else {}
    entries = gallery.iter_entries(gallery_rows, build_tiles, len(images))
    return Section(
        html=_render_html(views, columns, metric_charts, pair_views, pictures, protocols),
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
    facts: list[dict[str, str]]
    picture: InputPicture | None


def _build_protocols(views: ResultViews, gallery: Gallery | None) -> list[_Protocol]:
    """Describe each table. A picture that an earlier table has shown is not repeated."""
    protocols: list[_Protocol] = []
    for number, table in enumerate(views.metric_tables.values()):
        aggregate, grid = views.aggregate, table.grid
        paragraph, _, settings = describe_protocol(aggregate, grid).rpartition("\n")
        picture = None
        if gallery is not None and number < MAX_PICTURED_GRIDS:
            picture = draw_input(aggregate, grid, gallery)
        picture = None if picture in (x.picture for x in protocols) else picture
        facts = state_table(aggregate, grid).list_records()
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
    views: ResultViews,
    columns: TableColumns,
    metric_charts: Sequence[MetricCharts],
    pair_views: Sequence[PairView],
    pictures: Mapping[str, Sequence[tuple[str, Markup]]],
    protocols: Sequence[_Protocol],
) -> Markup:
    """Fill the template section.html."""
    aggregate = views.aggregate
    cells = [(name, cell.summary) for column in columns for name, _, cell in column.rows]
    return render_template(
        Path(__file__).with_name("section.html"),
        views=views,
        heading_terms=explain_headings(column.heading for column in columns),
        shows_main_table=shows_main_table,
        verdicts=list(_place_verdicts(views, columns)),
        accuracies=_format_accuracies(aggregate.groups),
        passes_note=describe_added_passes(aggregate.styles, [summary for _, summary in cells]),
        edits_heading=edits.HEADING,
        edit_lines=edits.describe_edits(aggregate.edits, views.metric_tables.values()),
        metric_charts=metric_charts,
        estimates_note=describe_estimates([x for metric in metric_charts for x in metric.curves]),
        pictures=pictures,
        parameter_plots=_render_plots(build_parameter_grids(aggregate)),
        cost_plots=_render_plots(build_cost_grids(views.metric_tables)),
        has_searches=any(MethodTraits(x.method).searches for x in aggregate.settings.values()),
        protocols=protocols,
        has_gallery=bool(pictures["images"]),
        interactions=list(build_interaction_views(aggregate, views.findings)),
        pair_views=pair_views,
        links_legend=LINKS_LEGEND,
        sufficiency=_name_sufficiency(aggregate.sufficiency, columns),
        details=build_details(aggregate, columns),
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


def _place_verdicts(
    views: ResultViews, columns: TableColumns
) -> Iterator[tuple[TableColumn, str, BestMethod]]:
    """Yield each stated verdict with its column, and the words with which its sentence begins."""
    verdicts = {verdict.labels: verdict for verdict in views.stated_verdicts}
    for column in columns:
        if verdict := verdicts.get(column.content.labels):
            objective = column.content.objective
            n_alike = sum(x.objective == objective for x in column.table.grid.columns)
            is_plain = objective and n_alike == 1
            opening = f"For {objective}" if is_plain else f'In the column "{column.title}"'
            yield column, opening, name_methods(verdict, column)


def _name_sufficiency(results: Sequence[Sufficiency], columns: TableColumns) -> list[Sufficiency]:
    """Give the methods the names of their rows, and several results the titles of their columns."""
    named = []
    for result in results:
        column = columns.find_group(result.best.fingerprints[0], "insertion")
        methods = {x.title: replace(x, name=column.name_method(x.title)) for x in result.methods}
        label = column.add_setup(column.title) if len(results) > 1 or column.setup else ""
        best = methods[result.best.title]
        named.append(replace(result, group_label=label, methods=[*methods.values()], best=best))
    return named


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
