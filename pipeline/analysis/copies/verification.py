"""Tell a copy from a look-alike by the fine detail of the two aligned pictures.

Parts of one kind share their edges, but not the grain along those edges. Each tile is therefore
compared by its gradient along its main edge. Photographs from a fixed camera can share the grain
of their background too, so pictures with the same framing must pass further tests.
"""

from collections.abc import Mapping
from typing import NamedTuple

import cv2
import numpy as np

TILE_SIDE = 14
FINE_SIGMA, COARSE_SIGMA = 1.0, 3.0
"""Detail is the difference between two Gaussian blurs of these widths, in pixels."""
MIN_GRADIENT = 0.1
"""A tile with a weaker gradient, in grey levels a pixel, holds only rounding errors."""
MIN_TILES = 3
MIN_SHARED_TEXTURE = 0.25
"""The share of the textured tiles that must have texture in both pictures."""
MIN_OVERLAP = 0.3
"""The overlap must cover this share of at least one picture."""
MIN_SIMILARITY = 0.75

MAX_FRAME_SHIFT = 0.06
"""Pictures have the same framing if no corner moves by more than this share of a side."""
MIN_SAME_FRAMING_SIMILARITY = 0.85
MAX_LOCAL_DIFFERENCE = 6.0
"""With the same framing, no tile of a copy differs by this many times the usual difference."""
MIN_RIVAL_SIMILARITY = 0.3
MIN_RIVALS = 2
MAX_MISMATCH_RATIO = 0.4
"""Among look-alikes, 1 minus the similarity of a copy is below this share of that of the others."""
CERTAIN_SIMILARITY = 0.995
MIN_SUSPECTED_SIMILARITY = 0.9
"""A pair that agrees this well is suspected, if look-alikes or one spot keep it from counting."""


class Comparison(NamedTuple):
    """How two aligned pictures agree.

    Attributes:
        similarity: The median correlation of the detail in their tiles.
        corner_42: Where the source's corners lie in the target, as shares of its sides.
        differs_locally: Whether a spot, such as a scratch, is in only one of them.
    """

    similarity: float
    corner_42: np.ndarray
    differs_locally: bool = False

    @property
    def has_same_framing(self) -> bool:
        """Whether both cover almost the same area, perhaps turned or mirrored."""
        return bool(
            np.minimum(abs(self.corner_42), abs(self.corner_42 - 1)).max() <= MAX_FRAME_SHIFT
        )

    def is_rival_of(self, other: Comparison) -> bool:
        """Return whether the two targets are different pictures with one framing."""
        is_aligned = abs(self.corner_42 - other.corner_42).max() <= MAX_FRAME_SHIFT
        is_similar = self.similarity > MIN_RIVAL_SIMILARITY and self.similarity != other.similarity
        return is_similar and bool(is_aligned or (self.has_same_framing and other.has_same_framing))


def compare_pictures(
    source_HW: np.ndarray, target_HW: np.ndarray, transform_23: np.ndarray
) -> Comparison:
    """Compare the overlap of two pictures at the lower of their resolutions."""
    corner_42 = _move_corners(source_HW.shape, target_HW.shape, transform_23)
    scale = np.sqrt(abs(np.linalg.det(transform_23[:, :2])))
    if scale > 1:
        source_HW, target_HW, scale = target_HW, source_HW, 1 / scale
        transform_23 = cv2.invertAffineTransform(transform_23)
    aligned_HW, is_shared_HW = _warp(source_HW, transform_23, scale, target_HW.shape)
    if np.array_equal(aligned_HW.round(), target_HW):  # This holds even without any texture.
        return Comparison(1.0, corner_42)
    if is_shared_HW.sum() < MIN_OVERLAP * min(target_HW.size, source_HW.size * scale**2):
        return Comparison(0.0, corner_42)

    is_inner_HW = cv2.erode(is_shared_HW, np.ones((7, 7)))
    details = [_extract_detail(picture_HW) for picture_HW in (aligned_HW, target_HW)]
    first_HW, second_HW = (is_inner_HW * x_HW for x_HW in _differentiate_along_edges(*details))
    power_2hw = np.stack([_pool(first_HW**2), _pool(second_HW**2)])
    is_textured_hw = power_2hw.min(0) > MIN_GRADIENT**2
    n_any_texture = (power_2hw.max(0) > MIN_GRADIENT**2).sum()
    if is_textured_hw.sum() < max(MIN_TILES, MIN_SHARED_TEXTURE * n_any_texture):
        return Comparison(0.0, corner_42)
    norm_t = np.sqrt(power_2hw.prod(0)[is_textured_hw])
    similarity = float(np.median(_pool(first_HW * second_HW)[is_textured_hw] / norm_t))
    differs_locally = _differs_locally(is_textured_hw, *(is_inner_HW * x_HW for x_HW in details))
    return Comparison(similarity, corner_42, differs_locally)


