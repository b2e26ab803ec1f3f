"""Tell the object from the background in a mask, in the encodings that data sets use."""

import numpy as np
import torch
from PIL import Image
from scipy import ndimage
from torch import Tensor

from ...data.decoding.image_limits import check_image_size
from ...data.decoding.images import open_image, read_image_size
from ...data.mask_files import MaskFolder, has_reordered_grey_palette
from .label_maps import align_class_map, get_member, parse_label_map
from .view import View

VOID = 255
"""The value of unlabelled pixels in a map of class indices, as in Pascal VOC."""
MAX_GREY_CLASS = 100
"""Beside a higher grey level, 255 is the object of a trimap or a matte instead of `VOID`."""
MAX_NOISE = 32
"""How far compression moves the values of a black or white area."""
MIN_BACKGROUND_SPAN = 0.7
"""A void region is background if its bounding rectangle covers this share of the image."""
_PET, _PET_BACKGROUND, _PET_BORDER = 1, 2, 3


def read_object_mask(masks: MaskFolder | str, view: View, setting: str = "masks.member") -> Tensor:
    """Return the union (H, W) of an image's masks at the model's input, or raise ValueError.

    `masks` is a directory, or the extension of a member of the sample, which `setting` names.
    """
    assert view.sample is not None
    if isinstance(masks, MaskFolder):
        files = masks.read(view.sample)
    else:
        files = {masks: get_member(view.sample, masks.lower(), setting)}
    return torch.stack([read_mask(*file, view) for file in files.items()]).any(0)


def read_mask(name: str, content: bytes, view: View) -> Tensor:
    """Decode a mask file into a boolean mask of the object, aligned with the model's input.

    A mask has the size of the input, or the proportions of the image. A damaged file or another
    size raises a `ValueError`.
    """
    if content.startswith(b"PK"):  # An .npz file is a plain label map.
        return _align_mask(name, (parse_label_map(name, content) > 0).numpy(), view)
    try:
        with open_image(content) as image:
            check_image_size(*image.size)
            object_HW = find_object_pixels(image)
    except (OSError, ValueError, SyntaxError) as error:
        raise ValueError(f"{name} is not a readable mask: {error}") from None
    return _align_mask(name, object_HW, view)


def _align_mask(name: str, object_HW: np.ndarray, view: View) -> Tensor:
    """Resize and crop a mask like its image, after undoing any scaling of the mask."""
    assert view.sample is not None
    encoded, exif = view.sample.encoded, view.sample.exif
    sizes = [
        read_image_size(encoded, exif=is_upright, channels=len(view.image_CHW))
        for is_upright in ((False, True) if exif is None else (exif,))
    ]
    if object_HW.shape not in (*sizes, view.image_CHW.shape[1:]):
        n_rows, n_columns = object_HW.shape
        for height, width in sizes:
            if abs(n_rows * width - n_columns * height) < max(height, width):  # Sides are rounded.
                mask = Image.fromarray(object_HW).resize((width, height), Image.Resampling.NEAREST)
                object_HW = np.asarray(mask)
                break
    return align_class_map(name, torch.from_numpy(object_HW.astype(np.uint8)), view) > 0


def find_object_pixels(mask: Image.Image) -> np.ndarray:
    """Convert a segmentation mask in any common encoding to a boolean object mask (H, W).

    Alpha channels, compression noise, trimaps and void labels are recognised. In any other mask,
    every value but 0 is the object.
    """
    if has_reordered_grey_palette(mask):
        mask = mask.convert("L")
    values_HWC = np.atleast_3d(np.asarray(mask))
    if mask.mode in ("LA", "RGBA"):
        values_HWC, alpha_HW = values_HWC[..., :-1], values_HWC[..., -1]
        if alpha_HW.any() and not alpha_HW.all():
            return alpha_HW > 0
    values_HW = values_HWC.max(axis=2)
    if mask.format == "JPEG":
        return values_HW > max(MAX_NOISE, values_HW.max() // 3)
    if (values_HWC != values_HW[..., None]).any():
        return values_HW > 0
    levels = np.unique(values_HW).tolist()
    if levels == [_PET, _PET_BACKGROUND, _PET_BORDER] and _is_pet_trimap(values_HW):
        return values_HW != _PET_BACKGROUND
    if mask.mode != "P" and _is_noisy(values_HW, levels):
        return values_HW > levels[-1] // 3
    classes = [level for level in levels if level not in (0, VOID)]
    if VOID in levels and classes and (mask.mode == "P" or classes[-1] <= MAX_GREY_CLASS):
        return (values_HW > 0) & ~_find_surrounding_void(values_HW)
    return values_HW > 0


def _is_pet_trimap(values_HW: np.ndarray) -> bool:
    """Return whether the value 3 surrounds the value 1, as in the trimaps of Oxford-IIIT Pet."""
    is_pet_HW = values_HW == _PET
    is_neighbour_HW = np.logical_and(ndimage.binary_dilation(is_pet_HW), ~is_pet_HW)
    return bool((values_HW[is_neighbour_HW] == _PET_BORDER).mean() > 0.5)


def _is_noisy(values_HW: np.ndarray, levels: list[int]) -> bool:
    """Return whether a mask was black and white before a lossy compression.

    It then has several nearly white levels, or dark values that form speckles instead of regions.
    """
    is_faint_HW = (values_HW > 0) & (values_HW <= MAX_NOISE)
    if not VOID - MAX_NOISE <= levels[-1] <= VOID or not is_faint_HW.any():
        return False
    n_white_levels = sum(level >= VOID - MAX_NOISE for level in levels)
    is_edge_HW = values_HW != np.roll(values_HW, 1, axis=1)
    return n_white_levels > 3 or bool(is_edge_HW[is_faint_HW].mean() > 0.4)


def _find_surrounding_void(values_HW: np.ndarray) -> np.ndarray:
    """Mark the unlabelled (void) regions of a mask that span the image, and so are background.

    Smaller void regions are outlines or unlabelled objects.
    """
    parts_HW = np.zeros(values_HW.shape, np.int32)
    ndimage.label(values_HW == VOID, output=parts_HW)
    spanning = [
        number
        for number, rectangle in enumerate(ndimage.find_objects(parts_HW), 1)
        if parts_HW[rectangle].size >= MIN_BACKGROUND_SPAN * parts_HW.size
    ]
    return np.isin(parts_HW, spanning)
