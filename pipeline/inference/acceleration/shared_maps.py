"""Feature maps of a batch in which the values that several rows share are stored once.

The masked versions of an image differ in a few patches. A convolution is local, so its output at a
position is the same for all rows that agree in the window around that position. Two such rows are
called *twins* at that position. Twins are found by comparing pixels, so nothing is approximated and
nothing is assumed about the masking.

U is the number of stored vectors, and K the height or width of a window.

No state is kept between batches. Windows are gathered for oneDNN's convolutions instead of being
multiplied as matrices, which keeps the order of the sums and thus the rounding.
"""

from dataclasses import dataclass
from functools import cached_property, reduce
from typing import NamedTuple

import numpy as np
import torch
from numpy.lib.stride_tricks import sliding_window_view
from torch import Tensor

MAX_ROWS = 64
"""The twins of a row are the bits of one integer."""
COMPARED_ROWS = 2
"""The number of earlier rows with which each row is compared. The points of a curve need one. The
candidates of a search need two, because the row before has its own candidate in another place."""
LINE_LENGTH = 28
"""The stored vectors are arranged in lines of this length, which convolutions take as images."""
SIGNIFICANT_BITS = 4
"""The number of lines is rounded up to this precision, because oneDNN compiles each new shape."""
PADDING = -1
"""The index of a position outside the maps."""


class Window(NamedTuple):
    """The geometry of a convolution or a pooling layer. Each pair is (height, width)."""

    size: tuple[int, ...] = (1, 1)
    stride: tuple[int, ...] = (1, 1)
    padding: tuple[int, ...] = (0, 0)

    def slide(self, values_BHW: np.ndarray, fill: int | np.integer) -> np.ndarray:
        """Return the window of each output position.

        It returns a view with the shape (B, H, W, K, K), where H and W are those of the output.
        """
        if any(self.padding):
            (n_rows, height, width), (top, left) = values_BHW.shape, self.padding
            padded = np.full((n_rows, height + 2 * top, width + 2 * left), fill, values_BHW.dtype)
            padded[:, top : top + height, left : left + width] = values_BHW
            values_BHW = padded
        windows_BHWKK = sliding_window_view(values_BHW, self.size, axis=(1, 2))  # type: ignore[call-overload]
        return windows_BHWKK[:, :: self.stride[0], :: self.stride[1]]


