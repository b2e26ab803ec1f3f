"""Samples of an uncompressed tar, found by its headers alone, past whatever is damaged.

A header is a block of 512 bytes that carries a checksum of itself, so after damage the next good
one can be told from data.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from pipeline.data import IMAGE_EXTENSIONS, JUNK_NAMES
from pipeline.data.labels import parse_label
from pipeline.data.members import RangeReader
from pipeline.errors import UsageError

TAR_BLOCK_BYTES = 512
_ZEROS = bytes(TAR_BLOCK_BYTES)
_COMPRESSED = {b"\x1f\x8b": "gzip", b"BZh": "bzip2", b"\xfd7zXZ": "xz", b"\x28\xb5\x2f\xfd": "zstd"}
_FILES = b"0\x007S"
"""Types of regular files: plain, old, contiguous, sparse."""
_NO_DATA = b"123456"
"""Links, devices, folders, FIFOs: their size, if any, is not of data that follows."""
_LINKS = b"12"
"""Types of hard and of symbolic links."""
_ESCAPED = re.compile(rb"\\x[0-9a-f]{2}")
_RECORD = re.compile(rb"([0-9]{1,9}) ([^=]+)=")
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")
MOST_LINKS = 40
"""Links that lead to a file one after another."""
LABEL_BYTES = 32
"""Longer members hold no class index."""


@dataclass(frozen=True, slots=True)
class TarMember:
    """A regular file in a tar; `flaw`: why its bytes cannot be used."""

    name: str
    offset: int
    size: int
    flaw: str | None = None


@dataclass(frozen=True, slots=True)
class TarLink:
    """A member whose bytes are those of another, `target`, by its name in the tar."""

    name: str
    target: str


@dataclass(frozen=True, slots=True)
class TarBreak:
    """A place where the chain of members is broken: the samples next to it may lack some.

    `problem`: what to tell, None where the tar just ends. `cut`: nothing follows.
    """

    problem: str | None
    cut: bool


@dataclass
class TarScan:
    """`samples`: offset and size of members by key and extension; `errors` and `labels` by key;
    `others`: files of no sample, by name; `problems`: what is wrong with the tar."""

    samples: dict[str, dict[str, tuple[int, int]]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    labels: dict[str, int] = field(default_factory=dict)
    others: dict[str, tuple[int, int]] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)


def scan_tar(url: str, file: RangeReader) -> TarScan:
    """Group the members of a tar by their keys. Raises UsageError where it is none, or holds a
    member twice."""
    found = TarScan(problems=[] if file.size else ["empty: a file of 0 bytes"])
    links: dict[tuple[str, str], TarLink] = {}
    beside: dict[str, str] = {}  # samples next to a break -> what it was
    last, broken = None, None
    for met in walk_tar(url, file):
        if isinstance(met, TarBreak):
            found.problems += [met.problem] if met.problem else []
            broken = "cut off" if met.cut else "damaged"
            if last is not None:
                beside[last] = broken
            continue
        key, extension = _of_sample(met.name)
        members = found.samples.get(key, {})
        near = broken
        if last is not None:  # only what follows at once is next to a break
            broken = None
        if isinstance(met, TarLink):
            if not extension or met.target == met.name or extension in members:
                continue  # of no sample, or no other file
            links[key, extension] = met
            place = (0, 0)  # its target may come later
        else:
            place = (met.offset, met.size)
            if not extension:
                if not key.startswith("__"):
                    found.others[met.name.removeprefix("./")] = place
                continue
            if extension in members:
                raise UsageError(
                    f"{url}: member {met.name!r} appears twice (at bytes {members[extension][0]} "
                    f"and {met.offset}); pack it anew"
                )
            if met.flaw:
                found.errors[key] = met.flaw
            elif extension == "cls":
                _read_label(found, key, file, *place)
        found.samples.setdefault(key, members)[extension] = place
        last = key
        if near:
            beside[key], broken = near, None
    if links:
        _follow(found, links, file)
    if beside:
        found.errors = find_incomplete_samples(found.samples, beside) | found.errors
    return found


def _read_label(found: TarScan, key: str, file: RangeReader, offset: int, size: int) -> None:
    if size <= LABEL_BYTES:
        with suppress(ValueError):  # whoever reads the sample is told
            found.labels[key] = parse_label(file.read(offset, size), "cls")


def _follow(found: TarScan, links: dict[tuple[str, str], TarLink], file: RangeReader) -> None:
    """Give links the places of their targets; one that leads nowhere is none, or an error where it
    should be an image."""
    for (key, extension), link in links.items():
        target, steps = link.target, 0
        while (next_ := links.get(_of_sample(target))) and steps < MOST_LINKS:
            target, steps = next_.target, steps + 1
        of, kind = _of_sample(target)
        place = found.others.get(target) or found.samples.get(of, {}).get(kind)
        if place is not None and steps < MOST_LINKS:
            found.samples[key][extension] = place
            if extension == "cls":
                _read_label(found, key, file, *place)
            continue
        del found.samples[key][extension]
        if extension in IMAGE_EXTENSIONS:
            said = f"{link.name!r} is a link to {link.target!r}, which is not in the shard"
            found.errors[key] = f"{said}; pack the files themselves (tar --dereference)"
        elif not found.samples[key]:
            del found.samples[key]


def find_incomplete_samples(samples: dict[str, dict], beside: dict[str, str]) -> dict[str, str]:
    """Samples beside a break that lack what most others hold: it may be lost, not absent."""
    held = Counter(e for key, members in samples.items() if key not in beside for e in members)
    usual = [e for e, count in held.items() if 2 * count > len(samples) - len(beside)]
    return {
        key: f"shard is {broken} inside this sample: it has no {', '.join(missing)}"
        for key, broken in beside.items()
        if (missing := [e for e in usual if e not in samples.get(key, ())])
    }


def split_member_name(name: str) -> tuple[str, str]:
    """Key and extension by WebDataset's rule: the key ends at the first dot of the base name."""
    name = name.removeprefix("./")
    if "//" in name or "/./" in name or name.endswith("/"):
        name = str(PurePosixPath(name))
    folder, slash, base = name.rpartition("/")
    stem, _, extension = base.partition(".")
    if not stem or not extension:
        return name, ""
    return folder + slash + stem, extension.lower()


