"""Write and read the lists of samples that the setting `dataset.keys` names."""

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

import numpy as np

from ..errors import UsageError
from .file_types import IMAGE_EXTENSIONS
from .packers.entries import derive_key
from .packers.list_formats import PATH_AND_LABEL
from .parsing.strings import FIELD_PADDING, compose_accents, strip_quotes
from .shard_index import ShardIndex

_FIELD_SEPARATOR = re.compile(r"[ \t,;|]")
_TAR_AND_KEY = re.compile(r"(\S.*?\.tar\"?)[ \t,;|]+(\S.*)")
_KEY_AND_NUMBER = re.compile(r"(.*[^\s,;|])[\s,;|]+\"?-?[0-9]+(?:[.,][0-9]+)?\"?")
_HEADING = re.compile(r"[^./\\\d]*")
"""Matches a title or a header, such as `image,label`, which looks like no file and no ID."""


def format_key_list(samples: Iterable[tuple[str, str]]) -> str:
    """Write one line `<shard> <key>` per sample, as `dataset.keys` reads it."""
    return "".join(f"{shard} {key}\n" for shard, key in samples)


class _PathReading(NamedTuple):
    """One way to read a listed path as a key. `line_id` is the likeliest reading of its line."""

    path: str
    line_id: str


class KeyList:
    """A parsed list of samples, which also tracks the lines that have matched a sample so far.

    A line is either `<shard> <key>`, as `pixel-quorum select` writes it, or a path with any further
    fields, as papers publish them: `001.Black_footed_Albatross/x.jpg 0`. A path matches a key if
    either of them ends with the other. Fields may be quoted, and may be separated by the comma,
    semicolon or tab of a spreadsheet instead of a space.
    """

    def __init__(self, text: str, shards: Sequence[str], source: str):
        self.source = source
        # For each shard, the listed key for each spelling of it, with and without quotes.
        self._keys_by_shard: dict[str, dict[str, str]] = {}
        self._unmatched_by_shard: dict[str, set[str]] = {}
        self._readings_by_file_name: dict[str, list[_PathReading]] = {}
        self._sample_by_line_id: dict[str, str] = {}
        self._headings: set[str] = set()
        shard_names, is_at_top = set(shards), True
        for raw_line in text.split("\n"):
            line = compose_accents(strip_quotes(raw_line.strip(FIELD_PADDING)))
            if not line:
                continue
            shard, key = _split_shard_and_key(line, shard_names)
            if is_at_top := is_at_top and not shard and bool(_HEADING.fullmatch(line)):
                self._headings.update(_list_possible_keys(line))
            if shard:
                plain = strip_quotes(key)  # The quotes may or may not belong to the key.
                self._unmatched_by_shard.setdefault(shard, set()).add(plain)
                self._keys_by_shard.setdefault(shard, {}).update({plain: plain, key: plain})
            else:
                self._add_path(line)

    def may_include_shard(self, shard: str) -> bool:
        """Check whether the list names a shard or has paths, which may belong to any shard."""
        return bool(self._readings_by_file_name) or shard in self._keys_by_shard

    def find_positions(self, index: ShardIndex) -> np.ndarray:
        """Return the ascending positions of the listed samples, and mark their lines as matched."""
        listed_keys = self._keys_by_shard.get(index.shard, {})
        unmatched = self._unmatched_by_shard.get(index.shard, set())
        positions = []
        for position, raw_key in enumerate(index.keys.to_pylist()):
            key = compose_accents(raw_key)
            listed_key = listed_keys.get(key.strip(FIELD_PADDING))
            if listed_key is not None:
                unmatched.discard(listed_key)
                positions.append(position)
            elif self._match_paths(index.shard, key):
                positions.append(position)
        return np.array(positions, dtype=np.int64)

    def iter_unmatched(self) -> Iterator[str]:
        """Yield the listed paths and keys that `find_positions` has not matched so far."""
        matched = self._sample_by_line_id.keys() | self._headings
        for readings in self._readings_by_file_name.values():
            for path, line_id in readings:
                if path == line_id and line_id not in matched:
                    yield path
        for shard, keys in self._unmatched_by_shard.items():
            yield from (f"{shard} {key}" for key in sorted(keys))

    def _add_path(self, line: str) -> None:
        """Register every sample key that a line with a path may stand for."""
        paths = _list_possible_keys(line)
        for path in paths:
            readings = self._readings_by_file_name.setdefault(path.rpartition("/")[2], [])
            readings.append(_PathReading(path, line_id=paths[0]))

    def _match_paths(self, shard: str, key: str) -> bool:
        """Return whether a listed path matches a sample, and record which sample it matched.

        A path matches if it equals the key, or if either ends with the other after a slash. A line
        that matches a second sample raises UsageError.
        """
        is_listed = False
        for path, line_id in self._readings_by_file_name.get(key.rpartition("/")[2], ()):
            if key == path or key.endswith(f"/{path}") or path.endswith(f"/{key}"):
                sample = f"{shard} {key}"
                first_match = self._sample_by_line_id.setdefault(line_id, sample)
                if first_match != sample:
                    raise UsageError(
                        f"dataset.keys={self.source}: {line_id} matches both {first_match} and "
                        f"{sample}. Write the line as '<shard> <key>' instead."
                    )
                is_listed = True
        return is_listed


def _split_shard_and_key(line: str, shards: set[str]) -> tuple[str, str]:
    """Split a line into shard and key, which may contain spaces. Both are empty for a path."""
    for separator in _FIELD_SEPARATOR.finditer(line):
        shard = strip_quotes(line[: separator.start()])
        if shard in shards:
            return shard, line[separator.end() :].strip(FIELD_PADDING)
    # The line may name a tar that is not part of this dataset.
    match = _TAR_AND_KEY.fullmatch(line)
    return (strip_quotes(match[1]), match[2]) if match else ("", "")


def _list_possible_keys(line: str) -> list[str]:
    """List the keys that a line with a path and further fields may mean, the likeliest first."""
    if match := PATH_AND_LABEL.fullmatch(line):
        paths = [match["path"], line] if _has_image_extension(line) else [match["path"]]
    else:
        paths = [line]  # A trailing number may belong to the name instead of being a field.
        while match := _KEY_AND_NUMBER.fullmatch(paths[0]):
            paths.insert(0, strip_quotes(match[1]))
    paths += [path.replace("\\", "/") for path in paths]
    return list(dict.fromkeys(map(_convert_path_to_key, paths)))


def _convert_path_to_key(path: str) -> str:
    """Return the key of an image file. A path without an image extension is already a key."""
    if _has_image_extension(path):
        return derive_key(path).removeprefix("/")
    return str(PurePosixPath(path))


def _has_image_extension(path: str) -> bool:
    """Return whether a path ends with the extension of a supported image format."""
    return PurePosixPath(path).suffix[1:].lower() in IMAGE_EXTENSIONS