class Sharing:
    """Tells which rows of a batch are equal at each position, and where their vector is stored.

    Bit r of an entry of `twins_BHW` is set if row r is this row, or an earlier twin of it.
    """

    def __init__(self, twins_BHW: np.ndarray):
        self.twins_BHW = twins_BHW

    @cached_property
    def _is_stored_BHW(self) -> np.ndarray:
        """Whether a row has no earlier twin at a position."""
        return np.bitwise_count(self.twins_BHW) == 1

    @property
    def stored_fraction(self) -> float:
        """The fraction of all vectors that must be computed."""
        return np.count_nonzero(self._is_stored_BHW) / self.twins_BHW.size

    @property
    def stored_fraction_B(self) -> np.ndarray:
        """The fraction of each row's vectors that must be computed."""
        return np.array([np.count_nonzero(row_HW) / row_HW.size for row_HW in self._is_stored_BHW])

    @cached_property
    def positions(self) -> tuple[np.ndarray, ...]:
        """The row, y and x of each stored vector. The first vectors recur to fill whole lines."""
        stored_U = np.flatnonzero(self._is_stored_BHW)
        n_lines = -(-len(stored_U) // LINE_LENGTH)  # Rounded up.
        step = 1 << max(0, n_lines.bit_length() - SIGNIFICANT_BITS)
        n_lines += -n_lines % step
        return np.unravel_index(np.resize(stored_U, n_lines * LINE_LENGTH), self.twins_BHW.shape)

    @cached_property
    def index_BHW(self) -> np.ndarray:
        """The index of the stored vector for each row and position."""
        number_BHW = self._is_stored_BHW.cumsum().reshape(self.twins_BHW.shape) - 1
        # Counting the bits below the lowest set bit gives the first twin.
        first_twin_BHW = np.bitwise_count(~self.twins_BHW & (self.twins_BHW - np.uint64(1)))
        return np.take_along_axis(number_BHW, first_twin_BHW, 0)

    def follow(self, window: Window) -> Sharing:
        """Return the sharing after a layer: rows are twins if they were twins in the whole window.

        The result is this object itself if the layer reads each position on its own.
        """
        if window == Window():
            return self
        twins_BHW = self.twins_BHW
        (height, width), (y_step, x_step), (top, left) = window
        for part in (((height, 1), (y_step, 1), (top, 0)), ((1, width), (1, x_step), (0, left))):
            windows_BHWKK = Window(*part).slide(twins_BHW, ~np.uint64(0))
            offsets = np.ndindex(part[0])
            twins_BHW = reduce(np.bitwise_and, (windows_BHWKK[..., y, x] for y, x in offsets))
        # A window that holds only padding would have all bits set.
        own_B11 = _build_row_bits(len(twins_BHW))[:, None, None]
        return Sharing(twins_BHW & (own_B11 | (own_B11 - np.uint64(1))))

    def intersect(self, other: Sharing) -> Sharing:
        """Return the sharing of a value that depends on two maps of the same shape.

        The result is this object itself if `other` changes nothing.
        """
        twins_BHW = self.twins_BHW & other.twins_BHW
        return self if np.array_equal(twins_BHW, self.twins_BHW) else Sharing(twins_BHW)


@dataclass(frozen=True)
class SharedMaps:
    """Feature maps (B, C, H, W) without the repeated vectors of twins.

    Attributes:
        lines: The stored vectors, as maps with the channels last in memory. Any layer that reads
            each position on its own can be applied to them.
        is_complete: Whether `lines` are the ordinary maps, with the vectors of all rows.
    """

    lines: Tensor
    sharing: Sharing
    is_complete: bool = False

    def expand(self) -> Tensor:
        """Return the ordinary feature maps (B, C, H, W)."""
        return self.lines if self.is_complete else self._gather(self.sharing.index_BHW, 0.0)

    def gather_windows(self, output: Sharing, window: Window, fill: float = 0.0) -> Tensor:
        """Put the windows from which a layer computes its stored vectors side by side.

        It returns maps (lines, C, K, `LINE_LENGTH` * K). A layer without padding, whose stride is
        the size of its window, turns them into the `lines` of the output.
        """
        if self.is_complete:
            shape = self.sharing.twins_BHW.shape
            index_BHW = np.arange(np.prod(shape)).reshape(shape)
        elif output is self.sharing and window == Window():
            return self.lines
        else:
            index_BHW = self.sharing.index_BHW
        index_UKK = window.slide(index_BHW, PADDING)[output.positions]
        height, width = window.size
        side_by_side = index_UKK.reshape(-1, LINE_LENGTH, height, width).swapaxes(1, 2)
        return self._gather(side_by_side.reshape(-1, height, LINE_LENGTH * width), fill)

    def _gather(self, index_BHW: np.ndarray, fill: float) -> Tensor:
        """Return maps (B, C, H, W) with the stored vectors of the given indices."""
        vectors_UC = self.lines.permute(0, 2, 3, 1).flatten(0, 2)
        index_P = index_BHW.ravel()
        gathered_PC = vectors_UC.index_select(0, torch.from_numpy(np.maximum(index_P, 0)))
        gathered_PC.index_fill_(0, torch.from_numpy(np.flatnonzero(index_P == PADDING)), fill)
        return gathered_PC.view(*index_BHW.shape, -1).permute(0, 3, 1, 2)


def find_shared_pixels(x_BCHW: Tensor) -> SharedMaps:
    """Find the twins among some images.

    There may be at most `MAX_ROWS` images, on the CPU. Twins that are far apart may be missed.
    """
    pixels_BHWC = x_BCHW.permute(0, 2, 3, 1).numpy()
    twins_BHW = np.zeros(pixels_BHWC.shape[:3], np.uint64)
    for row, own_bit in enumerate(_build_row_bits(len(x_BCHW))):
        for earlier in range(max(0, row - COMPARED_ROWS), row):
            is_equal_HWC = pixels_BHWC[row] == pixels_BHWC[earlier]
            is_equal_HW = reduce(np.logical_and, np.moveaxis(is_equal_HWC, 2, 0))
            np.copyto(twins_BHW[row], twins_BHW[earlier], where=is_equal_HW)
        twins_BHW[row] |= own_bit
    return SharedMaps(x_BCHW, Sharing(twins_BHW), is_complete=True)


def _build_row_bits(n_rows: int) -> np.ndarray:
    """Return the bit that stands for each row."""
    return np.uint64(1) << np.arange(n_rows, dtype=np.uint64)
