"""Render a DICOM file as a viewer does, with the optional package pydicom.

Stored values pass through the rescaling and then through a window or a lookup table, as in section
C.11 of part 3 of the standard. MONOCHROME1 is inverted last.
"""

import io
import zlib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from importlib.util import find_spec
from typing import Any

import numpy as np
from PIL import Image, UnidentifiedImageError

from ...core.system.error_messages import end_sentence, format_one_line
from ..file_types import DICOM_PREFIX_BYTES
from .arrays import scale_to_unit_range
from .image_limits import MAX_PIXELS, check_image_size

INSTALL_ADVICE = "Run `pip install 'pixel-quorum[dicom]'`."
VOLUME_ADVICE = "Only 2D images can be read. Save each slice that the model sees as its own file."
MAX_INFLATED_BYTES = 3 * MAX_PIXELS
_INFLATED_CHUNK_BYTES = 1 << 14
_DEFLATED_SYNTAX = b"1.2.840.10008.1.2.1.99"
_NEEDED_ELEMENTS = ("Rows", "Columns", "PhotometricInterpretation")
_PIXEL_ELEMENTS = ("PixelData", "FloatPixelData", "DoubleFloatPixelData")


class DicomError(ValueError):
    """A DICOM file cannot be read as an image."""


class UnsupportedDicomError(DicomError):
    """A file may be intact, but it holds a volume or needs a package that is missing."""


class DicomImage:
    """A DICOM file with a single frame of an acceptable size. Any other file is a `DicomError`.

    Attributes:
        dataset: The elements of the file, which include personal data.
    """

    def __init__(self, encoded: bytes):
        if not _has_pydicom():
            raise UnsupportedDicomError(f"A DICOM file needs the package pydicom. {INSTALL_ADVICE}")
        with _translate_errors():
            self.dataset = _read_dataset(encoded)
            if not any(name in self.dataset for name in _PIXEL_ELEMENTS):
                raise DicomError(
                    "The DICOM file has no pixel data. It is cut off, or it holds something other "
                    "than an image, such as a report. Replace or remove it."
                )
            if (n_frames := int(self.dataset.get("NumberOfFrames") or 1)) > 1:
                raise UnsupportedDicomError(
                    f"The DICOM file is a volume or a video of {n_frames:,} frames. {VOLUME_ADVICE}"
                )
            if missing := [name for name in _NEEDED_ELEMENTS if not self.dataset.get(name)]:
                raise DicomError(f"The DICOM header lacks {', '.join(missing)}. Replace the file.")
            self.height, self.width = int(self.dataset.Rows), int(self.dataset.Columns)
            check_image_size(self.width, self.height)
            self._is_grey = self.dataset.PhotometricInterpretation.startswith("MONOCHROME")
            _lift_frame_settings(self.dataset)
            self._own_window = _read_first_window(self.dataset)

    def render(self, window: Sequence[float] | None = None) -> np.ndarray:
        """Return (H, W) or (H, W, 3) from 0 to 1. `window` replaces the window of a grey image."""
        from pydicom.pixels import apply_color_lut

        with _translate_errors():
            stored = self._decode()
            kind = self.dataset.PhotometricInterpretation
            if kind == "PALETTE COLOR":
                return scale_to_unit_range(apply_color_lut(stored, self.dataset)[..., :3], None)
            if not self._is_grey:
                return _stretch(stored, 0, 2**self.dataset.BitsStored - 1)
            grey_HW = self._apply_window(stored, window)
            return 1 - grey_HW if kind == "MONOCHROME1" else grey_HW

    def describe_window(self, window: Sequence[float] | None = None) -> str:
        """Name the range of values that `render` maps from black to white."""
        if not self._is_grey:
            return "the stored colours"
        if window is not None:
            return "dataset.window (level {:g}, width {:g})".format(*window)
        if self.dataset.get("VOILUTSequence"):
            return "the file's lookup table"
        if self._own_window:
            return "the file's window (level {:g}, width {:g})".format(*self._own_window)
        return "the range of 8 bits" if self._has_bytes else "the image's lowest to highest value"

    @property
    def _has_bytes(self) -> bool:
        """Whether the values lie from 0 to 255, as those of a converted photograph do."""
        return self.dataset.get("BitsStored") == 8 and not self.dataset.get("PixelRepresentation")

    def _apply_window(self, stored_HW: np.ndarray, window: Sequence[float] | None) -> np.ndarray:
        """Rescale grey values, and map the range that `describe_window` names onto 0 to 1."""
        from pydicom.pixels import apply_modality_lut, apply_windowing

        dataset = self.dataset
        values_HW = apply_modality_lut(stored_HW, dataset)
        if window is not None:
            return scale_to_unit_range(values_HW, window)
        if dataset.get("VOILUTSequence"):
            return _apply_lookup_table(values_HW, dataset)
        if self._own_window:
            black, white = apply_windowing(np.array([-np.inf, np.inf]), dataset)
            return _stretch(apply_windowing(values_HW, dataset), black, white)
        shown = np.array([0, 255]) if self._has_bytes else _remove_padding(stored_HW, dataset)
        ends = apply_modality_lut(shown, dataset)
        return _stretch(values_HW, float(ends.min()), float(ends.max()))

    def _decode(self) -> np.ndarray:
        """Return the stored values, with colours as RGB."""
        from pydicom.encaps import get_frame
        from pydicom.pixels import get_decoder, pixel_array

        syntax = self.dataset.file_meta.TransferSyntaxUID
        if not get_decoder(syntax).is_available:
            raise UnsupportedDicomError(
                f"The DICOM file needs a decoder for {syntax.name}. {INSTALL_ADVICE}"
            )
        if syntax.is_encapsulated:  # A decoder believes the size in the compressed data.
            frame = io.BytesIO(get_frame(self.dataset.PixelData, 0, number_of_frames=1))
            with suppress(UnidentifiedImageError):
                check_image_size(*Image.open(frame, formats=["JPEG", "JPEG2000"]).size)
        return pixel_array(self.dataset, index=0)


