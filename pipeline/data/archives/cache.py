"""Keep a plain tar in the local cache for each archive that cannot be read by byte range.

Each source has a directory in the cache. Its copy is named after the hash of its content, and
counts only once `copy.json` names it. An interrupted transfer therefore never passes for a shorter
archive, and a copy has the same name on every machine.
"""

import errno
import json
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from filelock import FileLock, Timeout
from tqdm import tqdm

from ...core.storage import Storage
from ...core.system.cache_directory import get_cache_directory
from ...core.system.command_caches import cache_for_command
from ...core.system.credentials import hash_text, hide_pipe, read_pipe_hash, redact_secrets
from ...core.system.error_messages import format_one_line
from ...core.system.files import write_atomically
from ...core.system.pipe_permission import get_allowed_pipes
from ...core.system.progress_bars import open_progress_bar
from ...errors import RunError, UsageError
from ..archive_names import expand_pipe, hash_command, is_pipe, name_archive
from ..byte_ranges import NotSeekableError, open_range_reader
from ..locations import to_local_path, translate_storage_errors
from ..moving import get_command_places
from ..samples import SampleRef, StorageUnavailableError
from ..shard_index import ShardIndex
from ..tar.tar_headers import detect_compression, walk_tar
from ..tar.tar_index import load_tar_index
from .conversion import (
    DAMAGE_ERRORS,
    CopyWriter,
    SizeLimit,
    check_complete_tar,
    convert_stream,
    convert_zip,
)
from .streams import SourceVersion, StreamFailedError, inspect_source, open_stream

logger = logging.getLogger(__name__)

RECORD_FILE = "copy.json"
_LOCK_FILE = "lock"
_PARTIAL_FILE = "copy.part"
_SPOOL_FILE = "zip.part"
_CACHE_DISK_ERRNOS = {errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EFBIG, errno.EACCES}


class Copy(NamedTuple):
    """A complete plain tar in the cache.

    Attributes:
        size: Its size in bytes.
        source_stamp: The stamp that the source had when it was streamed.
        created: The local time at which it was streamed, in ISO format.
    """

    path: Path
    size: int
    source_stamp: str
    created: str


