"""Turn a sample into the model's input, and decode each large photograph only once.

Decoding a JPEG at a reduced size would change the predictions. The image is therefore decoded in
full, and the exact result of resizing and cropping it is kept for later steps and commands.
"""

import numpy as np
import PIL
from PIL import Image
from torch import Tensor

from ...data import Sample
from ...data.array_cache import ArrayCache
from ...data.decoding.image_limits import check_image_size
from ...data.decoding.images import (
    decode_opened_image,
    open_image,
    read_image_size,
    read_sample_image,
)
from ...data.file_types import JPEG_SIGNATURE
from ...models import ImagePreprocessor

MIN_LARGE_PIXELS = 1_000_000
"""A smaller image is decoded in a fraction of the time of a forward pass, so it is not kept."""

_reduced_images = ArrayCache("reduced-images", max_bytes=4 << 30)


def read_model_input(sample: Sample, preprocessor: ImagePreprocessor) -> Tensor:
    """Return the normalised image (C, H, W), or raise ValueError if it cannot be decoded."""
    channels = preprocessor.channels
    if preprocessor.resizes_floats or not _is_large(sample, channels):  # The cache has 8 bits.
        return preprocessor(read_sample_image(sample, channels))
    reading = (
        PIL.__version__,
        sample.exif,
        sample.window,
        sample.ignores_alpha,
        preprocessor.geometry,
    )
    key = [repr(reading).encode(), sample.encoded]
    if (pixels := _reduced_images.read(key)) is None:
        decoded = read_sample_image(sample, channels)
        if isinstance(decoded, np.ndarray):  # It has more than 8 bits, or other channels.
            return preprocessor(decoded)
        pixels = np.asarray(preprocessor.resize_and_crop(decoded))
        _reduced_images.write(key, pixels)
    return preprocessor.normalise(Image.fromarray(pixels))


def read_draft(sample: Sample, channels: int, min_side: int) -> Image.Image | np.ndarray:
    """Decode a whole image, and a large JPEG at a reduced size of at least `min_side` a side.

    The pixels differ slightly from those of a full decoding, so stored predictions never use them.
    """
    is_plain_jpeg = sample.encoded.startswith(JPEG_SIGNATURE) and sample.window is None
    if not (is_plain_jpeg and channels in (1, 3) and _is_large(sample, channels)):
        return read_sample_image(sample, channels)
    image = open_image(sample.encoded)
    check_image_size(*image.size)
    image.draft(None, (min_side, min_side))
    return decode_opened_image(image, exif=sample.exif)


def _is_large(sample: Sample, channels: int) -> bool:
    """Return whether decoding an image takes long, or raise ValueError if it is no image."""
    height, width = read_image_size(sample.encoded, channels=channels)
    return height * width >= MIN_LARGE_PIXELS
