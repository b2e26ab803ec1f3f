"""Files that Pillow does not read, or would shorten: images of any number of channels and type of
numbers (NumPy's .npy, TIFFs where `tifffile` is installed), and what to tell of all others."""

import io
import math
import re
from collections.abc import Callable, Sequence
from importlib.util import find_spec
from typing import Any, NamedTuple

import numpy as np
from PIL.TiffImagePlugin import ImageFileDirectory_v2

from pipeline.errors import UsageError

SAVE_AS_PNG_ADVICE = "save it as a PNG of 8 or 16 bits"
_WIDTH, _BITS, _SAMPLES = 256, 258, 339  # tags of TIFF
_KINDS = {2: "signed ", 3: "floating-point ", 5: "complex whole-number ", 6: "complex "}
HAS_HEIF_SUPPORT = find_spec("pillow_heif") is not None
"""Whether the package is there that reads HEIC."""
_HEIC = "a HEIC image; pip install 'pixel-quorum[heic]' reads it"
_OTHERS = (
    (
        rb"....ftyp(heic|heix|hevc|hevx|heim|heis|mif1|msf1)",
        "a damaged HEIC image" if HAS_HEIF_SUPPORT else _HEIC,
    ),
    (rb"\xff\xd8\xff", "a JPEG of a rare kind (12 bits, lossless or damaged); save it anew"),
    (rb"\xff\x0a|\0\0\0\x0cJXL ", "a JPEG XL image; save it as PNG or JPEG"),
    (rb"version https://git-lfs", "a pointer of Git LFS, not the file itself; run git lfs pull"),
    (rb"\s*<(!doctype|html)", "a web page, no image; download it again"),
    (rb"\s*<(\?xml|svg)", "SVG or XML; save it as PNG"),
    (rb"%PDF|%!PS", "PDF or PostScript; save it as PNG"),
    (rb"8BPS", "a Photoshop document; save it as PNG"),
    (rb"v/1\x01", "an OpenEXR image; save it as PNG"),
    (rb".{128}DICM", "a DICOM file; save its image as PNG"),
)
"""How files begin that are not read, and what to tell of them."""


def describe_unreadable_file(encoded: bytes) -> str:
    """What a file is, and what to do where it is an image."""
    if not encoded:
        return "an empty file, no image"
    if encoded[:4] in (b"II*\0", b"MM\0*"):
        return _said_of_tiff(encoded)
    for start, said in _OTHERS:
        if re.match(start, encoded[:256], re.DOTALL | re.IGNORECASE):
            return said
    return f"not an image: starts with {encoded[:16]!r}"


def describe_tiff(tags: Any) -> str:
    """What a TIFF holds, by its tags."""
    kind = _KINDS.get(tags.get(_SAMPLES, (1,))[0], "")
    return f"a TIFF of {kind}{max(tags.get(_BITS, (1,)))}-bit levels"


def _said_of_tiff(encoded: bytes) -> str:
    try:
        file = io.BytesIO(encoded)
        tags = ImageFileDirectory_v2(file.read(8))
        file.seek(tags.next)
        tags.load(file)
        if _WIDTH not in tags:
            return "a damaged TIFF"
        return f"{describe_tiff(tags)} in an arrangement that cannot be read; {SAVE_AS_PNG_ADVICE}"
    except Exception:  # the parser raises errors of every kind
        return "a damaged TIFF"


NPY_SIGNATURE = b"\x93NUMPY"
TIFF_SIGNATURES = (b"II*\0", b"MM\0*", b"II+\0", b"MM\0+")
"""How they begin, the last two with places of 64 bits."""
LUMA_WEIGHTS = np.array([0.299, 0.587, 0.114], np.float32)
"""Of red, green and blue, as Pillow makes grey of them."""
_BLACK_IS_ZERO, _RGB = 1, 2
_TURN = 274


class LazyArray(NamedTuple):
    """Numbers of a file, by their shape, and what reads them."""

    shape: tuple[int, ...]
    load: Callable[[], np.ndarray]


def check_window(window: Sequence[float]) -> None:
    """Raise UsageError for what is no level and width."""
    plain = len(window) == 2 and all(type(x) in (int, float) and math.isfinite(x) for x in window)
    if not plain or window[1] <= 0:
        raise UsageError(
            f"dataset.window={list(window)}: give [level,width], the width more than 0, such as "
            "[40,400] for soft tissue in CT"
        )


def open_array(encoded: bytes, channels: int) -> LazyArray | None:
    """What a .npy or a TIFF holds for a model of so many channels, None for other formats. Raises
    ValueError that says why where it cannot be read."""
    if encoded.startswith(NPY_SIGNATURE):
        return _npy(encoded)
    return _tiff(encoded, channels) if encoded.startswith(TIFF_SIGNATURES) else None


