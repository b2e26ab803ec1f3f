"""Split and pad batches for a network that accepts only certain batch sizes.

Such a network declares its smallest and largest batch in the attribute `batch_limits`.
"""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_map

BatchLimits = tuple[int, int | None]
"""The smallest and the largest number of images in one call. None means no upper limit."""
NO_LIMITS: BatchLimits = (1, None)


def find_batch_limits(module: nn.Module) -> BatchLimits:
    """Find the batch sizes for which each layer of a network runs once, on exactly these images.

    Methods that watch a layer must keep to these sizes, because they see only its last call.

    It returns the limits of the innermost network that has any.
    """
    limits = NO_LIMITS
    part: Any = module
    while isinstance(part, nn.Module):
        if getattr(part, "one_at_a_time", False):
            limits = (1, 1)
        limits = getattr(part, "batch_limits", limits)
        part = getattr(part, "network", None)
    return limits


def map_within_limits(compute: Callable[..., Any], limits: BatchLimits, *batches: Any) -> Any:
    """Apply a function to a batch in pieces of an allowed size, and join the results.

    A piece that is too small is padded with copies of its last row.

    `compute` takes one piece of each batch, and returns a tensor with a row for each input row, or
    a container of such tensors.
    """
    n_rows = len(batches[0])
    smallest, largest = limits[0], limits[1] or max(n_rows, limits[0])
    if smallest <= n_rows <= largest:
        return compute(*batches)
    results, sizes = [], []
    for start in range(0, n_rows, largest):
        size = min(largest, n_rows - start)
        indices = [start + min(offset, size - 1) for offset in range(max(size, smallest))]
        pieces = (x[indices] if isinstance(x, Tensor) else [x[i] for i in indices] for x in batches)
        results.append(compute(*pieces))
        sizes.append(size)

    def join(*pieces: Any) -> Any:
        """Concatenate the pieces of one tensor without their padding."""
        if not isinstance(pieces[0], Tensor) or not pieces[0].ndim:
            return pieces[0]
        return torch.cat([piece[:size] for piece, size in zip(pieces, sizes, strict=True)])

    return tree_map(join, *results)
