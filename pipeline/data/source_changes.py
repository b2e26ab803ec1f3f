"""Decide what has happened to the images of some stored rows, without loading a model.

`find_source_changes` decides this for every command that reads a run. An image is read only if its
stamp has changed, as it also does when the image is copied.
"""

import posixpath
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from typing import Literal, NamedTuple

import numpy as np

from ..core.storage import RunDir, RunView
from ..core.storage.parts import find_distinct_rows
from ..core.system.counts import format_count
from ..errors import UsageError
from .classes.class_matching import remap_sample_label
from .content import IMAGE_INPUT, hash_image_file, split_content
from .run_images import LocatedImages, RunImages, locate_run_images
from .sample_columns import READER_THREADS
from .samples import SampleRef
from .selection import ShardSelection
from .stored_images import ImageId, ImageTable, describe_images

ChangeKind = Literal["pixels", "labels", "moved", "missing"]
ImageName = tuple[str, str]
"""The shard and the key of an image."""


class SourceChange(NamedTuple):
    """What has happened to one image since its rows were computed.

    Attributes:
        kind: Rows are wrong after a change of `pixels` or `labels`. They still describe an image
            that has only `moved`, or that is `missing`.
        new_key: The key under which the dataset has the image now, if that is another key.
    """

    shard: str
    key: str
    kind: ChangeKind
    new_key: str = ""

    def describe(self) -> str:
        """Return a clause such as "cat/1 has other pixels"."""
        state = {"moved": "has moved", "missing": "cannot be found"}
        place = f", and is now {self.new_key}" if self.new_key else ""
        return f"{self.key} {state.get(self.kind, f'has other {self.kind}')}{place}"


class _RowInput(NamedTuple):
    """What a row records of its image. Only the main job's later rows have an `image_hash`."""

    content: str
    label: int | None
    image_hash: str | None = None


def find_source_changes(run: RunDir, located: LocatedImages) -> list[SourceChange]:
    """Compare some images with the rows of `run`, and return those that differ or are gone."""
    changes: list[SourceChange] = []
    missing = dict.fromkeys(located.missing)
    for images, selections in located.by_dataset:
        comparison = _Comparison(run, images)
        changes += comparison.compare_located(selections)
        own = [(shard, key) for dataset, shard, key in missing if dataset == images.data.name]
        for change in comparison.follow_moved(own) if images.error is None else ():
            missing.pop((images.data.name, change.shard, change.key), None)
            changes.append(change)
    return changes + [SourceChange(shard, key, "missing") for _, shard, key in missing]


def locate_unchanged_images(
    run: RunDir, images: Iterable[ImageId], plugins: Sequence[str], table: ImageTable
) -> list[tuple[RunImages, list[ShardSelection]]]:
    """Return each dataset with its part of some images, beginning with the last command's dataset.

    Raises:
        UsageError: If an image or its label has changed since its rows were computed, unless `run`
            shows all stored rows.
    """
    located = locate_run_images(run, images, plugins, table)
    is_checked = isinstance(run, RunView) and (run.is_restricted or run.outdated is not None)
    changes = find_source_changes(run, located) if is_checked else []
    if wrong := [change for change in changes if change.kind in ("pixels", "labels")]:
        kinds = " or the ".join(sorted({change.kind for change in wrong}))
        raise UsageError(
            f"out={run.out}: The {kinds} of {format_count(len(wrong), 'images')} have changed "
            f"since the run. For example, {wrong[0].describe()}. Repeat `{run.kind.job}`, which "
            "computes only their rows again, or add rows=all to use the rows as they are."
        )
    return located.by_dataset


def check_images(run: RunDir, images: Iterable[ImageId], plugins: Sequence[str] = ()) -> None:
    """Raise `UsageError` if one of some images has changed since its rows were computed."""
    table = ImageTable.load(run)
    if table.origins:
        locate_unchanged_images(run, images, plugins, table)


