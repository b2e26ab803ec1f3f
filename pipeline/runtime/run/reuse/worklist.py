"""Find the missing rows: the requested rows that the parts in the run directory do not hold.

The parts are the only record of finished work. The shards are scanned one after another on a
background thread, so that the first images are computed while later shards are still being indexed.

In array names, n is the number of samples in a shard and W the number of rows expected per image.
"""

import threading
from collections import Counter
from collections.abc import Collection, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, compress
from typing import TYPE_CHECKING, NamedTuple

import numpy as np

from ....core.components.options import Settings
from ....core.storage import CommittedIndex, PartRef
from ....core.storage.writer import RowIdentity
from ....data.shard_index import ShardIndex
from ....errors import UsageError
from ..schedule import Image, Lease, Span, merge_into_spans
from .stamps import ShardStamps

if TYPE_CHECKING:
    from ....studies.base.work import RequestedRows, Work

LABEL_CHECK_SAMPLES = 3
"""The number of samples that are checked for a label before any work starts."""
ShardSelection = tuple[ShardIndex, np.ndarray]
"""A shard's index, and the positions of the requested samples in it."""


class ScannedShard(NamedTuple):
    """The missing rows of one shard.

    Attributes:
        positions: The positions of the requested samples in the index.
        missing_nW: Whether each row of each sample still has to be computed.
        order_part_nW: For each row, the index in `parts` of a part that holds its order, or -1.
    """

    index: ShardIndex
    positions: np.ndarray
    missing_nW: np.ndarray
    order_part_nW: np.ndarray
    parts: Sequence[PartRef]


@dataclass
class ScanCounts:
    """Totals over the shards that have been scanned so far.

    Attributes:
        forwards: The estimated number of forward passes that the missing rows need.
    """

    images: int = 0
    rows: int = 0
    missing_images: int = 0
    missing_rows: int = 0
    forwards: int = 0


