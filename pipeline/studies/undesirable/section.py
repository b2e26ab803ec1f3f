"""Build the report's section on undesirable pixels: its tables, its figure and its gallery."""

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from markupsafe import Markup
from torch.nn.functional import adaptive_avg_pool2d

from ...analysis.report import Section, encoding
from ...analysis.report.document import Chart, Document, Output, TableBlock
from ...analysis.report.gallery import Gallery
from ...analysis.report.grid import Grid, Plot, Series
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.report.method_styles import MethodStyles
from ...analysis.report.tables import Table, format_image_count, format_interval
from ...analysis.report.templates import render_grid, render_template
from ...analysis.statistics.groups import count_images
from ...core.components.limits import MASK_CONTROLS
from ...core.storage import RunDir
from ..base.titles import LABEL_HEADINGS, find_varying_labels
from .controls import SAME_AREA_CONTROLS
from .rows import BLUR_THRESHOLD, BLUR_THRESHOLDS
from .statistics import PROBABILITY_BINS, MaskAggregate, MaskGroup

Summary = Mapping[str, Any]
ColumnFormats = dict[str, tuple[str, str]]
"""The column of the summary and its number format, by the heading in the table."""

RESULT_COLUMNS: ColumnFormats = {
    "phi": ("phi", ".1f"),
    "phi, all images": ("phi_printed", ".1f"),
    "phi, median": ("phi_median", ".1f"),
    "phi, ratio of sums": ("phi_ratio", ".1f"),
    "undesirable pixels": ("undesirable", ".4f"),
}
CHANGE_COLUMNS: ColumnFormats = {
    "probability before": ("probability_before", ".3f"),
    "probability after": ("probability_after", ".3f"),
    "target drift": ("target_drift", ".3f"),
    "other classes' drift": ("others_drift", ".3f"),
    "target drift per gain": ("target_drift_per_gain", ".3f"),
    "other classes' drift per gain": ("others_drift_per_gain", ".3f"),
    "top-1 before": ("top1_before", ".2f"),
    "top-1 after": ("top1_after", ".2f"),
    "top-5 before": ("top5_before", ".2f"),
    "top-5 after": ("top5_after", ".2f"),
}
TRIAL_SIMILARITY_COLUMNS: ColumnFormats = {
    "IoU of trials": ("iou", ".2f"),
    "correlation of trials": ("pearson", ".2f"),
}
MAX_DRAWN_CELLS_PER_SIDE = 56
"""The resolution at which the gallery draws a mask. That is enough, because masks are smooth."""


def build_document(aggregate: MaskAggregate) -> Document:
    """Return the short table of the terminal and the files, and the page's tables and chart."""
    all_summaries = [group.summary for group in aggregate.groups]
    groups = [group for group in aggregate.groups if group.summary["n"]]
    summaries = [group.summary for group in groups]
    headings = ["method", "phi", "best control of equal area", "undesirable", "images"]
    short_table = Table(headings, list(map(_format_summary_row, all_summaries)))
    results = _build_results_table(summaries, find_varying_labels(all_summaries))
    document = Document(
        undesirable=TableBlock(short_table, Output.TERMINAL | Output.FILES),
        results=TableBlock(results, Output.PAGE),
        changes=TableBlock(_build_changes_table(summaries), Output.PAGE),
        by_probability=TableBlock(_build_probability_table(summaries), Output.PAGE),
    )
    if groups:
        chart = Chart(
            name="undesirable",
            title="pixels above a blur threshold (1 = fully blurred)",
            quantity="fractions",
            axis="threshold",
            x_G=np.array(BLUR_THRESHOLDS),
            lines={group.name.title: group.fractions for group in groups},
            outputs=Output.PAGE | Output.ANY_TRACKER,
        )
        document[chart.key] = chart
    return document


def build_section(
    run: RunDir,
    aggregate: MaskAggregate,
    document: Document,
    plugins: Sequence[str],
    gallery_size: int,
    linked_images: object = (),
) -> Section:
    """Render the tables and the figure, and prepare the masks for the report's gallery.

    `linked_images` is ignored: images that other sections link to are not added to this gallery.
    """
    all_summaries = [group.summary for group in aggregate.groups]
    gallery = Gallery(run, aggregate.names, plugins)
    html = render_template(
        Path(__file__).with_name("section.html"),
        n_images=count_images(aggregate.rows),
        subset=all_summaries[0]["subset"],
        figure=_draw_figure([group for group in aggregate.groups if group.summary["n"]]),
        document=document,
    )
    return Section(
        html=html,
        models=list(dict.fromkeys(group.name.model for group in aggregate.groups)),
        datasets=list(dict.fromkeys(str(summary["dataset"]) for summary in all_summaries)),
        run=run,
        gallery_entries=gallery.iter_entries(aggregate.rows, _build_gallery_items, gallery_size),
    )


def _format_summary_row(summary: Summary) -> list[str]:
    """Return the texts of one method's row in the summary table, with dashes if all rows failed."""
    image_count = format_image_count(summary, "rows ")
    if not summary["n"]:
        return [summary["title"], "-", "-", "-", image_count]
    best_control_column = max(
        (f"phi_{control}" for control in SAME_AREA_CONTROLS),
        key=lambda column: np.nan_to_num(summary[column], nan=-1e9),
    )
    return [
        summary["title"],
        format_interval(summary, "phi", ".1f"),
        format_interval(summary, best_control_column, ".1f"),
        format_interval(summary, "undesirable", ".4f"),
        image_count,
    ]


