"""Draw the orders of a run's first images as thumbnails, for a tracker's table of examples."""

from collections.abc import Hashable, Iterator, Mapping, Sequence

import numpy as np
from PIL import Image

from ...analysis.report import GroupName, overlays
from ...analysis.report.gallery import Gallery
from ...analysis.report.image_reader import GalleryRow
from ...analysis.statistics.groups import IMAGE_COLUMNS
from ...analysis.statistics.stored_rows import StoredRows
from ..rows import hide_sampled_curves, restore_method_orders
from ..stored_gains import find_gaining_players
from .gallery_tiles import compute_pick_heatmap

TRACKED_COLUMNS = (
    "key",
    "objective",
    "prediction",
    "target",
    "label",
    "auc_probability",
    "flip",
    "value",
)
"""The columns that are copied unchanged into a tracker's table of examples."""
THUMBNAIL_PIXELS = 160
MAX_LISTED_PLAYERS = 12


def build_tracker_samples(
    stored_rows: StoredRows, names: Mapping[str, GroupName], plugins: Sequence[str], limit: int
) -> Iterator[dict[str, np.ndarray | str | float | None]]:
    """Yield a thumbnail, the order and the results for each row of the first `limit` images.

    Only the fingerprints in `names` are included. An image that cannot be read is skipped, because
    the report gives the cause. Rows share equal thumbnails, which a tracker then uploads once.
    """
    gallery = Gallery(stored_rows.run, names, plugins)
    thumbnails: dict[Hashable, np.ndarray] = {}
    for row in _read_first_image_rows(stored_rows, limit):
        order = row["order"]
        if not (row["fingerprint"] in names and order and (reader := gallery.read_image(row))):
            continue
        if (heat_N := find_gaining_players(row, reader.build_method)) is None:
            heat_N = compute_pick_heatmap(order, None, row["n_players"])
        image = (reader, *(row[column] for column in IMAGE_COLUMNS))
        drawing = (image, row["order_fingerprint"] or row["fingerprint"], heat_N.tobytes())
        if image not in thumbnails:
            thumbnails[image] = _make_thumbnail(reader.pixels_HWC)
        if drawing not in thumbnails:
            thumbnails[drawing] = _highlight(thumbnails[image], heat_N[reader.compute_regions(row)])
        ellipsis = ", ..." if len(order) > MAX_LISTED_PLAYERS else ""
        yield {
            "photograph": thumbnails[image],
            "order drawn": thumbnails[drawing],
            "method": names[row["fingerprint"]].title,
            **{column: row[column] for column in TRACKED_COLUMNS},
            "order": ", ".join(map(str, order[:MAX_LISTED_PLAYERS])) + ellipsis,
        }


def _read_first_image_rows(stored_rows: StoredRows, limit: int) -> list[GalleryRow]:
    """Read the successful rows of the first `limit` images, in the order of their names."""
    row_n = np.flatnonzero(stored_rows.ok_N)
    position_n = (np.diff(stored_rows.image_N[row_n], prepend=-1) != 0).cumsum()
    other_columns = ("status", "fingerprint", "method", "regions", "stride")
    other_columns += ("order", "method_order")
    other_columns += ("order_fingerprint", "n_players", "scores", "own_value", "interaction")
    columns = list(dict.fromkeys((*IMAGE_COLUMNS, *TRACKED_COLUMNS, *other_columns)))
    rows = hide_sampled_curves(stored_rows.read_columns(columns, row_n[position_n <= limit]))
    rows = restore_method_orders(rows)
    sort_columns = (*IMAGE_COLUMNS, "method", "objective")
    return sorted(rows.to_pylist(), key=lambda row: [str(row[column]) for column in sort_columns])


def _highlight(thumbnail_hwC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    """Darken a thumbnail where a heatmap from 0 to 1 is low."""
    height, width, _ = thumbnail_hwC.shape
    heat = Image.fromarray(heat_HW.astype(np.float32)).resize(
        (width, height), Image.Resampling.NEAREST
    )
    picture_hwC = overlays.highlight_image(thumbnail_hwC / np.float32(255), np.asarray(heat))
    return (255 * picture_hwC).clip(0, 255).astype(np.uint8)


def _make_thumbnail(pixels_HWC: np.ndarray) -> np.ndarray:
    """Convert pixels from 0 to 1 to a uint8 image with at most `THUMBNAIL_PIXELS` per side."""
    image = Image.fromarray((pixels_HWC * 255).clip(0, 255).astype(np.uint8))
    image.thumbnail((THUMBNAIL_PIXELS, THUMBNAIL_PIXELS))
    return np.asarray(image)