@dataclass
class Worklist:
    """The images that have missing rows. One thread fills it with `scan` while another reads it.

    Attributes:
        is_scanned: Whether the scan has ended, successfully or with `scan_error`.
        is_cancelled: Set this to end the scan before the next shard.
        shards: The scanned shards. An `Image` refers to its shard by the position in this list.
        spans: The images with missing rows that `take_spans` has not returned yet.
    """

    work: Work
    committed: CommittedIndex
    selections: Iterable[ShardSelection]
    counts: ScanCounts = field(default_factory=ScanCounts)
    is_scanned: bool = False
    is_cancelled: bool = False
    scan_error: BaseException | None = None
    shards: list[ScannedShard] = field(default_factory=list)
    spans: list[Span] = field(default_factory=list)
    _changed: threading.Condition = field(default_factory=threading.Condition)

    @property
    def is_complete(self) -> bool:
        """Whether every shard has been scanned without an error."""
        return self.is_scanned and self.scan_error is None

    def scan(self, stamps: ShardStamps | None = None) -> None:
        """Find the missing rows of every shard. An exception is stored in `scan_error`.

        The stamp of each shard is recorded in `stamps`.
        """
        try:
            for index, positions in self.selections:
                if self.is_cancelled:
                    return
                if stamps is not None:
                    for subwork in self.work.subworks:
                        stamps.record(index, subwork)
                self._scan_shard(index, positions)
        except BaseException as error:
            self.scan_error = error
        with self._changed:
            self.is_scanned = True
            self._changed.notify_all()

    def wait_for_missing_rows(self) -> bool:
        """Wait until the scan knows whether any row is missing, or raise the scan's error."""
        with self._changed:
            self._changed.wait_for(lambda: self.spans or self.is_scanned)
        if self.scan_error is not None:
            raise self.scan_error
        return bool(self.spans)

    def take_spans(self) -> list[Span]:
        """Return the images that the scan has found since the previous call, and clear `spans`.

        The images are in the order of the dataset. An error that ended the scan is raised here.
        """
        if self.scan_error is not None:
            raise self.scan_error
        with self._changed:
            spans = self.spans
            self.spans = []
        return spans

    def take_spans_in_order(self, first_images: Container[tuple[str, str]]) -> list[Span]:
        """Do the same as `take_spans` once the scan has ended, but begin with some images."""
        if not self.is_scanned:
            return []
        images = [image for span in self.take_spans() for image in span.list_images()]
        images.sort(key=lambda image: self.get_shard_and_key(image) not in first_images)
        return merge_into_spans(images)

    def build_leases(self, spans: Iterable[Span]) -> Iterator[Lease]:
        """Collect everything that a worker needs in order to compute some images."""
        for span in spans:
            shard = self.shards[span.shard]
            refs = shard.index.iter_refs(np.arange(span.start, span.stop))
            for image, ref in zip(span.list_images(), refs, strict=True):
                part_numbers = shard.order_part_nW[image[1]].tolist()
                orders = {
                    row: shard.parts[number]
                    for row, number in zip(self.work.expected_rows, part_numbers, strict=True)
                    if number >= 0
                }
                yield Lease(image, ref, self.get_missing_rows(image), orders)

    def get_shard_and_key(self, image: Image) -> tuple[str, str]:
        """Look up the names under which an image is stored in the results."""
        shard_number, position = image
        index = self.shards[shard_number].index
        return index.shard, index.keys[position].as_py()

    def get_missing_rows(self, image: Image) -> RequestedRows:
        """Return the (method, variant) of each row that an image still lacks."""
        shard_number, position = image
        missing_W = self.shards[shard_number].missing_nW[position]
        return list(compress(self.work.expected_rows, missing_W))

    def mark_durable_rows(self, image: Image, durable: Collection[RowIdentity]) -> bool:
        """Mark the rows of an image that a dead worker has written as no longer missing.

        Returns:
            Whether the image now has all of its rows.
        """
        shard_number, position = image
        missing_W = self.shards[shard_number].missing_nW[position]
        shard, key = self.get_shard_and_key(image)
        for column in np.flatnonzero(missing_W).tolist():
            method, variant = self.work.expected_rows[column]
            missing_W[column] = (shard, key, self.work.fingerprints[method], variant) not in durable
        return not missing_W.any()

    def _scan_shard(self, index: ShardIndex, positions: np.ndarray) -> None:
        """Find the missing rows of one shard's requested samples, and add them to the list."""
        stored = self.committed.get_shard_status(index.shard, index.keys)
        missing_nW = np.zeros(stored.row_counts_nW.shape, bool)
        missing_nW[positions] = stored.row_counts_nW[positions] == 0
        incomplete = np.flatnonzero(missing_nW.any(1))
        shard = ScannedShard(index, positions, missing_nW, stored.order_part_nW, stored.parts)
        forwards = self._estimate_forwards(shard, incomplete)
        spans = _split_into_spans(len(self.shards), incomplete)
        with self._changed:
            self.shards.append(shard)
            self.spans += spans
            self.counts.images += len(positions)
            self.counts.rows += len(positions) * len(self.work.expected_rows)
            self.counts.missing_images += len(incomplete)
            self.counts.missing_rows += int(missing_nW.sum())
            self.counts.forwards += forwards
            self._changed.notify_all()

    def _estimate_forwards(self, shard: ScannedShard, positions: np.ndarray) -> int:
        """Estimate the forward passes that the missing rows of these samples need."""
        expected_rows = self.work.expected_rows
        has_order_nW = shard.missing_nW & (shard.order_part_nW >= 0)
        # Images with the same missing rows and stored orders cost the same. They are grouped by
        # hashing, because sorting them would block all other threads.
        patterns = np.hstack([shard.missing_nW, has_order_nW])[positions]
        forwards = 0
        for pattern, n_images in Counter(map(bytes, patterns)).items():
            missing_rows = list(compress(expected_rows, pattern))
            rows_with_order = frozenset(compress(expected_rows, pattern[len(expected_rows) :]))
            forwards += n_images * self.work.estimate_forwards(missing_rows, rows_with_order)
        return forwards


def _split_into_spans(shard_number: int, positions: np.ndarray) -> list[Span]:
    """Turn ascending positions in one shard into spans of consecutive positions."""
    if not len(positions):
        return []
    groups = np.split(positions, np.flatnonzero(np.diff(positions) > 1) + 1)
    return [Span(shard_number, int(group[0]), int(group[-1]) + 1) for group in groups]


def select_samples(work: Work, dataset_settings: Settings) -> Iterable[ShardSelection]:
    """Check that the dataset has samples and usable labels, indexing only as far as necessary.

    Later shards are indexed while the caller iterates over the result.
    """
    indexed: list[ShardSelection] = []
    remaining = work.data.select_samples()
    for index, positions in remaining:
        indexed.append((index, positions))
        if len(positions):
            work.check_labels(index.iter_refs(positions[:LABEL_CHECK_SAMPLES]))
            return chain(indexed, remaining)
    name = "path" if "path" in dataset_settings else "shards"
    location = dataset_settings[name]
    if keys := dataset_settings["keys"]:
        raise UsageError(
            f"dataset.{name}: None of the samples that dataset.keys={keys} lists is in {location}. "
            "Check that the list belongs to this dataset."
        )
    raise UsageError(
        f"dataset.{name}: There are no samples in {location}. Check the path and the settings that "
        "select samples, such as dataset.split."
    )
