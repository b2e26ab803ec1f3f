"""The search for copies, in which the training images stream past an index of the audited."""

import threading
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, ClassVar, NamedTuple

import numpy as np

from ...analysis.copies.index import PictureIndex
from ...analysis.copies.pictures import (
    DESCRIPTOR_SIZE,
    THUMBNAIL_SIDE,
    Keypoints,
    find_keypoints,
    read_picture,
)
from ...analysis.copies.search import compare_with_candidates
from ...analysis.copies.verification import select_copies, select_suspected_copies
from ...core.storage import RowKind, RunDir
from ...data import Sample, SampleRef
from ...data.shards import Shards
from ...studies.base.work import Row, Work
from ...studies.base.work.class_matching import read_dataset_names
from ...studies.base.work.costs import WorkCosts
from .rows import SIMILARITY

MAX_CACHED_PICTURES = 2048
INDEX_BYTES_PER_IMAGE, PICTURE_BYTES = 65_000, 100_000
"""Each worker holds an index of 65 kB for each audited image, so a host uses only as many workers
for this search as its free memory allows. If the search follows a provisional verdict, the tests of
shortcuts do not know which audited images copy the same training image, and count them as separate
images."""


class _Picture(NamedTuple):
    sample: Sample
    picture_HW: np.ndarray


class AuditedPictures:
    """The audited images in a worker. The first search builds their index from the stored rows."""

    def __init__(self, run: RunDir, fingerprint: str, data: Shards, channels: int):
        self._run, self._fingerprint, self._data = run, fingerprint, data
        self._lock = threading.Lock()
        self._read_picture = lru_cache(MAX_CACHED_PICTURES)(
            lambda number: read_picture(data.read(self._contents[0][number]), channels)
        )

    def estimate_bytes(self) -> int:
        """Estimate the memory that the index and the cache will take, without building them."""
        n_images = self._data.count_selected()
        return n_images * INDEX_BYTES_PER_IMAGE + min(n_images, MAX_CACHED_PICTURES) * PICTURE_BYTES

    def find_copies(self, picture_HW: np.ndarray) -> Row:
        """Return a picture's `matches` and `suspected_matches`. Any thread may call this."""
        with self._lock:
            refs, index = self._contents
        comparisons = compare_with_candidates(picture_HW, index, self._read_picture)
        selections = {"matches": select_copies, "suspected_matches": select_suspected_copies}
        return {
            column: [
                {
                    "shard": refs[number].shard,
                    "key": refs[number].key,
                    "similarity": comparisons[number].similarity,
                    "differs_locally": comparisons[number].differs_locally,
                }
                for number in select(comparisons)
            ]
            for column, select in selections.items()
        }

    @cached_property
    def _contents(self) -> tuple[list[SampleRef], PictureIndex]:
        columns = ["shard", "key", "size", "thumbnail", "positions", "descriptors"]
        rows = self._run.read(columns, fingerprint=self._fingerprint, status="ok").to_pylist()
        stored = {(row["shard"], row["key"]): row for row in rows}
        refs = [ref for ref in self._data.index() if (ref.shard, ref.key) in stored]
        return refs, PictureIndex([_decode_keypoints(stored[ref.shard, ref.key]) for ref in refs])


@dataclass(frozen=True, kw_only=True)
class KeypointWork(Work):
    """The work that stores the keypoints of each audited image."""

    kind: ClassVar[RowKind] = SIMILARITY
    has_heavy_host_steps: ClassVar[bool] = True

    def prepare_image(self, ref: SampleRef, requested: Any, known: Any) -> _Picture:
        """Decode the whole image, without the model's crop."""
        sample = self.read_sample(ref)
        return _Picture(sample, read_picture(sample, self.model.transform.channels))

    def compute_columns(self, image: _Picture, facets: Sequence[str]) -> list[Row]:
        """Describe the picture, and name its labels, which each dataset numbers in its own way."""
        sample, names = image.sample, self._class_names
        labels = () if sample.label is None else (sample.label, *sample.other_labels)
        label_names = sorted(names[label] if label < len(names) else str(label) for label in labels)
        return [{"labels": label_names, **self._describe_picture(image.picture_HW)}]

    @cached_property
    def _class_names(self) -> Sequence[str]:
        return read_dataset_names(self.data)

    def _describe_picture(self, picture_HW: np.ndarray) -> Row:
        size, *arrays = find_keypoints(picture_HW)
        encoded = zip(("thumbnail", "positions", "descriptors"), arrays, strict=True)
        return {"size": list(size)} | {name: array.tobytes() for name, array in encoded}


@dataclass(frozen=True, kw_only=True)
class MatchWork(KeypointWork):
    """The work that finds the audited copies of each training image."""

    audited: AuditedPictures

    def _describe_picture(self, picture_HW: np.ndarray) -> Row:
        return self.audited.find_copies(picture_HW)


def _decode_keypoints(row: Row) -> Keypoints:
    return Keypoints(
        tuple(row["size"]),
        np.frombuffer(row["thumbnail"], np.uint8).reshape(THUMBNAIL_SIDE, THUMBNAIL_SIDE),
        np.frombuffer(row["positions"], np.float32).reshape(-1, 2),
        np.frombuffer(row["descriptors"], np.uint8).reshape(-1, DESCRIPTOR_SIZE),
    )


class MatchCosts(WorkCosts[MatchWork]):
    """The expected forward passes for matching images with the audited pictures."""

    def estimate_worker_bytes(self) -> int:
        """Return the size of the index and the cached pictures, which each worker builds anew."""
        return self.work.audited.estimate_bytes()
