"""Put all images of a split into random cyclic orders, in which each image finds other images.

An image's place in a ring is a hash of its key, so it depends neither on the shards nor on the
selection. An added or removed image changes the successor of only one other image. Every image is
the successor of exactly one image, so none is drawn more often than another. With independent
draws, a heatmap could find the explained image of a mosaic as the one that it has seen least often.
"""

from bisect import bisect_left
from collections.abc import Iterator
from threading import Lock

import numpy as np

from ..core.components import compute_fingerprint
from ..core.system.name_hashes import hash_name, hash_names, mix_bits
from .listings import SELECTION_SETTINGS
from .samples import SampleRef
from .selection import ShardSelection
from .shard_index import ShardIndex
from .shards import Shards


class ImageRings:
    """The N images of a dataset's split, which are numbered in the order of their keys' hashes.

    Building it indexes every shard of the split. Any thread may use it.
    """

    def __init__(self, data: Shards):
        self._shards = _select_split(data)
        self._starts = np.cumsum([0, *(len(positions) for _, positions in self._shards)])
        hash_N = hash_names(
            (key,)
            for index, positions in self._shards
            for key in index.keys.take(positions).to_pylist()
        )
        self._place_N = np.argsort(hash_N, kind="stable")
        self._hash_N = hash_N[self._place_N]
        self._successors: dict[tuple[int, int], np.ndarray] = {}
        self._lock = Lock()

    def __len__(self) -> int:
        return len(self._hash_N)

    def find(self, shard: str, key: str) -> int:
        """Return the number of an image, or raise ValueError if the split lacks it."""
        own_hash = np.uint64(hash_name(key))
        start, end = (int(self._hash_N.searchsorted(own_hash, side)) for side in ("left", "right"))
        number = bisect_left(range(end), shard, start, key=lambda x: self._locate(x)[0].shard)
        if number == end or self._locate(number)[0].shard != shard:
            raise ValueError(f"The split no longer has {key} in {shard}. Run the command again.")
        return number

    def get_ref(self, number: int) -> SampleRef:
        """Locate an image."""
        index, position = self._locate(number)
        return index.get_ref(position)

    def walk(self, number: int, seed: int, ring: int) -> Iterator[int]:
        """Yield the numbers of all other images, as they follow an image in one of the rings."""
        with self._lock:
            if (seed, ring) not in self._successors:
                self._successors[seed, ring] = self._link(hash_name(seed, ring))
        successor_N = self._successors[seed, ring]
        other = number
        while (other := int(successor_N[other])) != number:
            yield other

    def _locate(self, number: int) -> tuple[ShardIndex, int]:
        place = self._place_N[number]
        shard_number = self._starts.searchsorted(place, "right") - 1
        index, positions = self._shards[shard_number]
        return index, int(positions[place - self._starts[shard_number]])

    def _link(self, salt: int) -> np.ndarray:
        """Return the successor of each image in the ring that a salt defines."""
        # Shards may repeat a key, and these images must not be neighbours in every ring.
        repetition_N = np.arange(len(self)) - self._hash_N.searchsorted(self._hash_N)
        name_N = self._hash_N + repetition_N.astype(np.uint64)
        order_N = np.argsort(mix_bits(name_N ^ np.uint64(salt)))
        successor_N = np.empty(len(self), np.int32)
        successor_N[order_N] = np.roll(order_N, -1)
        return successor_N


def stamp_split(data: Shards) -> str:
    """Return a text that changes with any image, label or subject of a dataset's split."""
    shards = [
        [index.shard, index.stamp, hash_name(positions.tobytes(), index.labels.tobytes())]
        for index, positions in _select_split(data)
    ]
    return compute_fingerprint([shards, data.identity])


def _select_split(data: Shards) -> list[ShardSelection]:
    selections = data.select_samples_without(*SELECTION_SETTINGS, "only_with_boxes")
    return sorted(selections, key=lambda selection: selection[0].shard)
