"""Find the class names that belong to some tars, however the setting `shards` addresses them.

The names are in `classnames.txt` beside the tars. A tar of `pixel-quorum pack` that has been
separated from this file still has the name of each sample's class in the sample's JSON.
"""

import json
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, zip_longest

import numpy as np

from ..errors import StorageError, UsageError
from .archive_names import is_pipe
from .classes.class_names import parse_class_names
from .locations import to_local_path
from .members import read_sample_members
from .parsing.text_reading import read_optional_text
from .samples import SampleRef
from .shard_index import ShardIndex
from .shard_listing import CLASS_NAMES_FILE, MANIFEST_FILE
from .shard_source import ShardLocation

IndexLoader = Callable[[Sequence[ShardLocation]], Iterator[ShardIndex]]

MAX_CLASSES = 1_000_000
"""A larger label is an ID, for which no list of names is built."""


def find_class_names(shards: Sequence[ShardLocation], load_indexes: IndexLoader) -> list[str]:
    """Return the names by label, or an empty list. A label that no sample has may have no name.

    Raises:
        UsageError: If a label does not stand for the same class in all tars.
    """
    by_directory: dict[str, list[ShardLocation]] = defaultdict(list)
    for shard in shards:
        by_directory[_get_directory(shard.url)].append(shard)
    names_by_shard: dict[ShardLocation, list[str]] = {}
    for directory, members in by_directory.items():
        names, packed_files = _read_directory(directory) if directory else ([], None)
        covered, others = [], []
        for shard in members:
            is_listed = packed_files is None or shard.url.rpartition("/")[2] in packed_files
            (covered if names and is_listed else others).append(shard)
        if covered:
            names_by_shard[covered[0]] = names
        if others:
            names_by_shard |= _read_names_in_samples(others, load_indexes)
    return _merge_names(names_by_shard)


def is_packed(index: ShardIndex) -> bool:
    """Return whether the first labelled sample's JSON names its class, as `pack` writes it."""
    return any(_read_class_names(index, np.flatnonzero(index.labels >= 0)[:1]).values())


def _get_directory(url: str) -> str:
    """Return the directory of a tar, or an empty string if files beside it cannot be reached."""
    if is_pipe(url):
        return ""
    path = to_local_path(url)
    return "" if path is None and "?" in url else (path or url).rpartition("/")[0]


def _read_directory(directory: str) -> tuple[list[str], set[str] | None]:
    """Return the names for a directory's tars, and the files that they cover, or None for all."""
    text = _read_if_accessible(f"{directory}/{CLASS_NAMES_FILE}")
    # CLIP-benchmark has one file of names above the directories of its splits.
    if text is None and _read_if_accessible(f"{directory}/nshards.txt"):
        text = _read_if_accessible(f"{directory.rpartition('/')[0]}/{CLASS_NAMES_FILE}")
    try:
        names = parse_class_names(text or "", directory, is_json=False)
    except UsageError:  # `pack` leaves the line of a class without a name empty.
        names = None
    if not names:
        return [], None
    manifest = _read_if_accessible(f"{directory}/{MANIFEST_FILE}")
    with suppress(ValueError, TypeError, KeyError):
        return names, {shard["name"] for shard in json.loads(manifest or "")["shards"]}
    return names, None


def _read_if_accessible(url: str) -> str | None:
    """Read a file that the user has not named. Many servers forbid a file that does not exist."""
    try:
        text = read_optional_text(url)
    except StorageError as error:
        if url.startswith("http") or isinstance(error.__context__, PermissionError):
            return None
        raise
    except UsageError:  # The content is not text.
        return None
    return None if text and text.lstrip().startswith("<") else text  # A server's error page.


def _read_names_in_samples(
    shards: Sequence[ShardLocation], load_indexes: IndexLoader
) -> dict[ShardLocation, list[str]]:
    """Read the name of each label from one sample. Only packed tars are indexed beyond the first.

    Tars without labels get no entry.
    """
    try:
        first = next(load_indexes(shards[:1]))
    except UsageError:  # It is reported when the samples are needed.
        return {}
    if not is_packed(first):
        return {shards[0]: []} if (first.labels >= 0).any() else {}
    names_by_shard: dict[ShardLocation, list[str]] = {}
    seen: set[int] = set()
    for shard, index in zip(shards, chain([first], load_indexes(shards[1:])), strict=True):
        labels, positions = np.unique(index.labels, return_index=True)
        places = {
            int(x): int(i) for x, i in zip(labels, positions, strict=True) if 0 <= x < MAX_CLASSES
        }
        if places:
            # The last label is read again, to notice a tar of another pack.
            wanted = (places.keys() - seen) | {max(places)}
            names = _read_class_names(index, np.array([places[label] for label in sorted(wanted)]))
            names_by_shard[shard] = [names.get(label, "") for label in range(max(places) + 1)]
            seen |= wanted
    return names_by_shard


def _read_class_names(index: ShardIndex, positions: np.ndarray) -> dict[int, str]:
    """Return the name of each label that the samples at some positions have."""
    samples = zip(index.iter_refs(positions), index.labels[positions].tolist(), strict=True)
    return {label: _read_class_name(ref, label) for ref, label in samples}


def _read_class_name(ref: SampleRef, label: int) -> str:
    """Return the name of a sample's label from its JSON, or an empty string."""
    with suppress(ValueError, KeyError, TypeError, RecursionError):
        record = json.loads(read_sample_members(ref, ["json"])["json"])
        if record["label"] == label and isinstance(record["class_name"], str):
            return record["class_name"]
    return ""


def _merge_names(names_by_shard: dict[ShardLocation, list[str]]) -> list[str]:
    """Join lists that may have gaps, or raise UsageError. An empty list stands for bare numbers."""
    first, merged = next(iter(names_by_shard.items()), (None, []))
    for shard, names in names_by_shard.items():
        pairs = list(zip_longest(merged, names, fillvalue=""))
        if bool(names) != bool(merged) or any(old and new and old != new for old, new in pairs):
            assert first is not None
            raise UsageError(
                f"dataset.shards: {first.name} and {shard.name} do not have the same class names, "
                "so a label may stand for two classes. Pack all images in one command, or make a "
                "separate dataset of each pack."
            )
        merged = [old or new for old, new in pairs]
    return merged
