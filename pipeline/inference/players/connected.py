"""Serve the superpixel players: import OpenCV, and make every region one connected piece.

In shape suffixes, P counts the pieces and E the pairs of neighbouring pieces.
"""

from typing import Any

import numpy as np
import torch
from torch import Tensor

from ...errors import UsageError
from .regions import measure_borders


def import_opencv() -> Any:
    """Import OpenCV, or raise UsageError if it or its superpixel algorithms are missing.

    All OpenCV packages install into the same directory. If plain opencv-python was installed last,
    `cv2` can be imported, but `cv2.ximgproc` is empty.
    """
    try:
        import cv2

        if not hasattr(getattr(cv2, "ximgproc", None), "createSuperpixelSLIC"):
            raise ImportError("The installed cv2 has no superpixel algorithms")
    except ImportError as error:
        raise UsageError(
            f"players: Superpixels need OpenCV's extra modules ({error}). If another build of "
            "OpenCV hides them, run `pip install --force-reinstall --no-deps "
            "opencv-contrib-python-headless`."
        ) from None
    return cv2


def make_regions_connected(regions_HW: Tensor) -> Tensor:
    """Make the pixels of every player connected, horizontally and vertically.

    A piece is a connected component of a region. Each region keeps its largest piece, and its other
    pieces are merged into neighbouring regions.

    A piece joins the region with which it shares the longest border. If all of its neighbours are
    unassigned pieces too, it waits until one of them is assigned. Of two equally large pieces, the
    first in row-major order is kept. Of two equally long borders, the lower region index wins. The
    input must be on the CPU, and is not modified.
    """
    piece_HW, owner_P = _split_into_pieces(regions_HW.numpy())
    first_E, second_E, length_E = measure_borders(piece_HW)
    n_regions = int(regions_HW.max()) + 1
    while (owner_P < 0).any():
        border_length_PN = np.zeros((len(owner_P), n_regions), dtype=np.int64)
        for piece_E, neighbour_E in ((first_E, second_E), (second_E, first_E)):
            can_join_E = (owner_P[piece_E] < 0) & (owner_P[neighbour_E] >= 0)
            indices = (piece_E[can_join_E], owner_P[neighbour_E[can_join_E]])
            np.add.at(border_length_PN, indices, length_E[can_join_E])
        can_join_P = border_length_PN.any(1)
        owner_P[can_join_P] = border_length_PN[can_join_P].argmax(1)
    return torch.from_numpy(owner_P[piece_HW])


def _split_into_pieces(regions_HW: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return the connected component (piece) of each pixel, and the region of each piece.

    Pieces are numbered in the row-major order of their first pixels. Only the largest piece of a
    region gets that region; the other pieces get -1.
    """
    _, first_pixel_P, piece_HW, size_P = np.unique(
        _label_components(regions_HW), return_index=True, return_inverse=True, return_counts=True
    )
    by_position_P = np.argsort(first_pixel_P)
    piece_HW = np.argsort(by_position_P)[piece_HW.reshape(regions_HW.shape)]
    region_P = regions_HW.flat[first_pixel_P[by_position_P]]
    size_P = size_P[by_position_P]
    by_size_P = np.lexsort((np.arange(len(size_P)), -size_P))
    regions_N, largest_N = np.unique(region_P[by_size_P], return_index=True)
    owner_P = np.full(len(size_P), -1, dtype=np.int64)
    owner_P[by_size_P[largest_N]] = regions_N
    return piece_HW, owner_P


def _label_components(regions_HW: np.ndarray) -> np.ndarray:
    """Return a map (H, W) with a distinct label for each connected component of a region."""
    cv2 = import_opencv()
    labels_HW = np.zeros(regions_HW.shape, dtype=np.int64)
    n_pieces = 0
    for region in range(int(regions_HW.max()) + 1):
        inside_HW = regions_HW == region
        n_labels, local_HW = cv2.connectedComponents(inside_HW.astype(np.uint8), connectivity=4)
        # OpenCV gives the label 0 to everything outside the region.
        labels_HW[inside_HW] = local_HW[inside_HW] + n_pieces - 1
        n_pieces += n_labels - 1
    return labels_HW