def select_copies(comparisons: Mapping[int, Comparison]) -> list[int]:
    """Return the copies among all the pictures with which one picture was compared."""
    copies = []
    for number, own in comparisons.items():
        rivals = [other.similarity for other in comparisons.values() if other.is_rival_of(own)]
        required = MIN_SAME_FRAMING_SIMILARITY if own.has_same_framing else MIN_SIMILARITY
        if len(rivals) >= MIN_RIVALS:
            outstanding = 1 - MAX_MISMATCH_RATIO * (1 - np.median(rivals))
            required = np.clip(outstanding, required, CERTAIN_SIMILARITY)
        if own.similarity >= required and not (own.has_same_framing and own.differs_locally):
            copies.append(number)
    return copies


def select_suspected_copies(comparisons: Mapping[int, Comparison]) -> list[int]:
    """Return the close matches that `select_copies` rejects.

    Several copies of one picture are each other's look-alikes, and a printed date is a spot that
    differs. Neither can be told from the pictures of a fixed camera.
    """
    copies = select_copies(comparisons)
    return [
        number
        for number, own in comparisons.items()
        if own.similarity >= MIN_SUSPECTED_SIMILARITY and number not in copies
    ]


def _warp(
    picture_HW: np.ndarray, transform_23: np.ndarray, scale: float, size: tuple[int, ...]
) -> tuple[np.ndarray, np.ndarray]:
    """Return a picture in another frame without aliasing, and the 0/1 mask of what it covers."""
    picture_HW = picture_HW.astype(np.float32)
    if scale < 0.9:
        picture_HW = _blur(picture_HW, 0.4 * np.sqrt(1 / scale**2 - 1))
    frame = (transform_23, size[::-1])
    return (
        cv2.warpAffine(picture_HW, *frame, borderMode=cv2.BORDER_REPLICATE),
        cv2.warpAffine(np.ones_like(picture_HW), *frame, flags=cv2.INTER_NEAREST),
    )


def _move_corners(
    source_size: tuple[int, ...], target_size: tuple[int, ...], transform_23: np.ndarray
) -> np.ndarray:
    corner_42 = np.array([[0, 0], [0, 1], [1, 0], [1, 1]]) * source_size[::-1] - 0.5
    return (corner_42 @ transform_23[:, :2].T + transform_23[:, 2] + 0.5) / target_size[::-1]


def _differentiate_along_edges(*details_HW: np.ndarray) -> list[np.ndarray]:
    """Return each picture's derivative in the local direction in which both change least."""
    dx_2HW, dy_2HW = (
        np.stack([cv2.Sobel(detail_HW, -1, *axis, scale=1 / 8) for detail_HW in details_HW])
        for axis in ((1, 0), (0, 1))
    )
    cosine_HW, sine_HW = (
        cv2.blur(moment_2HW.sum(0), (TILE_SIDE, TILE_SIDE))
        for moment_2HW in (dx_2HW**2 - dy_2HW**2, 2 * dx_2HW * dy_2HW)
    )
    normal_HW = cv2.phase(cosine_HW, sine_HW) / 2
    return list(dy_2HW * np.cos(normal_HW) - dx_2HW * np.sin(normal_HW))


def _differs_locally(is_textured_hw: np.ndarray, *details_HW: np.ndarray) -> bool:
    """Return whether one tile differs far more than the others, with the contrasts made equal."""
    first_hw, second_hw = (np.sqrt(_pool(detail_HW**2)) for detail_HW in details_HW)
    gain = np.median(second_hw[is_textured_hw] / first_hw[is_textured_hw].clip(1e-6))
    difference_hw = np.sqrt(_pool((gain * details_HW[0] - details_HW[1]) ** 2))
    # Resampling changes strong detail by about a tenth.
    usual_hw = (
        np.median(difference_hw[is_textured_hw]) + np.minimum(gain * first_hw, second_hw) / 10
    )
    return bool((difference_hw > MAX_LOCAL_DIFFERENCE * (usual_hw + MIN_GRADIENT)).any())


def _extract_detail(picture_HW: np.ndarray) -> np.ndarray:
    picture_HW = picture_HW.astype(np.float32)
    return _blur(picture_HW, FINE_SIGMA) - _blur(picture_HW, COARSE_SIGMA)


def _blur(values_HW: np.ndarray, sigma: float) -> np.ndarray:
    return cv2.GaussianBlur(values_HW, (0, 0), sigma)


def _pool(values_HW: np.ndarray) -> np.ndarray:
    """Average each tile. The tiles of a tiny picture are smaller."""
    rows, columns = (max(MIN_TILES + 1, side // TILE_SIDE) for side in values_HW.shape)
    return cv2.resize(values_HW, (columns, rows), interpolation=cv2.INTER_AREA)
