"""Encode arrays and images as compact text for the report. `app/data.js` decodes the text."""

import base64
import io
from collections.abc import Sequence
from typing import Any

import numpy as np
from PIL import Image

INT16_MAX = 32767
UINT16_MAX = 65535


def encode_unit_uint16(values: Any) -> str:
    """Encode numbers from 0 to 1 as little-endian uint16 in base64, where 65535 stands for 1.

    Values outside the range are clipped, and NaN becomes 0.
    """
    return _to_base64(np.clip(np.asarray(values, np.float64), 0, 1) * UINT16_MAX, "<u2")


def encode_log_odds(values: Any) -> str:
    """Encode signed numbers as hundredths, in little-endian int16 and base64.

    Magnitudes above 327.67 are clipped, and NaN becomes 0.
    """
    hundredths = np.asarray(values, np.float64) * 100
    return _to_base64(np.clip(hundredths, -INT16_MAX, INT16_MAX), "<i2")


def encode_integers(values: Sequence[int]) -> str:
    """Encode integers from 0 to 65,535, such as an order, as little-endian uint16 in base64."""
    return _to_base64(np.asarray(values), "<u2")


def encode_unit_uint8(values: Any) -> str:
    """Encode numbers from 0 to 1 as bytes in base64, which is precise enough for colours.

    Values outside the range are clipped, and NaN becomes 0.
    """
    return _to_base64(np.clip(np.asarray(values, np.float64), 0, 1) * 255, "u1")


def encode_booleans(values: Sequence[bool]) -> str:
    """Encode flags as a string of the digits 1 and 0."""
    return "".join("1" if value else "0" for value in values)


def encode_rgb_image(pixels_HWC: np.ndarray) -> str:
    """Encode RGB values from 0 to 1 as a lossy WebP data URI, of about 10 KB for 224 x 224."""
    return _to_data_uri(Image.fromarray(_to_uint8(pixels_HWC)), "WEBP", quality=80, method=2)


def encode_grey_image(values_HW: np.ndarray) -> str:
    """Encode values from 0 to 1, such as a mask, as the data URI of an 8-bit PNG."""
    return _to_data_uri(Image.fromarray(_to_uint8(values_HW)), "PNG", optimize=True)


def encode_regions(regions_HW: np.ndarray) -> str:
    """Encode regions as a PNG data URI in which a pixel's player is `red + 256 * green`."""
    low_byte_HW = regions_HW & 255
    high_byte_HW = regions_HW >> 8
    colours_HWC = np.stack([low_byte_HW, high_byte_HW, np.zeros_like(low_byte_HW)], 2)
    return _to_data_uri(Image.fromarray(colours_HWC.astype(np.uint8)), "PNG", optimize=True)


def _to_uint8(values: np.ndarray) -> np.ndarray:
    """Scale values from the range 0 to 1 to the range 0 to 255."""
    return (values * 255).round().clip(0, 255).astype(np.uint8)


def _to_base64(values: np.ndarray, dtype: str) -> str:
    """Round values to an integer dtype and return their bytes in base64."""
    integers = np.rint(np.nan_to_num(values)).astype(dtype)
    return base64.b64encode(integers.tobytes()).decode()


def _to_data_uri(image: Image.Image, image_format: str, **save_options: Any) -> str:
    """Save an image in one of Pillow's formats and return the file as a data URI."""
    buffer = io.BytesIO()
    image.save(buffer, image_format, **save_options)
    content = base64.b64encode(buffer.getvalue()).decode()
    return f"data:image/{image_format.lower()};base64,{content}"
