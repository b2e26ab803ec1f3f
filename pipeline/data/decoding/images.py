"""Decode the bytes of an image file into 8-bit RGB, or into the channels that a model takes.

Black becomes 0 and white becomes 255, whatever the mode and bit depth of the file. Colour profiles
are ignored. A damaged or oversized file raises ValueError.
"""

import io
import logging
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import IO

import numpy as np
from PIL import ExifTags, Image, ImageOps, UnidentifiedImageError

from ..file_types import EXTENSIONS_BY_FORMAT, is_dicom
from ..samples import Sample
from . import arrays
from .dicom import DicomImage
from .exif import TRANSPOSING_ORIENTATIONS, UPRIGHT, read_orientation, turn_upright
from .image_limits import MAX_PIXELS, PixelBudget, check_image_size
from .pixel_conversion import (
    choose_exact_reader,
    choose_special_converter,
    convert_to_rgb,
)

_GREY_OR_RGB = (1, 3)
"""The numbers of model channels for which an 8-bit RGB image is enough."""
_HAS_HEIF_SUPPORT = find_spec("pillow_heif") is not None
_HEIF_BRANDS = (b"heic", b"heix", b"hevc", b"hevx", b"heim", b"heis", b"mif1", b"msf1")
_decoding_budget = PixelBudget(MAX_PIXELS)


def read_sample_image(sample: Sample, channels: int) -> Image.Image | np.ndarray:
    """Call `read_image` with the sample's own settings."""
    if sample.ignores_alpha and channels in _GREY_OR_RGB and has_transparent_pixels(sample.encoded):
        image = _load_pixels(open_image(sample.encoded), sample.exif).convert("RGBA").convert("RGB")
        if sample.window is None:
            return image
        return _decode_to_unit_range(image, channels, exif=False, window=sample.window)
    return read_image(sample.encoded, channels=channels, exif=sample.exif, window=sample.window)


def has_transparent_pixels(encoded: bytes) -> bool:
    """Check whether a file is a sound image of 8 bits in which some pixel is not opaque."""
    with suppress(Exception):  # `read_image` names the cause if a file is damaged or too large.
        image = open_image(encoded)
        if image.has_transparency_data and not image.mode.startswith("I"):
            check_image_size(*image.size)
            with _decoding_budget.reserve(image.width * image.height):
                return np.asarray(image.convert("RGBA").getchannel("A")).min() < 255
    return False


def read_image(
    encoded: bytes,
    *,
    channels: int = 3,
    exif: bool | None = False,
    window: Sequence[float] | None = None,
) -> Image.Image | np.ndarray:
    """Decode an image file for a model with any number of channels.

    `exif=False` keeps the stored orientation, while True and None turn the image upright. `window`
    is the level and width of the value range that is mapped from black to white.

    Returns:
        An 8-bit RGB image in the usual case. For a `.npy` file, with a window, or for a model with
        other than 1 or 3 channels, a float32 array (H, W, channels) with values from 0 to 1.

    Raises:
        ValueError: If the file is not a complete image, is too large, or has channels that cannot
            be converted to the model's channels.
    """
    rgb_is_enough = window is None and channels in _GREY_OR_RGB
    if rgb_is_enough and not encoded.startswith(arrays.NPY_SIGNATURE):
        return decode_image(encoded, exif=exif)
    if is_dicom(encoded):
        return arrays.convert_channels(_render_dicom(encoded, window), channels)
    array = arrays.open_array(encoded, channels)
    if array is not None:
        return _read_array_image(array, channels, window)
    image = open_image(encoded)
    check_image_size(*image.size)
    with _decoding_budget.reserve(image.width * image.height):
        return _decode_to_unit_range(image, channels, exif, window)


def decode_image(encoded: bytes, *, exif: bool | None = False) -> Image.Image:
    """Decode the first frame of an image file into 8-bit RGB, with transparent regions on white.

    The call waits while other threads are decoding `MAX_PIXELS` pixels. `exif` and the errors are
    those of `read_image`.
    """
    if is_dicom(encoded):
        levels = (255 * _render_dicom(encoded, None)).round().astype(np.uint8)
        return Image.fromarray(levels).convert("RGB")
    image = open_image(encoded)
    check_image_size(*image.size)
    with _decoding_budget.reserve(image.width * image.height):
        return decode_opened_image(image, exif=exif)


