"""Readers of annotated image collections, one per source layout, and samples of what they find.

Attribution of a label, a split or a box to an image is a reader's; none reads an image. Tars are
made by `pipeline.data.packing`.
"""

import hashlib
import json
import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path, PurePosixPath
from typing import Any, Protocol, Self

from pipeline.data import IMAGE_EXTENSIONS
from pipeline.data.tar_scan import TAR_BLOCK_BYTES, escape_member_name, split_member_name
from pipeline.errors import UsageError
from pipeline.system.error_messages import format_one_line

Box = tuple[float, float, float, float]
"""Left, top, right, bottom in pixels of the file itself, from its upper left corner."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Entry:
    """One image and what is known of it.

    `image`: the path of its file, or its encoded bytes; `extension`: in lower case, no dot; `stat`:
    its size and what changes with it, where the reader knows them.
    `label`: class index, None where there is none; `split`: empty where there are none.
    `identity`: whom or what it shows; `attributes`: by name; `details`: other fields of the json.
    `members`: contents of further members by extension, such as mask.png.
    `origin`: what names the image, `file:line`.
    """

    key: str
    image: str | bytes
    extension: str
    label: int | None = None
    split: str = ""
    boxes: tuple[Box, ...] = ()
    identity: str | None = None
    attributes: Mapping[str, Any] = field(default_factory=dict)
    details: Mapping[str, Any] = field(default_factory=dict)
    members: Mapping[str, bytes] = field(default_factory=dict)
    origin: str = ""
    stat: tuple[int, str] | None = None

    @classmethod
    def of_file(cls, path: Path, key: str, **known: Any) -> Self:
        """The entry of a file; `key` is its path below the images' folder, as `key_of` makes it."""
        return cls(key=key, image=str(path), extension=path.suffix[1:].lower(), **known)


class Reader(Protocol):
    """A source layout. Readers are frozen keyword-only dataclasses, see conf/source."""

    def entries(self) -> Iterator[Entry]:
        """Every image, in an order that depends on the files alone.

        Raises UsageError that names file, line and what was expected for malformed annotations.
        """
        ...

    def class_names(self) -> list[str]:
        """Names by class index, empty where images have no classes."""
        ...


def derive_key(path: str | PurePosixPath) -> str:
    """The key of an image file by its path below the images' folder: without the extension, and
    other dots of its name are underscores, since a WebDataset key ends at the first dot."""
    place = PurePosixPath(path)
    return str(place.with_name(place.stem.replace(".", "_")))


STRIDE = 4096
"""Files looked at between two reports."""
THREADS = 16
_WORD = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")


@dataclass(frozen=True, slots=True)
class PlannedSample:
    """One sample: its entry, bytes of the image, what its json holds; `stamp` changes with the
    image."""

    entry: Entry
    size: int
    stamp: str
    json: bytes

    @property
    def cls(self) -> bytes | None:
        """What the member with the class index holds."""
        return None if self.entry.label is None else str(self.entry.label).encode()

    @property
    def tar_bytes(self) -> int:
        """Bytes in a tar, headers included."""
        others = map(len, self.entry.members.values())
        parts = (self.size, len(self.json), 1 if self.cls else None, *others)
        return sum(
            TAR_BLOCK_BYTES + -(-part // TAR_BLOCK_BYTES) * TAR_BLOCK_BYTES
            for part in parts
            if part is not None
        )


def inspect_entries(
    reader: Reader,
    class_names: Sequence[str],
    told: Callable[[int], None] = lambda images: None,
    *,
    in_place: bool = False,
) -> Iterator[PlannedSample | Entry]:
    """Samples as planned; entries whose image is not there as they are. `in_place`: no tar will
    hold them, so `1.png` may lie beside `1.jpg`; its key is `1_png`."""
    keys: dict[str, Entry] = {}
    entries = reader.entries()
    with ThreadPoolExecutor(THREADS, thread_name_prefix="look") as pool:
        while some := list(islice(entries, STRIDE)):
            for entry, seen in zip(some, pool.map(_seen, some), strict=True):
                if in_place and keys.get(entry.key, entry).image != entry.image:
                    entry = replace(entry, key=f"{entry.key}_{entry.extension}")
                _check(entry, keys)
                yield (
                    entry
                    if seen is None
                    else PlannedSample(entry, *seen, _json(entry, class_names))
                )
            told(len(some))


def _seen(entry: Entry) -> tuple[int, str] | None:
    """Size and stamp of an image, None where there is none."""
    if entry.stat is not None:
        return entry.stat
    if isinstance(entry.image, bytes):
        return len(entry.image), hashlib.sha256(entry.image).hexdigest()
    try:
        found = os.stat(entry.image)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise UsageError(f"{entry.image} cannot be read: {error.strerror}") from None
    return found.st_size, str(found.st_mtime_ns)


def _json(entry: Entry, class_names: Sequence[str]) -> bytes:
    held: dict[str, Any] = dict(entry.details)
    if entry.label is not None:
        held["label"] = entry.label
        if entry.label < len(class_names):
            held["class_name"] = class_names[entry.label]
    for name in ("split", "boxes", "identity", "attributes"):
        if value := getattr(entry, name):
            held[name] = value
    return json.dumps(held, sort_keys=True, ensure_ascii=False).encode()


def _check(entry: Entry, keys: dict[str, Entry]) -> None:
    """Refuse what would not be read back as it is."""
    where = entry.origin or (entry.image if isinstance(entry.image, str) else entry.key)
    if entry.extension not in IMAGE_EXTENSIONS:
        known = ", ".join(IMAGE_EXTENSIONS)
        raise UsageError(f"{where}: {entry.extension!r} is no extension of images ({known})")
    try:
        raw = f"{entry.key}.{entry.extension}".encode()
    except UnicodeEncodeError as error:
        raise UsageError(f"{where!r}: the name is no UTF-8 ({format_one_line(error)})") from None
    same = split_member_name(escape_member_name(raw)) == (entry.key, entry.extension)
    if not same or entry.key.startswith("__") or entry.key.startswith("/"):
        raise UsageError(f"{where}: {entry.key!r} cannot be a key; rename the file")
    other = keys.setdefault(entry.key, entry)
    if other is not entry and other.image == entry.image:
        raise UsageError(f"{where}: {entry.image} is that of {other.origin} too; leave one of them")
    if other is not entry:
        raise UsageError(
            f"{where}: the key {entry.key!r} is that of {other.origin or other.image!r} too; "
            "rename one of the files"
        )


def check_file_name_part(what: str, word: str) -> None:
    """Refuse what a file's name should not hold."""
    if not _WORD.fullmatch(word):
        raise UsageError(f"{what}={word!r}: use letters, digits, '.', '-' and '_', as in a file")


def format_missing_images(missing: Sequence[Entry]) -> str:
    """What to say of images that are not there."""
    first = missing[0]
    named = f", which {first.origin} names" if first.origin else ""
    more = f" ({len(missing):,} images are missing in all)" if len(missing) > 1 else ""
    return f"{first.image} does not exist{named}{more}"
