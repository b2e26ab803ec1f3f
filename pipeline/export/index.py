"""Which maps there are: <to>/index/<shard>.parquet, a row a map, for people to join and to resume.
Files are called by key, shard and method: readable, valid everywhere, never one for two.

A map counts where its file is there and was made of the row that the run holds now.
"""

import posixpath
import re
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from hashlib import blake2b
from typing import Any, NamedTuple
from urllib.parse import quote

import pyarrow as pa
import pyarrow.compute as pc

from pipeline.errors import RunError, UsageError
from pipeline.storage import Storage, parts
from pipeline.system.error_messages import format_one_line
from pipeline.system.retry import call_with_retries

LONGEST = 150
"""Bytes of a name, of the 255 that file systems take."""
_OTHERS = re.compile(r"^\.|[^\w.=-]")
_REFUSED = re.compile(r"""^[ .]|[ .]$|[%<>:"\\|?*\x00-\x1f\x7f\ud800-\udfff]""")


def escape_name(text: str) -> str:
    """Letters and digits as they are, other characters as in URLs; a long text ends in its hash."""
    return _short(_OTHERS.sub(_coded, text), text)


def _short(name: str, text: str) -> str:
    raw = name.encode()
    if len(raw) <= LONGEST:
        return name or "%"
    digest = blake2b(text.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()
    return f"{raw[:LONGEST].decode(errors='ignore')}%-{digest}"  # no coded character begins so


def key_to_path(key: str) -> str:
    """A photograph's file below its shard's folder, in folders of its own and called as it is, but
    for characters that some system refuses."""
    return "/".join(_short(_REFUSED.sub(_coded, part), part) for part in key.split("/"))


def shard_to_name(shard: str) -> str:
    """A shard's name without `.tar`; one that never had it is told from its namesake."""
    stem = shard.removesuffix(".tar")
    return escape_name(stem) if stem != shard else f"{escape_name(shard)}%"


def _coded(found: re.Match[str]) -> str:
    coded = quote(found[0], safe="", errors="surrogatepass")
    return coded if coded != found[0] else f"%{ord(coded):02X}"  # which leaves . and ~


FOLDER = "index"
SAVED_EVERY_S = 10.0
"""What a killed export does again at the most."""
OTHER_DESTINATION_HINT = "give another to=<folder or URL>, or remove that one"


class IndexEntry(NamedTuple):
    """A map of a row: `path` below the folder and, in an array of many, its `place` there;
    `objective` is None where the map serves all."""

    dataset: str
    shard: str
    key: str
    model: str
    method: str
    objective: str | None
    target: int | None
    prediction: int | None
    fingerprint: str
    content: str | None
    path: str
    place: int | None
    size: int


NUMBERS = {"target", "prediction", "place", "size"}
SCHEMA = pa.schema(
    [(name, pa.int64() if name in NUMBERS else pa.string()) for name in IndexEntry._fields]
)


def write_file(to: Storage, path: str, content: bytes) -> None:
    """Write a whole file. Raises RunError where that fails."""
    with wrap_write_errors(to, path):
        call_with_retries(lambda: to.write(path, content))


@contextmanager
def wrap_write_errors(to: Storage, path: str) -> Iterator[None]:
    """Raise RunError where writing fails, whatever the store calls it."""
    try:
        yield
    except UsageError:
        raise
    except Exception as error:
        raise RunError(
            f"to={to.out}: {path} cannot be written: {format_one_line(error)}; mend it and run the same "
            "command, what is written stays"
        ) from None


class MapIndex:
    """The maps below a folder, a shard's at a time; `made`: what they are, and of which run. Raises
    UsageError where the folder holds those of another kind or run."""

    def __init__(self, to: Storage, made: Mapping[str, str]):
        self._to, self._made = to, dict(made)
        self._shard: str | None = None
        self._entries: dict[tuple[str, str], IndexEntry] = {}
        self._saved, self._changed = time.monotonic(), False
        for name in to.list_names(FOLDER)[:1]:
            found: dict[str, Any] = parts.read_metadata(to.fs, to.path(FOLDER, name))
            if found != self._made:
                said = " ".join(f"{key}={value}" for key, value in found.items())
                raise UsageError(f"to={to.out} holds the maps of {said}; {OTHER_DESTINATION_HINT}")

    def taken(self) -> dict[str, int]:
        """How many places of each array are taken; maps of arrays that are gone are forgotten."""
        found = defaultdict[str, int](int)
        arrays = pa.array(self._to.list_names(), pa.string())
        for name in self._to.list_names(FOLDER):
            path = self._to.path(FOLDER, name)
            every = parts.read_table(self._to.fs, path)
            there = every.filter(pc.is_in(every["path"], value_set=arrays))
            if len(there) < len(every):
                write_file(self._to, path, parts.serialize_table(there))
            for one in there.group_by("path").aggregate([("place", "max")]).to_pylist():
                found[one["path"]] = max(found[one["path"]], one["place_max"] + 1)
        return found

    def open(self, shard: str) -> None:
        """Go on to a shard; what is known of the one before is saved."""
        if shard == self._shard:
            return
        self.save()
        self._shard, self._entries = shard, {}
        name = f"{shard_to_name(shard)}.parquet"
        if name not in self._to.list_names(FOLDER):
            return
        table = parts.read_table(self._to.fs, self._to.path(FOLDER, name))
        entries = [IndexEntry(**row) for row in table.to_pylist()]
        folders = {posixpath.dirname(entry.path) for entry in entries}
        there = {folder: set(self._to.list_names(*folder.split("/"))) for folder in folders}
        self._entries = {
            (entry.path, entry.key): entry
            for entry in entries
            if posixpath.basename(entry.path) in there[posixpath.dirname(entry.path)]
        }

    def known(self, path: str, key: str) -> IndexEntry | None:
        """The map of an image of this shard, if it is there."""
        return self._entries.get((path, key))

    def add(self, entry: IndexEntry) -> None:
        """A map of this shard that has been written."""
        self._entries[entry.path, entry.key] = entry
        self._changed = True
        if time.monotonic() - self._saved > SAVED_EVERY_S:
            self.save()

    def remove(self, entry: IndexEntry) -> None:
        """A map of this shard that is there no more."""
        del self._entries[entry.path, entry.key]
        self._changed = True

    def save(self) -> None:
        """Write what has been added."""
        if self._shard is None or not self._changed:
            return
        rows = [entry._asdict() for entry in self._entries.values()]
        content = parts.serialize_table(parts.build_table(rows, self._made, SCHEMA))
        path = self._to.path(FOLDER, f"{shard_to_name(self._shard)}.parquet")
        write_file(self._to, path, content)
        self._saved, self._changed = time.monotonic(), False
