"""Locate the players of stored rows in the original images."""

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import batched
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from scipy.ndimage import find_objects

from ...analysis.projection import project_boxes
from ...core.storage.parts import find_distinct_rows
from ...core.system.counts import format_count
from ...core.system.threads import map_ahead
from ...data.run_images import MOVED_ADVICE
from ...data.samples import SampleRef
from ...errors import UsageError
from .images import ImageCache, RowImages
from .selection import RowSelection

logger = logging.getLogger(__name__)

BOX_COLUMNS: list[str] = ["fingerprint", "shard", "key", "n_players", "regions"]
UNKNOWN = -1
"""The value of all coordinates and sizes if the original image is not available."""
HEADERS_PER_TASK = 16
"""Handing a task to a thread takes about as long as reading one header from a local disk."""
Size = tuple[int, int]


class RowBoxes(NamedTuple):
    """The boxes of the players of R rows. Rows of the same image share their B boxes.

    Attributes:
        box_B4: The left, top, right and bottom of each box. The last two are exclusive.
        start_R: The index of the box of each row's player 0.
        size_R2: The height and width of each row's image.
    """

    box_B4: np.ndarray
    start_R: np.ndarray
    size_R2: np.ndarray


class BoxFinder:
    """Finds the bounding boxes of players. For a grid, it reads only the images' headers."""

    def __init__(self, selection: RowSelection, images: RowImages, threads: int):
        self._selection = selection
        self._images = images
        self._threads = threads
        self._sizes: dict[str, dict[tuple[str, str], Size]] = {}
        self._transformed = selection.find_transformed()
        self._unreadable: set[tuple[str, str]] = set()

    def find_boxes(self, rows: pa.Table) -> RowBoxes:
        """Locate the players of successful rows, which must have the `BOX_COLUMNS`."""
        fingerprints = rows["fingerprint"].combine_chunks().dictionary_encode()
        alike = list(map(self._images.find_same_layout, fingerprints.dictionary.to_pylist()))
        layouts = pa.array(alike).take(fingerprints.indices)
        rows = rows.select(BOX_COLUMNS).set_column(0, "fingerprint", layouts)
        distinct, image_R = find_distinct_rows(rows, BOX_COLUMNS)
        images = [dict(zip(BOX_COLUMNS, values, strict=True)) for values in distinct]
        sizes, fixed_boxes = {}, {}
        for fingerprint in set(alike):
            sizes[fingerprint] = self._read_sizes(fingerprint)
            with suppress(UsageError):  # The class of the players may not be imported.
                if (regions_hw := self._images.get_fixed_regions(fingerprint)) is not None:
                    fixed_boxes[fingerprint] = _compute_bounding_boxes(regions_hw)

        def locate(row: Mapping[str, Any]) -> tuple[np.ndarray, Size]:
            fingerprint, name = row["fingerprint"], (row["shard"], row["key"])
            has_original = fingerprint not in self._transformed
            if has_original and (size := sizes[fingerprint].get(name)):
                with suppress(UsageError, ValueError, OSError):
                    box_N4 = fixed_boxes.get(fingerprint)
                    if box_N4 is None or row["regions"] is not None:
                        box_N4 = _compute_bounding_boxes(
                            self._images.get_regions(row, ImageCache())
                        )
                    preprocessing = self._images.settings[fingerprint].preprocessing
                    if len(box_N4) == row["n_players"]:
                        return project_boxes(box_N4, preprocessing, size), size
            if has_original:
                self._unreadable.add(name)
            return np.full((row["n_players"], 4), UNKNOWN), (UNKNOWN, UNKNOWN)

        is_quick = len(fixed_boxes) == len(sizes)
        located = map(locate, images) if is_quick else map_ahead(locate, images, self._threads)
        boxes, image_sizes = zip(*located, strict=True)
        start_I = np.cumsum([0, *map(len, boxes)])
        return RowBoxes(
            np.concatenate(boxes, dtype=np.int32),
            start_I[image_R],
            np.array(image_sizes, np.int32)[image_R],
        )

    def warn_of_missing_boxes(self) -> None:
        """Log how many images have got no boxes so far, if there are any."""
        if self._unreadable:
            logger.warning(
                "The boxes are null for %s that cannot be read or divided again, such as %s. %s",
                format_count(len(self._unreadable), "images"),
                min(self._unreadable)[1],
                MOVED_ADVICE,
            )

    def _read_sizes(self, fingerprint: str) -> Mapping[tuple[str, str], Size]:
        """Return the size of each readable image of a dataset. All are read on the first call."""
        if (reading := self._images.identify_reading(fingerprint)) in self._sizes:
            return self._sizes[reading]
        sizes = self._sizes[reading] = {}
        try:
            reader = self._images.open_reader(fingerprint)
            images = (name for x, *name in self._selection.images if x == reader.data.name)
            located = reader.images.locate(images)
        except UsageError, OSError:
            return sizes

        def read_sizes(refs: Iterable[SampleRef]) -> None:
            for ref in refs:
                with suppress(ValueError, FileNotFoundError, PermissionError):
                    size = reader.data.read_size(ref, reader.transform.channels)
                    sizes[ref.shard, ref.key] = size

        refs = (ref for index, positions in located for ref in index.iter_refs(positions))
        list(map_ahead(read_sizes, batched(refs, HEADERS_PER_TASK, strict=False), self._threads))
        return sizes


def _compute_bounding_boxes(regions_hw: np.ndarray) -> np.ndarray:
    """Return the left, top, right and bottom (N, 4) of each player in the model's input."""
    empty = slice(0, 0), slice(0, 0)
    slices = (own or empty for own in find_objects(regions_hw.astype(np.int32) + 1))
    return np.array([(x.start, y.start, x.stop, y.stop) for y, x in slices])
