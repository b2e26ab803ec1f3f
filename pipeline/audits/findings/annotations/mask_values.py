"""Tell the object from the background in a mask, in the encodings that data sets use."""

import numpy as np
import torch
from PIL import Image
from scipy import ndimage
from torch import Tensor

from ....data.decoding.image_limits import check_image_size
from ....data.decoding.images import open_image
from ....inference.players import View
from ....inference.players.label_maps import align_class_map, parse_label_map
from ..sampling import MAX_OBJECT_SHARE

VOID = 255
"""The value of unlabelled pixels in a map of class indices, as in Pascal VOC."""
MAX_GREY_CLASS = 100
"""Beside a higher grey level, 255 is the object of a trimap or a matte instead of `VOID`."""
MAX_NOISE = 32
"""How far compression moves the values of a black or white area."""
_PET, _PET_BACKGROUND, _PET_BORDER = 1, 2, 3


def read_mask(name: str, content: bytes, view: View) -> Tensor:
    """Decode a mask file into a boolean mask of the object, aligned with the model's input.

    A damaged file or a wrong size raises a `ValueError`.
    """
    if content.startswith(b"PK"):  # An .npz file is a plain label map.
        return align_class_map(name, parse_label_map(name, content), view) > 0
    try:
        with open_image(content) as image:
            check_image_size(*image.size)
            object_HW = find_object_pixels(image)
    except (OSError, ValueError, SyntaxError) as error:
        raise ValueError(f"{name} is not a readable mask: {error}") from None
    return align_class_map(name, torch.from_numpy(object_HW.astype(np.uint8)), view) > 0


def find_object_pixels(mask: Image.Image) -> np.ndarray:
    """Convert a segmentation mask in any common encoding to a boolean object mask (H, W).

    Alpha channels, compression noise, trimaps and void labels are recognised. In any other mask,
    every value but 0 is the object.
    """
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
        if parts_HW[rectangle].size >= MAX_OBJECT_SHARE * parts_HW.size
    ]
    return np.isin(parts_HW, spanning)
