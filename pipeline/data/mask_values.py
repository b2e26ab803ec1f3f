"""Decode a mask, and tell its object from its background in the encodings that data sets use.

The object is every pixel that is not 0, except in these masks:

- In a trimap of Oxford-IIIT Pet, it is the animal and its border.
- In a black and white mask with JPEG noise, it is the values above a third of the highest value.
- Among class indices, it leaves out the unlabelled regions (255) that span most of the image.
- With a palette of grey levels that starts with white, it is what is not black.
- On a transparent background, it is the pixels that are not transparent.
"""

from collections.abc import Collection
from typing import Literal, NamedTuple

import numpy as np
from PIL import Image

from .decoding.image_limits import check_image_size
from .decoding.images import open_image

VOID = 255
"""The value of unlabelled pixels in a map of class indices, as in Pascal VOC."""
MAX_GREY_CLASS = 100
"""Beside a higher grey level, 255 is the object of a trimap or a matte instead of `VOID`."""
MAX_NOISE = 32
"""How far compression moves the values of a black or white area."""
MIN_BACKGROUND_SPAN = 0.7
"""A void region is background if its bounding rectangle covers this share of the image."""
MAX_FLAT_EDGE_SHARE = 0.05
"""In a soft edge, fewer pixels than this equal all their neighbours."""
_PET, _PET_BACKGROUND, _PET_BORDER = 1, 2, 3

Encoding = Literal["plain", "soft", "trimap", "void"]


class DecodedMask(NamedTuple):
    """A mask file at its own size.

    Attributes:
        values_HW: The palette index, grey level or opacity of each pixel. A colour has the value
            R + 256 G + 65536 B, as in ImageNet-S.
        object_HW: The object, unless the user names its values.
        reread_mark: It is not empty if earlier releases have found another object.
    """

    values_HW: np.ndarray
    object_HW: np.ndarray
    encoding: Encoding = "plain"
    reread_mark: bytes = b""


def decode_mask_image(name: str, content: bytes) -> DecodedMask:
    """Read an image file, or raise a ValueError that starts with `name`."""
    try:
        with open_image(content) as image:
            check_image_size(*image.size)
            return _read_channels(image)
    except (OSError, ValueError, SyntaxError) as error:
        raise ValueError(f"{name} is not a readable mask: {error}") from None


def has_soft_edge(values_HW: np.ndarray, levels: Collection[int]) -> bool:
    """Return whether all `levels` below the highest are anti-aliasing, and so fill no area."""
    lower = sorted(levels)[:-1]
    if not lower or lower[-1] <= MAX_NOISE:
        return False
    from scipy import ndimage  # This import is slow, and most workers do not need it.

    is_flat_HW = ndimage.minimum_filter(values_HW, 3) == ndimage.maximum_filter(values_HW, 3)
    is_lower_HW = np.isin(values_HW, lower)
    return bool(is_flat_HW[is_lower_HW].mean() < MAX_FLAT_EDGE_SHARE)


def _read_channels(mask: Image.Image) -> DecodedMask:
    if _has_reordered_grey_palette(mask):
        return _read_channels(mask.convert("L"))._replace(reread_mark=b"grey")
    values_HWC = np.atleast_3d(np.asarray(mask))
    if mask.mode in ("LA", "RGBA"):
        values_HWC, alpha_HW = values_HWC[..., :-1], values_HWC[..., -1]
        if alpha_HW.min() < min(alpha_HW.max(), MAX_NOISE):
            if _is_noisy(alpha_HW, np.unique(alpha_HW).tolist()):
                return DecodedMask(alpha_HW, alpha_HW > alpha_HW.max() // 3, "soft", b"soft")
            return DecodedMask(alpha_HW, alpha_HW > 0)
    values_HW = values_HWC.max(axis=2)
    if mask.format == "JPEG":
        return DecodedMask(values_HW, values_HW > max(MAX_NOISE, values_HW.max() // 3), "soft")
    if (values_HWC != values_HW[..., None]).any():
        return DecodedMask(values_HWC @ 256 ** np.arange(values_HWC.shape[2]), values_HW > 0)
    return DecodedMask(values_HW, *_find_object(values_HW, has_palette=mask.mode == "P"))


def _find_object(values_HW: np.ndarray, *, has_palette: bool) -> tuple[np.ndarray, Encoding]:
    """Recognise trimaps, soft edges and void labels. Otherwise, all but 0 is the object."""
    levels = np.unique(values_HW).tolist()
    if levels == [_PET, _PET_BACKGROUND, _PET_BORDER] and _is_pet_trimap(values_HW):
        return values_HW != _PET_BACKGROUND, "trimap"
    if not has_palette and _is_noisy(values_HW, levels):
        return values_HW > levels[-1] // 3, "soft"
    classes = [level for level in levels if level not in (0, VOID)]
    if VOID in levels and classes and (has_palette or classes[-1] <= MAX_GREY_CLASS):
        return (values_HW > 0) & ~_find_surrounding_void(values_HW), "void"
    return values_HW > 0, "plain"


def _has_reordered_grey_palette(mask: Image.Image) -> bool:
    """Return whether a palette only stores grey levels, and its index 0 is not the darkest."""
    if mask.mode != "P":
        return False
    palette_K3 = np.reshape(mask.getpalette() or [0, 0, 0], (-1, 3))
    return bool((palette_K3 == palette_K3[:, :1]).all() and palette_K3[0, 0] > palette_K3.min())


def _is_pet_trimap(values_HW: np.ndarray) -> bool:
    """Return whether the value 3 surrounds the value 1, as in the trimaps of Oxford-IIIT Pet."""
    from scipy import ndimage  # This import is slow, and most workers do not need it.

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
    from scipy import ndimage  # This import is slow, and most workers do not need it.

    parts_HW = np.zeros(values_HW.shape, np.int32)
    ndimage.label(values_HW == VOID, output=parts_HW)
    spanning = [
        number
        for number, rectangle in enumerate(ndimage.find_objects(parts_HW), 1)
        if parts_HW[rectangle].size >= MIN_BACKGROUND_SPAN * parts_HW.size
    ]
    return np.isin(parts_HW, spanning)