def read_dicom_header(encoded: bytes) -> Any:
    """Parse the elements before the pixels, or raise `DicomError`."""
    with _translate_errors():
        return _read_dataset(encoded, stop_before_pixels=True)


@cache
def _has_pydicom() -> bool:
    """Return whether the extra is installed."""
    return find_spec("pydicom") is not None


def _read_dataset(encoded: bytes, *, stop_before_pixels: bool = False) -> Any:
    """Parse a file, also an old one that lacks the preamble and does not name its encoding."""
    from pydicom import dcmread, uid

    if _DEFLATED_SYNTAX in encoded[:1024]:
        _check_inflated_size(encoded)
    dataset = dcmread(io.BytesIO(encoded), force=True, stop_before_pixels=stop_before_pixels)
    if not dataset.file_meta.get("TransferSyntaxUID"):
        _, is_little_endian = dataset.original_encoding
        syntax = uid.ImplicitVRLittleEndian if is_little_endian else uid.ExplicitVRBigEndian
        dataset.file_meta.TransferSyntaxUID = syntax
    return dataset


def _check_inflated_size(encoded: bytes) -> None:
    """Refuse a deflated file that grows too much, because pydicom inflates it all at once."""
    from pydicom.filereader import read_dataset

    file = io.BytesIO(encoded)
    if not file.read(DICOM_PREFIX_BYTES).endswith(b"DICM"):
        file.seek(0)
    read_dataset(file, False, True, stop_when=lambda tag, *_: tag.group != 2)
    inflater, n_bytes = zlib.decompressobj(-zlib.MAX_WBITS), 0
    while chunk := file.read(_INFLATED_CHUNK_BYTES):
        n_bytes += len(inflater.decompress(chunk))
        if n_bytes > MAX_INFLATED_BYTES:
            raise DicomError(
                f"The DICOM file exceeds {MAX_INFLATED_BYTES:,} bytes when unpacked. Scale it down."
            )


def _lift_frame_settings(dataset: Any) -> None:
    """Put the rescaling and the window where pydicom reads them. Enhanced files nest them."""
    for groups in ("SharedFunctionalGroupsSequence", "PerFrameFunctionalGroupsSequence"):
        for group in dataset.get(groups) or ():
            for name in ("PixelValueTransformationSequence", "FrameVOILUTSequence"):
                if group.get(name):
                    dataset.update(group.get(name)[0])
    for name in ("RescaleSlope", "RescaleIntercept", "VOILUTFunction"):
        if name in dataset and dataset[name].is_empty:
            del dataset[name]


def _read_first_window(dataset: Any) -> tuple[float, float] | None:
    """Return the level and the width of the file's first window, unless it is empty."""
    level, width = (np.ravel(dataset.get(name) or 0)[0] for name in ("WindowCenter", "WindowWidth"))
    is_set = dataset.get("WindowCenter") is not None and width > 0
    return (float(level), float(width)) if is_set else None


def _apply_lookup_table(values_HW: np.ndarray, dataset: Any) -> np.ndarray:
    """Map values onto 0 to 1 with the file's first lookup table.

    pydicom's `apply_voi` wraps around in tables of 8 bits with more than 256 entries. White is the
    highest value of the depth that the entries use, because some devices declare more bits.
    """
    item = dataset.VOILUTSequence[0]
    n_entries, first_value = item.LUTDescriptor[0] or 2**16, item.LUTDescriptor[1]
    entries = item.LUTData
    if isinstance(entries, bytes):
        byte_order = "<" if dataset.file_meta.TransferSyntaxUID.is_little_endian else ">"
        entry_type = "u2" if len(entries) >= 2 * n_entries else "u1"
        entries = np.frombuffer(entries, byte_order + entry_type, n_entries)
    table = np.ravel(entries).astype(int)
    index_HW = (values_HW.round().astype(int) - first_value).clip(0, len(table) - 1)
    n_bits = max(8, int(table.max()).bit_length())
    return _stretch(table[index_HW], 0, 2**n_bits - 1)


def _remove_padding(stored_HW: np.ndarray, dataset: Any) -> np.ndarray:
    """Return the stored values that are not padding around the image, or all if none is left."""
    limits = [dataset.get(name) for name in ("PixelPaddingValue", "PixelPaddingRangeLimit")]
    if limits[0] is None:
        return stored_HW
    # Some files declare a negative limit as unsigned, which the conversion undoes.
    padding = np.array([limit for limit in limits if limit is not None]).astype(stored_HW.dtype)
    inside = stored_HW[(stored_HW < padding.min()) | (stored_HW > padding.max())]
    return inside if inside.size else stored_HW


def _stretch(values: np.ndarray, black: float, white: float) -> np.ndarray:
    """Map two values onto 0 and 1. If they are equal, the image is black."""
    width = (white - black) or 1
    return scale_to_unit_range(values, (black + width / 2, width))


@contextmanager
def _translate_errors() -> Iterator[None]:
    """Turn the errors of pydicom and its decoders, which are of every type, into `DicomError`."""
    try:
        yield
    except DicomError:
        raise
    except Exception as error:
        cause = end_sentence(format_one_line(error))
        raise DicomError(
            f"The DICOM file cannot be decoded: {cause} Replace or remove the file."
        ) from None
