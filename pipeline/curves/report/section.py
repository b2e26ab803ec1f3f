"""Build the main evaluation's section of the HTML report.

The section has the table of methods by metrics, the curves, the interactions, and the gallery.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import compress
from pathlib import Path
from typing import NamedTuple

import numpy as np
import pyarrow as pa
from markupsafe import Markup

from ...analysis.report import MeanCurve, Section
from ...analysis.report.content import describe_estimates
from ...analysis.report.gallery import Gallery
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table
from ...analysis.report.templates import render_template
from ...attribution.metrics.direction import is_most_important_first
from ...core.storage import RunDir
from ...inference.game import OBJECTIVES
from ...studies.base import AggregationOptions
from ..analysis import edits
from ..analysis.aggregate import CurvesAggregate
from ..analysis.summaries import GroupSummary, Summary
from .assumptions import InputPicture, draw_input, state_table
from .gallery_tiles import OrderGallery, build_tiles
from .interactions import build_interaction_views, list_example_images
from .method_pictures import PictureLine, draw_images_by_methods
from .mosaic_pictures import draw_mosaics_by_methods
from .pair_links import LINKS_LEGEND
from .pairs import PairView, build_pair_views
from .protocol import describe_protocol
from .tables import (
    build_auc_table,
    build_changes_table,
    build_confidence_table,
    build_two_phase_table,
    format_constant_labels,
    format_published_sources,
    list_marked_curves,
    list_marked_measures,
)
from .views import ResultViews

AUC_HEADINGS = {"auc_probability": "AUC probability", "auc_top1": "AUC top-1"}
MAX_PICTURED_GRIDS = 4
"""A large sweep shows images by methods only for its first cells."""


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
    examples = list_example_images(aggregate) if n_gallery_images else []
    first_images = stored_rows.get_first_images(n_gallery_images)
    images = list(dict.fromkeys([*first_images, *examples, *linked_images]))
    gallery_rows = _drop_repeated_orders(
        stored_rows.read_full_rows(images).drop_columns(["heat", "mosaic_heat"])
    )
    gallery = OrderGallery(run, aggregate.names, options.plugins)
    pair_views = build_pair_views(aggregate, gallery if n_gallery_images else None)
    pictures = {
        kind: [
            draw(stored_rows, grid, gallery, n_gallery_images * (number < MAX_PICTURED_GRIDS))
            for number, grid in enumerate(aggregate.metric_grids)
        ]
        for kind, draw in {
            "images": draw_images_by_methods,
            "mosaics": draw_mosaics_by_methods,
        }.items()
    }
    protocols = _build_protocols(aggregate, gallery if n_gallery_images else None)
    return Section(
        html=_render_html(views, options, n_images, gallery, pair_views, pictures, protocols),
        models=list(dict.fromkeys(group.name.model for group in aggregate.groups)),
        datasets=list(dict.fromkeys(str(group.summary["dataset"]) for group in aggregate.groups)),
        run=run,
        failed_rows=aggregate.failures.rows,
        curves=[_name_metric(curve, aggregate.styles) for curve in collect_mean_curves(aggregate)],
        methods=_describe_method_styles(aggregate),
        n_images=n_images,
        n_mistakes=len(np.unique(stored_rows.image_N[stored_rows.correct_N == 0])),
        gallery_entries=gallery.iter_entries(gallery_rows, build_tiles, len(images)),
    )


class _Protocol(NamedTuple):
    """What the report says about one table's measurement. `facts` are a statement's records."""

    label: str
    paragraph: str
    settings: str
    facts: list[dict[str, str]]
    picture: InputPicture | None


def _build_protocols(aggregate: CurvesAggregate, gallery: Gallery | None) -> list[_Protocol]:
    """Describe each table. A picture that an earlier table has shown is not repeated."""
    protocols: list[_Protocol] = []
    for number, grid in enumerate(aggregate.metric_grids):
        paragraph, _, settings = describe_protocol(aggregate, grid).rpartition("\n")
        picture = None
        if gallery is not None and number < MAX_PICTURED_GRIDS:
            picture = draw_input(aggregate, grid, gallery)
        picture = None if picture in (x.picture for x in protocols) else picture
        facts = state_table(aggregate, grid).list_records()
        protocols.append(_Protocol(grid.label, paragraph, settings, facts, picture))
    return protocols


def _name_metric(curve: MeanCurve, styles: MethodStyles) -> MeanCurve:
    labels = {name: styles.name_metrics(text) for name, text in curve.labels.items()}
    return replace(curve, labels=labels)


def _drop_repeated_orders(rows: pa.Table) -> pa.Table:
    """Drop the successful rows without a curve whose order another row shows with a curve."""
    columns = ("dataset", "shard", "key", "order_fingerprint", "objective")
    orders = list(zip(*(rows[column].to_pylist() for column in columns), strict=True))
    has_curve_R = np.asarray(rows["fraction"].is_valid())
    is_identified_R = np.asarray(rows["order_fingerprint"].is_valid())  # Old rows lack it.
    with_curve = set(compress(orders, has_curve_R & is_identified_R))
    is_new_R = np.array([order not in with_curve for order in orders], bool)
    return rows.filter(has_curve_R | is_new_R | np.asarray(rows["error"].is_valid()))


def collect_mean_curves(aggregate: CurvesAggregate) -> list[MeanCurve]:
    """Return the mean curve for each group, subset and quantity, with insertion first.

    The seeds of a pool are replaced by their mean.
    """
    pooled_fingerprints = aggregate.pooled_fingerprints
    groups = [
        group
        for group in aggregate.groups
        if group.summary["fingerprint"] not in pooled_fingerprints
    ]
    groups += aggregate.pooled_groups
    curves = [curve for group in groups for curve in _iter_group_curves(group)]
    return [curve for objective in OBJECTIVES for curve in curves if curve.objective == objective]


def _iter_group_curves(group: GroupSummary) -> Iterator[MeanCurve]:
    """Yield a group's mean curves, except those with undefined values.

    A single subset is left out, because it would only repeat the curves of the whole group.
    """
    for curve in group.iter_mean_curves():
        is_repeated = len(group.subsets) < 2 and curve.subset != group.summary["subset"]
        if not (is_repeated or np.isnan(curve.band.mean_G).any()):
            yield curve


def _render_html(
    views: ResultViews,
    options: AggregationOptions,
    n_images: int,
    gallery: Gallery,
    pair_views: Sequence[PairView],
    picture_lines: Mapping[str, Sequence[Sequence[PictureLine]]],
    protocols: Sequence["_Protocol"],
) -> Markup:
    """Fill the template section.html."""
    aggregate, without_curve = views.aggregate, views.aggregate.curveless_fingerprints
    cells = sorted(
        aggregate.table_cells.values(), key=lambda x: _get_sort_key(aggregate, x.summary)
    )
    cells = [cell for cell in cells if cell.summary["fingerprint"] not in without_curve] or cells
    summaries = [cell.summary for cell in cells]
    auc_table, curves = build_auc_table(summaries), collect_mean_curves(aggregate)
    return render_template(
        Path(__file__).with_name("section.html"),
        views=views,
        n_images=n_images,
        subset=options.subset,
        accuracies=_format_accuracies(aggregate.groups),
        constant_labels=format_constant_labels(summaries),
        sufficiency=aggregate.sufficiency,
        name_metrics=aggregate.styles.name_metrics,
        format_title=aggregate.styles.format_title,
        verdicts=[
            verdict.rename(aggregate.styles.format_title)
            for verdict in aggregate.verdicts
            if not verdict.conflict
        ],
        has_curves=bool(curves),
        estimates_note=describe_estimates(curves),
        curves_note=list_marked_curves(aggregate),
        picture_lines=picture_lines,
        protocols=protocols,
        edits_heading=edits.HEADING,
        edit_lines=edits.describe_edits(aggregate.edits),
        interactions=build_interaction_views(aggregate, gallery),
        pair_views=pair_views,
        links_legend=LINKS_LEGEND,
        confidence_percent=100 * options.confidence,
        least_first_titles=_list_least_first_titles(aggregate, summaries),
        auc_table=replace(auc_table, note=list_marked_measures(aggregate, summaries)),
        row_marks=[cell.mark or "" for cell in cells],
        marked_heading=_get_compared_heading(auc_table, options.quantity),
        confidence_table=build_confidence_table(aggregate),
        changes_table=build_changes_table(aggregate),
        two_phase_table=build_two_phase_table(aggregate),
        published_sources=format_published_sources(summaries),
    )


def _get_sort_key(aggregate: CurvesAggregate, summary: Summary) -> tuple[bool, str, bool, float]:
    """Return the key that sorts a summary into the AUC table.

    Insertion comes first. Within a measure, groups go from best to worst, and failed groups are
    last.
    """
    objective = summary["objective"]
    signed_value = aggregate.get_sign(summary) * summary["value"]
    has_failed = math.isnan(signed_value)
    return objective != "insertion", summary["measure"], has_failed, -signed_value


def _get_compared_heading(auc_table: Table, quantity: str) -> str:
    """Return the heading of the column in which the best method is bold, or an empty string."""
    if quantity != "value":
        return AUC_HEADINGS.get(quantity, "")
    return "value" if "value" in auc_table.heads else AUC_HEADINGS["auc_probability"]


def _describe_method_styles(aggregate: CurvesAggregate) -> dict[str, dict[str, str]]:
    """Return the display name and the colour of each group and each pool of seeds, by title."""
    styles = aggregate.styles
    names = [group.name for group in (*aggregate.groups, *aggregate.pooled_groups)]
    return {
        name.title: {"name": styles.format_title(name.title), "colour": styles.colours[name.method]}
        for name in names
    }


def _list_least_first_titles(aggregate: CurvesAggregate, summaries: Sequence[Summary]) -> list[str]:
    """Return the titles of the groups whose curves take the least important players first."""
    titles = []
    for summary in summaries:
        directions = aggregate.settings[summary["fingerprint"]].metric.directions
        if not is_most_important_first(summary["measure"], summary["objective"], directions):
            titles.append(f"{summary['title']} ({summary['objective']})")
    return list(dict.fromkeys(titles))


def _format_accuracies(groups: Sequence[GroupSummary]) -> list[str]:
    """Return the top-1 accuracy of each model on each labelled dataset, as a percentage.

    The model and the dataset are named only if there are several such pairs. If several groups
    share a pair, the first accuracy is used.
    """
    needs_prefix = len({(group.name.model, group.summary["dataset"]) for group in groups}) > 1
    accuracy_by_prefix: dict[str, float] = {}
    for group in groups:
        if not math.isnan(group.summary["accuracy"]):
            prefix = f"{group.name.model} on {group.summary['dataset']}: " if needs_prefix else ""
            accuracy_by_prefix.setdefault(prefix, group.summary["accuracy"])
    return [f"{prefix}{100 * accuracy:.1f}%" for prefix, accuracy in accuracy_by_prefix.items()]
