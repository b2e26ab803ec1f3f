"""Write the members of a compressed tar or of a zip into a plain tar, within a size limit.

Nothing is extracted. The names of members only ever appear inside the plain tar, so a name such as
`../x` or a link cannot make a file appear anywhere else.
"""

import bz2
import errno
import gzip
import hashlib
import io
import lzma
import os
import shutil
import stat
import struct
import tarfile
import zipfile
import zlib
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

import pyarrow as pa

from ...errors import UsageError
from ..byte_ranges import open_range_reader
from ..tar.tar_headers import DamagedTarError, detect_compression, pad_to_block, walk_tar

CHUNK_BYTES = 1 << 16
DAMAGE_ERRORS = (OSError, EOFError, zlib.error, lzma.LZMAError, zipfile.BadZipFile, pa.ArrowInvalid)
"""The errors with which the decompressors report incomplete or damaged data."""
_DECOMPRESSORS: dict[str, Callable[[Any], Any]] = {
    "gzip": gzip.open,
    "bzip2": bz2.open,
    "xz": lzma.open,
    "zstd": lambda stream: pa.CompressedInputStream(stream, "zstd"),
}
_ZIP_ENCRYPTED_FLAG = 0x1
_ZIP_UTF8_FLAG = 0x800
_ZIP_UNICODE_PATH_FIELD = 0x7075
_ZIP_METHODS = (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA)
_MAX_LINK_BYTES = 4096
GB = 10**9
DEFAULT_CACHE_GB = 100
MAX_DEFAULT_EXPANSION = 100
"""By default, an archive may unpack to 1 GB or to this multiple of its size, whichever is more."""


@dataclass(kw_only=True)
class SizeLimit:
    """The space that the copy of one archive may take.

    Attributes:
        name: The name of the archive in messages.
        directory: The directory into which the copy is written.
        used_bytes: The size of the copies of the dataset's other archives.
        source_bytes: The size of the archive. If that is unknown, the bytes read so far.
    """

    name: str
    directory: Path
    cache_gb: float | None
    used_bytes: int
    source_bytes: int

    @property
    def total_gb(self) -> float:
        """The limit for all archives of the dataset together."""
        return DEFAULT_CACHE_GB if self.cache_gb is None else self.cache_gb

    def check(self, n_bytes: int) -> None:
        """Raise UsageError if a copy of this size exceeds the limit."""
        if self.used_bytes + n_bytes > self.total_gb * GB:
            others = ", together with the archives before it," if self.used_bytes else ""
            raise UsageError(
                f"dataset.cache_gb={self.total_gb:g}: {self.name}{others} unpacks to at least "
                f"{(self.used_bytes + n_bytes) / GB:,.3g} GB, which exceeds the size limit of the "
                f"cache. Raise dataset.cache_gb if {self.directory.parent} has enough room."
            )
        if self.cache_gb is None and n_bytes > max(GB, MAX_DEFAULT_EXPANSION * self.source_bytes):
            raise UsageError(
                f"dataset.cache_gb=null: {self.name} unpacks to at least {n_bytes / GB:,.3g} GB, "
                f"which exceeds the size limit of {MAX_DEFAULT_EXPANSION} times the compressed "
                "size. Images rarely compress so well. If you trust the archive, set "
                f"dataset.cache_gb={DEFAULT_CACHE_GB} or another limit in GB."
            )

    def check_free_space(self, n_bytes: int) -> None:
        """Raise the OSError of a full disk before writing, if the cache has fewer bytes free."""
        if n_bytes > shutil.disk_usage(self.directory).free:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class CopyWriter:
    """A file that checks its size against a limit and hashes its content."""

    def __init__(self, file: IO[bytes], limit: SizeLimit):
        self.limit = limit
        self.size = 0
        self.digest = hashlib.blake2b(digest_size=16)
        self._file = file

    def write(self, content: bytes) -> int:
        """Append bytes."""
        self.size += len(content)
        self.limit.check(self.size)
        self.digest.update(content)
        return self._file.write(content)


