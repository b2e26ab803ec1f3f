"""Explain what a file is when it cannot be decoded as an image, and how to fix that."""

import io
import re
from importlib.util import find_spec
from typing import Any

from PIL.TiffImagePlugin import BITSPERSAMPLE, IMAGEWIDTH, SAMPLEFORMAT, ImageFileDirectory_v2

SAVE_AS_PNG_ADVICE = "Save it as an 8-bit or 16-bit PNG."
HAS_HEIF_SUPPORT = find_spec("pillow_heif") is not None
"""Whether the optional package that reads HEIC images is installed."""

_CLASSIC_TIFF_SIGNATURES = (b"II*\0", b"MM\0*")
_TIFF_SAMPLE_FORMATS = {2: "signed ", 3: "floating-point ", 5: "complex integer ", 6: "complex "}
_DAMAGED_TIFF = "The file is a damaged TIFF. Replace it with an intact copy."
_HEIC_MESSAGE = (
    "The file is a damaged HEIC image. Replace it with an intact copy."
    if HAS_HEIF_SUPPORT
    else "The file is a HEIC image. To read it, run `pip install 'pixel-quorum[heic]'`."
)
_MESSAGES_BY_SIGNATURE = {
    rb"....ftyp(heic|heix|hevc|hevx|heim|heis|mif1|msf1)": _HEIC_MESSAGE,
    rb"\xff\xd8\xff": (
        "The file is an unsupported JPEG (12-bit, lossless or damaged). Save it again as an "
        "ordinary JPEG."
    ),
    rb"\xff\x0a|\0\0\0\x0cJXL ": "The file is a JPEG XL image. Save it as PNG or JPEG.",
    rb"version https://git-lfs": "The file is a Git LFS pointer, not an image. Run `git lfs pull`.",
    rb"\s*<(!doctype|html)": "The file is a web page, not an image. Download the image again.",
    rb"\s*<(\?xml|svg)": "The file is SVG or XML. Save it as PNG.",
    rb"%PDF|%!PS": "The file is PDF or PostScript. Save it as PNG.",
    rb"8BPS": "The file is a Photoshop document. Save it as PNG.",
    rb"v/1\x01": "The file is an OpenEXR image. Save it as PNG.",
}
"""The error message for each unsupported file type, by a pattern for the file's first bytes."""


def describe_unreadable_file(encoded: bytes) -> str:
    """Name the type of a file that Pillow cannot identify, and the fix, for an error message."""
    if not encoded:
        return "The file is empty, so it is not an image. Replace or remove it."
    if encoded.startswith(_CLASSIC_TIFF_SIGNATURES):
        return _describe_unreadable_tiff(encoded)
    for signature, message in _MESSAGES_BY_SIGNATURE.items():
        if re.match(signature, encoded[:256], re.DOTALL | re.IGNORECASE):
            return message
    return (
        f"The file is not an image: it starts with {encoded[:16]!r}. Replace or remove it. If it "
        "is an image in an unsupported format, save it as PNG."
    )


def describe_tiff(tags: Any) -> str:
    """Name the data type of a TIFF, for use in an error message.

    Returns:
        A phrase such as "a TIFF with signed 16-bit values".
    """
    sample_format = _TIFF_SAMPLE_FORMATS.get(tags.get(SAMPLEFORMAT, (1,))[0], "")
    bits = max(tags.get(BITSPERSAMPLE, (1,)))
    return f"a TIFF with {sample_format}{bits}-bit values"


def _describe_unreadable_tiff(encoded: bytes) -> str:
    """Write the error message for a TIFF, which is either damaged or has an unsupported layout."""
    try:
        file = io.BytesIO(encoded)
        tags = ImageFileDirectory_v2(file.read(8))
        file.seek(tags.next)
        tags.load(file)
        if IMAGEWIDTH not in tags:
            return _DAMAGED_TIFF
        return f"The file is {describe_tiff(tags)} in an unsupported layout. {SAVE_AS_PNG_ADVICE}"
    except Exception:  # The parser raises errors of every type.
        return _DAMAGED_TIFF
