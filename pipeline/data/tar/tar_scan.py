"""Group the members of a tar into samples by WebDataset's naming rule."""

import re
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import PurePosixPath

from ...errors import UsageError
from ..byte_ranges import RangeReader
from ..classes.labels import parse_label
from ..file_types import IMAGE_EXTENSIONS, JUNK_NAMES
from .tar_headers import TarLink, TarMember, walk_tar

MAX_LINK_CHAIN = 40
"""A chain of this many links is taken to be a loop."""
MAX_LABEL_BYTES = 32
"""A longer `cls` member holds no class index, so it is not read during the scan."""
_METADATA_NAME = re.compile(r"__[^/]*__($|/)")
"""WebDataset skips a file or directory at the top of a tar whose name is like `__meta__`."""


@dataclass
class TarScan:
    """The samples of a tar.

    Attributes:
        samples: The offset and size of each member, by key and then by extension.
        errors: The reason why a sample cannot be read, by key.
        labels: The class index in each sample's `cls` member, by key.
        skipped_files: The offset and size of each file that belongs to no sample, by name.
    """

    samples: dict[str, dict[str, tuple[int, int]]] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)
    labels: dict[str, int] = field(default_factory=dict)
    skipped_files: dict[str, tuple[int, int]] = field(default_factory=dict)


def scan_tar(url: str, file: RangeReader, *, by_file: bool = False) -> TarScan:
    """Find all samples of a tar by reading its headers and its small label members.

    With `by_file`, each file is a sample of its own, with its whole path as the key. An unreadable
    sample is included, with an error. Damage, or a member that occurs twice, raises UsageError.
    """
    scanner = _TarScanner(url, file, by_file)
    for item in walk_tar(url, file):
        scanner.add_member(item)
    return scanner.finish()


class _TarScanner:
    """Collects the items of one tar into a `TarScan`."""

    def __init__(self, url: str, file: RangeReader, by_file: bool):
        self._url = url
        self._file = file
        self._split_name = _split_file_name if by_file else _split_sample_member_name
        self._scan = TarScan()
        self._links: dict[tuple[str, str], TarLink] = {}

    def add_member(self, member: TarMember | TarLink) -> None:
        """Add a file or link to its sample, unless it belongs to no sample."""
        key, extension = self._split_name(member.name)
        if isinstance(member, TarLink):
            span = self._register_link(member, key, extension)
        else:
            span = self._register_file(member, key, extension)
        if span is not None:
            self._scan.samples.setdefault(key, {})[extension] = span

    def finish(self) -> TarScan:
        """Resolve the links, and return the scan."""
        for (key, extension), link in self._links.items():
            self._resolve_link(link, key, extension)
        for key in list(filter(_METADATA_NAME.match, self._scan.samples)):
            if self._scan.samples[key].keys().isdisjoint(IMAGE_EXTENSIONS):  # `__meta__.json`
                del self._scan.samples[key]
        return self._scan

    def _register_link(self, link: TarLink, key: str, extension: str) -> tuple[int, int] | None:
        """Remember a link and return a placeholder span, or return None to ignore the link."""
        is_duplicate = extension in self._scan.samples.get(key, ())
        if not extension or link.target == link.name or is_duplicate:
            return None
        self._links[key, extension] = link
        return 0, 0  # The target may come later in the tar.

    def _register_file(self, member: TarMember, key: str, extension: str) -> tuple[int, int] | None:
        """Record a file's error or label. Return its offset and size, or None to skip the file.

        A file is skipped if `extension` is empty.
        """
        span = (member.offset, member.size)
        if not extension:
            if not key.startswith("__"):
                self._scan.skipped_files[member.name.removeprefix("./")] = span
            return None
        if extension in self._scan.samples.get(key, ()):
            first_offset, _ = self._scan.samples[key][extension]
            raise UsageError(
                f"{self._url}: The member {member.name!r} appears twice (at bytes {first_offset} "
                f"and {member.offset}). Pack the shard again with each file only once."
            )
        if member.error:
            self._scan.errors[key] = member.error
        elif extension == "cls":
            self._read_label(key, *span)
        return span

    def _read_label(self, key: str, offset: int, size: int) -> None:
        """Store the class index of a sample if its `cls` member holds a valid index."""
        if size <= MAX_LABEL_BYTES:
            with suppress(ValueError):  # The error is reported when the sample is read.
                self._scan.labels[key] = parse_label(self._file.read(offset, size), "cls")

    def _resolve_link(self, link: TarLink, key: str, extension: str) -> None:
        """Give a link its target's offset and size, or drop the link if it is broken.

        A broken image link records an error for its sample. Another broken link removes its sample
        if no member remains.
        """
        members = self._scan.samples[key]
        span = self._find_link_target(link)
        if span is not None:
            members[extension] = span
            if extension == "cls":
                self._read_label(key, *span)
            return
        del members[extension]
        if extension in IMAGE_EXTENSIONS:
            self._scan.errors[key] = (
                f"{link.name!r} is a link to {link.target!r}, which is not in the shard. Pack the "
                "files themselves (tar --dereference)."
            )
        elif not members:
            del self._scan.samples[key]

    def _find_link_target(self, link: TarLink) -> tuple[int, int] | None:
        """Follow a chain of links to a file's span, or return None if the chain leads nowhere."""
        target = link.target
        for _ in range(MAX_LINK_CHAIN):
            key, extension = self._split_name(target)
            next_link = self._links.get((key, extension))
            if next_link is None:
                sample_span = self._scan.samples.get(key, {}).get(extension)
                return self._scan.skipped_files.get(target) or sample_span
            target = next_link.target
        return None


def split_member_name(name: str) -> tuple[str, str]:
    """Split the name of a tar member by WebDataset's rule: the key ends at the first dot.

    An example is `cats/01` and `mask.png`. The extension is in lower case. A hidden file, metadata
    or a file without an extension gives its whole name and an empty extension.
    """
    if _METADATA_NAME.match(name):
        return name, ""
    name = name.removeprefix("./")
    if "//" in name or "/./" in name or name.endswith("/"):
        name = str(PurePosixPath(name))
    directory, slash, file_name = name.rpartition("/")
    stem, _, extension = file_name.partition(".")
    if not stem or not extension:
        return name, ""
    return directory + slash + stem, extension.lower()


def _split_file_name(name: str) -> tuple[str, str]:
    """Return a member's whole path as its key, and its last extension or else `file`."""
    path = PurePosixPath(name)
    return str(path), path.suffix[1:].lower() or "file"


def _split_sample_member_name(name: str) -> tuple[str, str]:
    """Split a name like `split_member_name`, but give system files an empty extension too."""
    key, extension = split_member_name(name)
    is_system_file = not JUNK_NAMES.isdisjoint(name.lower().split("/"))
    return key, "" if is_system_file else extension
