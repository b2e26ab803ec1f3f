"""Hash the names of images and clusters, for orders and weights that every process agrees on."""

import hashlib
from collections.abc import Iterable

import numpy as np


def hash_unit(*names: object) -> int:
    """Hash the name of an image or a cluster to a uint64 that is the same in every process."""
    name = "\0".join(map(str, names)).encode()
    return int.from_bytes(hashlib.blake2b(name, digest_size=8).digest(), "big")


def hash_units(names: Iterable[tuple[object, ...]]) -> np.ndarray:
    """Apply `hash_unit` to many names."""
    return np.fromiter((hash_unit(*name) for name in names), np.uint64)
