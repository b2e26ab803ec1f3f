"""Draw a few images or mosaics by methods, to show what a table's numbers stand for."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...analysis.report import overlays
from ...analysis.report.gallery import Gallery, get_question_key
from ...analysis.report.grid import Grid, Picture
from ...analysis.report.image_reader import GalleryRow, RunImageReader
from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...analysis.statistics.stored_rows import StoredRows
from ...attribution.metrics.mosaic import Mosaic, compose_mosaic, locate_cell
from ...data.rings import ImageRings
from ...errors import UsageError
from ...inference.players import View, compute_rank_scores, decode_heatmap, upsample_heatmap
from ...inference.players.model_input import read_model_input
from ..analysis.columns import GridCell
from ..rows import restore_method_orders
from ..stored_gains import find_gain_map
from .metric_table import MetricTable

FRAME_COLOUR = (1.0, 0.1, 0.1)
CLASS_INDEX = re.compile(r" \(\d+\)$")
MAX_IMAGES = 4
CLIPPED_PERCENTILES = (1, 99)
"""Without clipping, a few extreme pixels of a gradient would leave all others in one colour."""


def draw_images_by_methods(
    stored_rows: StoredRows, table: MetricTable, gallery: Gallery, limit: int
) -> Grid:
    """Draw a few images with the explanation of each method. Unreadable images are left out."""

    def explain(row: GalleryRow | None) -> np.ndarray | None:
        return draw_heatmap(row, reader) if row and (reader := gallery.read_image(row)) else None

    cells, lines = [method.cells for method in table.grid.listed_methods], []
    for rows in select_example_rows(stored_rows, cells, limit):
        first = next(filter(None, rows))
        if reader := gallery.read_image(first):
            lines.append((first, reader.pixels_HWC, [explain(row) for row in rows]))
    return _build_grid("images", table, gallery, lines)


def draw_mosaics_by_methods(
    stored_rows: StoredRows, table: MetricTable, gallery: Gallery, limit: int
) -> Grid:
    """Draw the mosaics of a table's first such column. Unreadable mosaics are left out."""
    columns = [i for i, x in enumerate(table.grid.columns) if x.stored_metric.has_class(Mosaic)]
    cells = [[method.cells[i] for i in columns[:1]] for method in table.grid.listed_methods]
    index_split = cache(lambda reader: ImageRings(reader.data))
    lines = []
    for rows in select_example_rows(stored_rows, cells, limit) if columns else ():
        first = next(filter(None, rows))
        reader = gallery.get_image_reader(first)
        with suppress(OSError, UsageError, ValueError):
            pixels_HWC = _read_mosaic(first, reader, index_split(reader))
            pictures = [_frame(x, _tint(pixels_HWC, x["mosaic_heat"])) if x else None for x in rows]
            lines.append((first, _frame(first, pixels_HWC), pictures))
    return _build_grid("mosaics", table, gallery, lines)


def _build_grid(
    kind: str,
    table: MetricTable,
    gallery: Gallery,
    lines: Sequence[tuple[GalleryRow, np.ndarray, Sequence[np.ndarray | None]]],
) -> Grid:
    """Arrange lines that each have a row of an image, its pixels, and each method's picture."""
    rows = []
    for row, pixels_HWC, pictures in lines:
        classes = gallery.get_image_reader(row).format_row_classes(row)
        target = "\n".join(filter(None, [classes.get("target"), describe_mistake(row, classes)]))
        rows.append(
            [Picture(pixels_HWC, target), *(x if x is None else Picture(x) for x in pictures)]
        )
    return Grid(
        rows,
        title=f"{kind} by methods {table.label}",
        column_titles=["image", *map(table.name_method, table.grid.listed_methods)],
        row_titles=[row["key"] for row, _, _ in lines],
    )


