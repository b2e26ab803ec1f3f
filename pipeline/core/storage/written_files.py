"""Tell the files that we have written from the user's, so that only ours are replaced or deleted.

Before a file is written, it gets a receipt, which is an empty file in `<directory>/.pixel-quorum`.
The receipt is named after the hashes of the file's name and content. A file that the user has
edited or replaced therefore has no receipt. Receipts are only created and deleted, never changed,
so commands that write at the same time need no lock.

Many ways of copying skip a hidden folder. Once a directory has the record of a command, its
receipts are therefore kept in the visible folder `file-receipts`.
"""

import hashlib
import json
import posixpath
import re
from collections.abc import Callable, Iterable
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Any

from ...errors import UsageError
from ...migrations.written_files import is_earlier_output, list_earlier_files
from ..system.retry import call_with_retries

Directory = Any
"""A `Storage`, whose module imports this one."""
RECEIPT_FOLDERS = VISIBLE_FOLDER, HIDDEN_FOLDER = "file-receipts", ".pixel-quorum"
EARLIER_RECEIPTS_FILE = "earlier.json"
"""The receipts of the files that we had written before a folder got its first receipt."""
COMMAND_RECORDS = ("config.yaml", "command.txt", "repair.json")
_KNOWN_BY_NAME = re.compile(r".*\.json|.*\.tar(\.index)?|command\.txt")
"""The receipts of these files ignore the content. A command repairs or extends such a file."""
_UNIQUE_NAME = re.compile(
    r"(staging|lock|kept-heatmaps)/.*|(.*[/-])?[0-9a-f]{12,}\.json"
    r"|.*/(.*-)?[0-9a-f]{12,}(-\d+)*\.(zip|pt|txt|parquet)"
)
"""The user has no files with such names, so they need no receipts."""


class ForeignFileError(UsageError):
    """A command would have to replace a file that is not its own."""

    def __init__(self, location: str):
        super().__init__(
            f"{location} would be replaced, but Pixel Quorum has not written this file, or it has "
            "been edited since. Move the file away, or choose another path with out= or with the "
            "setting that names this destination."
        )

    def __reduce__(self) -> tuple[Any, ...]:
        return UsageError, self.args


def needs_receipt(name: str) -> bool:
    """Return whether the user could have a file with this relative path."""
    return not _UNIQUE_NAME.fullmatch(name)


class WrittenFiles:
    """The receipts of one directory. All names are relative to that directory."""

    def __init__(self, storage: Directory):
        self._storage = storage
        self._earlier_receipts: dict[str, set[str]] = {}

    def check_replaceable(self, patterns: Iterable[str]) -> None:
        """Raise `ForeignFileError` if a file of the user matches a glob such as `scope/*.json`."""
        names_by_folder: dict[str, list[str]] = {}
        for folder, pattern in map(posixpath.split, patterns):
            if folder not in names_by_folder:
                names_by_folder[folder] = self._storage.list_names(*filter(None, [folder]))
            for file in names_by_folder[folder]:
                name = posixpath.join(folder, file)
                if (file == pattern or fnmatchcase(file, pattern)) and self._inspect(name)[1]:
                    raise ForeignFileError(self._storage.location(name))

    def write(self, name: str, content: bytes) -> None:
        """Write a file with its receipt, or raise `ForeignFileError` if it is the user's."""
        folder = self._open_folder(is_command_record=name in COMMAND_RECORDS)
        old_receipt, is_foreign = self._inspect(name)
        if is_foreign and self._read(name) != content:
            raise ForeignFileError(self._storage.location(name))
        receipt = f"{folder}/{_name_receipt(name, lambda: content)}"
        if receipt != old_receipt:
            self._storage.overwrite(self._storage.path(receipt), b"")
        self._storage.overwrite(self._storage.path(name), content)
        if old_receipt and old_receipt != receipt:
            self._storage.delete(self._storage.path(old_receipt))

    def remove(self, name: str) -> None:
        """Remove a file with its receipt. A file of the user stays."""
        receipt, is_foreign = self._inspect(name)
        if not is_foreign:
            self._storage.delete(self._storage.path(name))
        if receipt:
            self._storage.delete(self._storage.path(receipt))

    def _inspect(self, name: str) -> tuple[str | None, bool]:
        """Return the path of a file's own receipt, and whether the file is the user's."""
        for _ in range(2):  # Another command may replace the file and its receipt in between.
            receipt = _name_receipt(name, lambda: self._read(name))
            if receipt is None:
                return None, False
            for path in (f"{folder}/{receipt}" for folder in RECEIPT_FOLDERS):
                if self._read(path) is not None:
                    return path, False
            path = self._storage.path(name)
            self._storage.fs.invalidate_cache(posixpath.dirname(path))
            if not self._storage.fs.isfile(path) or receipt in self._list_earlier_receipts():
                return None, False
        return None, not is_earlier_output(name, self._read)

    @property
    def _folder(self) -> str:
        """The folder that gets new receipts. The visible folder stays in use once it exists."""
        return HIDDEN_FOLDER if self._read_earlier_file(VISIBLE_FOLDER) is None else VISIBLE_FOLDER

    def _open_folder(self, *, is_command_record: bool) -> str:
        """Return the folder for a new receipt, after fixing which files need none in it."""
        folder = VISIBLE_FOLDER if is_command_record else self._folder
        if self._read_earlier_file(folder) is None:
            hidden = set(self._list_folder(HIDDEN_FOLDER)) - {EARLIER_RECEIPTS_FILE}
            receipts = self._earlier_receipts[folder] = self._list_earlier_receipts() | hidden
            path = self._storage.path(folder, EARLIER_RECEIPTS_FILE)
            content = json.dumps(sorted(receipts)).encode()
            with suppress(FileExistsError):
                call_with_retries(lambda: self._storage.create(path, content))
        return folder

    def _list_earlier_receipts(self) -> set[str]:
        stored = self._read_earlier_file(self._folder)
        return self._receipts_of_earlier_release if stored is None else stored

    def _read_earlier_file(self, folder: str) -> set[str] | None:
        if folder not in self._earlier_receipts:
            stored = self._read(f"{folder}/{EARLIER_RECEIPTS_FILE}")
            with suppress(ValueError, TypeError):
                self._earlier_receipts[folder] = set(json.loads(stored or b""))
        return self._earlier_receipts.get(folder)

    @cached_property
    def _receipts_of_earlier_release(self) -> set[str]:
        names = list_earlier_files(self._list_folder, self._read)
        return set(filter(None, (_name_receipt(x, lambda x=x: self._read(x)) for x in names)))

    def _list_folder(self, folder: str) -> list[str]:
        with suppress(NotADirectoryError):
            return self._storage.list_names(*filter(None, [folder]))
        return []

    def _read(self, name: str) -> bytes | None:
        with suppress(FileNotFoundError, IsADirectoryError, NotADirectoryError):
            path = self._storage.path(name)
            return self._storage.read_with_retries(path)
        return None


def _name_receipt(name: str, read: Callable[[], bytes | None]) -> str | None:
    """Return the name of a file's receipt, or None if it depends on a content that is missing."""
    name_hash = hashlib.sha256(name.encode(errors="surrogateescape")).hexdigest()[:16]
    if _KNOWN_BY_NAME.fullmatch(name):
        return name_hash
    content = read()
    return None if content is None else f"{name_hash}-{hashlib.sha256(content).hexdigest()[:16]}"
