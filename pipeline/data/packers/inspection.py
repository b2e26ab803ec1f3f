"""Validate the entries of a reader, and look up the size and stamp of each image file."""

import hashlib
import json
import os
import re
import tarfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any

from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from ..classes.label_sets import OTHER_LABELS_MEMBER
from ..decoding.dicom import VOLUME_ADVICE
from ..file_types import IMAGE_EXTENSIONS, VOLUME_SUFFIXES
from ..tar.tar_headers import escape_member_name, pad_to_block
from ..tar.tar_scan import split_member_name
from .entries import Entry, Reader

ENTRIES_PER_BATCH = 4096
"""The number of files that are inspected between two progress reports."""
STAT_THREADS = 16
_FILE_NAME_PART = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")


@dataclass(frozen=True, slots=True)
class PlannedSample:
    """An entry whose image exists, with everything needed to plan its place in a tar.

    Attributes:
        size: The size of the encoded image in bytes.
        stamp: A text that changes when the image changes.
        json: The content of the sample's `json` member.
    """

    entry: Entry
    size: int
    stamp: str
    json: bytes

    @property
    def cls(self) -> bytes | None:
        """The content of the sample's `cls` member, or None if the sample has no label."""
        return None if self.entry.label is None else str(self.entry.label).encode()

    @property
    def tar_bytes(self) -> int:
        """The number of bytes that the sample occupies in a tar, including headers and padding."""
        sizes = [self.size, len(self.json), *map(len, self.entry.members.values())]
        if self.cls:
            sizes.append(len(self.cls))
        return sum(tarfile.BLOCKSIZE + pad_to_block(size) for size in sizes)


def inspect_entries(
    reader: Reader,
    class_names: Sequence[str],
    on_progress: Callable[[int], None] = lambda n_images: None,
    *,
    in_place: bool = False,
) -> Iterator[PlannedSample | Entry]:
    """Check every entry of a reader, and yield a planned sample, or the entry of a missing image.

    `class_names` are written into each sample's JSON. `on_progress` gets the number of images in
    each batch. If the files are read `in_place` instead of being packed, `1.png` may lie beside
    `1.jpg`, and gets the key `1_png`.
    """
    entry_by_key: dict[str, Entry] = {}
    entries = reader.entries()
    with ThreadPoolExecutor(STAT_THREADS, thread_name_prefix="inspect") as pool:
        while batch := list(islice(entries, ENTRIES_PER_BATCH)):
            for entry, stat in zip(batch, pool.map(_stat_image, batch), strict=True):
                if in_place and entry_by_key.get(entry.key, entry).image != entry.image:
                    entry = replace(entry, key=f"{entry.key}_{entry.extension}")
                if in_place and stat is None and entry.key in entry_by_key:
                    # A spreadsheet turns every name that begins with a minus into #NAME?.
                    entry = replace(entry, key=f"{entry.key}_{len(entry_by_key)}")
                if entry.other_labels:
                    others = {OTHER_LABELS_MEMBER: json.dumps(entry.other_labels).encode()}
                    entry = replace(entry, members={**entry.members, **others})
                _check_member_name(entry)
                _register_key(entry, entry_by_key)
                if stat is None:
                    yield entry
                else:
                    yield PlannedSample(entry, *stat, _encode_json_member(entry, class_names))
            on_progress(len(batch))


def check_file_name_part(subject: str, text: str) -> None:
    """Raise UsageError unless a dataset name or split name can be part of a tar's file name."""
    if not _FILE_NAME_PART.fullmatch(text):
        raise UsageError(
            f"{subject}={text!r}: The name becomes part of a file name. Use only letters, digits, "
            "'.', '-' and '_', and do not start with '.' or '-'."
        )


def format_missing_images(missing: Sequence[Entry]) -> str:
    """Write the error message for annotated images whose files do not exist."""
    first = missing[0]
    origin = f", although {first.origin} lists it" if first.origin else ""
    total = f" In total, {len(missing):,} images are missing." if len(missing) > 1 else ""
    return f"{first.image} does not exist{origin}.{total} Restore the files or correct the paths."


def _stat_image(entry: Entry) -> tuple[int, str] | None:
    """Return the size and stamp of an entry's image, or None if its file does not exist.

    The stamp changes with the image: it is the stamp that the entry already carries, the hash of
    in-memory bytes, or the modification time.
    """
    if entry.stat is not None:
        return entry.stat
    if isinstance(entry.image, bytes):
        return len(entry.image), hashlib.sha256(entry.image).hexdigest()
    try:
        status = os.stat(entry.image)
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise UsageError(
            f"{entry.image} cannot be read: {error.strerror}. Check the path and its permissions."
        ) from None
    return status.st_size, str(status.st_mtime_ns)


def _encode_json_member(entry: Entry, class_names: Sequence[str]) -> bytes:
    """Encode the annotations of an entry as the content of its `json` member."""
    record: dict[str, Any] = dict(entry.details)
    if entry.label is not None:
        record["label"] = entry.label
        if entry.label < len(class_names):
            record["class_name"] = class_names[entry.label]
    for name in ("other_labels", "split", "boxes", "identity", "attributes"):
        if value := getattr(entry, name):
            record[name] = value
    return json.dumps(record, sort_keys=True, ensure_ascii=False).encode()


def _check_member_name(entry: Entry) -> None:
    """Check that an entry's key and extension would be read back unchanged from a tar."""
    source = _describe_source(entry)
    if entry.extension not in IMAGE_EXTENSIONS:
        if str(entry.image).endswith(VOLUME_SUFFIXES):
            raise UsageError(f"{source}: The file is a volume. {VOLUME_ADVICE}")
        raise UsageError(
            f"{source}: {entry.extension!r} is not an image extension. Use one of: "
            f"{', '.join(IMAGE_EXTENSIONS)}."
        )
    try:
        raw_name = f"{entry.key}.{entry.extension}".encode()
    except UnicodeEncodeError as error:
        raise UsageError(
            f"{source!r}: The name is not valid UTF-8 ({format_one_line(error)}). Rename the file."
        ) from None
    round_trip = split_member_name(escape_member_name(raw_name))
    if round_trip != (entry.key, entry.extension) or entry.key.startswith("/"):
        raise UsageError(f"{source}: {entry.key!r} cannot be a key in a tar. Rename the file.")


def _register_key(entry: Entry, entry_by_key: dict[str, Entry]) -> None:
    """Add an entry to `entry_by_key`, or raise UsageError if another entry has its key."""
    first = entry_by_key.setdefault(entry.key, entry)
    if first is entry:
        return
    source = _describe_source(entry)
    if first.image == entry.image:
        raise UsageError(
            f"{source}: {entry.image} is also listed at {first.origin}. Remove one of the lines."
        )
    raise UsageError(
        f"{source}: The key {entry.key!r} is also the key of {first.origin or first.image!r}. "
        "Rename one of the files."
    )


def _describe_source(entry: Entry) -> str:
    """Return the annotation line, or else the path or key, by which errors identify an entry."""
    return entry.origin or (entry.image if isinstance(entry.image, str) else entry.key)