def decode_opened_image(image: Image.Image, *, exif: bool | None = None) -> Image.Image:
    """Convert a Pillow image to 8-bit RGB as `decode_image` does, but without limiting its size.

    The pixels of `image` are loaded as a side effect.
    """
    try:
        convert = choose_special_converter(image) or convert_to_rgb
        return convert(_load_pixels(image, exif))
    except Exception as error:  # Damaged files make the decoders raise errors of every type.
        raise _build_decoding_error(error) from None


def read_opened_image(image: Image.Image, channels: int) -> Image.Image | np.ndarray:
    """Convert a Pillow image for a model as `read_image` does, but without limiting its size."""
    if channels in _GREY_OR_RGB:
        return decode_opened_image(image)
    return _decode_to_unit_range(image, channels, exif=None, window=None)


def open_image(encoded: bytes) -> Image.Image:
    """Read the header of an image file, or raise ValueError if its format is not supported."""
    if is_dicom(encoded):  # Its preamble may look like a TIFF.
        raise ValueError("A DICOM file can only be the image of a sample. Save this file as PNG.")
    try:
        return _open_with_pillow(io.BytesIO(encoded))
    except UnidentifiedImageError:
        raise ValueError(_describe_unidentified_file(encoded)) from None
    except Exception as error:
        raise _build_decoding_error(error) from None


def read_image_size(
    encoded: bytes, *, exif: bool | None = False, channels: int = 3
) -> tuple[int, int]:
    """Read from a file's header the height and width of the image that `read_image` returns."""
    if is_dicom(encoded):
        scan = DicomImage(encoded)
        return scan.height, scan.width
    array = _open_non_pillow_array(encoded, channels)
    if array is not None:
        height, width, _ = arrays.infer_image_shape(array.shape, channels)
        return height, width
    with open_image(encoded) as image:
        width, height = image.size
        if exif is not False and read_orientation(image, encoded) in TRANSPOSING_ORIENTATIONS:
            return width, height
    return height, width


def check_image_file(path: Path) -> None:
    """Raise ValueError unless a local file has the header of an image."""
    with path.open("rb") as file:
        try:
            _open_with_pillow(file)
        except Exception:
            # This accepts arrays too, and explains the problem with any other file.
            read_image_size(path.read_bytes())


def describe_decoding(encoded: bytes, *, exif: bool | None) -> str:
    """Name the decoding steps for this image that the first release did not perform.

    The text enters the sample's content hash, so only the affected images of an old run are
    computed again. For that reason the text must never change. For most images it is empty, and
    also for a file that cannot be opened as an image.
    """
    try:
        image = open_image(encoded)
    except ValueError:
        return ""
    orientation = read_orientation(image, encoded) if exif is None else UPRIGHT
    try:
        is_special = choose_special_converter(image) is not None
    except Exception:  # The image is unsupported or damaged.
        is_special = True
    levels = "levels " if is_special else ""
    turn = f"turned {orientation}" if orientation != UPRIGHT else ""
    return levels + turn


def orient_label_map(map_HW: np.ndarray, encoded: bytes) -> np.ndarray:
    """Turn a label map in the same way as the image file `encoded` is turned upright.

    The map has integers of at most 31 bits. It is returned itself if it needs no turning.
    """
    if is_dicom(encoded) or _open_non_pillow_array(encoded, channels=3) is not None:
        return map_HW
    orientation = read_orientation(open_image(encoded), encoded)
    if orientation == UPRIGHT:
        return map_HW
    map_image = Image.fromarray(map_HW.astype(np.int32))
    map_image.getexif()[ExifTags.Base.Orientation] = orientation
    return np.asarray(ImageOps.exif_transpose(map_image)).astype(map_HW.dtype)


def _render_dicom(encoded: bytes, window: Sequence[float] | None) -> np.ndarray:
    """Decode a DICOM file to (H, W) or (H, W, 3) from 0 to 1."""
    scan = DicomImage(encoded)
    # pydicom computes in 64 bits, so a pixel takes about three times the usual memory.
    with _decoding_budget.reserve(min(3 * scan.width * scan.height, MAX_PIXELS)):
        return scan.render(window)


