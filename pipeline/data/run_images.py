"""Find the images of a run directory again, and notice if they have changed since.

The table of images locates separate files, so that their folder or list is read only after a
change. Of tars and tables, only those that hold the wanted images are indexed.
"""

import json
import os
import re
import threading
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import numpy as np

from ..core.components import build_component
from ..core.storage import RunDir, RunView
from ..core.storage.parts import find_distinct_rows
from ..core.system.counts import format_count
from ..errors import UsageError
from .classes.class_matching import remap_sample_label
from .content import IMAGE_INPUT, split_content
from .listings import SELECTION_SETTINGS
from .members import WholeFile
from .moving import get_command_places, relocate_dataset
from .sample_columns import READER_THREADS
from .samples import SampleRef
from .selection import ShardSelection
from .shard_index import ShardIndex, build_index_from_locations
from .shards import Shards
from .stored_images import (
    ImageId,
    ImageTable,
    describe_images,
    identify_reading,
    locate_dataset,
    stamp_file,
)

MOVED_ADVICE = "If the images have moved, add shards=<path>."
_WILDCARD_END = re.compile(r"/[^/]*[*?\[{].*")


class RunImages:
    """The images that a run directory has of one dataset. Any thread may use it.

    `dataset` has the stored settings. `table` spares reading the directory's table again.

    Attributes:
        data: The dataset where it is now, for reading the samples.
        error: The reason why it cannot be opened, or None.
    """

    def __init__(
        self,
        run: RunDir,
        dataset: Mapping[str, Any],
        plugins: Sequence[str],
        table: ImageTable | None = None,
    ):
        self.table = table or ImageTable.load(run)
        self.data: Shards = build_component(dataset, "dataset", plugins)
        self.error: str | None = None
        self._lock = threading.Lock()
        reading = identify_reading(self.data)
        self._origins = {x: own for x, own in self.table.origins.items() if own.reading == reading}
        for settings in self._list_locations(run, dataset):
            try:
                self._open(build_component(settings, "dataset", plugins))
            except (UsageError, OSError) as error:
                self.error = self.error or f"{str(error).rstrip('.')}. {MOVED_ADVICE}"
            else:
                self.error = None
                break

    def locate(self, images: Iterable[Sequence[str]]) -> list[ShardSelection]:
        """Return those of some images, each a shard and a key, that the dataset still has."""
        keys_by_shard: dict[str, list[str]] = {}
        for shard, key in images if self.error is None else ():
            keys_by_shard.setdefault(shard, []).append(key)
        recorded = [self._index_records(shard, keys) for shard, keys in keys_by_shard.items()]
        if None not in recorded:
            return [(index, np.arange(len(index))) for index in recorded if index]
        indexes = self._index_shards(list(keys_by_shard))
        return [(index, index.find_positions(keys_by_shard[index.shard])) for index in indexes]

    def find_sample(self, shard: str, key: str) -> SampleRef | None:
        """Look up where a sample is stored, or return None if the dataset lacks it."""
        located = self.locate([(shard, key)])
        return next((ref for index, own in located for ref in index.iter_refs(own)), None)

    def find_changed(self, run: RunDir, selections: Sequence[ShardSelection]) -> list[str]:
        """Return the keys of the located images whose labels or bytes differ from the run's.

        An image is read only if its stamp has changed, as it also does when the image is copied.
        """
        changed: list[str] = []
        suspects: list[SampleRef] = []
        for index, positions in selections:
            keys = index.keys.take(positions).to_pylist()
            records = self.table.find_records(self.data.name, index.shard, keys)
            doubted = [
                (position, record)
                for position, record in zip(positions.tolist(), records, strict=True)
                if record.origin in self._origins and record.shard_stamp != index.stamp
            ]
            if not doubted:
                continue
            described = describe_images(self.data, index, np.array([x for x, _ in doubted], int))
            for (position, record), (key, now) in zip(doubted, described, strict=True):
                if now["labels"] != record.labels:
                    changed.append(key)
                elif not record.file_stamp or now["file_stamp"] != record.file_stamp:
                    suspects.append(index.get_ref(position))
        return changed + (self._compare_with_rows(run, suspects) if suspects else [])

    def _list_locations(self, run: RunDir, dataset: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        """Return the settings to try. A relative path may have been given in another directory."""
        recorded = [{**dataset, **origin.location} for origin in self._origins.values()]
        locations = [dataset, *(x for x in recorded[-1:] if x != dataset)]
        if moved := get_command_places().moved_images:
            names = {stored.dataset.get("name") for stored in run.read_stored_settings()}
            return [*(locations if len(names) > 1 else ()), relocate_dataset(dataset, moved)]
        return locations

    def _open(self, data: Shards) -> None:
        """Trust the table if the dataset's lists are unchanged, and otherwise index one shard."""
        self.data = self._listed_data = data
        self._indexes: dict[str, ShardIndex | None] = {}
        self._current_origin, location = None, locate_dataset(data)
        for key, origin in self._origins.items():
            stamps = origin.list_stamps
            is_there = origin.location == location and _exists(location)
            if stamps is not None and is_there and all(stamp_file(x) == stamps[x] for x in stamps):
                self._current_origin = key
                self.data = data.with_own_class_names(origin.class_names)
        if self._current_origin is None:
            known = set(self.table.rows["shard"].unique().to_pylist())
            shards = data.shard_names()
            self._index_shards([next((shard for shard in shards if shard in known), shards[0])])

    def _index_records(self, shard: str, keys: Sequence[str]) -> ShardIndex | None:
        """Index some files from the table alone, or return None if any may have changed."""
        if self._current_origin is None:
            return None
        records, samples = self.table.find_records(self.data.name, shard, keys), []
        for record in records:
            if record.origin != self._current_origin or not (record.members and record.place):
                return None
            if record.file_stamp is None or stamp_file(record.place) != record.file_stamp:
                return None
            members, file = json.loads(record.members), WholeFile(record.place)
            samples.append({x: file if own is None else own.encode() for x, own in members.items()})
        if len(stamps := {record.shard_stamp for record in records}) > 1:
            return None
        label_n = np.array([int(sample.get("cls", -1)) for sample in samples])
        extensions = [next(iter(sample)) for sample in samples]
        url, stamp = str(records[0].place), str(stamps.pop())
        return build_index_from_locations(
            shard, url, stamp, keys, label_n, extensions, samples.__getitem__
        )

    def _index_shards(self, shards: Sequence[str]) -> list[ShardIndex]:
        """Index those of some shards that the dataset has, each only once."""
        with self._lock:
            self.data, self._current_origin = self._listed_data, None
            if new := {shard for shard in shards if shard not in self._indexes}:
                found = {index.shard: index for index in self.data.index_shards(new)}
                self._indexes |= dict.fromkeys(new) | found
        return [index for shard in shards if (index := self._indexes[shard])]

    def _compare_with_rows(self, run: RunDir, refs: Sequence[SampleRef]) -> list[str]:
        """Return the keys of the samples that no row was computed from."""
        columns = ["shard", "key", "content", "label"]
        stored: dict[tuple[str, str], list[tuple[str, int | None]]] = {}
        rows, _ = find_distinct_rows(run.read(columns, dataset=self.data.name), columns)
        for shard, key, content, label in rows:
            if content:
                stored.setdefault((shard, key), []).append((content, label))

        def has_changed(ref: SampleRef) -> bool:
            with suppress(ValueError, OSError):  # Its picture is reported as unreadable.
                sample, hashes = self.data.read(ref), set()
                for content, label in stored.get((ref.shard, ref.key), ()):
                    # The hash covers the model's numbering, of which a row shows only one label.
                    mapping = {sample.label or 0: () if label is None else (label,)}
                    hashes = {sample.content, remap_sample_label(sample, mapping).content}
                    if sample.other_labels or split_content(content)[IMAGE_INPUT] in hashes:
                        return False
                return bool(hashes)
            return False

        with ThreadPoolExecutor(READER_THREADS) as pool:
            return [x.key for x, y in zip(refs, pool.map(has_changed, refs), strict=True) if y]


def locate_run_images(
    run: RunDir, images: Iterable[ImageId], plugins: Sequence[str], table: ImageTable
) -> Iterator[tuple[RunImages, list[ShardSelection]]]:
    """Yield each dataset with its part of some images, beginning with the last command's dataset.

    Raises:
        UsageError: If an image or its label has changed since its rows were computed, unless `run`
            shows all stored rows.
    """
    missing: dict[str, dict[ImageId, None]] = {}
    for dataset, *name in images:
        missing.setdefault(dataset, {})[tuple(name)] = None
    datasets: dict[str, Mapping[str, Any]] = {}
    for stored in reversed(run.read_stored_settings()):
        whole = {x: value for x, value in stored.dataset.items() if x not in SELECTION_SETTINGS}
        datasets.setdefault(json.dumps(whole, sort_keys=True), stored.dataset)
    is_checked = isinstance(run, RunView) and (run.is_restricted or run.outdated is not None)
    for dataset in datasets.values():
        if not (wanted := missing.get(dataset.get("name", ""))):
            continue
        try:
            found = RunImages(run, dataset, plugins, table)
            selections = found.locate(wanted)
        except UsageError, OSError:  # Its class is not allowed, or some of its shards are gone.
            continue
        if is_checked and (changed := found.find_changed(run, selections)):
            raise UsageError(
                f"out={run.out}: The labels or the pixels of {format_count(len(changed), 'images')}"
                f" have changed since the run, such as {changed[0]}. Repeat `{run.kind.job}`, "
                "which computes only their rows again, or add rows=all to use the rows as they are."
            )
        for index, positions in selections:
            for key in index.keys.take(positions).to_pylist():
                wanted.pop((index.shard, key), None)
        yield found, selections


def check_images(run: RunDir, images: Iterable[ImageId], plugins: Sequence[str] = ()) -> None:
    """Raise `UsageError` if one of some images has changed since its rows were computed."""
    table = ImageTable.load(run)
    if table.origins:
        list(locate_run_images(run, images, plugins, table))


def _exists(location: Mapping[str, Any]) -> bool:
    """Check that some paths exist. Of a pattern, only the folders before it are checked."""
    paths = (str(path) for value in location.values() for path in np.ravel([value]))
    return all(os.path.exists(_WILDCARD_END.sub("", path) or "/") for path in paths)
