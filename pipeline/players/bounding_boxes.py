"""Read the bounding boxes of a sample, and find the pixels of the model's input that they cover."""

import json
from collections.abc import Sequence
from typing import Any

import numpy as np
import torch
from torch import Tensor

from ..data import Sample
from ..data.images import orient_label_map, read_image_size
from .label_transform import transform_label_map


def read_sample_boxes(sample: Sample, field: str, setting: str = "judge") -> list[list[float]]:
    """Read the bounding boxes from a sample's JSON member.

    Args:
        sample: A sample that was read together with its `json` member.
        field: The JSON field that holds one box or a list of boxes.
        setting: The group of settings in which the user gave `field`, for the error message.

    Returns:
        At least one box of four numbers.

    Raises:
        ValueError: If the sample has no JSON member, or the field holds no valid boxes.
    """
    content = sample.members.get("json")
    if content is None:
        raise ValueError(
            f"{sample.key} has no member json that could hold boxes. Pack the dataset with its "
            "boxes."
        )
    boxes = json.loads(content).get(field)
    if boxes and not isinstance(boxes[0], list):
        boxes = [boxes]
    if not boxes or any(len(box) != 4 for box in boxes):
        raise ValueError(
            f"{sample.key}: The sample's JSON holds no box in the field {field!r}. Set "
            f"{setting}.field to a field that holds boxes of four numbers."
        )
    return boxes


def rasterise_boxes(
    boxes: Sequence[Sequence[float]], form: str, sample: Sample, preprocessing: Any
) -> Tensor:
    """Mark the pixels of the model's input that lie inside any of the boxes.

    Args:
        boxes: Boxes in pixels of the original image.
        form: `xyxy` for left, top, right, bottom, or `xywh` for left, top, width, height.
        sample: The sample, for the size and the EXIF orientation of its image.
        preprocessing: The model's preprocessing, which resizes and crops the image.

    Returns:
        A boolean mask (H, W) at the model's input size, on the CPU.

    Raises:
        ValueError: If a box is invalid, or no box overlaps the model's input.
    """
    n_channels = preprocessing["input_size"][0]
    height, width = read_image_size(sample.encoded, exif=sample.exif is True, channels=n_channels)
    corners = [_convert_to_corners(box, form) for box in boxes]
    if sample.exif is None:
        _check_boxes_fit_stored_image(corners, sample, (height, width))
    inside_HW = torch.zeros(height, width, dtype=torch.long)
    for left, top, right, bottom in corners:
        if not (left < right and top < bottom and np.isfinite([left, top, right, bottom]).all()):
            raise ValueError(
                f"{sample.key}: The corners {[left, top, right, bottom]} do not form a box. Check "
                f"that the boxes have the form {form} and a positive width and height. The setting "
                "`form` of the metric or answer chooses between xyxy and xywh."
            )
        rows = slice(max(0, round(top)), max(0, round(bottom)))
        columns = slice(max(0, round(left)), max(0, round(right)))
        inside_HW[rows, columns] = 1
    if not inside_HW.any():
        raise ValueError(
            f"{sample.key}: The boxes lie outside the image's {height} x {width} pixels. Give the "
            "boxes in pixels of the original image."
        )
    if sample.exif is None:
        inside_HW = torch.from_numpy(orient_label_map(inside_HW.numpy(), sample.encoded))
    inside_input_HW = transform_label_map(inside_HW, preprocessing) == 1
    if not inside_input_HW.any():
        raise ValueError(
            f"{sample.key}: The boxes are cut away when the image is cropped for the model. Leave "
            "this image out, or crop less with model.preprocessing."
        )
    return inside_input_HW


def _convert_to_corners(box: Sequence[float], form: str) -> Sequence[float]:
    """Return a box of the form `xyxy` or `xywh` as left, top, right, bottom."""
    if form != "xywh":
        return box
    left, top, width, height = box
    return left, top, left + width, top + height


def _check_boxes_fit_stored_image(
    corners: Sequence[Sequence[float]], sample: Sample, stored_hw: tuple[int, int]
) -> None:
    """Raise ValueError if the image is stored on its side and a box does not fit that way round.

    A box may exceed the right or bottom edge by one pixel.
    """
    if read_image_size(sample.encoded, exif=True) == stored_hw:
        return
    height, width = stored_hw
    for _, _, right, bottom in corners:
        if right > width + 1 or bottom > height + 1:
            raise ValueError(
                f"{sample.key}: A box ends at {right:g}, {bottom:g}, beyond the {width} x {height} "
                "pixels of the image, which is stored on its side. If the boxes refer to the "
                "upright image, set dataset.exif=true."
            )
