"""List the members of an uncompressed tar, and report the damage that `tarfile` skips silently."""

import posixpath
import re
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ...errors import UsageError
from ..byte_ranges import NotSeekableError, RangeFile, RangeReader

_SIGNATURES = re.compile(
    rb"(?P<gzip>\x1f\x8b)|(?P<bzip2>BZh[1-9]1AY&SY)|(?P<zip>PK\x03\x04|PK\x05\x06)"
    rb"|(?P<xz>\xfd7zXZ)|(?P<zstd>\x28\xb5\x2f\xfd)"
)
"""A plain tar begins with a name, so bzip2's first three letters alone prove nothing."""
_END_MARKER_BYTES = 2 * tarfile.BLOCKSIZE
_COPY_AGAIN = "Copy or pack the shard again."
_MAGIC_FIELD = slice(257, 265)
_GNU_TIME_FIELD = slice(345, 357)
_HEX_ESCAPE = re.compile(rb"\\x[0-9a-f]{2}")
_CONTROL_BYTE = re.compile(rb"[\x00-\x1f\x7f]")


@dataclass(frozen=True, slots=True)
class TarMember:
    """A regular file in a tar.

    Attributes:
        offset: The offset of the file's data in the tar.
        error: The reason why the data cannot be used, or None if it is intact.
    """

    name: str
    offset: int
    size: int
    error: str | None = None


@dataclass(frozen=True, slots=True)
class TarLink:
    """A hard or symbolic link in a tar.

    Attributes:
        target: The path of the member that holds the data, from the root of the tar.
    """

    name: str
    target: str


class DamagedTarError(UsageError):
    """A tar is damaged or cut off. The number of lost samples is unknown, so they get no rows."""


