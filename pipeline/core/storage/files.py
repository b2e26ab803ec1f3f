"""Write whole files atomically into a directory, on a local disk or in an object store."""

import logging
import os
import posixpath
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, cast

import fsspec

from ...errors import UsageError
from ...migrations.settings import load_json
from ..system.files import write_atomically
from ..system.retry import call_with_retries
from ..system.share_links import hide_links, note_links
from .written_files import RECEIPT_FOLDERS, WrittenFiles, needs_receipt

logger = logging.getLogger(__name__)


TEMPORARY_NAME_PATTERN = re.compile(r"\.(.+)\.[0-9a-f]{32}")
"""Matches the name of a local file while it is being written. Group 1 is its final name."""
SHARED_FILE_PATTERN = re.compile(r"(report|tables)/.*|[^/]*\.(md|xml)")
"""Matches the files that users pass on, which must not hold a share link."""
_AZURE_PROTOCOLS = {"abfs", "abfss", "az"}
_ALREADY_EXISTS_CODES = {
    "412",
    "PreconditionFailed",
    "ConditionalRequestConflict",
    "BlobAlreadyExists",
}


@dataclass(frozen=True)
class Storage:
    """A directory whose files are always either complete or absent.

    A local file is written under a temporary name and then renamed. In an object store, a file is
    written with a single request. `write` and `remove` touch no file that we have not written.

    Attributes:
        out: The path or fsspec URL of the directory.
        is_local: Whether that file system is mounted on this machine.
    """

    out: str
    fs: fsspec.AbstractFileSystem = field(init=False, repr=False, compare=False)
    is_local: bool = field(init=False, repr=False, compare=False)
    _root: str = field(init=False, repr=False, compare=False)
    _create_options: Mapping[str, Any] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        note_links(str(self.out))
        fs, root = fsspec.core.url_to_fs(self.out)
        protocols = {fs.protocol} if isinstance(fs.protocol, str) else {*fs.protocol}
        # Azure's file system ignores `mode`, and would overwrite an existing file.
        is_azure = bool(_AZURE_PROTOCOLS & protocols)
        create_options = {"overwrite": False} if is_azure else {"mode": "create"}
        object.__setattr__(self, "fs", fs)
        object.__setattr__(self, "is_local", "file" in protocols)
        object.__setattr__(self, "_root", root)
        object.__setattr__(self, "_create_options", create_options)

    def path(self, *parts: str) -> str:
        """Build a file's path without a protocol, for `fs` and the methods of this class."""
        return posixpath.join(self._root, *parts)

    def location(self, *parts: str) -> str:
        """Build a file's absolute path or URL, for display and for other commands."""
        return self.path(*parts) if self.is_local else posixpath.join(self.out.rstrip("/"), *parts)

    def list_names(self, *parts: str, include_temporary: bool = False) -> list[str]:
        """List the current contents of a subdirectory, bypassing fsspec's listing cache.

        The names are sorted, and a missing directory is empty. Temporary files are those whose
        writing is in progress or was interrupted.
        """
        self.fs.invalidate_cache()
        try:
            names = sorted(map(posixpath.basename, self.fs.ls(self.path(*parts), detail=False)))
        except FileNotFoundError:
            return []
        # A bucket may list the folder's own marker, whose name is empty.
        names = [name for name in names if name not in ("", *RECEIPT_FOLDERS)]
        if include_temporary:
            return names
        return [name for name in names if not TEMPORARY_NAME_PATTERN.fullmatch(name)]

    def read_with_retries(self, path: str) -> bytes:
        """Return the content of a file, or raise FileNotFoundError."""
        return cast(bytes, call_with_retries(lambda: self.fs.cat_file(path)))

    def read_optional_json[Container](
        self, name: str, container: Callable[[], Container], *, rebuilt_by: str = ""
    ) -> Container:
        """Read a small JSON file, or return an empty container if the file is missing.

        A damaged file counts as missing, with a warning. If a result would be wrong without its
        content, name the command that writes it in `rebuilt_by`, and `UsageError` is raised.
        """
        path = self.path(name)
        empty = container()
        try:
            content = load_json(self.read_with_retries(path))
            if isinstance(content, type(empty)):
                return content
            problem = f"it holds no {type(empty).__name__}"
        except FileNotFoundError:
            return empty
        except ValueError as error:
            problem = str(error)
        if rebuilt_by:
            raise UsageError(
                f"{path} is damaged ({problem}), and the results depend on it. Delete it, and "
                f"then repeat {rebuilt_by}."
            )
        logger.error("%s is damaged (%s), so it is ignored.", path, problem)
        return empty

    @cached_property
    def written_files(self) -> WrittenFiles:
        """The record of which files in this directory are ours."""
        return WrittenFiles(self)

    def write(self, path: str, content: bytes) -> None:
        """Write a file atomically and durably, or raise `UsageError` if the user has one there."""
        if name := self._name_protected_file(path):
            if SHARED_FILE_PATTERN.fullmatch(name):
                text = hide_links(content.decode(errors="surrogateescape"))
                content = text.encode(errors="surrogateescape")
            self.written_files.write(name, content)
        else:
            self.overwrite(path, content)

    def write_with_retries(self, path: str, content: bytes) -> None:
        """Call `write` again while the storage fails, for a file that a run cannot do without."""
        call_with_retries(lambda: self.write(path, content))

    def overwrite(self, path: str, content: bytes) -> None:
        """Write a file that the caller knows to be ours or absent. It gets no receipt."""
        if self.is_local:
            write_atomically(path, content)
        else:
            self.fs.pipe_file(path, content)

    def create(self, path: str, content: bytes) -> None:
        """Write a file that must not exist yet. Of several simultaneous calls, only one succeeds.

        The other calls raise `FileExistsError`. So does a call whose response was lost, when the
        store's client repeats the request. Only the file's content tells who has written it.
        """
        if self.is_local:
            write_atomically(path, content, exclusive=True)
            return
        try:
            self.fs.pipe_file(path, content, **self._create_options)
        except Exception as error:
            if not isinstance(error, FileExistsError) and _is_already_exists_error(error):
                raise FileExistsError(path) from error
            raise

    def move(self, path: str, new_path: str) -> None:
        """Move a part. An interruption leaves it complete in one of the two places, or in both."""
        if self.is_local:
            with suppress(OSError):  # A link may lead to another disk.
                os.makedirs(posixpath.dirname(new_path), exist_ok=True)
                os.replace(path, new_path)
                return
        content = self.read_with_retries(path)
        call_with_retries(lambda: self.overwrite(new_path, content))
        self.delete(path)

    def remove(self, path: str) -> None:
        """Remove a file, which may already be gone. A file of the user stays."""
        if name := self._name_protected_file(path):
            self.written_files.remove(name)
        else:
            self.delete(path)

    def delete(self, path: str) -> None:
        """Remove a file that the caller knows to be ours, and retry while the storage fails."""
        with suppress(FileNotFoundError):
            call_with_retries(lambda: self.fs.rm_file(path))

    def remove_all(self) -> None:
        """Remove all our files, and the folders that become empty."""
        self.fs.invalidate_cache()
        receipts = tuple(self.path(folder, "") for folder in RECEIPT_FOLDERS)
        # The receipts go last, because they say which files are ours.
        for path in sorted(self.fs.find(self.path()), key=lambda path: path.startswith(receipts)):
            (self.delete if path.startswith(receipts) else self.remove)(path)
        for folder, _, _ in os.walk(self.path(), topdown=False) if self.is_local else ():
            with suppress(OSError):
                os.rmdir(folder)

    def _name_protected_file(self, path: str) -> str | None:
        """Return a file's path relative to the directory, or None if it needs no receipt."""
        name = posixpath.relpath(path, self.path() or "/")
        is_temporary = TEMPORARY_NAME_PATTERN.fullmatch(posixpath.basename(name))
        return name if needs_receipt(name) and not is_temporary else None


def write_output(location: str, content: bytes) -> None:
    """Write the file with a path or URL that the user has chosen, as `Storage.write` does."""
    directory, name = posixpath.split(location.replace(os.sep, "/"))
    storage = Storage(directory or ".")
    storage.write(storage.path(name), content)


def _is_already_exists_error(error: BaseException | None) -> bool:
    """Return whether an error, or one of its causes, is a store's refusal to overwrite a file.

    AWS names the condition that failed, other stores only send an HTTP status, and each client has
    its own exception type.
    """
    if error is None:
        return False
    codes = [getattr(error, name, None) for name in ("code", "status", "status_code", "error_code")]
    if isinstance(response := getattr(error, "response", None), dict):
        codes.append(response.get("ResponseMetadata", {}).get("HTTPStatusCode"))
        codes.append(response.get("Error", {}).get("Code"))
    is_refusal = not _ALREADY_EXISTS_CODES.isdisjoint(map(str, codes))
    return is_refusal or _is_already_exists_error(error.__cause__)
