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


def mix_bits(value_N: np.ndarray) -> np.ndarray:
    """Scramble uint64 values one to one, with the constants of SplitMix64 (Steele et al., 2014)."""
    for shift, factor in ((30, 0xBF58476D1CE4E5B9), (27, 0x94D049BB133111EB), (31, 1)):
        value_N = (value_N ^ (value_N >> np.uint64(shift))) * np.uint64(factor)
    return value_N
