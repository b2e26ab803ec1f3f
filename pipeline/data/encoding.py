"""Encode images and arrays as the content of files."""

import io
from typing import Any

import numpy as np
from PIL import Image


def encode_png(image: Image.Image | np.ndarray, **options: Any) -> bytes:
    """Encode an image, or the array of its levels, with some options of Pillow's PNG writer."""
    buffer = io.BytesIO()
    image = Image.fromarray(image) if isinstance(image, np.ndarray) else image
    image.save(buffer, "PNG", **options)
    return buffer.getvalue()


def encode_npy(values: np.ndarray) -> bytes:
    """Encode an array in NumPy's file format."""
    buffer = io.BytesIO()
    np.save(buffer, values)
    return buffer.getvalue()
