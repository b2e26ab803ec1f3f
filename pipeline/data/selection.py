"""Choose a subset of a dataset: some samples per class, some samples in total, or one of n slices.

The functions take and yield `ShardSelection`s, so that they can be chained.
"""

import re
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any

import numpy as np

from ..core.storage.earlier_samples import find_earlier_images
from ..core.system.name_hashes import hash_name, hash_names, mix_bits
from ..errors import UsageError
from .moving import get_command_places
from .shard_index import ShardIndex

ShardSelection = tuple[ShardIndex, np.ndarray]
"""A shard and the positions of its selected samples, as ascending int64."""
LabelReader = Callable[[ShardIndex, np.ndarray], np.ndarray]
"""Returns the class indices of the samples at some positions of a shard, with -1 for no label."""


def select_random(
    selections: Iterable[ShardSelection], options: Mapping[str, Any], labels: LabelReader
) -> Iterator[ShardSelection]:
    """Apply the `per_class`, `limit` and `slice` of a dataset's settings, which have a `seed`.

    Each image is ranked by a hash of the seed and its key. A larger sample therefore contains a
    smaller one, slice by slice, and removing an image outside the sample changes nothing.
    """
    candidates, seed = list(selections), options["seed"]
    order = np.argsort(_hash_images(candidates, seed), kind="stable")
    label_n = np.zeros(len(order), np.int64)
    if options["per_class"]:
        label_n = np.concatenate([label_n[:0], *(labels(*own) for own in candidates)])
    names = ((x.shard, key) for x, own in candidates for key in x.keys.take(own).to_pylist())
    kept = find_earlier_images(get_command_places().directories, options, names, label_n)
    order = _put_first(order, order[np.isin(order, kept.spare)])
    if options["per_class"]:
        order = _put_first(order, kept.places[kept.places >= 0])
        order = _take_classes_in_turns(order, label_n, options["per_class"], seed)
    order = _put_first(order, kept.places)[: options["limit"]]
    part, n_parts = parse_slice(options["slice"] or "0/1")
    keep_n = np.zeros(len(label_n), bool)
    keep_n[order[part::n_parts]] = True
    yield from _apply_mask(candidates, keep_n)


def select_first_per_class(
    selections: Iterable[ShardSelection], count: int, labels: LabelReader
) -> Iterator[ShardSelection]:
    """Keep the first samples of each class, and drop unlabelled samples."""
    n_seen: Counter[int] = Counter()
    for index, positions in selections:
        label_n = labels(index, positions)
        yield index, positions[(label_n >= 0) & (_count_predecessors(label_n, n_seen) < count)]


def select_first(selections: Iterable[ShardSelection], count: int) -> Iterator[ShardSelection]:
    """Keep the first samples, and stop without requesting any later shard."""
    remaining = count
    for index, positions in selections:
        yield index, positions[:remaining]
        remaining -= len(positions)
        if remaining <= 0:
            return


def select_slice(
    selections: Iterable[ShardSelection], part: int, n_parts: int
) -> Iterator[ShardSelection]:
    """Keep every n-th sample, so that the n slices differ in size by at most one sample.

    `part` counts from 0.
    """
    n_before = 0
    for index, positions in selections:
        yield index, positions[(part - n_before) % n_parts :: n_parts]
        n_before += len(positions)


def parse_slice(text: str) -> tuple[int, int]:
    """Parse `dataset.slice=i/n` into i and n, and raise UsageError unless i is less than n."""
    match = re.fullmatch(r"([0-9]{1,9})/([0-9]{1,9})", text)
    if not match or int(match[1]) >= int(match[2]):
        raise UsageError(
            f"dataset.slice={text}: Write i/n to choose one of n slices, with i from 0 to n - 1."
        )
    return int(match[1]), int(match[2])


def _hash_images(candidates: Sequence[ShardSelection], seed: int) -> np.ndarray:
    """Hash the key of each image. Its shard counts only if an earlier shard has the same key."""
    keys = (key for index, own in candidates for key in index.keys.take(own).to_pylist())
    key_n = np.fromiter((zlib.crc32(key.encode()) for key in keys), np.uint64)
    salts = hash_names((seed, index.shard) for index, _ in candidates)
    salt_n = np.repeat(salts, np.array([len(own) for _, own in candidates], int))
    salt_n[np.unique(key_n, return_index=True)[1]] = hash_name(seed)
    return mix_bits(mix_bits(key_n) ^ salt_n)


def _take_classes_in_turns(
    order: np.ndarray, label_n: np.ndarray, n_turns: int, seed: int
) -> np.ndarray:
    """Take the first image of each class, then the second, and so on.

    Each turn shuffles the classes, because the first images of large classes have lower hashes.
    """
    turn_n = _count_predecessors(label_n[order], Counter())
    is_taken_n = (label_n[order] >= 0) & (turn_n < n_turns)
    order, turn_n = order[is_taken_n], turn_n[is_taken_n]
    pairs = zip(turn_n.tolist(), label_n[order].tolist(), strict=True)
    return order[np.lexsort((hash_names((seed, *pair) for pair in pairs), turn_n))]


def _count_predecessors(label_n: np.ndarray, n_seen: Counter[int]) -> np.ndarray:
    """Return the number of earlier samples with each sample's label, and update `n_seen`."""
    counts = []
    for label in label_n.tolist():
        counts.append(n_seen[label])
        n_seen[label] += 1
    return np.array(counts, np.int64)


def _put_first(order: np.ndarray, first: np.ndarray) -> np.ndarray:
    """Move some images to the front. The next images fill the places of those that it lacks."""
    rest, is_placed = order[~np.isin(order, first)], np.isin(first, order)
    gaps = np.flatnonzero(~is_placed)[: len(rest)]
    first = first.copy()
    first[gaps], is_placed[gaps] = rest[: len(gaps)], True
    return np.concatenate([first[is_placed], rest[len(gaps) :]])


def _apply_mask(selections: list[ShardSelection], keep_n: np.ndarray) -> Iterator[ShardSelection]:
    """Filter each shard with its section of a mask that covers the candidates of all shards."""
    start = 0
    for index, positions in selections:
        yield index, positions[keep_n[start : start + len(positions)]]
        start += len(positions)
