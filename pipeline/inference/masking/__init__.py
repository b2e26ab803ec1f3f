"""Maskings: the rules that decide what the model sees in place of the hidden players.

`protocol` defines the interface. Most maskings only replace pixels and derive from
`PixelMasking`. `token_drop` removes the tokens of a Vision Transformer instead.
"""

from .batch_budget import WholeImageProgram, count_gradient_tokens, count_image_tokens
from .pixel_masking import PixelMasking
from .protocol import ImageCoalitions, Masking

__all__ = [
    "ImageCoalitions",
    "Masking",
    "PixelMasking",
    "WholeImageProgram",
    "count_gradient_tokens",
    "count_image_tokens",
]
