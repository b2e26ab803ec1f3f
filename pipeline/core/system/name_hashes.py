"""Hash the names of images or subjects, to shuffle and resample them reproducibly."""

import hashlib
from collections.abc import Iterable

import numpy as np


def hash_name(*parts: object) -> int:
    """Return a 64-bit hash of a name's parts, such as a shard and a key, equal in all processes."""
    name = "\0".join(map(str, parts)).encode()
    return int.from_bytes(hashlib.blake2b(name, digest_size=8).digest(), "big")


def hash_names(names: Iterable[tuple[object, ...]]) -> np.ndarray:
    """Return a uint64 array with the 64-bit hash of each name, which is a tuple of its parts."""
    return np.fromiter((hash_name(*name) for name in names), np.uint64)


def draw_sort_key(image: tuple[str, ...], seed: int) -> int:
    """Hash an image without the name of its dataset, which a folder's only shard has too."""
    dataset, shard, key = image
    return hash_name(seed, "" if shard == dataset else shard, key)