@dataclass
class ArchiveCache:
    """The copies of the archives of one dataset.

    Attributes:
        cache_gb: The setting `dataset.cache_gb`.
        allow_pipe: The setting `dataset.allow_pipe`. A command also needs `allow_pipes`.
        copies: The copies that have been used so far, by source.
    """

    cache_gb: float | None = None
    allow_pipe: bool = False
    copies: dict[str, Copy] = field(default_factory=dict, init=False)

    def index_in_place(
        self, source: str, shard: str, *, by_file: bool = False
    ) -> ShardIndex | None:
        """Index a source without streaming it, or return None if it needs `index_copy`."""
        if not self.is_known_stream(source):
            with suppress(NotSeekableError):
                return load_tar_index(source, shard, by_file=by_file)
        return None

    def index_copy(self, source: str, shard: str, *, by_file: bool = False) -> ShardIndex:
        """Index the copy of a source, and stream the source first if necessary.

        The `url` of the index is the copy, and its stamp is the hash of the copy.
        """
        path = self.fetch(source).path
        index = load_tar_index(str(path), shard, by_file=by_file)
        return replace(index, source=source, stamp=path.stem)

    def peek_names(self, source: str, count: int) -> list[str]:
        """Read the first file names of a source without indexing it, streaming it if necessary."""
        if not self.is_known_stream(source):
            with suppress(NotSeekableError):
                return _read_first_names(source, count)
        return _read_first_names(str(self.fetch(source).path), count)

    def describe_copies(self) -> list[str]:
        """Return sentences about the copies in use, and about changes that cannot be noticed."""
        notes = []
        if self.copies:
            directory = get_cache_directory("archives")
            notes.append(f"The images are read from unpacked copies in {directory}.")
        if unchecked := [source for source, copy in self.copies.items() if not copy.source_stamp]:
            copy = self.copies[unchecked[0]]
            notes.append(
                f"{redact_secrets(unchecked[0])} was streamed at {copy.created}, and later "
                f"changes of it cannot be noticed. To stream it again, delete {copy.path.parent}."
            )
        return notes

    def is_known_stream(self, source: str) -> bool:
        """Check whether a source is a command, or a remote file that has been streamed before."""
        if is_pipe(source):
            return True
        return to_local_path(source) is None and (_get_directory(source) / RECORD_FILE).exists()

    def localize(self, ref: SampleRef) -> SampleRef:
        """Make a sample readable on a machine that may not see the cache in which it was indexed.

        Raises:
            ValueError: If the source cannot be streamed, or has changed since it was indexed.
            StorageUnavailableError: If the transfer or the disk of the cache fails.
        """
        if not ref.source or os.path.exists(ref.url):
            return ref
        try:
            path = self.fetch(ref.source).path
        except RunError as error:
            raise StorageUnavailableError(str(error)) from error
        if path.name != os.path.basename(ref.url):
            raise ValueError(
                f"{ref.shard} has changed since the run began, or differs between the machines. "
                "Run the command again with retry=failed."
            )
        return replace(ref, url=str(path))

    def fetch(self, source: str) -> Copy:
        """Return the copy of a source, and stream the source unless the copy is up to date.

        Of several processes that need the same copy, one streams and the others wait. Only a
        resumed run reuses the copy of a `pipe:` command, whose output may change unnoticed.

        Raises:
            UsageError: If the source is missing, damaged or too large, or is a command that has
                no copy and may not be run.
            RunError: If the transfer breaks off, or the disk of the cache is full.
        """
        copy = self.copies.get(source)
        if copy is None or not copy.path.exists():
            if not is_pipe(source):
                copy = self._refresh(source)
            elif pattern := self._find_allowed_pattern(source):
                may_reuse = _is_resumed(pattern) or source in _get_finished_commands()
                copy = self._refresh(source, may_reuse=may_reuse)
                _get_finished_commands().add(source)
            else:
                copy = _find_copy_of_command(source)
            self.copies[source] = copy
        return copy

    def _find_allowed_pattern(self, command: str) -> str | None:
        """Return the source by which the user has allowed exactly this command in this process."""
        patterns = get_allowed_pipes() if self.allow_pipe and not read_pipe_hash(command) else ()
        return next((pattern for pattern in patterns if command in expand_pipe(pattern)), None)

    def _refresh(self, source: str, *, may_reuse: bool = True) -> Copy:
        """Return the existing copy if the source has not changed, and otherwise make a new copy."""
        directory = _get_directory(source)
        version = inspect_source(source)
        if may_reuse and (copy := _read_record(directory, version.stamp)):
            return copy
        with _translate_transfer_errors(source, directory), _lock(directory, source):
            copy = _read_record(directory, version.stamp) if may_reuse else None
            return copy or self._stream(source, version)

    def _stream(self, source: str, version: SourceVersion) -> Copy:
        """Stream a source into its locked directory, in place of any older copy."""
        directory = _get_directory(source)
        limit = SizeLimit(
            name=redact_secrets(source),
            directory=directory,
            cache_gb=self.cache_gb,
            used_bytes=sum(copy.size for other, copy in self.copies.items() if other != source),
            source_bytes=version.size or 0,
        )
        limit.check(limit.source_bytes)
        logger.info(
            "Streaming %s into %s (size limit: dataset.cache_gb=%g).",
            limit.name,
            directory.parent,
            limit.total_gb,
        )
        # Another run may be reading a copy that this transfer will only confirm.
        earlier = _read_record(directory, version.stamp)
        kept = {_LOCK_FILE, RECORD_FILE, earlier.path.name} if earlier else {_LOCK_FILE}
        for path in directory.iterdir():  # An outdated copy, or the remains of a killed process.
            if path.name not in kept:
                path.unlink(missing_ok=True)
        partial = directory / _PARTIAL_FILE
        try:
            with open(partial, "wb") as file, _show_progress(source, version.size) as bar:
                output = CopyWriter(file, limit)
                _convert(source, output, bar)
                file.flush()
                os.fsync(file.fileno())
            check_complete_tar(partial, limit.name)
            path = partial.replace(directory / f"{output.digest.hexdigest()}.tar")
        finally:
            for leftover in (partial, directory / _SPOOL_FILE):
                leftover.unlink(missing_ok=True)
        copy = Copy(path, output.size, version.stamp, datetime.now().isoformat(" ", "seconds"))
        record = copy._asdict() | {"path": path.name, "source": limit.name}
        write_atomically(str(directory / RECORD_FILE), json.dumps(record, indent=1).encode())
        if earlier and earlier.path != path:
            earlier.path.unlink(missing_ok=True)
        return copy


@cache_for_command
def _is_resumed(pattern: str) -> bool:
    """Check whether the last command of each run directory has read a `pipe:` source.

    Without any run directory, as outside a command, that is taken for granted.
    """
    recorded = str(read_pipe_hash(hide_pipe(pattern))).encode()
    try:
        storages = map(Storage, get_command_places().directories)
        return all(recorded in run.read_with_retries(run.path("config.yaml")) for run in storages)
    except OSError:
        return False


