"""Encoded bytes to an image: 8-bit RGB, whatever the file's mode and depth, or the channels that a
model reads. A damaged or huge file raises.

What a file calls black becomes 0, what it calls white 255. Colour profiles are left alone.
"""

import io
import logging
import threading
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
from PIL import ExifTags, Image, ImageOps, UnidentifiedImageError

from pipeline import data
from pipeline.data import Sample, arrays
from pipeline.data.arrays import SAVE_AS_PNG_ADVICE, describe_tiff

MAX_PIXELS = 100_000_000
"""Largest image that is decoded, in pixels; also what all threads together decode at a time. A
pixel takes up to 15 bytes on its way to RGB, so 1.5 GB a process."""
MAX_RESIZED_SHORT_SIDE = 512
"""Pixels that a model's resize may give to the short side: no image may pass MOST_PIXELS by it."""
Image.init()
if arrays.HAS_HEIF_SUPPORT:
    import pillow_heif  # type: ignore[import-not-found]

    pillow_heif.register_heif_opener()
DECODED_FORMATS = tuple(name for name in data.EXTENSIONS_BY_FORMAT if name in Image.OPEN)
"""What is decoded, whatever the extension says."""
Read = Callable[[Image.Image], Image.Image]
_BITS, _PHOTOMETRIC, _PLANES, _COLOURS, _SAMPLES = 258, 262, 284, 320, 339  # tags of TIFF
_SIGNED, _FLOAT = 2, 3
_SCALED, _SCALED_DEPTHS = ("PPM", "JPEG2000"), (";2", ";4", ";16B")
_SIZES = b"\xff\x4f\xff\x51"
"""What a codestream of JPEG 2000 begins with; 42 bytes on, a byte a channel says its depth."""

# Pillow's own warning comes below MOST_PIXELS
warnings.filterwarnings("ignore", category=Image.DecompressionBombWarning)
# it tells of every TIFF of many channels, which `foreign` reads
logging.getLogger("PIL.TiffImagePlugin").setLevel(logging.CRITICAL)


@dataclass
class PixelBudget:
    """A number of pixels that threads share: each waits, in turn, until its share is free."""

    free: int
    _turn: threading.Lock = field(default_factory=threading.Lock, init=False)
    _changed: threading.Condition = field(default_factory=threading.Condition, init=False)

    @contextmanager
    def reserve(self, pixels: int) -> Iterator[None]:
        """Hold `pixels`, at most all there are, while the block runs."""
        with self._turn, self._changed:  # one waits, the rest behind it: large ones do not starve
            self._changed.wait_for(lambda: self.free >= pixels)
            self.free -= pixels
        try:
            yield
        finally:
            with self._changed:
                self.free += pixels
                self._changed.notify_all()


_budget = PixelBudget(MAX_PIXELS)


def check_image_size(width: int, height: int) -> None:
    """Raise ValueError for an image that cannot be decoded and resized within MOST_PIXELS."""
    if width < 1 or height < 1:
        raise ValueError(f"image of {width} x {height} has no pixels")
    if width * height > MAX_PIXELS:
        raise ValueError(f"image of {width} x {height} exceeds {MAX_PIXELS:,} pixels")
    short, long = sorted((width, height))
    if MAX_RESIZED_SHORT_SIDE**2 * long > MAX_PIXELS * short:
        raise ValueError(
            f"image of {width} x {height} is too long and narrow: with a short side of "
            f"{MAX_RESIZED_SHORT_SIDE} it would exceed {MAX_PIXELS:,} pixels"
        )


def read_image_size(
    encoded: bytes, *, exif: bool | None = False, channels: int = 3
) -> tuple[int, int]:
    """Height and width of the image that `read` would give for a model of so many channels, from
    its header. Raises ValueError for what is no image."""
    found = _array(encoded, channels)
    if found is not None:
        return arrays.infer_image_shape(found.shape, channels)[:2]
    with open_image(encoded) as image:
        width, height = image.size
        turned = exif is not False and _orientation(image, encoded) >= 5
    return (width, height) if turned else (height, width)


def check_image_file(path: Path) -> None:
    """Raise ValueError or OSError for a file that is no image by its header."""
    with path.open("rb") as file:
        try:
            Image.open(file, formats=DECODED_FORMATS)
        except Exception:  # `size` knows more formats, and why it is none
            read_image_size(path.read_bytes())


def read_sample_image(sample: Sample, channels: int) -> Image.Image | np.ndarray:
    """What `read` gives of a sample."""
    return read_image(sample.encoded, channels=channels, exif=sample.exif, window=sample.window)


