"""Store regions as a PNG. Result rows need this for players that cannot be computed again."""

import io

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...data.encoding import encode_png


def encode_regions(regions_HW: Tensor) -> bytes:
    """Serialise regions as a grey PNG in which the level of a pixel is its player.

    It has 8 bits per pixel for up to 256 players, and otherwise 16. The tensor must be on the CPU.
    """
    players_HW = regions_HW.numpy()
    dtype = np.uint8 if players_HW.max() < 256 else np.uint16
    return encode_png(players_HW.astype(dtype))


def decode_regions(content: bytes) -> Tensor:
    """Read the result of `encode_regions` as int64 (H, W)."""
    with Image.open(io.BytesIO(content), formats=["PNG"]) as image:
        return torch.from_numpy(np.asarray(image).astype(np.int64))
