"""Read files that belong to the samples of a dataset, but are stored in another folder or tars."""

import hashlib
import threading
from collections import defaultdict
from collections.abc import Sequence
from functools import partial

import fsspec

from ..errors import UsageError
from .byte_ranges import read_with_retries
from .folder_form import is_folder_of_tars
from .locations import to_local_path, translate_storage_errors
from .members import read_sample_members
from .shard_index import ShardIndex
from .shard_listing import is_directory
from .shards import Shards


class KeyedFiles:
    """Finds the file `<key>.<extension>` of a sample. Any thread may call `read`.

    Args:
        setting: The name of the setting, for error messages.
        location: The path or URL of a folder, or tars in any form that `dataset.shards` takes.
        extensions: The extensions to try, in lower case and in the order of preference.
    """

    def __init__(self, setting: str, location: str, extensions: Sequence[str]):
        self._setting = setting
        self._location = location.rstrip("/")
        self._extensions = extensions
        self._lock = threading.Lock()
        self._tars: list[ShardIndex] | None = None
        self._positions: dict[str, list[tuple[ShardIndex, int]]] = defaultdict(list)

    def check(self) -> None:
        """Raise UsageError if the location does not exist or its tars cannot be read."""
        if self._index_tars():
            return
        with translate_storage_errors(self._setting, self._location):
            fs, root = fsspec.core.url_to_fs(self._location)
            if not fs.exists(root):
                raise FileNotFoundError

    def compute_stamp(self) -> str:
        """Return a text that changes when any of the files does."""
        if tars := self._index_tars():
            return " ".join(index.stamp for index in tars)
        return stamp_folder(self._setting, self._location)

    def read(self, shard: str, key: str) -> tuple[str, bytes]:
        """Return the name and the content of a sample's file.

        Raises:
            ValueError: If the file is missing, or if several tars have one and none of them has the
                name of the sample's shard.
        """
        found = self._read_member(shard, key) if self._index_tars() else self._read_file(key)
        if found is None:
            names = " or ".join(f"'{key}.{extension}'" for extension in self._extensions)
            raise ValueError(f"{self._location} has no file {names}. Add it, or correct the path.")
        return found

    def _read_file(self, key: str) -> tuple[str, bytes] | None:
        """Read a sample's file from the folder, or return None if it has none."""
        for extension in self._extensions:
            url = f"{self._location}/{key}.{extension}"
            content = read_with_retries(partial(read_optional_file, url), url)
            if content is not None:
                return f"{key}.{extension}", content
        return None

    def _read_member(self, shard: str, key: str) -> tuple[str, bytes] | None:
        """Read a sample's file from the tars, or return None if they have none."""
        refs = [index.get_ref(position) for index, position in self._positions.get(key, ())]
        refs = [ref for ref in refs if not ref.members.keys().isdisjoint(self._extensions)]
        refs = [ref for ref in refs if ref.shard == shard] or refs
        if len(refs) > 1:
            raise ValueError(
                f"Several tars of {self._location} have a file for '{key}'. Give each tar the name "
                "of the shard that holds its images."
            )
        for ref in refs:
            extension = next(name for name in self._extensions if name in ref.members)
            return f"{key}.{extension}", read_sample_members(ref, [extension])[extension]
        return None

    def _index_tars(self) -> list[ShardIndex]:
        """Index the tars on the first call. The result is empty for a folder of plain files."""
        with self._lock:
            if self._tars is None:
                self._tars = self._load_indexes() if self._has_tars() else []
                for index in self._tars:
                    for position, key in enumerate(index.keys.to_pylist()):
                        self._positions[key].append((index, position))
            return self._tars

    def _has_tars(self) -> bool:
        """Check whether the location names tars, or a folder whose data is in tars."""
        if path := to_local_path(self._location):
            return is_folder_of_tars(path) if is_directory(path) else ".tar" in path
        if not is_directory(self._location):
            return True
        with translate_storage_errors(self._setting, self._location):
            fs, root = fsspec.core.url_to_fs(self._location)
            return bool(fs.glob(f"{root}/*.tar"))

    def _load_indexes(self) -> list[ShardIndex]:
        """Index the tars as those of a dataset, with errors that name the right setting."""
        try:
            tars = Shards(name="files", shards=self._location)
            return [index for index, _ in tars.select_samples()]
        except UsageError as error:
            raise UsageError(str(error).replace("dataset.shards", self._setting)) from None


def stamp_folder(setting: str, url: str) -> str:
    """Return a text that changes when any file below a directory does."""
    with translate_storage_errors(setting, url):
        fs, root = fsspec.core.url_to_fs(url)
        fs.invalidate_cache()
        files = fs.find(root, detail=True)
    return hashlib.sha256(repr(sorted(files.items())).encode()).hexdigest()[:16]


def read_optional_file(url: str) -> bytes | None:
    """Return the content of a file, or None if it does not exist."""
    fs, path = fsspec.core.url_to_fs(url)
    try:
        return bytes(fs.cat_file(path))  # type: ignore[arg-type]
    except FileNotFoundError:
        return None
