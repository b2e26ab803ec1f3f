"""Locate the cache directory, and protect cache files with a checksum."""

import hashlib
import os
from pathlib import Path

from ..core.system.files import write_atomically

_CHECKSUM_BYTES = 16


def get_cache_directory(kind: str = "index") -> Path:
    """Return a directory in `$PIXEL_QUORUM_CACHE` or the user's cache, which may not exist yet."""
    if configured := os.environ.get("PIXEL_QUORUM_CACHE"):
        return Path(configured) / kind
    user_cache = os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache"
    return Path(user_cache) / "pixel-quorum" / kind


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