def infer_image_shape(shape: Sequence[int], channels: int) -> tuple[int, int, int]:
    """Height, width and channels of numbers (H, W), (H, W, C) or (C, H, W): an axis as long as the
    model has channels holds them, or else the shorter one, the last where both could."""
    if len(shape) == 2:
        return shape[0], shape[1], 1
    if len(shape) != 3 or 0 in shape:
        raise ValueError(f"an array of shape {tuple(shape)} is no image (H, W, C) or (C, H, W)")
    if is_channels_first(shape, channels):
        return shape[1], shape[2], shape[0]
    return shape[0], shape[1], shape[2]


def is_channels_first(shape: Sequence[int], channels: int) -> bool:
    """Whether the first of three axes holds the channels."""
    if channels in (shape[0], shape[2]):
        return shape[2] != channels
    return shape[0] < shape[2]


def scale_to_unit_range(numbers: np.ndarray, window: Sequence[float] | None) -> np.ndarray:
    """Numbers as shares of white, float32 from 0 to 1: within the `window`, or else of what their
    type can hold. Raises ValueError for numbers that do not state which is white."""
    if numbers.dtype.kind not in "buif":
        raise ValueError(f"{numbers.dtype} values are no pixels")
    if numbers.dtype.kind == "f" and not np.isfinite(numbers).all():
        raise ValueError("it holds NaN or infinite values")
    if window is not None:
        level, width = window
        return ((numbers - (level - width / 2)) / width).clip(0, 1).astype(np.float32)
    if numbers.dtype.kind == "b":
        return numbers.astype(np.float32)
    if numbers.dtype.kind == "u" and numbers.itemsize <= 2:
        return numbers.astype(np.float32) / np.float32(np.iinfo(numbers.dtype).max)
    low, high = numbers.min(), numbers.max()
    if numbers.dtype.kind == "f" and low >= 0 and high <= 1:
        return numbers.astype(np.float32)
    said = f"{numbers.dtype} values from {low:g} to {high:g}"
    raise ValueError(
        f"{said} do not state which is white: scale them to 0 to 1, or give "
        "dataset.window=[level,width]"
    )


def convert_channels(shares: np.ndarray, channels: int) -> np.ndarray:
    """(H, W), (H, W, C) or (C, H, W) as (H, W, C) for a model of so many channels. Grey becomes
    colours and colours grey; raises ValueError for all else that differs."""
    count = infer_image_shape(shares.shape, channels)[2]
    if shares.ndim == 2:
        shares = shares[..., None]
    elif is_channels_first(shares.shape, channels):
        shares = np.moveaxis(shares, 0, -1)
    if count == channels:
        return shares
    if (count, channels) == (1, 3):
        return shares.repeat(3, 2)
    if (count, channels) == (3, 1):
        return (shares @ LUMA_WEIGHTS)[..., None]
    raise ValueError(f"the image has {count} channels, the model reads {channels}")


def _npy(encoded: bytes) -> LazyArray:
    try:
        file = io.BytesIO(encoded)
        known: Any = np.lib.format
        old = known.read_magic(file) == (1, 0)
        read = known.read_array_header_1_0 if old else known.read_array_header_2_0
        shape, columns, kind = read(file)
        if kind.hasobject:
            raise ValueError("it holds Python objects")
        numbers = np.frombuffer(encoded, kind, math.prod(shape), file.tell())
        found = numbers.reshape(shape, order="F" if columns else "C")
    except Exception as error:  # damaged headers raise errors of every kind
        raise ValueError(f"a .npy file that cannot be read: {error}") from None
    return LazyArray(found.shape, lambda: found)


def _tiff(encoded: bytes, channels: int) -> LazyArray:
    if find_spec("tifffile") is None:
        raise ValueError(
            "a TIFF of other than 1 or 3 channels, or with a window: pip install tifffile reads "
            "it, or save it as .npy"
        )
    import tifffile

    try:
        file = tifffile.TiffFile(io.BytesIO(encoded))
        page: Any = file.pages[0]
        bands: Any = file.series[0]  # which has a page a band, or a page a frame
        if len(bands.shape) != 3 or channels not in (bands.shape[0], bands.shape[2]):
            bands = page
        plain = page.photometric in (_BLACK_IS_ZERO, _RGB) and page.tags.valueof(_TURN, 1) == 1
        if not plain or page.dtype is None or page.bitspersample != 8 * page.dtype.itemsize:
            raise ValueError("its levels, colours or turn are of a rare kind; save it as .npy")
        return LazyArray(tuple(bands.shape), bands.asarray)
    except Exception as error:  # damaged files raise errors of every kind
        raise ValueError(f"a TIFF that cannot be read: {error}") from None