class _Comparison:
    """Compares one dataset with the table of images and, where a stamp differs, with the rows."""

    def __init__(self, run: RunDir, images: RunImages):
        self._run = run
        self._images = images

    def compare_located(self, selections: Sequence[ShardSelection]) -> list[SourceChange]:
        """Return the changes of the images that the dataset still has under their keys."""
        changes: list[SourceChange] = []
        suspects: list[SampleRef] = []
        data = self._images.data
        for index, positions in selections:
            keys = index.keys.take(positions).to_pylist()
            records = self._images.table.find_records(data.name, index.shard, keys)
            doubted = {
                position: record
                for position, record in zip(positions.tolist(), records, strict=True)
                if record.origin in self._images.origins and record.shard_stamp != index.stamp
            }
            described = describe_images(data, index, np.array([*doubted])) if doubted else ()
            for (position, record), (key, now) in zip(doubted.items(), described, strict=True):
                if now["labels"] != record.labels:
                    changes.append(SourceChange(index.shard, key, "labels"))
                elif not record.file_stamp or now["file_stamp"] != record.file_stamp:
                    suspects.append(index.get_ref(position))
        suspects = [ref for ref in suspects if (ref.shard, ref.key) in self._row_inputs]
        with ThreadPoolExecutor(READER_THREADS) as pool:
            kinds = zip(suspects, pool.map(self._compare_sample, suspects), strict=True)
            return changes + [SourceChange(ref.shard, ref.key, kind) for ref, kind in kinds if kind]

    def follow_moved(self, missing: Sequence[ImageName]) -> Iterator[SourceChange]:
        """Find missing images under other keys, as when a file is moved to another class.

        A candidate has no rows, and has the stamp or the file name of a missing image.
        """
        table, name = self._images.table, self._images.data.name
        records = {image: table.records.get((name, *image)) for image in missing}
        records = {
            image: record
            for image, record in records.items()
            if record and record.origin in self._images.origins and image in self._row_inputs
        }
        by_hash = {
            row.image_hash: image
            for image in records
            for row in self._row_inputs[image]
            if row.image_hash
        }
        by_stamp = {record.file_stamp: image for image, record in records.items()}
        by_stamp.pop(None, None)
        file_names = {posixpath.basename(key) for _, key in by_hash.values()}
        hashed = set(by_hash.values())
        for index in self._images.index_all_shards() if records else ():
            keys = index.keys.to_pylist()
            positions = np.flatnonzero([(index.shard, key) not in self._row_inputs for key in keys])
            described = describe_images(self._images.data, index, positions)
            for position, (key, now) in zip(positions.tolist(), described, strict=True):
                image = by_stamp.get(now["file_stamp"])
                if image in hashed or (image is None and posixpath.basename(key) in file_names):
                    image = by_hash.get(self._hash_image(index.get_ref(position)))
                if image and (record := records.pop(image, None)):
                    kind = "moved" if now["labels"] == record.labels else "labels"
                    yield SourceChange(*image, kind, key)

    @cached_property
    def _row_inputs(self) -> dict[ImageName, list[_RowInput]]:
        stored = [name for name in _RowInput._fields if name in self._run.kind.schema.names]
        columns = ["shard", "key", *stored]
        table = self._run.read(columns, dataset=self._images.data.name)
        inputs: dict[ImageName, list[_RowInput]] = {}
        for shard, key, content, *others in find_distinct_rows(table, columns)[0]:
            if content:
                inputs.setdefault((shard, key), []).append(_RowInput(content, *others))
        return inputs

    def _hash_image(self, ref: SampleRef) -> str:
        try:
            return hash_image_file(self._images.data.read(ref).encoded)
        except ValueError, OSError:
            return ""

    def _compare_sample(self, ref: SampleRef) -> ChangeKind | None:
        """Read a sample, and say how it differs from what its rows were computed from."""
        try:
            sample = self._images.data.read(ref)
        except ValueError, OSError:
            return "missing"
        rows = self._row_inputs[ref.shard, ref.key]
        image_hashes = {row.image_hash for row in rows if row.image_hash}
        if image_hashes and hash_image_file(sample.encoded) not in image_hashes:
            return "pixels"
        for row in rows:
            # The hash covers the model's numbering, of which a row shows only one label.
            mapping = {sample.label or 0: () if row.label is None else (row.label,)}
            hashes = {sample.content, remap_sample_label(sample, mapping).content}
            if split_content(row.content)[IMAGE_INPUT] in hashes:
                return None
        if not image_hashes:
            return "pixels"
        # Several labels cannot be numbered from a row, but the table has shown them to be equal.
        return None if sample.other_labels else "labels"