def _build_gallery_items(
    rows: list[GalleryRow], image_reader: RunImageReader
) -> Iterable[Mapping[str, Any]]:
    """Yield a caption and a blur map for the first trial of each method on one image.

    Each item is a dictionary for the gallery. Rows of later trials are skipped.
    """
    for row in rows:
        if row["trial"]:
            continue
        method = image_reader.build_method(row)
        mask_c = torch.from_numpy(np.asarray(row["mask"], dtype=np.float32))
        height, width = image_reader.pixels_HWC.shape[:2]
        mask_1cc = mask_c.view(1, method.cells, method.cells)
        blur_1HW = 1 - method.upsample_mask(mask_1cc, (height, width))
        drawn_size = (min(MAX_DRAWN_CELLS_PER_SIDE, height), min(MAX_DRAWN_CELLS_PER_SIDE, width))
        caption = f"probability {row['probability_before']:.3f} to {row['probability_after']:.3f}"
        if row["prediction_after"] != row["prediction"]:
            caption += f", now classified as {image_reader.format_class(row['prediction_after'])}"
        caption += f"; phi {row['phi']:.0f} %; {100 * row['undesirable']:.1f} % of pixels blurred"
        yield {
            "title": row["title"],
            "method": row["method"],
            "objective": "mask",
            "caption": caption,
            "threshold": BLUR_THRESHOLD,
            "blur": encoding.encode_grey_image(
                adaptive_avg_pool2d(blur_1HW, drawn_size)[0].numpy()
            ),
        }


def _draw_figure(groups: list[MaskGroup]) -> Markup:
    """Draw phi for the masks and their controls."""
    styles = MethodStyles().assign_line_styles([group.name for group in groups])
    columns = {"phi": "mask"} | {f"phi_{x}": x.replace("_", "\n") for x in MASK_CONTROLS}
    series = []
    for group, style in zip(groups, styles, strict=True):
        phi = ([group.summary[x + end] for x in columns] for end in ("", "_low", "_high"))
        dots = {"color": style["color"], "marker": style["marker"] or "o", "linestyle": ""}
        series.append(
            Series(group.name.title, range(len(columns)), *phi, kind="points", style=dots)
        )
    names = dict(enumerate(columns.values()))
    plot = Plot("phi: residual probability recovered, %", series, x_names=names, y_linear_limit=100)
    return render_grid(Grid([[plot]]))


def _build_results_table(summaries: Sequence[Summary], label_columns: Sequence[str]) -> Table:
    """Return the table of phi, of the optimisations' outcomes and of their cost."""
    headings = [
        "method",
        *(LABEL_HEADINGS[column] for column in label_columns),
        *RESULT_COLUMNS,
        "better, worse than no mask",
        "converged",
        "images with 1 - p < 0.0001",
        "images with p (1 - p) < 0.001",
        "device seconds",
        "images",
    ]
    rows = [
        [
            summary["title"],
            *(summary[column] for column in label_columns),
            *_format_intervals(summary, RESULT_COLUMNS),
            f"{100 * summary['improved']:.0f} %, {100 * summary['worse']:.0f} %",
            f"{100 * summary['converged']:.0f} %",
            str(summary["saturated"]),
            str(summary["flat"]),
            f"{summary['seconds']:.1f}",
            format_image_count(summary, "rows "),
        ]
        for summary in summaries
    ]
    return Table(headings, rows)


def _build_changes_table(summaries: Sequence[Summary]) -> Table:
    """Return the table of how masks change the outputs and, with several trials, how they agree."""
    headings = ["method", *CHANGE_COLUMNS]
    rows = [
        [summary["title"], *_format_intervals(summary, CHANGE_COLUMNS)] for summary in summaries
    ]
    if any(summary["trials"] > 1 for summary in summaries):
        for heading, (column, number_format) in TRIAL_SIMILARITY_COLUMNS.items():
            headings += [heading, "images"]
            for row, summary in zip(rows, summaries, strict=True):
                row.append(format_interval(summary, column, number_format))
                row.append(str(summary[f"n_{column}"]))
    return Table(headings, rows)


def _build_probability_table(summaries: Sequence[Summary]) -> Table:
    """Return the table of phi for each range of the target's probability before masking."""
    headings = ["method", *(f"{low} to {high} %" for low, high in PROBABILITY_BINS)]
    rows = []
    for summary in summaries:
        row = [summary["title"]]
        for low, high in PROBABILITY_BINS:
            interval = format_interval(summary, f"phi_{low}_{high}", ".1f")
            row.append(f"{interval} (n = {summary[f'n_{low}_{high}']})")
        rows.append(row)
    return Table(headings, rows)


def _format_intervals(summary: Summary, columns: ColumnFormats) -> list[str]:
    """Return each of the columns as text, with its interval."""
    return [
        format_interval(summary, column, number_format)
        for column, number_format in columns.values()
    ]
