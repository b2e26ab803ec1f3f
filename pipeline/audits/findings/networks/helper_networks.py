"""Keep the detector or an encoder between batches, and count its own size against their budget."""

from collections.abc import Callable, Hashable
from functools import lru_cache
from typing import Any

from ....inference.masking.batch_budget import PIXELS_PER_TOKEN

BASE_WIDTH_FACTOR = 2
"""A token of a ViT-B takes about this many times the memory of a token that the budget counts."""


@lru_cache(maxsize=1)
def get_helper_network(load: Callable[..., Any], *arguments: Hashable) -> Any:
    """Load an auxiliary network, such as the detector, and cache only the most recent one."""
    return load(*arguments)


def release_helper_network() -> None:
    """Drop the cached auxiliary network, such as the detector, to free its memory."""
    get_helper_network.cache_clear()


def count_input_tokens(side: int) -> int:
    """Convert a square image's size to tokens, the unit in which batch sizes are limited."""
    return max(1, side * side // PIXELS_PER_TOKEN)