@cache_for_command
def _get_finished_commands() -> set[str]:
    """Return the `pipe:` commands whose copies the running command has made or accepted."""
    return set()


def _read_first_names(url: str, count: int) -> list[str]:
    """Return the names of the first members of a plain tar."""
    with translate_storage_errors("dataset.shards", url), open_range_reader(url) as file:
        return [member.name for member in islice(walk_tar(url, file), count)]


def _convert(source: str, output: CopyWriter, bar: tqdm) -> None:
    """Write a source as a plain tar. A local zip is read in place, and all else as a stream."""
    if not is_pipe(source) and (path := to_local_path(source)):
        with open_range_reader(path) as file:
            is_zip = detect_compression(file.read(0, 8)) == "zip"
        if is_zip:
            convert_zip(Path(path), output, bar.update)
            return
    with open_stream(source) as stream:
        convert_stream(stream, output, output.limit.directory / _SPOOL_FILE, bar.update)


def _get_directory(source: str) -> Path:
    """Return the directory of a source in the cache.

    A command has one for each working directory, because it may use relative paths.
    """
    if is_pipe(source):
        name = f"{hash_command(source)}-{hash_text(os.getcwd())}"
    else:
        name = hash_text(to_local_path(source) or source)
    return get_cache_directory("archives").absolute() / name


def _read_record(directory: Path, source_stamp: str | None = None) -> Copy | None:
    """Return the complete copy in a directory, or None. If a stamp is given, it must match."""
    with suppress(OSError, ValueError, KeyError, TypeError):
        record = json.loads((directory / RECORD_FILE).read_bytes())
        copy = Copy(directory / record["path"], *(record[name] for name in Copy._fields[1:]))
        if copy.path.stat().st_size == copy.size and source_stamp in (None, copy.source_stamp):
            return copy
    return None


def _find_copy_of_command(command: str) -> Copy:
    """Return the copy of a command that may not be run, or raise UsageError if there is none.

    The copy from the current working directory is preferred, and then the newest copy.
    """
    directory = _get_directory(command)
    copies = filter(None, map(_read_record, directory.parent.glob(f"{hash_command(command)}-*")))
    copy = _read_record(directory) or max(copies, key=lambda copy: copy.created, default=None)
    if copy is None:
        raise UsageError(
            f"dataset.shards: {redact_secrets(command)} is a command, and {directory.parent} has "
            "no complete copy of its output. A command is never run from stored settings or on a "
            "worker. If you trust it, type it on the command line of `pixel-quorum check` or "
            "`run`, together with dataset.allow_pipe=true. For workers on other machines, set "
            "PIXEL_QUORUM_CACHE to a directory that all machines share."
        )
    return copy


@contextmanager
def _lock(directory: Path, source: str) -> Iterator[None]:
    """Create the directory of a source, and wait until no other process writes to it."""
    directory.mkdir(parents=True, exist_ok=True)
    lock = FileLock(directory / _LOCK_FILE)
    try:
        lock.acquire(timeout=0)
    except Timeout:
        logger.info("Waiting for another process that is streaming %s.", redact_secrets(source))
        lock.acquire()
    try:
        yield
    finally:
        lock.release()


@contextmanager
def _translate_transfer_errors(source: str, directory: Path) -> Iterator[None]:
    """Turn the errors of a transfer into one line that tells which side has failed."""
    name = redact_secrets(source)
    resume = "Archives that are already complete in the cache are kept."
    try:
        yield
    except (StreamFailedError, StorageUnavailableError) as error:
        cause = error.__cause__ if isinstance(error, StorageUnavailableError) else error
        reason = format_one_line(cause or error)
        raise RunError(
            f"dataset.shards: The transfer of {name} broke off ({reason}). Fix the cause and run "
            f"the command again. {resume}"
        ) from None
    except DAMAGE_ERRORS as error:
        if getattr(error, "errno", None) in _CACHE_DISK_ERRNOS:
            raise RunError(
                f"{name} cannot be unpacked into the cache {directory.parent}: "
                f"{format_one_line(error)}. Free some space there, or set the environment variable "
                f"PIXEL_QUORUM_CACHE to a writable directory on a larger disk. {resume}"
            ) from None
        raise UsageError(
            f"dataset.shards: {name} cannot be unpacked, because it is incomplete or damaged "
            f"({format_one_line(error)}). Download or create the archive again."
        ) from None


def _show_progress(source: str, total_bytes: int | None) -> tqdm:
    """Open a progress bar, which is shown only on a terminal."""
    name = name_archive(source)
    return open_progress_bar(desc=name, total=total_bytes, unit="B", unit_scale=True, leave=False)