def describe_mistake(row: GalleryRow, classes: Mapping[str, str]) -> str:
    """Say that a classifier's prediction is wrong, with the class that the target does not name."""
    if row["label"] in (None, row["prediction"]) or any(get_question_key(row)):
        return ""
    is_label_explained = row["target"] == row["label"]
    name = CLASS_INDEX.sub("", classes.get("predicted" if is_label_explained else "label", ""))
    return f"wrongly predicted as {name}" if is_label_explained else f"wrong, the label is {name}"


def select_example_rows(
    stored_rows: StoredRows, cells_by_method: Sequence[Sequence[GridCell]], limit: int
) -> list[list[GalleryRow | None]]:
    """Return a successful row of each method, if it has one, for each of a few images.

    The images lie at equal distances in the dataset, so that no result decides which are shown.
    """
    row_ids = [
        [(cell.summary["fingerprint"], cell.summary["objective"]) for cell in cells if cell.n]
        for cells in cells_by_method
    ]
    fingerprints = pa.array({fingerprint for ids in row_ids for fingerprint, _ in ids}, pa.string())
    is_own_N = np.asarray(pc.is_in(stored_rows.rows["fingerprint"], fingerprints))
    image_n = np.unique(stored_rows.image_N[is_own_N & stored_rows.ok_N])
    if not (n_shown := min(limit, MAX_IMAGES, len(image_n))):
        return []
    images = stored_rows.get_image_names(image_n[np.arange(n_shown) * len(image_n) // n_shown])
    rows = {
        (*(row[column] for column in IMAGE_COLUMNS), row["fingerprint"], row["objective"]): row
        for row in restore_method_orders(stored_rows.read_full_rows(images)).to_pylist()
        if row["status"] == "ok"
    }
    lines = [
        [next(filter(None, (rows.get((*image, *i)) for i in ids)), None) for ids in row_ids]
        for image in images
    ]
    return list(filter(any, lines))


def draw_heatmap(row: GalleryRow, reader: RunImageReader) -> np.ndarray:
    """Overlay a row's heatmap, gain map or ranks on the reader's current image, as (H, W, 3)."""
    regions_HW = reader.compute_regions(row)
    if (gain_map_N := find_gain_map(row, reader.build_method)) is not None:
        return overlays.tint_image(reader.pixels_HWC, gain_map_N[regions_HW])
    if row["heat"] is not None:
        return _tint(reader.pixels_HWC, row["heat"])
    rank_HW = compute_rank_scores(row["order"], row["n_players"])[regions_HW]
    return overlays.tint_image(reader.pixels_HWC, _scale_for_display(rank_HW))


def _tint(pixels_HWC: np.ndarray, stored_heatmap: bytes) -> np.ndarray:
    heat_HW = upsample_heatmap(decode_heatmap(stored_heatmap), pixels_HWC.shape[:2]).numpy()
    return overlays.tint_image(pixels_HWC, _scale_for_display(heat_HW))


def _scale_for_display(heat_HW: np.ndarray) -> np.ndarray:
    """Map a heatmap to the range from 0 to 1, without its most extreme values."""
    low, high = np.percentile(heat_HW, CLIPPED_PERCENTILES)
    return ((heat_HW - low) / ((high - low) or 1)).clip(0, 1)


def _read_mosaic(row: GalleryRow, reader: RunImageReader, split: ImageRings) -> np.ndarray:
    reader.read(row["shard"], row["key"])
    images = [
        read_model_input(reader.data.read(split.get_ref(split.find(*name))), reader.transform)
        for name in zip(row["mosaic_shards"], row["mosaic_keys"], strict=True)
    ]
    images.insert(row["mosaic_cell"], reader.view.image_CHW)
    return View(compose_mosaic(images), reader.preprocessing).pixels_HWC / 255


def _frame(row: GalleryRow, mosaic_HWC: np.ndarray) -> np.ndarray:
    cell = locate_cell(row["mosaic_cell"], mosaic_HWC.shape[:2])
    return overlays.frame_region(mosaic_HWC, cell, FRAME_COLOUR)
