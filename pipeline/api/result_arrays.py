"""Hold the pixels and the player maps of many explained images in little memory."""

from collections.abc import Sequence
from typing import Any

import numpy as np


class ArrayBlocks:
    """An allocator that stores arrays of the same shape and dtype together in large blocks.

    Many small, long-lived arrays would fragment the memory that the large temporary tensors around
    them release.
    """

    def __init__(self, arrays_per_block: int):
        self._arrays_per_block = arrays_per_block
        # For each (shape, dtype), the block that is being filled and its number of used rows.
        self._current_blocks: dict[tuple[Any, ...], tuple[np.ndarray, int]] = {}

    def store(self, array: np.ndarray, *, shared: bool = False) -> np.ndarray:
        """Copy an array into a block, and return a view of the copy.

        With `shared`, the block's previous array is reused if it is equal, so do not write to it.
        """
        layout = (array.shape, array.dtype)
        block, n_used = self._current_blocks.get(layout, (None, 0))
        if block is None or n_used == self._arrays_per_block:
            block = np.empty((self._arrays_per_block, *array.shape), array.dtype)
            n_used = 0
        elif shared and np.array_equal(block[n_used - 1], array):
            return block[n_used - 1]
        block[n_used] = array
        self._current_blocks[layout] = (block, n_used + 1)
        return block[n_used]


class CompactRegions(Sequence[np.ndarray]):
    """A list of player maps (H, W) that stores small integers but returns int64 arrays.

    With up to 256 players, this needs an eighth of the memory.
    """

    def __init__(self, compact_maps: Sequence[np.ndarray]):
        self._compact_maps = compact_maps

    def __len__(self) -> int:
        return len(self._compact_maps)

    def __getitem__(self, index: Any) -> Any:
        selected = self._compact_maps[index]
        return CompactRegions(selected) if isinstance(index, slice) else selected.astype(np.int64)
