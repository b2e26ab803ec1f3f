"""Keep arrays in the user's cache directory, where all processes of a machine can read them."""

import hashlib
import io
import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np

from ..core.system.cache_directory import get_cache_directory
from .cache_files import prepend_checksum, strip_checksum
from .encoding import encode_npy

TRIMS_PER_FILL = 16
"""The directory is listed this many times while one process fills the cache."""


class ArrayCache:
    """One kind of cached array. An entry that cannot be read or written counts as missing.

    Args:
        kind: The name of the subdirectory.
        max_bytes: Beyond about this size, the entries that were used longest ago are deleted.
    """

    def __init__(self, kind: str, max_bytes: int):
        self._kind = kind
        self._max_bytes = max_bytes
        self._bytes_until_trim = 0

    def read(self, key: Sequence[bytes]) -> np.ndarray | None:
        """Return the array with a key, if the cache has it."""
        file, content = self._get_file(key), None
        with suppress(OSError):
            content = strip_checksum(file.read_bytes())
            os.utime(file)
        return None if content is None else np.load(io.BytesIO(content))

    def write(self, key: Sequence[bytes], values: np.ndarray) -> None:
        """Store an array. Its checksum protects readers from a file that is half written."""
        file = self._get_file(key)
        with suppress(OSError):
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._bytes_until_trim -= file.write_bytes(prepend_checksum(encode_npy(values)))
            if self._bytes_until_trim < 0:
                self._bytes_until_trim = self._max_bytes // TRIMS_PER_FILL
                self._trim(file.parent)

    def _get_file(self, key: Sequence[bytes]) -> Path:
        return get_cache_directory(self._kind) / hashlib.sha256(b"\0".join(key)).hexdigest()[:32]

    def _trim(self, directory: Path) -> None:
        """Delete the entries that were used longest ago, until the others fit."""
        free_bytes = self._max_bytes
        for entry in sorted(os.scandir(directory), key=lambda entry: -entry.stat().st_mtime_ns):
            free_bytes -= entry.stat().st_size
            if free_bytes < 0:
                Path(entry.path).unlink(missing_ok=True)