def pad_to_block(size: int) -> int:
    """Round a size up to a whole number of tar blocks."""
    return -(-size // tarfile.BLOCKSIZE) * tarfile.BLOCKSIZE


def escape_member_name(name: bytes) -> str:
    """Convert the raw name of a tar member into printable text.

    Different names stay different, because backslashes are doubled in every name that contains an
    escape or could be mistaken for containing one. A name in plain UTF-8 stays as it is.
    """
    try:
        if not _HEX_ESCAPE.search(name) and not _CONTROL_BYTE.search(name):
            return name.decode()
    except UnicodeDecodeError:
        pass
    text = name.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
    return re.sub(r"[\x00-\x1f\x7f]", lambda match: f"\\x{ord(match[0]):02x}", text)


def detect_compression(first_bytes: bytes) -> str | None:
    """Recognise `gzip`, `bzip2`, `xz`, `zstd` or `zip` by the first bytes, or return None."""
    match = _SIGNATURES.match(first_bytes)
    return match.lastgroup if match else None


def walk_tar(url: str, file: RangeReader) -> Iterator[TarMember | TarLink]:
    """Yield a tar's regular files and links from its headers, or raise DamagedTarError.

    A compressed file raises NotSeekableError, and any other file that is no tar raises UsageError.
    """
    if compression := detect_compression(file.read(0, tarfile.BLOCKSIZE)):
        raise NotSeekableError(
            f"{url} is {compression}-compressed, so its members cannot be read by offset."
        )
    end = 0  # The offset at which the next header is expected.
    for header, next_offset in _read_headers(file):
        if header.offset > end and not _is_harmless_gap(file, end, header.offset):
            raise DamagedTarError(f"{url}: The tar is damaged at byte {end}. {_COPY_AGAIN}")
        end = next_offset
        name = _get_name(file, header)
        if header.issym() or header.islnk():
            yield _build_link(header, name)
        elif header.isreg() and not name.endswith("/"):
            member = _build_member(header, name, end)
            if member.offset + member.size > file.size:
                raise DamagedTarError(
                    f"{url}: The tar is cut off at byte {file.size} inside {name!r}. {_COPY_AGAIN}"
                )
            yield member

    if not file.size:
        raise DamagedTarError(f"{url}: The tar is empty (0 bytes). {_COPY_AGAIN}")
    if end >= file.size:
        raise DamagedTarError(
            f"{url}: The tar has no end marker, so it seems to be cut off at byte {file.size}. "
            f"{_COPY_AGAIN} If it is complete, add the marker with `truncate -s +2048 <file>`."
        )
    if not _is_end_marker(file, end):
        if end == 0:
            raise UsageError(
                f"{url} is not a tar file. Pack the images as a plain tar with `pixel-quorum "
                "pack`, or read unpacked images with dataset=images dataset.path=<path>."
            )
        raise DamagedTarError(f"{url}: The tar is cut off or damaged at byte {end}. {_COPY_AGAIN}")
    if not _is_padding(file, end):
        raise DamagedTarError(
            f"{url}: The last {file.size - end:,} bytes of the tar are zeros, as after an "
            f"unfinished download. {_COPY_AGAIN} If it is complete, remove them with "
            f"`truncate -s {end + _END_MARKER_BYTES} <file>`."
        )


def _read_headers(file: RangeReader) -> Iterator[tuple[tarfile.TarInfo, int]]:
    """Yield each intact header, with the offset at which its member ends."""
    stream: Any = RangeFile(file)
    with (
        suppress(tarfile.ReadError),
        tarfile.open(fileobj=stream, mode="r:", ignore_zeros=True, encoding="utf-8") as tar,
    ):
        while (header := tar.next()) and header.size >= 0:  # A negative size would loop.
            yield header, tar.offset
            tar.members.clear()  # pyright: ignore[reportAttributeAccessIssue]


def _is_harmless_gap(file: RangeReader, start: int, stop: int) -> bool:
    """Return whether bytes between members are a global header, or the end of a joined tar.

    A tar ends in two blocks of zeros and is padded to whole records, which `cat` keeps.
    """
    n_padding = stop - start - _END_MARKER_BYTES
    if stop % tarfile.RECORDSIZE == 0 and 0 <= n_padding < tarfile.RECORDSIZE:
        return not any(file.read(start, stop - start))
    return stop <= _skip_global_header(file, start)


def _skip_global_header(file: RangeReader, offset: int) -> int:
    """Return the offset behind a global PAX header, or `offset` if there is no such header.

    `git archive` writes this header, which tarfile counts as part of no member.
    """
    with suppress(tarfile.HeaderError):
        header = tarfile.TarInfo.frombuf(file.read(offset, tarfile.BLOCKSIZE), "utf-8", "replace")
        if header.type == tarfile.XGLTYPE:
            return offset + tarfile.BLOCKSIZE + pad_to_block(header.size)
    return offset


def _is_end_marker(file: RangeReader, offset: int) -> bool:
    """Return whether at least one block follows an offset, and nothing but zeros."""
    chunks = (file.read(start, file.stride) for start in range(offset, file.size, file.stride))
    has_block = file.size - offset >= tarfile.BLOCKSIZE
    return has_block and all(chunk.count(0) == len(chunk) for chunk in chunks)


def _is_padding(file: RangeReader, end: int) -> bool:
    """Return whether the zeros behind the last member are no more than a tar's writer adds.

    A writer fills its last record, which `tar -b` can enlarge to a higher power of two. A download
    that has reserved the whole file leaves more zeros, which usually begin inside a member.
    """
    n_padding = file.size - end - _END_MARKER_BYTES
    if n_padding < tarfile.RECORDSIZE:
        return True
    fills_record = file.size % 2 ** n_padding.bit_length() == 0
    return fills_record and end > 0 and any(file.read(end - tarfile.BLOCKSIZE, tarfile.BLOCKSIZE))


def _get_name(file: RangeReader, header: tarfile.TarInfo) -> str:
    """Return the printable name of the member whose header has just been read."""
    name = header.name.encode(errors="surrogateescape")
    block = file.read(header.offset_data - tarfile.BLOCKSIZE, tarfile.BLOCKSIZE)
    if block[_MAGIC_FIELD] == tarfile.GNU_MAGIC and (time := block[_GNU_TIME_FIELD].strip(b"\0")):
        # `tar --incremental` writes a time where tarfile expects the name's directory.
        name = name.removeprefix(time + b"/")
    return escape_member_name(name)


def _build_member(header: tarfile.TarInfo, name: str, end: int) -> TarMember:
    """Describe a regular file, with an error if its data is sparse."""
    size = min(header.size, end - header.offset_data)  # The size of a sparse file counts its holes.
    error = None
    if header.issparse():
        error = (
            f"The member {name!r} is a sparse file, which cannot be read by offset. Pack the "
            "shard again without sparse files."
        )
    return TarMember(name, header.offset_data, size, error)


def _build_link(header: tarfile.TarInfo, name: str) -> TarLink:
    """Describe a link, with its target resolved to a path from the root of the tar."""
    target = escape_member_name(header.linkname.encode(errors="surrogateescape"))
    if header.issym():  # The target of a hard link already starts at the root.
        target = posixpath.join(posixpath.dirname(name), target)
    return TarLink(name, posixpath.normpath(target))
