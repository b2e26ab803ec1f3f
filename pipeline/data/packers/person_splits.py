"""Split a collection of faces within each person, as the recognition of identities needs."""

import hashlib
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace

from .entries import Entry


def split_within_people(entries: Iterable[Entry], held_out: float) -> Iterator[Entry]:
    """Put a share of each person's existing images into `test`, and all others into `train`.

    A person with two images or more is in both splits. The choice depends only on the keys.
    """
    entries = list(entries)
    keys_by_person = defaultdict(list)
    for entry in entries:
        if os.path.exists(entry.image):
            keys_by_person[entry.identity].append(entry.key)
    test_keys = set()
    for keys in keys_by_person.values():
        keys.sort(key=lambda key: hashlib.sha256(key.encode()).digest())
        test_keys.update(keys[: min(max(1, round(held_out * len(keys))), len(keys) - 1)])
    for entry in entries:
        yield replace(entry, split="test" if entry.key in test_keys else "train")
