"""Add the boxes of `dataset.boxes` to the images that a reader lists for packing."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from ..annotations.attachment import AttachedBoxes, attach_named_boxes
from ..annotations.sources import read_box_sources
from ..description import SourceDescription, describe_reader
from ..members import WholeFile
from ..packers.boxes.coordinates import BoxConvention
from ..packers.entries import Entry, Reader
from ..shard_index import build_index_from_locations

SHARD_NAME = "images"


@dataclass(frozen=True, kw_only=True)
class ReaderWithBoxes:
    """A reader whose images get the boxes that they would get in a run without packing.

    Attributes:
        reader: The reader of the images. Any boxes of its own are replaced.
        paths: The annotation files or directories.
        convention: The settings for their coordinates.
    """

    reader: Reader
    paths: Sequence[str]
    convention: BoxConvention

    def entries(self) -> Iterator[Entry]:
        """Yield the reader's entries with their boxes, or raise UsageError if none has any."""
        attached = self._attached
        for position, entry in enumerate(self._entries):
            fields = attached.get_fields((SHARD_NAME, position))
            details = {
                key: value for key, value in entry.details.items() if not key.startswith("box_")
            }
            boxes = tuple(fields.pop("boxes"))
            entry = replace(entry, boxes=boxes, details=details | {"boxes": []} | fields)
            if attached.gives_labels:
                entry = entry.with_labels(attached.get_labels((SHARD_NAME, position)))
            yield entry

    def class_names(self) -> list[str]:
        """Return the reader's class names, or those of the boxes if the images have no labels."""
        return self.reader.class_names() or self._attached.label_names

    def describe(self) -> SourceDescription:
        """Add the source of the boxes, and any doubts about them, to the reader's description."""
        return self._attached.extend_description(describe_reader(self.reader))

    @cached_property
    def _entries(self) -> list[Entry]:
        return list(self.reader.entries())

    @cached_property
    def _attached(self) -> AttachedBoxes:
        entries = self._entries

        def get_members(position: int) -> dict[str, WholeFile | bytes]:
            image = entries[position].image
            return {
                entries[position].extension: WholeFile(image) if isinstance(image, str) else image
            }

        index = build_index_from_locations(
            shard=SHARD_NAME,
            url="",
            stamp="",
            keys=[entry.key for entry in entries],
            labels=np.array([-1 if entry.label is None else entry.label for entry in entries]),
            extensions=[entry.extension for entry in entries],
            get_members=get_members,
        )
        return attach_named_boxes(read_box_sources(self.paths, self.convention, None), [index])
