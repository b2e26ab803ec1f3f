"""Find the images of a run directory again.

The table of images locates separate files, so that their folder or list is read only after a
change. Of tars and tables, only those that hold the wanted images are indexed.
"""

import json
import os
import re
import threading
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from ..core.components import build_component
from ..core.storage import RunDir
from ..core.system.store_listings import release_file_systems
from ..errors import UsageError
from .listings import SELECTION_SETTINGS
from .members import WholeFile
from .moving import get_command_places, relocate_dataset
from .samples import SampleRef
from .selection import ShardSelection
from .shard_index import ShardIndex, build_index_from_locations
from .shards import Shards
from .stored_images import (
    ImageId,
    ImageTable,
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
        origins: Those of the table's origins that have read their samples as this dataset does.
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
        self.origins = {x: own for x, own in self.table.origins.items() if own.reading == reading}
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

    def index_all_shards(self) -> list[ShardIndex]:
        """Index the whole dataset as it is now. The result is empty if a shard is unreadable."""
        try:
            return self._index_shards(self._listed_data.shard_names())
        except UsageError, OSError:
            return []

    def _list_locations(self, run: RunDir, dataset: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        """Return the settings to try. A relative path may have been given in another directory."""
        recorded = [{**dataset, **origin.location} for origin in self.origins.values()]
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
        for key, origin in self.origins.items():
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


class LocatedImages(NamedTuple):
    """Where some images of a run are now.

    Attributes:
        by_dataset: Each dataset with its part of the images, beginning with the last command's.
        missing: The images that no dataset has.
        errors: The reasons why some datasets cannot be opened.
    """

    by_dataset: list[tuple[RunImages, list[ShardSelection]]]
    missing: list[ImageId]
    errors: list[str]


def locate_run_images(
    run: RunDir, images: Iterable[ImageId], plugins: Sequence[str], table: ImageTable
) -> LocatedImages:
    """Look for some images in the datasets that the rows of a run name."""
    release_file_systems()
    missing: dict[str, dict[ImageId, None]] = {}
    for dataset, *name in images:
        missing.setdefault(dataset, {})[tuple(name)] = None
    datasets: dict[str, Mapping[str, Any]] = {}
    for stored in reversed(run.read_stored_settings()):
        whole = {x: value for x, value in stored.dataset.items() if x not in SELECTION_SETTINGS}
        datasets.setdefault(json.dumps(whole, sort_keys=True), stored.dataset)
    by_dataset, errors = [], []
    for dataset in datasets.values():
        if not (wanted := missing.get(dataset.get("name", ""))):
            continue
        try:
            found = RunImages(run, dataset, plugins, table)
            selections = found.locate(wanted)
        except (UsageError, OSError) as error:  # Its class is not allowed, or a shard is gone.
            errors.append(str(error))
            continue
        if found.error:
            errors.append(found.error)
        for index, positions in selections:
            for key in index.keys.take(positions).to_pylist():
                wanted.pop((index.shard, key), None)
        by_dataset.append((found, selections))
    lacking = [(dataset, *name) for dataset, names in missing.items() for name in names]
    return LocatedImages(by_dataset, lacking, errors)


def _exists(location: Mapping[str, Any]) -> bool:
    """Check that some paths exist. Of a pattern, only the folders before it are checked."""
    paths = (str(path) for value in location.values() for path in np.ravel([value]))
    return all(os.path.exists(_WILDCARD_END.sub("", path) or "/") for path in paths)
