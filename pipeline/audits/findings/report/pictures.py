"""Draw the images that have a cue, and the objects that were located or annotated."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from typing import Any

import numpy as np

from ....analysis.report import overlays
from ....analysis.report.image_reader import RunImageReader
from ....core.storage import RunDir
from ....inference.players import View
from ..annotations.check import group_annotated_rows
from ..annotations.locator import ObjectLocator
from ..cues.result import Finding
from ..editing.cells import upsample_cells_to_mask
from ..editing.tiles import decode_tile, encode_tile
from ..image_rows import read_step_rows
from ..manifest import get_located
from ..results import StoredFindings
from ..row_views import LocatingRow
from ..sampling import draw_sort_key, take_in_turn
from ..shortcut import Row, Shortcut

MAX_TILES = 16
MAX_IMAGES_PER_FINDING = 8

type RowWithRegion = tuple[Row, Any]
"""The row of an image, and the cells to highlight in it."""


def select_cue_images(finding: Finding) -> list[RowWithRegion]:
    """Return the first few images that have a shortcut, such as a mark, each with its region."""
    return [(row, row["cells"]) for row in finding.images[:MAX_IMAGES_PER_FINDING]]


def select_cured_images(finding: Finding) -> list[RowWithRegion]:
    """Return the misclassified images that hiding a region corrects, with the visible region."""
    return [(row, 1 - np.float32(row["cure"])) for row in finding.cures if row["cure"]]


def highlight_regions(
    images: Sequence[RowWithRegion], image_reader: RunImageReader
) -> Iterator[tuple[Row, np.ndarray]]:
    """Load images, and yield each one's row and its uint8 pixels, dimmed outside its region.

    Images that cannot be read are skipped.
    """
    for row, cells_P in images[:MAX_IMAGES_PER_FINDING]:
        if not image_reader.try_read(row["shard"], row["key"]):
            continue
        pixels_HWC = image_reader.pixels_HWC
        region_HW = upsample_cells_to_mask(cells_P, pixels_HWC.shape[:2])
        yield row, (255 * overlays.highlight_image(pixels_HWC, region_HW)).round().astype(np.uint8)


def draw_examples(stored: StoredFindings, finding: Shortcut) -> list[np.ndarray]:
    """Return uint8 pictures (H, W, 3) of a shortcut, all of the same size."""
    if not isinstance(finding, Finding):
        return list(map(decode_tile, finding.pictures))
    assert stored.image_reader is not None
    shown = highlight_regions(select_cue_images(finding), stored.image_reader)
    return [pixels_HWC for _, pixels_HWC in shown]


def draw_hidden_objects(run: RunDir, stored: StoredFindings) -> list[dict[str, str]]:
    """Draw thumbnails with the annotated object hidden, so that users can check their annotations.

    Each entry has an `image`, a `key` and a `class_name`. The list is empty if a detector has found
    the boxes, because the report shows those elsewhere.
    """
    reader = stored.image_reader
    rows = [] if "located" in stored.manifest else _sample_rows(stored)
    if reader is None or not rows:
        return []
    config = run.read_settings(stored.manifest["evidence"])
    objects = ObjectLocator.from_settings(config.get("boxes") or {}, config.get("masks") or {})
    tiles = []
    for target, row in rows:
        try:
            reader.read(row["shard"], row["key"], objects.members)
            object_HW = objects.locate(view_as_class(reader, target), target)
        except ValueError, OSError:  # A report can be written where the dataset is absent.
            continue
        if object_HW is not None:
            image = encode_tile(View(reader.view.image_CHW * ~object_HW, reader.preprocessing))
            class_name = stored.format_class(target)
            tiles.append({"image": image, "key": row["key"], "class_name": class_name})
    return tiles


def list_located_objects(run: RunDir, stored: StoredFindings) -> list[dict[str, Any]]:
    """Collect thumbnails of each class's detected objects, classes with shortcuts first."""
    rows = read_step_rows(run, stored.manifest, "objects")
    tiles = defaultdict[int, list[str]](list)
    for row in map(LocatingRow.read, rows.sort_by("key").to_pylist()):
        if row.pictures:
            tiles[row.label] += row.pictures
    classes = get_located(stored.manifest)["classes"]
    foregrounds = read_step_rows(run, stored.manifest, "foregrounds")
    for row in map(LocatingRow.read, foregrounds.to_pylist()):
        if classes[row.group_name].get("is_foreground"):
            tiles[row.target] = list(row.pictures)
    targets = {finding.target for finding in stored.findings}
    labels = sorted(tiles, key=lambda label: (label not in targets, label))
    return [
        {"class_name": stored.format_class(label), "tiles": tiles[label][:MAX_IMAGES_PER_FINDING]}
        | {"is_foreground": False, **classes[str(label)]}
        for label in labels
        if str(label) in classes
    ]


def view_as_class(reader: RunImageReader, target: int) -> View:
    """Return the reader's image with the model's index of a class in place of the dataset's."""
    assert reader.view.sample is not None
    sample = replace(reader.view.sample, label=target, class_names=reader.class_names)
    return View(reader.view.image_CHW, reader.preprocessing, sample)


def _sample_rows(stored: StoredFindings) -> list[tuple[int, dict[str, Any]]]:
    """Sample annotated images evenly by class, preferring classes with a shortcut or problem."""
    urgent = {finding.target for finding in stored.findings}
    urgent.update(map(int, stored.manifest.get("object_problems", {})))
    rows_by_class = group_annotated_rows(stored.evidence)
    queues = []
    for target in sorted(rows_by_class, key=lambda target: (target not in urgent, target)):
        rows = sorted(rows_by_class[target], key=lambda row: draw_sort_key(None, "", row["key"]))
        queues.append([(target, row) for row in rows if row["object_share"] is not None])
    chosen = islice(take_in_turn(queues), MAX_TILES)
    return sorted(chosen, key=lambda entry: entry[0])
