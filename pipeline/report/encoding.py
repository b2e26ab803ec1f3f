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
    """Encode numbers between 0 and 1 with 16 bits each.

    Args:
        values: An array or list. Values outside the range are clipped, and NaN becomes 0.

    Returns:
        Little-endian uint16 values in base64, where 65535 stands for 1.
    """
    return _to_base64(np.clip(np.asarray(values, np.float64), 0, 1) * UINT16_MAX, "<u2")


def encode_log_odds(values: Any) -> str:
    """Encode signed numbers with two decimals.

    Args:
        values: An array or list. Magnitudes above 327.67 are clipped, and NaN becomes 0.

    Returns:
        The hundredths as little-endian int16 values in base64.
    """
    hundredths = np.asarray(values, np.float64) * 100
    return _to_base64(np.clip(hundredths, -INT16_MAX, INT16_MAX), "<i2")


def encode_integers(values: Sequence[int]) -> str:
    """Encode small non-negative integers, such as the players of an order.

    Args:
        values: Integers below 65,536.

    Returns:
        Little-endian uint16 values in base64.
    """
    return _to_base64(np.asarray(values), "<u2")


def encode_unit_uint8(values: Any) -> str:
    """Encode numbers between 0 and 1 with 8 bits each, which is enough for colours.

    Args:
        values: An array or list. Values outside the range are clipped, and NaN becomes 0.

    Returns:
        Bytes in base64, where 255 stands for 1.
    """
    return _to_base64(np.clip(np.asarray(values, np.float64), 0, 1) * 255, "u1")


def encode_booleans(values: Sequence[bool]) -> str:
    """Encode flags as a string of digits.

    Args:
        values: The flags, such as the `top1` column of a row.

    Returns:
        One character for each flag, "1" or "0".
    """
    return "".join("1" if value else "0" for value in values)


def encode_rgb_image(pixels_HWC: np.ndarray) -> str:
    """Compress a colour image, with some loss, for use in HTML.

    Args:
        pixels_HWC: RGB values between 0 and 1.

    Returns:
        A WebP data URI, which takes about 10 KB for 224 x 224 pixels.
    """
    return _to_data_uri(Image.fromarray(_to_uint8(pixels_HWC)), "WEBP", quality=80)


def encode_grey_image(values_HW: np.ndarray) -> str:
    """Compress a single-channel image, such as a mask, without loss beyond rounding to 8 bits.

    Args:
        values_HW: Values between 0 and 1.

    Returns:
        A PNG data URI.
    """
    return _to_data_uri(Image.fromarray(_to_uint8(values_HW)), "PNG", optimize=True)


def encode_regions(regions_HW: np.ndarray) -> str:
    """Store the player of each pixel in an image that a browser can decode.

    Args:
        regions_HW: Player indices below 65,536.

    Returns:
        A PNG data URI in which a pixel's player is `red + 256 * green`.
    """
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