def _read_array_image(
    array: arrays.LazyArray, channels: int, window: Sequence[float] | None
) -> np.ndarray:
    """Check the size of a `.npy` or TIFF array, then decode it to (H, W, channels) from 0 to 1."""
    height, width, array_channels = arrays.infer_image_shape(array.shape, channels)
    check_image_size(width, height)
    n_values = width * height * array_channels
    if n_values > 3 * MAX_PIXELS:
        raise ValueError(
            f"The image of {width} x {height} x {array_channels} exceeds {3 * MAX_PIXELS:,} "
            "values. Scale it down."
        )
    with _decoding_budget.reserve(max(width * height, n_values // 3)):
        return arrays.convert_channels(arrays.scale_to_unit_range(array.load(), window), channels)


def _decode_to_unit_range(
    image: Image.Image, channels: int, exif: bool | None, window: Sequence[float] | None
) -> np.ndarray:
    """Decode an opened Pillow image to (H, W, channels) from 0 to 1, keeping alpha and 16 bits."""
    try:
        read_exact = choose_exact_reader(image, channels, windowed=window is not None)
        if read_exact is None:
            values = np.asarray(decode_opened_image(image, exif=exif))
        else:
            values = read_exact(_load_pixels(image, exif))
    except ValueError:
        raise
    except Exception as error:  # Damaged files make the decoders raise errors of every type.
        raise _build_decoding_error(error) from None
    return arrays.convert_channels(arrays.scale_to_unit_range(values, window), channels)


def _load_pixels(image: Image.Image, exif: bool | None) -> Image.Image:
    """Decode the pixels of an opened image, and turn it upright unless `exif` is False."""
    image.load()
    return image if exif is False else turn_upright(image)


def _describe_unidentified_file(encoded: bytes) -> str:
    """Replace Pillow's message, which names only the memory address of our buffer."""
    if not _HAS_HEIF_SUPPORT and encoded[8:12] in _HEIF_BRANDS:
        return "The file is a HEIC image. To read it, run `pip install 'pixel-quorum[heic]'`."
    return (
        f"The file is not an image that Pillow can identify: it starts with {encoded[:24]!r}. "
        "Replace or remove it, or save it as PNG."
    )


def _build_decoding_error(error: Exception) -> ValueError:
    """Wrap a decoder's error. Our own messages end in a full stop and already contain a fix."""
    reason = str(error)
    if not (isinstance(error, ValueError) and reason.endswith(".")):
        reason = f"{reason.rstrip('.')}. Replace or remove the file."
    return ValueError(f"The image cannot be decoded: {reason}")


def _open_non_pillow_array(encoded: bytes, channels: int) -> arrays.LazyArray | None:
    """Open a `.npy` file or TIFF as an array, or return None if the file is left to Pillow."""
    if encoded.startswith(arrays.TIFF_SIGNATURES) and channels in _GREY_OR_RGB:
        with suppress(ValueError):
            open_image(encoded)
            return None
    return arrays.open_array(encoded, channels)


def _open_with_pillow(file: IO[bytes]) -> Image.Image:
    """Call `Image.open`, allowing only the formats in `EXTENSIONS_BY_FORMAT`."""
    with _mute_tiff_log():
        return Image.open(file, formats=_load_pillow_formats())


@cache
def _load_pillow_formats() -> tuple[str, ...]:
    """Load Pillow's format plugins on first use, and return our formats that it can decode."""
    Image.init()
    if _HAS_HEIF_SUPPORT:
        import pillow_heif  # type: ignore[import-not-found]

        pillow_heif.register_heif_opener()
    return tuple(name for name in EXTENSIONS_BY_FORMAT if name in Image.OPEN)


@contextmanager
def _mute_tiff_log() -> Iterator[None]:
    """Hide the error that Pillow logs for each TIFF with many channels, which `arrays` can read."""

    def drop_record(record: logging.LogRecord) -> bool:
        """Reject every record. Each call has its own filter, so threads do not interfere."""
        return False

    tiff_logger = logging.getLogger("PIL.TiffImagePlugin")
    tiff_logger.addFilter(drop_record)
    try:
        yield
    finally:
        tiff_logger.removeFilter(drop_record)
