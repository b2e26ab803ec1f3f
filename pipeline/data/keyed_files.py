"""Read files that belong to the samples of a dataset, but are stored in another folder or tars."""

import hashlib
import os
import threading
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice

import fsspec
import numpy as np

from ..core.system.error_messages import translate_errors
from ..core.system.file_stamps import get_file_stamp
from ..errors import UsageError
from .byte_ranges import read_with_retries
from .folder_form import is_folder_of_tars
from .locations import to_local_path, translate_storage_errors
from .members import read_sample_members
from .parsing.text_reading import read_optional_file
from .shard_index import ShardIndex
from .shard_listing import is_directory
from .shards import Shards

N_EXAMPLE_NAMES = 3

FileReader = Callable[[], bytes | None]


@dataclass(frozen=True, eq=False, slots=True)
class KeyedFile:
    """One file, which belongs to the image that `stem` names. `tar` is empty outside a tar.

    `stem` is the path without the extension. Files whose names only contain the stem, such as
    `7_mask_1.png` and `7_mask_2.png`, are the `parts` of one entry.
    """

    tar: str
    stem: str
    extension: str
    read: FileReader
    parts: tuple[KeyedFile, ...] = ()

    def __str__(self) -> str:
        if self.parts:
            return str(self.parts[0])
        return f"{self.tar}/{self.stem}.{self.extension}".lstrip("/")


class KeyedFiles:
    """The files with one extension in a folder, in tars or in an .npz file. Threads may share it.

    Args:
        setting: The name of the setting, for error messages.
        location: A path or URL, or tars in any form that `dataset.shards` takes.
        extension: What follows the stem of a file's name. The arrays of an .npz file have `npy`.
    """

    settings_to_correct = "the settings path and extension"

    def __init__(self, setting: str, location: str, extension: str):
        self._setting = setting
        self.location = location.rstrip("/")
        self._is_npz = location.endswith(".npz") and not os.path.isdir(location)
        self.extension = "npy" if self._is_npz else extension
        self._lock = threading.RLock()
        self._tars: list[ShardIndex] | None = None
        self._listing: list[KeyedFile] | None = None

    def check(self) -> None:
        """Raise UsageError if the location does not exist, is unreadable or is a single array."""
        if self._index_tars():
            return
        with translate_storage_errors(self._setting, self.location):
            fs, root = fsspec.core.url_to_fs(self.location)
            if not fs.exists(root):
                raise FileNotFoundError
            is_single_file = fs.isfile(root)
        if is_single_file and not self._is_npz:
            raise UsageError(
                f"{self._setting}={self.location}: This is a single file, and a stack does not say "
                "which image each entry belongs to. Save a folder with a file <key>.npy for each "
                "image, or one .npz file whose arrays are named after the images."
            )

    def compute_stamp(self) -> str:
        """Return a text that changes when any of the files does."""
        if tars := self._index_tars():
            return " ".join(index.stamp for index in tars)
        return stamp_folder(self._setting, self.location)

    @property
    def listing(self) -> list[KeyedFile]:
        """The files with the extension, which are listed once."""
        with self._lock:
            if self._listing is None:
                self._listing = self._list_files()
            return self._listing

    def _list_files(self) -> list[KeyedFile]:
        ending = f".{self.extension}".lower()
        return [
            KeyedFile(tar, name[: -len(ending)], self.extension, read)
            for tar, name, read in self._iter_files()
            if name.lower().endswith(ending)
        ]

    def list_example_names(self) -> list[str]:
        """Return the names of the first files, with any extension."""
        return [name for _, name, _ in islice(self._iter_files(), N_EXAMPLE_NAMES)]

    def read_from_folder(self, stem: str) -> bytes | None:
        """Read a file without listing the folder. None means no such file, or no folder."""
        if self._is_npz or self._index_tars():
            return None
        return self._read_file(f"{stem}.{self.extension}")

    def _read_file(self, name: str) -> bytes | None:
        url = f"{self.location}/{name}"
        return read_with_retries(partial(read_optional_file, url), url)

    def _iter_files(self) -> Iterator[tuple[str, str, FileReader]]:
        """Yield the tar, the name and the reader of every file."""
        if tars := self._index_tars():
            for index in tars:
                for position, ref in enumerate(index.iter_refs(np.arange(len(index)))):
                    for extension in ref.members:
                        read = partial(_read_member, index, position, extension)
                        yield index.shard, f"{ref.key}.{extension}", read
            return
        with translate_storage_errors(self._setting, self.location):
            fs, root = fsspec.core.url_to_fs(self.location)
            if self._is_npz:
                with translate_errors(f"{self.location} is no .npz file", "Save it again."):
                    archive = zipfile.ZipFile(to_local_path(self.location) or fs.open(root))
                names, read = archive.namelist(), archive.read
            else:
                fs.invalidate_cache()
                names = [path.removeprefix(root).lstrip("/") for path in fs.find(root)]
                read = self._read_file
        yield from (("", name, partial(read, name)) for name in names)

    def _index_tars(self) -> list[ShardIndex]:
        """Index the tars on the first call. The result is empty for any other location."""
        with self._lock:
            if self._tars is None:
                self._tars = self._load_indexes() if self._has_tars() else []
            return self._tars

    def _has_tars(self) -> bool:
        """Check whether the location names tars, or a folder whose data is in tars."""
        if path := to_local_path(self.location):
            return is_folder_of_tars(path) if is_directory(path) else ".tar" in path
        if not is_directory(self.location):
            return True
        with translate_storage_errors(self._setting, self.location):
            fs, root = fsspec.core.url_to_fs(self.location)
            return bool(fs.glob(f"{root}/*.tar"))

    def _load_indexes(self) -> list[ShardIndex]:
        """Index the tars as those of a dataset, with errors that name the right setting."""
        try:
            tars = Shards(name="files", shards=self.location)
            return [index for index, _ in tars.select_samples()]
        except UsageError as error:
            raise UsageError(str(error).replace("dataset.shards", self._setting)) from None


def _read_member(index: ShardIndex, position: int, extension: str) -> bytes:
    return read_sample_members(index.get_ref(position), [extension])[extension]


def stamp_folder(setting: str, url: str) -> str:
    """Return a text that changes when any file below a directory does."""
    with translate_storage_errors(setting, url):
        fs, root = fsspec.core.url_to_fs(url)
        fs.invalidate_cache()
        files = fs.find(root, detail=True)
    stamps = sorted((path, get_file_stamp(info)) for path, info in files.items())
    return hashlib.sha256(repr(stamps).encode()).hexdigest()[:16]