def _of_sample(name: str) -> tuple[str, str]:
    """The same, without an extension where a file is of no sample: hidden, or what a system leaves
    beside others."""
    key, extension = split_member_name(name)
    hidden = key.startswith("__") or not JUNK_NAMES.isdisjoint(name.lower().split("/"))
    return key, "" if hidden else extension


def escape_member_name(name: bytes) -> str:
    """A member's name as text: itself where it is plain UTF-8, else with backslash escapes.

    Different names stay different: backslashes are doubled wherever one could pass for an escape.
    """
    try:
        if not _ESCAPED.search(name) and not _CONTROL.search(name):
            return name.decode()
    except UnicodeDecodeError:
        pass
    text = name.replace(b"\\", b"\\\\").decode(errors="backslashreplace")
    return re.sub(r"[\x00-\x1f\x7f]", lambda found: f"\\x{ord(found[0]):02x}", text)


def walk_tar(url: str, file: RangeReader) -> Iterator[TarMember | TarLink | TarBreak]:
    """Members of a tar in order, and where it is damaged.

    Raises UsageError for what is no tar, or a compressed one.
    """
    magic = file.read(0, 6)
    if kind := next((kind for start, kind in _COMPRESSED.items() if magic.startswith(start)), None):
        raise UsageError(
            f"{url} is {kind}-compressed: members cannot be read by offset; unpack it to a plain "
            "tar (images are compressed already)"
        )
    place = 0
    named: dict[str, bytes] = {}
    shared: dict[str, bytes] = {}
    while place < file.size:
        block = file.read(place, TAR_BLOCK_BYTES)
        header = _parse(block)
        if header is None:
            following = _next_header(file, place)
            cut = following in (None, file.size)
            if cut and place == 0 and block != _ZEROS:
                raise UsageError(f"{url} is not a tar file; pack it as a plain tar")
            if len(block) < TAR_BLOCK_BYTES:
                yield TarBreak(f"cut off at byte {file.size} inside a header", cut=True)
                return
            if following is None:
                return
            what = f"{following - place} bytes are no tar"
            if block == _ZEROS and not cut:
                what = "an end of archive, but more follows"
            yield TarBreak(f"damaged at byte {place}: {what}, up to byte {following}", cut=cut)
            if cut:
                return
            place, named = following, {}
            continue
        data = place + TAR_BLOCK_BYTES
        while header.kind == ord("S") and header.extended and data < file.size:
            header.extended = file.read(data, TAR_BLOCK_BYTES)[504:505] not in (b"\0", b"")
            data += TAR_BLOCK_BYTES
        if header.kind in b"xgLKX":  # it says more of the next member or, `g`, of all that follow
            if data + header.size > file.size:
                yield TarBreak(f"cut off at byte {file.size} inside a header", cut=True)
                return
            more = _records(header.kind, file.read(data, min(header.size, 1 << 20)))
            (shared if header.kind == ord("g") else named).update(more)
            place = data + -(-header.size // TAR_BLOCK_BYTES) * TAR_BLOCK_BYTES
            continue
        known = {**shared, **named} if shared or named else {}
        named = {}
        stated = known.get("size", b"")
        size = int(stated) if stated.isdigit() and len(stated) < 20 else header.size
        name = known.get("path") or header.name  # the header's own may be cut at any character
        if header.kind in _FILES and not name.endswith(b"/"):
            member = _member(header, known, data, size, file.size)
            yield member
            if data + size > file.size:
                yield TarBreak(f"cut off at byte {file.size} inside {member.name!r}", cut=True)
                return
        elif header.kind in _LINKS:
            target = escape_member_name(known.get("linkpath") or header.target)
            if header.kind == _LINKS[1]:  # hard links name it from the tar's top, others do not
                target = posixpath.join(posixpath.dirname(escape_member_name(name)), target)
            yield TarLink(escape_member_name(name), posixpath.normpath(target))
        place = (
            data
            if header.kind in _NO_DATA
            else data + -(-size // TAR_BLOCK_BYTES) * TAR_BLOCK_BYTES
        )
    if named:
        yield TarBreak(f"cut off at byte {file.size} inside a header", cut=True)
    else:
        yield TarBreak(None, cut=True)  # whole members, but none says that it was the last


@dataclass(slots=True)
class _Header:
    kind: int
    name: bytes
    size: int
    extended: bool
    target: bytes


def _parse(block: bytes) -> _Header | None:
    """A header, None for a block that is none (its checksum is wrong)."""
    stated = _number(block[148:156]) if len(block) == TAR_BLOCK_BYTES else None
    if not stated:
        return None
    rest = block[:148] + block[156:]
    total = sum(rest) + 256
    if stated != total and stated != total - 256 * sum(byte > 127 for byte in rest):
        return None  # the second sum is that of old tars, over signed bytes
    size = _number(block[124:136])
    if size is None:
        return None
    name = block[:100].partition(b"\0")[0]
    if block[257:263] == b"ustar\0" and (prefix := block[345:500].partition(b"\0")[0]):
        name = prefix + b"/" + name
    return _Header(block[156], name, size, block[482] != 0, block[157:257].partition(b"\0")[0])


def _number(field: bytes) -> int | None:
    """Octal digits, or GNU's base 256 for sizes above 8 GiB; None for neither."""
    if field[0] == 0x80:
        return int.from_bytes(field[1:], "big")
    text = field.partition(b"\0")[0].strip()
    if not text:
        return 0
    if not text.isdigit() or b"8" in text or b"9" in text:
        return None
    return int(text, 8)


def _records(kind: int, data: bytes) -> dict[str, bytes]:
    """A long name or target; or records `<length> <name>=<value>\\n`, as far as they are well
    formed."""
    if kind in b"LK":
        return {"path" if kind == ord("L") else "linkpath": data.partition(b"\0")[0]}
    found = {}
    place = 0
    while match := _RECORD.match(data, place):
        end = place + int(match[1])
        if end > len(data) or end <= match.end() or data[end - 1 : end] != b"\n":
            break
        found[match[2].decode(errors="replace")] = data[match.end() : end - 1]
        place = end
    return found


def _member(header: _Header, known: dict[str, bytes], data: int, size: int, end: int) -> TarMember:
    name = escape_member_name(known.get("GNU.sparse.name") or known.get("path") or header.name)
    flaw = None
    if data + size > end:
        flaw = f"shard is cut off inside {name!r}"
    elif header.kind == ord("S") or any(word.startswith("GNU.sparse") for word in known):
        flaw = f"member {name!r} is a sparse file, which has no plain bytes; pack it anew"
    return TarMember(name, data, size, flaw)


def _next_header(file: RangeReader, place: int) -> int | None:
    """Where the next good header begins, or else the file ends; None where nothing but zeros
    follows, as a tar ends."""
    empty = True
    while place < file.size:
        chunk = file.read(place, file.stride)
        if chunk.count(0) != len(chunk):
            empty = False
            for start in range(0, len(chunk) - TAR_BLOCK_BYTES + 1, TAR_BLOCK_BYTES):
                if _parse(chunk[start : start + TAR_BLOCK_BYTES]):
                    return place + start
        place += len(chunk)
    return None if empty else file.size