class _ObservedStream(io.RawIOBase):
    """A stream that passes everything that is read from it to a function."""

    def __init__(self, stream: Any, observe: Callable[[bytes], Any]):
        self._stream = stream
        self._observe = observe

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Fill the buffer from the stream, and return the number of bytes."""
        content = self._stream.read(len(buffer))
        self._observe(content)
        buffer[: len(content)] = content
        return len(content)


def convert_stream(
    stream: Any, output: CopyWriter, spool_path: Path, on_progress: Callable[[int], Any]
) -> None:
    """Write an archive as a plain tar, recognising its format by its first bytes.

    Args:
        stream: The archive, from its start. It is read to its end.
        output: Receives the plain tar.
        spool_path: A file that may hold a zip meanwhile, because a zip is listed at its end.
        on_progress: Called with each number of bytes that has been read.

    Raises:
        UsageError: If the archive exceeds the limit, or is a zip that cannot be opened.
        Exception: One of `DAMAGE_ERRORS`, if the archive is incomplete or damaged.
    """
    limit = output.limit
    n_read = 0

    def count(content: bytes) -> None:
        """Report progress, and let the limit grow with a source of unknown size."""
        nonlocal n_read
        n_read += len(content)
        limit.source_bytes = max(limit.source_bytes, n_read)
        on_progress(len(content))

    buffered = io.BufferedReader(_ObservedStream(stream, count), CHUNK_BYTES)
    compression = detect_compression(buffered.peek(tarfile.BLOCKSIZE))
    if compression == "zip":
        with open(spool_path, "wb") as spool:
            shutil.copyfileobj(buffered, CopyWriter(spool, limit))
        convert_zip(spool_path, output, lambda n_bytes: None)
    else:
        _copy_tar(_DECOMPRESSORS[compression](buffered) if compression else buffered, output)


def _copy_tar(plain: Any, output: CopyWriter) -> None:
    """Copy a tar byte for byte, and refuse a member that is too large at its header.

    The copy keeps links and damage, which the iterators of `webdataset` would silently skip.
    """
    copied = _ObservedStream(plain, output.write)
    with suppress(tarfile.TarError), tarfile.open(fileobj=copied, mode="r|") as tar:
        while tar.next():
            output.limit.check(tar.offset)  # This is where the member ends.
            tar.members.clear()  # pyright: ignore[reportAttributeAccessIssue]
    while copied.read(CHUNK_BYTES):  # A decompressor verifies its checksum at the very end.
        pass


def check_complete_tar(path: Path, name: str) -> None:
    """Check that a copy is an intact tar, which a stream that broke off is not.

    Raises:
        UsageError: If the copy is not a tar.
        EOFError: If it is empty, damaged or cut off.
    """
    with open_range_reader(str(path)) as file:
        if detect_compression(file.read(0, tarfile.BLOCKSIZE)):
            raise UsageError(f"dataset.shards: {name} is compressed twice. Unpack it once.")
        try:
            deque(walk_tar(name, file), maxlen=0)
        except DamagedTarError:
            raise EOFError(f"the tar of {file.size:,} bytes is cut off or damaged") from None


def convert_zip(path: Path, output: CopyWriter, on_progress: Callable[[int], Any]) -> None:
    """Write the files and symbolic links of a zip as a plain tar.

    `on_progress` receives the compressed size of each member that has been written.

    Raises:
        UsageError: If the zip exceeds the limit, is encrypted, or has an unsupported compression.
        Exception: One of `DAMAGE_ERRORS`, if the zip is incomplete or damaged.
    """
    with zipfile.ZipFile(path) as archive:
        members = archive.infolist()
        for member in members:
            _check_zip_member(member, output.limit.name)
        n_bytes = sum(tarfile.BLOCKSIZE + pad_to_block(member.file_size) for member in members)
        output.limit.check(n_bytes)
        output.limit.check_free_space(n_bytes)
        destination: Any = output
        with tarfile.open(fileobj=destination, mode="w|", encoding="utf-8") as tar:
            for member in members:
                _add_zip_member(archive, member, tar)
                on_progress(member.compress_size)


def _check_zip_member(member: zipfile.ZipInfo, name: str) -> None:
    """Raise UsageError if a member of the zip `name` cannot be unpacked here."""
    if member.flag_bits & _ZIP_ENCRYPTED_FLAG:
        problem = "is encrypted with a password"
    elif member.compress_type not in _ZIP_METHODS:
        problem = f"uses the unsupported compression method {member.compress_type}"
    else:
        return
    raise UsageError(
        f"dataset.shards: {name} {problem}. Unpack it with another program, and give the folder."
    )


def _add_zip_member(
    archive: zipfile.ZipFile, member: zipfile.ZipInfo, tar: tarfile.TarFile
) -> None:
    """Append a file or symbolic link to a tar. A directory is skipped."""
    # Some Windows programs separate directories with backslashes.
    header = tarfile.TarInfo(_decode_zip_name(member).replace("\\", "/"))
    if header.name.endswith("/"):
        return
    with archive.open(member) as content:
        if stat.S_ISLNK(member.external_attr >> 16):
            header.type = tarfile.SYMTYPE
            header.linkname = content.read(_MAX_LINK_BYTES).decode(errors="surrogateescape")
            tar.addfile(header)
        else:
            header.size = member.file_size
            tar.addfile(header, content)


def _decode_zip_name(member: zipfile.ZipInfo) -> str:
    """Decode the name of a zip member as `unzip` does.

    Without the flag for UTF-8, `zipfile` assumes the code page 437. But macOS and Linux write UTF-8
    without the flag, and Windows programs may add the name in UTF-8 as an extra field.
    """
    if member.flag_bits & _ZIP_UTF8_FLAG:
        return member.filename
    raw_name = member.orig_filename.encode("cp437")
    extra = member.extra
    while len(extra) >= 4:
        field_id, length = struct.unpack_from("<HH", extra)
        if field_id == _ZIP_UNICODE_PATH_FIELD and length > 5:
            raw_name = extra[9 : 4 + length]  # A version and a checksum precede the name.
        extra = extra[4 + length :]
    try:
        return raw_name.decode()
    except UnicodeDecodeError:
        return member.filename
