"""Protect cache files with a checksum."""

import hashlib
from pathlib import Path

from ..core.system.files import write_atomically

_CHECKSUM_BYTES = 16


def prepend_checksum(content: bytes) -> bytes:
    """Prefix bytes with their hash, so that `strip_checksum` can detect a damaged file."""
    return hashlib.blake2b(content, digest_size=_CHECKSUM_BYTES).digest() + content


def strip_checksum(raw: bytes) -> memoryview | None:
    """Remove the hash that `prepend_checksum` added, or return None if it does not match."""
    content = memoryview(raw)[_CHECKSUM_BYTES:]
    checksum = hashlib.blake2b(content, digest_size=_CHECKSUM_BYTES).digest()
    return content if checksum == raw[:_CHECKSUM_BYTES] else None


def read_cache_file(path: Path) -> bytes | None:
    """Return what `write_cache_file` has stored, or None if the file is missing or damaged."""
    try:
        content = strip_checksum(path.read_bytes())
    except OSError:
        return None
    return None if content is None else bytes(content)


def write_cache_file(path: Path, content: bytes) -> None:
    """Store bytes with their checksum, or raise OSError."""
    write_atomically(str(path), prepend_checksum(content))
