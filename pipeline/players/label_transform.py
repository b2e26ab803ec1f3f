"""Resize and crop a label map in the same way as the model's input."""

from collections.abc import Mapping
from typing import Any

import torch
from PIL import Image
from torch import Tensor

from ..models import ImagePreprocessor
from .regions import renumber_regions

_RGB_BIT_SHIFTS = (16, 8, 0)


def transform_regions(labels_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
    """Turn a label map of the original image into players of the model's input.

    Args:
        labels_HW: An arbitrary integer label for each pixel of the original image.
        preprocessing: The model's preprocessing.

    Returns:
        The player of each input pixel. If the preprocessing pads the image, the padding is a player
        of its own, with the index 0.
    """
    return renumber_regions(transform_label_map(renumber_regions(labels_HW) + 1, preprocessing))


def transform_label_map(labels_HW: Tensor, preprocessing: Mapping[str, Any]) -> Tensor:
    """Resize and crop a label map like the image, with nearest-neighbour interpolation.

    The labels are encoded as RGB colours, so that they can pass through the image's own transform.

    Args:
        labels_HW: A label from 0 to 2**24 - 1 for each pixel of the original image.
        preprocessing: The model's preprocessing.

    Returns:
        The label of each input pixel. Padding has the label 0.
    """
    colours_HWC = (labels_HW[..., None] >> torch.tensor(_RGB_BIT_SHIFTS) & 255).byte().numpy()
    geometry_only = {
        **preprocessing,
        "interpolation": "nearest",
        "mean": (0, 0, 0),
        "std": (1, 1, 1),
        "input_size": (3, *preprocessing["input_size"][1:]),
    }
    colours_Chw = ImagePreprocessor(geometry_only)(Image.fromarray(colours_HWC))
    return convert_colours_to_labels((colours_Chw * 255).round().long().permute(1, 2, 0))


def convert_colours_to_labels(colours_HWC: Tensor) -> Tensor:
    """Combine the three 8-bit channels of each pixel into one 24-bit label.

    Args:
        colours_HWC: RGB values from 0 to 255, in int64.

    Returns:
        The labels (H, W), with red in the highest bits.
    """
    return (colours_HWC << torch.tensor(_RGB_BIT_SHIFTS)).sum(2)
