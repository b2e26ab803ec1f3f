"""Lay a stored heatmap of any size over the model's input."""

from collections.abc import Sequence
from typing import Literal

import torch
from torch import Tensor

from ...data.decoding.images import orient_label_map, read_image_size
from ...inference.players import View, upsample_heatmap
from ...models.preprocessing import locate_input_pixels
from .heatmap_files import Heatmap

Coverage = Literal["auto", "input", "image"]
"""What a heatmap shows: the model's input, or the whole image in any aspect ratio."""


class UnclearCoverageError(ValueError):
    """A heatmap may show the model's crop or the whole image."""


def align_heatmap(name: str, heat_HW: Tensor, view: View, covers: Coverage) -> Heatmap:
    """Return a heatmap that covers the input, at the input's resolution or a lower one.

    Padding gets the lowest value. A size that leaves `auto` undecided is a ValueError.
    """
    input_hw = tuple(view.image_CHW.shape[1:])
    has_input_size = heat_HW.shape == input_hw
    if covers == "input":
        return _limit_resolution(heat_HW, input_hw)._replace(is_read_as_before=has_input_size)

    sample, n_channels = view.sample, len(view.image_CHW)
    assert sample is not None
    image_hw = read_image_size(sample.encoded, exif=sample.exif, channels=n_channels)
    resized_hw, index_HW = locate_input_pixels(image_hw, view.preprocessing)
    if covers == "auto" and has_input_size:
        _check_covers_input(name, heat_HW.shape, image_hw, input_hw, resized_hw != input_hw)
        return Heatmap(heat_HW, is_read_as_before=True)
    upright_HW = heat_HW
    if sample.exif is None and heat_HW.shape == read_image_size(
        sample.encoded, channels=n_channels
    ):
        number_HW = torch.arange(heat_HW.numel()).view_as(heat_HW)
        turned_HW = orient_label_map(number_HW.numpy(), sample.encoded)
        upright_HW = _take_pixels(heat_HW, torch.from_numpy(turned_HW))

    has_image_size = upright_HW.shape == image_hw
    if not has_image_size and covers == "auto":
        _check_covers_input(name, heat_HW.shape, image_hw, input_hw, resized_hw != input_hw)
    if not has_image_size and (covers == "auto" or resized_hw == input_hw):
        return _limit_resolution(heat_HW, input_hw)
    cropped_HW = _take_pixels(resize_heatmap(upright_HW, resized_hw), torch.from_numpy(index_HW))
    fits = _fits_into(upright_HW.shape, resized_hw)
    return Heatmap(
        cropped_HW,
        is_read_as_before=has_image_size and fits,
        had_blocks=is_coarser(upright_HW.shape, resized_hw) and (has_image_size or not fits),
    )


def resize_heatmap(heat_hw: Tensor, size: Sequence[int]) -> Tensor:
    """Average a heatmap along each side that is too long, and enlarge it bilinearly otherwise."""
    cells_hw = average_areas(heat_hw, list(map(min, heat_hw.shape, size, strict=True)))
    if cells_hw.shape == tuple(size):
        return cells_hw
    if cells_hw.max() == cells_hw.min():  # Rounding must not turn an empty map into a pattern.
        return cells_hw[:1, :1].expand(*size).clone()
    return upsample_heatmap(cells_hw, size)


def is_coarser(size: Sequence[int], other: Sequence[int]) -> bool:
    """Check whether `resize_heatmap` has to enlarge a side of a map of this size."""
    return not _fits_into(other, size)


def average_areas(heat_HW: Tensor, size: Sequence[int]) -> Tensor:
    """Resize a map so that each new pixel is the exact mean of the area that it covers."""
    if heat_HW.shape == tuple(size):
        return heat_HW
    rows_hH, columns_wW = map(_compute_overlaps, size, heat_HW.shape, strict=True)
    return (rows_hH @ heat_HW.double() @ columns_wW.T).float()


def is_grid_of_input(size: Sequence[int], input_hw: Sequence[int]) -> bool:
    """Check whether a map of this size can hold cells of the input. Grids of patches are square."""
    return _fits_into(size, input_hw) and (size[0] == size[1] or _have_same_aspect(size, input_hw))


def _compute_overlaps(n_new: int, n_old: int) -> Tensor:
    """Return the share (n_new, n_old) of each new pixel that each old pixel covers, on one axis."""
    new_edges = torch.arange(n_new + 1)[:, None] * n_old
    old_edges = torch.arange(n_old + 1) * n_new
    overlaps = new_edges[1:].minimum(old_edges[1:]) - new_edges[:-1].maximum(old_edges[:-1])
    return overlaps.clamp_min(0).double() / n_old


def _check_covers_input(
    name: str,
    size: Sequence[int],
    image_hw: Sequence[int],
    input_hw: Sequence[int],
    is_cropped: bool,
) -> None:
    """Raise ValueError unless the input is the whole image, and the map can show it."""
    is_whole = _have_same_aspect(size, input_hw) or _have_same_aspect(size, image_hw)
    if is_cropped or not (is_whole or is_grid_of_input(size, input_hw)):
        map_size, image_size, input_size = (f"{h}x{w}" for h, w in (size, image_hw, input_hw))
        error_type = UnclearCoverageError if is_cropped else ValueError
        raise error_type(
            f"{name} has {map_size} pixels, the image has {image_size} and the model's input has "
            f"{input_size}, so it is unclear what the map shows. Set the method's covers=image for "
            "the whole image, or covers=input for the model's input."
        )


def _limit_resolution(heat_HW: Tensor, input_hw: Sequence[int]) -> Heatmap:
    size = list(map(min, heat_HW.shape, input_hw, strict=True))
    had_blocks = is_coarser(size, input_hw)
    return Heatmap(average_areas(heat_HW, size), is_read_as_before=False, had_blocks=had_blocks)


def _have_same_aspect(size: Sequence[int], other: Sequence[int]) -> bool:
    """Return whether two sizes have the same aspect ratio, up to the rounding of the first."""
    return abs(size[0] * other[1] - size[1] * other[0]) < max(other)


def _fits_into(size: Sequence[int], other: Sequence[int]) -> bool:
    return size[0] <= other[0] and size[1] <= other[1]


def _take_pixels(heat_HW: Tensor, index_HW: Tensor) -> Tensor:
    """Look up pixels by their numbers. A negative number stands for padding."""
    return torch.where(index_HW < 0, heat_HW.min(), heat_HW.flatten()[index_HW])