def read_image(
    encoded: bytes,
    *,
    channels: int = 3,
    exif: bool | None = False,
    window: Sequence[float] | None = None,
) -> Image.Image | np.ndarray:
    """An image for a model of so many channels: what `decode` gives where 8 bits of grey or colours
    say all that is asked for, else shares of white (H, W, C), float32 from 0 to 1.

    `window`: level and width of the file's numbers that go from black to white. Raises ValueError
    that says why, as `decode`, and for other channels than the model's.
    """
    plain = window is None and channels in (1, 3)
    if plain and not encoded.startswith(arrays.NPY_SIGNATURE):
        return decode_image(encoded, exif=exif)
    found = arrays.open_array(encoded, channels)
    if found is None:
        image = open_image(encoded)
        check_image_size(*image.size)
        with _budget.reserve(image.width * image.height):
            numbers = _numbers(image, channels, exif, windowed=window is not None)
            return arrays.convert_channels(arrays.scale_to_unit_range(numbers, window), channels)
    height, width, count = arrays.infer_image_shape(found.shape, channels)
    check_image_size(width, height)
    if width * height * count > 3 * MAX_PIXELS:
        raise ValueError(
            f"image of {width} x {height} x {count} exceeds {3 * MAX_PIXELS:,} numbers"
        )
    with _budget.reserve(max(width * height, width * height * count // 3)):
        return arrays.convert_channels(arrays.scale_to_unit_range(found.load(), window), channels)


def decode_image(encoded: bytes, *, exif: bool | None = False) -> Image.Image:
    """RGB image, by the levels that the file states (`special`), alpha laid on white;
    of several frames the first. It is turned upright as its EXIF tag says unless `exif` is False.

    Raises ValueError that says why for anything that is no complete image, or none that fits
    `check_size`. Waits while other threads decode MOST_PIXELS.
    """
    image = open_image(encoded)
    check_image_size(*image.size)
    with _budget.reserve(image.width * image.height):
        return decode_opened_image(image, exif=exif)


def decode_opened_image(image: Image.Image, *, exif: bool | None = None) -> Image.Image:
    """What `decode` gives of the file that an opened image is of, its size unchecked."""
    try:
        read = choose_special_converter(image)
        image.load()
        image = image if exif is False else _turned(image)
        return convert_to_rgb(image) if read is None else read(image)
    except Exception as error:  # damaged files make the decoders raise errors of every kind
        raise ValueError(f"image cannot be decoded: {error}") from None


def read_opened_image(image: Image.Image, channels: int) -> Image.Image | np.ndarray:
    """What `read` gives of the file that an opened image is of, its size unchecked."""
    if channels in (1, 3):
        return decode_opened_image(image)
    return arrays.convert_channels(
        arrays.scale_to_unit_range(_numbers(image, channels, None), None), channels
    )


def _numbers(
    image: Image.Image, channels: int, exif: bool | None, *, windowed: bool = False
) -> np.ndarray:
    """What a photograph says to a model of so many channels, or within a window."""
    try:
        numbers = choose_exact_reader(image, channels, windowed=windowed)
        if numbers is None:
            return np.asarray(decode_opened_image(image, exif=exif))
        image.load()
        return numbers(image if exif is False else _turned(image))
    except ValueError:
        raise
    except Exception as error:  # damaged files make the decoders raise errors of every kind
        raise ValueError(f"image cannot be decoded: {error}") from None


def open_image(encoded: bytes) -> Image.Image:
    """An image of which only the header is read. Raises ValueError that says why for none."""
    try:
        return Image.open(io.BytesIO(encoded), formats=DECODED_FORMATS)
    except UnidentifiedImageError:
        raise ValueError(arrays.describe_unreadable_file(encoded)) from None
    except Exception as error:
        raise ValueError(f"image cannot be decoded: {error}") from None


def describe_decoding(encoded: bytes, *, exif: bool | None) -> str:
    """How an image is read where that differs from what it was when the first rows were made, ""
    where it does not: rows stand on it as on the image's bytes."""
    try:
        image = open_image(encoded)
    except ValueError:
        return ""
    turn = _orientation(image, encoded) if exif is None else 1
    try:
        own = choose_special_converter(image) is not None
    except Exception:  # it is refused, or damaged
        own = True
    return "levels " * own + f"turned {turn}" * (turn > 1)


def orient_label_map(map_HW: np.ndarray, encoded: bytes) -> np.ndarray:
    """A map of whole numbers, of 31 bits, over the stored pixels of an image, turned with it."""
    turn = 1 if _array(encoded, 3) else _orientation(open_image(encoded), encoded)
    if turn == 1:
        return map_HW
    picture = Image.fromarray(map_HW.astype(np.int32))
    picture.getexif()[ExifTags.Base.Orientation] = turn
    return np.asarray(ImageOps.exif_transpose(picture)).astype(map_HW.dtype)


def _array(encoded: bytes, channels: int) -> arrays.LazyArray | None:
    """Numbers that `read` does not leave to Pillow, or that it cannot open, None for others."""
    if encoded.startswith(arrays.TIFF_SIGNATURES) and channels in (1, 3):
        try:
            open_image(encoded)
            return None
        except ValueError:
            pass
    return arrays.open_array(encoded, channels)


def _orientation(image: Image.Image, encoded: bytes) -> int:
    """What the EXIF tag of an image that is not loaded says, 1 to 8; 1 where nothing is to be
    turned, as of a TIFF, which Pillow turns itself."""
    if image.format == "TIFF":
        return 1
    words = " ".join(map(str, image.info)) if image.format == "PNG" else "exif"
    if "exif" not in words and "xmp" not in words and b"eXIf" not in encoded:
        return 1  # for the tag Pillow would decode all of a PNG
    try:
        found = image.getexif().get(ExifTags.Base.Orientation, 1)
    except Exception:  # the parser raises errors of every kind
        return 1
    return found if found in range(2, 9) else 1


def _turned(image: Image.Image) -> Image.Image:
    """As the EXIF tag says; as it is where the tag cannot be read."""
    try:
        upright = image.getexif().get(ExifTags.Base.Orientation, 1) == 1
        return image if upright else ImageOps.exif_transpose(image)  # which copies all others too
    except Exception:  # the parser raises errors of every kind
        return image


def convert_to_rgb(image: Image.Image) -> Image.Image:
    """RGB where white is the largest level of the mode; what is transparent lies on white."""
    if image.mode.startswith("I"):
        return _grey(image)
    if image.mode == "La":  # which Pillow converts to LA alone
        image = image.convert("LA")
    if image.mode in ("RGBA", "LA", "PA", "RGBa") or "transparency" in image.info:
        image = image.convert("RGBA")
        white = Image.new("RGBA", image.size, "white")
        return Image.alpha_composite(white, image).convert("RGB")
    return image.convert("RGB")


def choose_special_converter(image: Image.Image) -> Read | None:
    """How to read a kind that `plain` gets wrong, None for all others. To be asked before the image
    is loaded, which forgets some of it. Raises ValueError for a kind that cannot be read."""
    if image.format == "TIFF":
        return _tiff(image)
    if image.format == "PNG" and "transparency" in image.info:
        return _png(image)
    if image.format == "JPEG2000":
        _check_jpeg2000(image)
    if image.mode == "F":
        return _shares
    if image.mode == "I" and image.format not in ("PNG", "PPM"):  # which open 16 bits as such
        return _whole_numbers
    return None


def choose_exact_reader(
    image: Image.Image, channels: int, *, windowed: bool
) -> Callable[[Image.Image], np.ndarray] | None:
    """How to read what 8-bit RGB leaves out, None where it says all: grey of 16 bits, and alpha for
    a model of 2 or 4 channels. To be asked before the image is loaded. Raises ValueError where a
    window is meant for numbers that Pillow scales."""
    depth = str(image.tile[0][3]) if image.format == "PNG" and image.tile else ""
    deep = image.format == "PNG" and image.mode.startswith("I")
    if windowed and not deep and (image.format in _SCALED or depth.endswith(_SCALED_DEPTHS)):
        raise ValueError(
            f"a {image.format} of this depth is read in 8 bits, which dataset.window cannot mean; "
            "save it as .npy or as a grey PNG of 16 bits"
        )
    if deep:
        return lambda loaded: np.asarray(loaded).astype(np.uint16)
    alpha = {2: "LA", 4: "RGBA"}.get(channels, "")
    clear = image.mode in ("RGBA", "RGBa") or (image.mode == "P" and "transparency" in image.info)
    if image.mode == alpha or (clear and channels == 4):
        return lambda loaded: np.asarray(loaded.convert(alpha))
    return None


def _tiff(image: Image.Image) -> Read | None:
    tags = image.tag_v2
    bits, kind = max(tags.get(_BITS, (1,))), tags.get(_SAMPLES, (1,))[0]
    inverted = tags.get(_PHOTOMETRIC) == 0
    compressed = image.info.get("compression") != "raw"
    if kind == _SIGNED or (bits > 16 and kind != _FLOAT):
        raise ValueError(
            f"{describe_tiff(tags)} does not state which level is white; {SAVE_AS_PNG_ADVICE}"
        )
    if kind == _FLOAT and tags.prefix == b"MM" and compressed:
        raise ValueError(
            f"{describe_tiff(tags)}, big-endian and compressed, cannot be read; {SAVE_AS_PNG_ADVICE}"
        )
    if bits > 8 and tags.get(_PLANES) == 2 and not compressed:
        raise ValueError(
            f"{describe_tiff(tags)}, a plane a channel, cannot be read; {SAVE_AS_PNG_ADVICE}"
        )
    if kind == _FLOAT:
        return partial(_shares, inverted=inverted)
    if image.mode.startswith("I") and (bits < 16 or inverted):
        return partial(_grey, bits=bits, inverted=inverted)
    if image.mode == "P" and max(tags.get(_COLOURS, (256,))) < 256:
        return partial(_coloured, colours=tags[_COLOURS])
    return None


def _png(image: Image.Image) -> Read | None:
    """The transparent level is stated in the file's depth, whatever Pillow makes of the pixels."""
    clear = image.info["transparency"]
    depth = image.tile[0][3] if image.tile else ""
    if image.mode.startswith("I"):
        return partial(_grey, clear=clear)
    if depth in ("L;2", "L;4"):
        most = 3 if depth == "L;2" else 15
        return partial(_cleared, clear=clear * 255 // most) if 0 < clear < most else None
    if depth == "RGB;16B" and any(level >> 8 != level & 255 for level in clear):
        return partial(_cleared, clear=tuple(level >> 8 for level in clear))
    return None


def _check_jpeg2000(image: Image.Image) -> None:
    """Pillow makes black of white where colours have more than 8 bits."""
    if image.fp is None:
        return
    place = image.fp.tell()
    image.fp.seek(0)
    start = image.fp.read(1 << 16)
    image.fp.seek(place)
    at = start.find(_SIZES)
    if at < 0 or len(start) <= at + 42:
        return
    signed, bits = start[at + 42] >> 7, (start[at + 42] & 127) + 1
    if signed or (bits > 8 and not image.mode.startswith("I")):
        said = "signed " if signed else ""
        raise ValueError(
            f"a JPEG 2000 of {said}{bits}-bit colours cannot be read; {SAVE_AS_PNG_ADVICE}"
        )


def _grey(
    image: Image.Image, *, bits: int = 16, inverted: bool = False, clear: int | None = None
) -> Image.Image:
    """Of whole numbers of so many bits; `clear`: the transparent level."""
    levels_HW = np.asarray(image, dtype=np.uint32)
    grey_HW = (levels_HW >> (bits - 8)).astype(np.uint8)
    if inverted:
        grey_HW = 255 - grey_HW
    if clear is not None:
        grey_HW[levels_HW == clear] = 255
    return Image.fromarray(grey_HW).convert("RGB")


def _whole_numbers(image: Image.Image) -> Image.Image:
    """Of 32 bits that no file explains: 16 of them, if any, are meant."""
    levels_HW = np.asarray(image)
    low, high = int(levels_HW.min()), int(levels_HW.max())
    if low < 0 or high > 65535 or 0 < high < 256:
        raise ValueError(
            f"whole numbers of 32 bits, here from {low} to {high}, do not state which level is "
            f"white; {SAVE_AS_PNG_ADVICE}"
        )
    return _grey(image)


def _shares(image: Image.Image, *, inverted: bool = False) -> Image.Image:
    """Of floating-point levels, where 1 is white."""
    levels_HW = np.asarray(image)
    if not ((levels_HW >= 0) & (levels_HW <= 1)).all():  # NaN is neither
        low, high = np.nanmin(levels_HW), np.nanmax(levels_HW)
        more = ", some no number," if np.isnan(levels_HW).any() else ""
        raise ValueError(
            f"floating-point levels from {low:g} to {high:g}{more} do not state which is white; "
            f"scale them to 0 to 1, or {SAVE_AS_PNG_ADVICE}"
        )
    grey_HW = (levels_HW * 255).round().astype(np.uint8)
    return Image.fromarray(255 - grey_HW if inverted else grey_HW).convert("RGB")


def _cleared(image: Image.Image, *, clear: int | tuple[int, ...]) -> Image.Image:
    image = image.copy()
    image.info["transparency"] = clear
    return convert_to_rgb(image)


def _coloured(image: Image.Image, *, colours: tuple[int, ...]) -> Image.Image:
    """A palette in 8 bits where 16 are due: all red, all green, all blue."""
    image = image.copy()
    image.putpalette(np.array(colours, np.uint8).reshape(3, -1).T.tobytes())
    return convert_to_rgb(image)
