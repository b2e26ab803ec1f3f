"""Measure how well a heatmap (H, W) agrees with the pixels of an object, a boolean mask (H, W)."""

import torch
from torch import Tensor

from .importance import scale_heatmap


def compute_pointing(heatmap_HW: Tensor, object_HW: Tensor, tolerance: int) -> float:
    """Return 1 if the object is within `tolerance` pixels of the first maximum, and otherwise 0.

    This is the pointing game (Zhang et al., ECCV 2016). A constant heatmap points nowhere.
    """
    heat_HW = heatmap_HW.numpy(force=True)
    row, column = divmod(int(heat_HW.argmax()), heat_HW.shape[1])
    if heat_HW[row, column] == heat_HW.min():
        return 0.0
    top, left = max(0, row - tolerance), max(0, column - tolerance)
    near_hw = object_HW.numpy()[top : row + tolerance + 1, left : column + tolerance + 1]
    rows, columns = near_hw.nonzero()
    return float(((top + rows - row) ** 2 + (left + columns - column) ** 2 <= tolerance**2).any())


def compute_energy(heatmap_HW: Tensor, object_HW: Tensor) -> float:
    """Return the object's fraction of the positive values (Wang et al., CVPR-W 2020).

    It is 0 if no value is positive.
    """
    positive_HW = heatmap_HW.numpy(force=True).clip(min=0)
    total = positive_HW.sum(dtype=float)
    return float(positive_HW[object_HW.numpy()].sum(dtype=float) / total) if total else 0.0


def compute_average_precision(heatmap_HW: Tensor, object_HW: Tensor, background: bool) -> float:
    """Return the average precision with which the heatmap retrieves the object's pixels.

    With `background`, 1 minus the scaled heatmap retrieves the other pixels in the same ranking.
    """
    from sklearn.metrics import average_precision_score  # Most runs do not need this slow import.

    scores, truth = heatmap_HW.double(), object_HW
    if background:
        scaled_HW = scale_heatmap(heatmap_HW)
        scores, truth = torch.cat([scaled_HW, 1 - scaled_HW]), torch.cat([object_HW, ~object_HW])
    return float(average_precision_score(truth.flatten().numpy(), scores.flatten().numpy()))


def compute_iou(heatmap_HW: Tensor, object_HW: Tensor, background: bool) -> float:
    """Return the intersection over union of the object and the pixels above the heatmap's mean.

    With `background`, it is averaged with the IoU of their complements.
    """
    scaled_HW = scale_heatmap(heatmap_HW)
    selected_HW = scaled_HW > scaled_HW.mean()
    iou = _divide_areas(selected_HW, object_HW)
    return (iou + _divide_areas(~selected_HW, ~object_HW)) / 2 if background else iou


def _divide_areas(first_HW: Tensor, second_HW: Tensor) -> float:
    return int((first_HW & second_HW).sum()) / int((first_HW | second_HW).sum())
