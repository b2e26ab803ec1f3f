"""Access to the tokens and the attention of plain Vision Transformers from any library.

A plain Vision Transformer keeps its tokens on one grid: it has no attention windows and no pooling
between blocks. `transformer` is the entry point, `network` defines the interface of an
adapter, and the other modules hold the adapters for each library.
"""

from .transformer import (
    TRIAL_LOCK,
    PlainTransformer,
    find_plain_transformer,
)

__all__ = ["TRIAL_LOCK", "PlainTransformer", "find_plain_transformer"]
