"""Map values from the model's input back onto the original image, undoing its resize and crop.

The shape suffix `hw` stands for the size of the input, and `HW` for the size of the original image.
"""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import numpy as np

from ..data.decoding.images import read_image_size
from ..models.preprocessing import compute_resized_size
from .report.image_reader import RunImageReader


def get_original_size(reader: RunImageReader) -> tuple[int, int]:
    """Return the height and width that a reader's current image had before preprocessing."""
    sample = reader.view.sample
    assert sample is not None
    n_channels = reader.preprocessing["input_size"][0]
    return read_image_size(sample.encoded, exif=sample.exif, channels=n_channels)


def project_to_original(
    map_hw: np.ndarray, preprocessing: Mapping[str, Any], size: tuple[int, int], *, smooth: bool
) -> tuple[np.ndarray, np.ndarray]:
    """Return a map of the input at the original `size` (H, W), and a mask of the pixels seen.

    Outside the mask, the map repeats the values at the border of the input. `smooth` interpolates
    bilinearly instead of taking the nearest value.
    """
    y_H, x_W = compute_input_coordinates(json.dumps(preprocessing, sort_keys=True), *size)
    map_Hw = _sample_axis(map_hw, y_H, axis=0, smooth=smooth)
    map_HW = _sample_axis(map_Hw, x_W, axis=1, smooth=smooth)
    input_height, input_width = map_hw.shape[:2]
    is_row_visible_H = (y_H >= 0) & (y_H < input_height)
    is_column_visible_W = (x_W >= 0) & (x_W < input_width)
    return map_HW, is_row_visible_H[:, None] & is_column_visible_W


def project_boxes(
    box_N4: np.ndarray, preprocessing: Mapping[str, Any], size: tuple[int, int]
) -> np.ndarray:
    """Return the boxes of those original pixels that `project_to_original` takes from some boxes.

    A box has its left, top, right and bottom, of which the last two are exclusive.
    """
    y_H, x_W = compute_input_coordinates(json.dumps(preprocessing, sort_keys=True), *size)
    projected_N4 = np.empty_like(box_N4)
    projected_N4[:, 0::2] = np.searchsorted(x_W, box_N4[:, 0::2])
    projected_N4[:, 1::2] = np.searchsorted(y_H, box_N4[:, 1::2])
    return projected_N4


def pad_to_resized(
    pixels_hwC: np.ndarray,
    preprocessing: Mapping[str, Any],
    size: tuple[int, int],
    margin_C: np.ndarray,
) -> np.ndarray:
    """Surround an input with the margins that were cropped from an image of the original `size`.

    The preprocessing does not resize the result again, and crops exactly the input from it.
    """
    height, width, n_channels = pixels_hwC.shape
    padded_hw = np.maximum(compute_resized_size(size, preprocessing), (height, width)).tolist()
    top, left = map(_compute_crop_offset, padded_hw, (height, width), strict=True)
    padded_HWC = np.full((*padded_hw, n_channels), margin_C, pixels_hwC.dtype)
    padded_HWC[top : top + height, left : left + width] = pixels_hwC
    return padded_HWC


@lru_cache(1024)
def compute_input_coordinates(
    preprocessing_json: str, height: int, width: int
) -> tuple[np.ndarray, np.ndarray]:
    """Locate the centre of each row and column of an original image in the model's input.

    The results are y (H,) and x (W,), in pixels from the input's top left corner. Cropped rows and
    columns lie outside the input. The arrays are cached, so do not write to them.
    """
    preprocessing = json.loads(preprocessing_json)
    resized_height, resized_width = compute_resized_size((height, width), preprocessing)
    _, input_height, input_width = preprocessing["input_size"]
    return (
        _compute_axis_coordinates(height, resized_height, input_height),
        _compute_axis_coordinates(width, resized_width, input_width),
    )


def _compute_axis_coordinates(original: int, resized: int, cropped: int) -> np.ndarray:
    """Return the input coordinates of the pixel centres on an axis with these three lengths."""
    return (np.arange(original) + 0.5) * resized / original - _compute_crop_offset(resized, cropped)


def _compute_crop_offset(resized: int, cropped: int) -> int:
    """Return where a centre crop begins, with torchvision's rounding. Padding makes it negative."""
    return -((cropped - resized) // 2) if resized < cropped else round((resized - cropped) / 2)


def _sample_axis(
    values: np.ndarray, coordinates: np.ndarray, axis: int, *, smooth: bool
) -> np.ndarray:
    """Resample an array along one axis. Coordinates beyond an end get the value at that end."""
    last_index = values.shape[axis] - 1
    if not smooth:
        return values.take(np.floor(coordinates).astype(int).clip(0, last_index), axis)
    positions = (coordinates - 0.5).clip(0, last_index)
    lower_indices = np.floor(positions).astype(int)
    weight_shape = [-1 if dimension == axis else 1 for dimension in range(values.ndim)]
    weights = (positions - lower_indices).astype(values.dtype).reshape(weight_shape)
    lower_values = values.take(lower_indices, axis)
    upper_values = values.take((lower_indices + 1).clip(max=last_index), axis)
    return lower_values + weights * (upper_values - lower_values)
