"""Describe the corners of thumbnails, and tell a plain backdrop from a texture or a scene."""

from collections.abc import Sequence

import numpy as np

from ..findings.first_pass.duplicates import THUMBNAIL_SIDE
from .accuracy import LabelledImages

CORNER_CELLS = (0, THUMBNAIL_SIDE - 1)
CENTRAL_CELLS = (THUMBNAIL_SIDE // 2 - 3, THUMBNAIL_SIDE // 2 + 2)
"""The rows and columns of four cells of a thumbnail."""
GREY_WEIGHT = 0.4
"""Shadows change the grey level of a backdrop, but hardly its tint."""
MIN_BACKDROP_CONTRAST = 2.0
"""The contrast is about 1 if the middle of an image is like any other part of it.

The corners show a plain backdrop if most images of most classes reach this contrast. Other corners
must tell the label significantly better than the central cells do. Otherwise they may show a
texture or a scene, and are at most a suspected risk.
"""


def describe_cells(images: LabelledImages, positions: Sequence[int]) -> np.ndarray:
    """Return the grey level and the tint (n, cells, 4) of the cells in some rows and columns."""
    pixels = np.frombuffer(b"".join(images.rows["thumbnail"].to_pylist()), np.uint8)
    thumbnails_nhw3 = pixels.reshape(-1, THUMBNAIL_SIDE, THUMBNAIL_SIDE, 3)
    cells_nc3 = thumbnails_nhw3[:, positions][:, :, positions].reshape(len(thumbnails_nhw3), -1, 3)
    grey_nc1 = cells_nc3.mean(2, keepdims=True)
    return np.concatenate([grey_nc1, cells_nc3 - grey_nc1], 2)


def has_plain_backdrop(images: LabelledImages) -> bool:
    """Return whether, in most classes, an image's corners are alike and differ from its middle."""
    middle = range(CENTRAL_CELLS[0], CENTRAL_CELLS[1] + 1)
    corners_nc4, middle_nm4 = (
        describe_cells(images, positions) * (GREY_WEIGHT, 1, 1, 1)
        for positions in (CORNER_CELLS, middle)
    )
    first, second = np.triu_indices(corners_nc4.shape[1], 1)
    spread_n = np.linalg.norm(corners_nc4[:, first] - corners_nc4[:, second], axis=2).mean(1)
    distance_n = np.linalg.norm(corners_nc4[:, :, None] - middle_nm4[:, None], axis=3).mean((1, 2))
    contrast_n = distance_n / (spread_n + 1)  # The colours are rounded to whole numbers.
    class_n = images.numbered_classes[1]
    share_K = np.bincount(class_n, contrast_n >= MIN_BACKDROP_CONTRAST) / np.bincount(class_n)
    return bool(np.mean(share_K > 0.5) > 0.5)
