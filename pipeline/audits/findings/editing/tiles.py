"""Encode the pictures that rows and exports store."""

import base64
import io
from collections.abc import Iterable

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ....analysis.report import encoding, overlays
from ....inference.players import View

TILE_SIDE_PIXELS = 112


def encode_tile(view: View, region_HW: Tensor | None = None) -> str:
    """Return a small copy of an image as a data URI, dimmed outside an optional region."""
    pixels_HWC = view.pixels_HWC / 255
    if region_HW is not None:
        pixels_HWC = overlays.highlight_image(pixels_HWC, region_HW.numpy())
    pixels_1CHW = torch.from_numpy(pixels_HWC).permute(2, 0, 1)[None]
    size = (TILE_SIDE_PIXELS, TILE_SIDE_PIXELS)
    tile_CHW = torch.nn.functional.interpolate(pixels_1CHW, size, mode="area")[0]
    return encoding.encode_rgb_image(tile_CHW.permute(1, 2, 0).numpy())


def decode_tile(uri: str) -> np.ndarray:
    """Return the uint8 pixels (H, W, 3) of a picture that is stored as a data URI."""
    return np.asarray(Image.open(io.BytesIO(base64.b64decode(uri.partition(",")[2]))))


def join_tiles(uris: Iterable[str]) -> np.ndarray:
    """Return the uint8 pixels of one or more stored pictures, side by side."""
    return np.hstack([decode_tile(uri) for uri in uris])
