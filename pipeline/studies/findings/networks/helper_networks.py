"""Keep the detector or an encoder between batches, and count its own size against their budget."""

from collections.abc import Callable, Hashable
from functools import lru_cache
from typing import Any

from ....inference.masking.batch_budget import PIXELS_PER_TOKEN

BASE_WIDTH_FACTOR = 2
"""A token of a ViT-B takes about this many times the memory of a token that the budget counts."""


@lru_cache(maxsize=1)
def get_helper_network(load: Callable[..., Any], *arguments: Hashable) -> Any:
    """Return `load(*arguments)`. Only the last network is kept, because a step needs only one."""
    return load(*arguments)


def release_helper_network() -> None:
    """Free the memory of the network that was used last."""
    get_helper_network.cache_clear()


def count_input_tokens(side: int) -> int:
    """Count the tokens of the batch budget that a square image takes."""
    return max(1, side * side // PIXELS_PER_TOKEN)
