"""Orders over their photographs: a figure of one image with its curves, examples for trackers."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from textwrap import wrap
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from matplotlib.figure import Figure
from PIL import Image

from pipeline.errors import UsageError
from pipeline.evaluation.report.gallery_tiles import compute_row_heatmap, format_caption, sort_rows
from pipeline.report import GalleryEntry, GroupName, figures
from pipeline.report.gallery import Gallery, GalleryRow, RunImageReader
from pipeline.storage import RunDir

COLUMNS = 4
SIDE = 2.4
"""Inches of a picture."""
LETTERS = 42
"""In a line above it."""
PLACE = ("dataset", "shard", "key")
SAID = ("key", "objective", "prediction", "target", "label")
JUDGED = ("auc_probability", "flip", "value")
THUMBNAIL = 160
"""Of a thumbnail, pixels at most."""
PICKS = 12
"""Players of an order that are named."""


def build_panels(
    records: Sequence[GalleryRow], photographs: RunImageReader
) -> Iterable[Mapping[str, Any]]:
    """The photograph, then each order over it."""
    said = ", ".join(
        f"{word} {name}" for word, name in photographs.format_row_classes(records[0]).items()
    )
    yield {"title": records[0]["key"], "caption": said, "picture_HWC": photographs.pixels_HWC}
    for row in sort_rows(records):
        heat_HW = compute_row_heatmap(row)[photographs.compute_regions(row)]
        yield {
            "title": f"{row['title']}, {row['objective']}",
            "caption": format_caption(row),
            "picture_HWC": figures.highlight_image(photographs.pixels_HWC, heat_HW),
            "row": row,
        }


def draw_image_figure(exhibit: GalleryEntry) -> Figure:
    """All views of an image, and the curves that it has."""
    items = [item for view in exhibit.views for item in view.items]
    rows = [item["row"] for item in items if "row" in item and item["row"]["probability"]]
    objectives = list(dict.fromkeys(row["objective"] for row in rows))
    lines = -(-len(items) // COLUMNS)
    height = (SIDE + 0.7) * lines + (2.6 if objectives else 0)
    whole = Figure(figsize=(COLUMNS * SIDE, height), layout="constrained")
    top: Any = whole
    below: Any = None
    if objectives:
        parts: Any = whole.subfigures(2, 1, height_ratios=[height - 2.6, 2.6])
        top, below = parts
    panels = top.subplots(lines, COLUMNS, squeeze=False).flat
    for panel in panels[len(items) :]:
        panel.axis("off")
    for panel, item in zip(panels, items, strict=False):
        panel.imshow(item["picture_HWC"])
        words = [line for name in ("title", "caption") for line in wrap(item[name], LETTERS)]
        panel.set_title("\n".join(words), fontsize=7, loc="left")
        panel.axis("off")
    if below is not None:
        _curves(below, rows, objectives)
    return whole


def _curves(below: Any, rows: Sequence[GalleryRow], objectives: Sequence[str]) -> None:
    titles = list(dict.fromkeys(row["title"] for row in rows))
    looks = figures.assign_line_styles(
        [GroupName(method=title, variant="", model="") for title in titles]
    )
    by_title = dict(zip(titles, looks, strict=True))
    panels = below.subplots(1, len(objectives), squeeze=False, sharey=True)[0]
    for panel, objective in zip(panels, objectives, strict=True):
        for row in rows:
            if row["objective"] == objective:
                look = by_title[row["title"]]
                panel.plot(row["fraction"], row["probability"], label=row["title"], **look)
        panel.set(title=objective, xlim=(0, 1), ylim=(-0.02, 1.02), xlabel="fraction of pixels")
        panel.grid(alpha=0.25)
        panel.legend(fontsize=7, frameon=False, loc="center left", bbox_to_anchor=(1, 0.5))
    panels[0].set_ylabel("probability of the target")


def build_tracker_samples(
    run: RunDir, names: Mapping[str, GroupName], plugins: Sequence[str], limit: int
) -> Iterator[dict[str, Any]]:
    """Rows of the first images: photograph, order (bright first, as text too), areas.

    An image that cannot be shown is left out: the report says why.
    """
    gallery = Gallery(run, names, plugins)
    for row in _rows(run, limit):
        address = row["fingerprint"]
        if address not in names or not row["order"]:
            continue
        photographs = gallery.get_image_reader(row)
        try:
            photographs.read(row["shard"], row["key"])
            pixels_HWC = photographs.pixels_HWC
            drawn_HWC = _drawn(pixels_HWC, photographs.compute_regions(row), row["order"])
        except UsageError:
            raise
        except (ValueError, OSError):
            continue
        more = ", ..." if len(row["order"]) > PICKS else ""
        yield {
            "photograph": _thumbnail(pixels_HWC),
            "order drawn": _thumbnail(drawn_HWC),
            "method": names[address].title,
            **{name: row[name] for name in (*SAID, *JUDGED)},
            "order": ", ".join(map(str, row["order"][:PICKS])) + more,
        }


def _rows(run: RunDir, limit: int) -> list[dict[str, Any]]:
    """Good rows of the first `limit` images of the first part, from all parts; by image."""
    (first,) = run.map_part_tables((*PLACE, "status"), lambda _, table: table, run.list_parts()[:1])
    places = {
        tuple(row.values())
        for row in first.filter(pc.equal(first["status"], "ok")).select(PLACE).to_pylist()
    }
    wanted = set(sorted(places)[:limit])
    keys = pa.array([key for *_, key in wanted], pa.string())

    def mine(_: str, rows: pa.Table) -> list[dict[str, Any]]:
        good = pc.and_(pc.equal(rows["status"], "ok"), pc.is_in(rows["key"], value_set=keys))
        return [
            row for row in rows.filter(good).to_pylist() if tuple(map(row.get, PLACE)) in wanted
        ]

    columns = (*PLACE, "status", "fingerprint", "method", *SAID[1:], *JUDGED, "order", "regions")
    rows = [row for part in run.map_part_tables(columns, mine) for row in part]
    return sorted(rows, key=lambda row: [str(row[c]) for c in (*PLACE, "method", "objective")])


def _drawn(pixels_HWC: np.ndarray, regions_HW: np.ndarray, order: Sequence[int]) -> np.ndarray:
    """The photograph, each player the brighter the earlier it was picked."""
    rank_N = np.full(int(regions_HW.max()) + 1, len(order))
    rank_N[list(order)] = np.arange(len(order))
    return figures.highlight_image(pixels_HWC, 1 - rank_N[regions_HW] / max(1, len(order)))


def _thumbnail(pixels_HWC: np.ndarray) -> np.ndarray:
    """At most THUMBNAIL pixels a side, uint8."""
    picture = Image.fromarray((pixels_HWC * 255).clip(0, 255).astype(np.uint8))
    picture.thumbnail((THUMBNAIL, THUMBNAIL))
    return np.asarray(picture)
