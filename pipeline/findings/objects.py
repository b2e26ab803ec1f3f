"""Locate the object of an image from its boxes or its mask, and paint over it."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Self, cast

import numpy as np
import torch
from scipy import ndimage
from torch import Tensor

from ..data import Sample
from ..metrics.boxes import Boxes
from ..players import View
from ..players.bounding_boxes import rasterise_boxes
from ..players.label_maps import LabelMaps
from .rows import format_image_id


@dataclass(frozen=True)
class ObjectLocator:
    """A reader of the annotations that say where the object of an image is.

    Attributes:
        boxes: The reader of boxes, or None.
        masks: The reader of masks, or None. It takes precedence over `boxes`.
        located: The corners of the boxes that a detector has found, by `format_image_id`. If there
            are any, they replace the annotations.
    """

    boxes: Boxes | None = None
    masks: LabelMaps | None = None
    located: Mapping[str, Sequence[Sequence[int]]] = field(default_factory=dict)

    @classmethod
    def from_settings(cls, boxes: Mapping[str, Any], masks: Mapping[str, Any]) -> Self:
        """Build the locator that the settings of `pixel-quorum findings` describe.

        Args:
            boxes: The fields of `BoxOptions`.
            masks: The fields of `MaskOptions`.

        Returns:
            The locator.
        """
        return cls(
            Boxes(**boxes) if boxes.get("field") else None,
            LabelMaps(**masks) if any(masks.values()) else None,
        )

    @property
    def members(self) -> tuple[str, ...]:
        """The extensions of the sample's files that hold its annotations and attributes."""
        return (*(self.masks.members if self.masks else ()), "json")

    def locate(self, view: View, prediction: int) -> Tensor | None:
        """Mark the rectangles that hold the object of an image.

        A mask is widened to rectangles, because a hole with the object's outline still shows it.

        Args:
            view: The image, whose sample was read together with `members`.
            prediction: The class whose boxes count if it is one of the sample's labels, or if the
                sample has no label.

        Returns:
            A boolean mask (H, W), or None if the sample has no annotations.

        Raises:
            ValueError: If the sample has annotations that cannot be used.
        """
        sample = view.sample
        assert sample is not None
        if self.located:
            boxes = self.located.get(format_image_id(sample.shard, sample.key))
            return rasterise_boxes(boxes, "xyxy", sample, view.preprocessing) if boxes else None
        if self.masks:
            return _cover_with_rectangles(self.masks.read_labels(view) > 0, sample.key)
        if self.boxes is None or not _mentions_boxes(sample, self.boxes.field):
            return None
        label = sample.resolve_label(prediction)
        target = label if label is not None and label >= 0 else prediction
        return self.boxes.mark_object(sample, target, view.preprocessing)


def fill_from_surroundings(image_CHW: Tensor, object_HW: Tensor) -> Tensor:
    """Replace the object of an image with the mirror image of its surroundings.

    Args:
        image_CHW: The image.
        object_HW: The pixels to replace. At least one pixel must lie outside.

    Returns:
        A new image that consists only of pixels from outside the object.
    """
    is_object_HW = object_HW.numpy()
    nearest_2HW = cast(
        np.ndarray,
        ndimage.distance_transform_edt(is_object_HW, return_distances=False, return_indices=True),
    )
    last_index_211 = np.reshape(is_object_HW.shape, (2, 1, 1)) - 1
    # A mirrored position beyond the image's border is mirrored back at that border.
    mirrored_2HW = np.abs(2 * nearest_2HW - np.indices(is_object_HW.shape))
    mirrored_2HW = last_index_211 - np.abs(last_index_211 - mirrored_2HW)
    source_2HW = np.where(is_object_HW[tuple(mirrored_2HW)], nearest_2HW, mirrored_2HW)
    rows_HW, columns_HW = torch.from_numpy(source_2HW).long()
    return image_CHW[:, rows_HW, columns_HW]


def _mentions_boxes(sample: Sample, name: str) -> bool:
    """Return whether a sample's JSON has boxes, or the reason why its boxes were rejected."""
    record = json.loads(sample.members.get("json", b"{}"))
    return isinstance(record, dict) and bool(record.get(name) or record.get("box_error"))


def _cover_with_rectangles(mask_HW: Tensor, key: str) -> Tensor:
    """Return the bounding rectangles of a mask's connected parts. An empty mask is a ValueError."""
    if not mask_HW.any():
        raise ValueError(f"{key}: The mask marks no pixel of the model's input as the object.")
    parts_HW = np.zeros(mask_HW.shape, np.int32)
    ndimage.label(mask_HW.numpy(), output=parts_HW)
    covered_HW = torch.zeros_like(mask_HW)
    for rectangle in ndimage.find_objects(parts_HW):
        covered_HW[rectangle] = True
    return covered_HW
