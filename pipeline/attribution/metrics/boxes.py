"""The pointing game and the energy, against the bounding boxes of a sample."""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar, Literal

import numpy as np
from torch import Tensor

from ...core.components.limits import at_least, setting
from ...data import Sample
from ...data.decoding.images import read_image_size
from ...errors import UsageError
from ...inference.game import Game, Objective
from ...inference.players.bounding_boxes import (
    rasterise_boxes,
    read_labelled_boxes,
    select_boxes_of_class,
)
from ..methods import Attribution
from .importance import compute_pixel_importance, get_pointed_regions
from .localisation import compute_energy, compute_pointing
from .measures import UNIT_RANGE, BaseMetric, Measure, Measures
from .protocol import MetricTask
from .replay_cache import compute_once


@dataclass(frozen=True, kw_only=True)
class Boxes(BaseMetric, place="metric"):
    """Score how well a heatmap localises the object in the sample's bounding boxes.

    The boxes refer to the image as it is stored, and are rotated with it. With `dataset.exif=true`
    they refer to the upright image.
    """

    component_id: ClassVar[str] = "pipeline.judges.boxes.Boxes"

    # pointing: whether the maximum is in a box | energy: the fraction of the heatmap in the boxes
    measure: Literal["pointing", "energy"] = "pointing"
    # The field of the sample's JSON file with a box or a list of boxes, in pixels of the image.
    field: str = "boxes"
    # xyxy: left, top, right, bottom | xywh: left, top, width, height
    form: Literal["xyxy", "xywh"] = "xyxy"
    # For pointing: the allowed distance from a box, in pixels of the model's input.
    tolerance: int = setting(15, at_least(0))
    # Which boxes count. target_or_all: those of the explained class, or all if no box has a
    # class. Other images get no value | target: those of the explained class, or the row fails |
    # all: every box
    classes: Literal["target_or_all", "target", "all"] = setting("target_or_all", later=True)

    measures: ClassVar[Measures] = {
        "pointing": Measure(
            more_is_better=True, title="pointing game", value_range=UNIT_RANGE, needs_controls=True
        ),
        "energy": Measure(
            more_is_better=True,
            title="energy in boxes",
            value_range=UNIT_RANGE,
            tolerance=0.05,
            needs_controls=True,
        ),
    }
    has_curve: ClassVar[bool] = False
    reads_pixels: ClassVar[bool] = True

    @property
    def reads_magnitudes(self) -> bool:
        """Whether the metric depends on the heatmap's values, and not only on their ranking."""
        return not self.reads_peak

    @property
    def reads_peak(self) -> bool:
        """Whether the metric reads only the position of the heatmap's maximum."""
        return self.measure == "pointing"

    @property
    def members(self) -> tuple[str, ...]:
        """The sample's JSON file, which holds the boxes."""
        return ("json",)

    def forwards(self, n_players: int) -> int:
        """Return 0 forward passes, because this metric does not run the model."""
        return 0

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return a `value` of 0 or 1 (pointing), or the heatmap's fraction in the boxes (energy).

        A sample without boxes raises an error, and one with only those of other classes gets NaN.
        The blank image of a dry run gets the value 0.
        """
        yield from ()
        view = game.view
        assert view is not None
        if view.blank:  # The image of the dry run has no boxes.
            return {"measure": self.measure, "value": 0.0}
        if view.sample is None:
            raise UsageError(
                "metrics: This metric needs the boxes of a dataset's samples, but the image was "
                "passed without a sample. Use `pixel-quorum run`, or choose another metric."
            )
        if self.may_lack_value(view.sample, game.target):
            return {"measure": self.measure, "value": math.nan}
        mark = partial(self.mark_object, view.sample, game.target, view.preprocessing)
        inside_HW = compute_once(view, (self, game.target), mark)
        heatmap_HW = compute_pixel_importance(attribution, game)
        if self.measure == "energy":
            value = compute_energy(heatmap_HW, inside_HW)
        else:
            regions_HW = get_pointed_regions(attribution, game)
            value = compute_pointing(heatmap_HW, inside_HW, self.tolerance, regions_HW)
        return {"measure": self.measure, "value": value}

    def may_lack_value(self, sample: Sample, target: str | int) -> bool:
        """Check whether an image's boxes have classes, and the explained class may be none of them.

        `target` is a class, `label` or `prediction`.
        """
        if self.classes != "target_or_all" or not sample.has_class_target:
            return False
        try:
            boxes = read_labelled_boxes(sample, self.field, self.form)
        except ValueError:  # `mark_object` reports invalid boxes.
            return False
        if all(box.category is None for box in boxes):
            return False
        explained = sample.label if target == "label" else target
        if not isinstance(explained, int):
            return True
        return not select_boxes_of_class(boxes, explained, sample.class_names)

    def measure_object_share(self, sample: Sample) -> float:
        """Return the share of the uncropped image that lies in any box, or raise ValueError."""
        height, width = read_image_size(sample.encoded, exif=sample.exif is True)
        corners = [box.corners for box in read_labelled_boxes(sample, self.field, self.form)]
        corners_B4 = (np.array(corners) / [width, height, width, height]).clip(0, 1)
        # The edges of all boxes divide the image into cells, each inside or outside every box.
        x_X, y_Y = np.unique(corners_B4[:, ::2]), np.unique(corners_B4[:, 1::2])
        in_columns_BX = (corners_B4[:, :1] <= x_X[:-1]) & (x_X[1:] <= corners_B4[:, 2:3])
        in_rows_BY = (corners_B4[:, 1:2] <= y_Y[:-1]) & (y_Y[1:] <= corners_B4[:, 3:])
        return float(np.diff(y_Y) @ (in_rows_BY.T @ in_columns_BX) @ np.diff(x_X))

    def mark_object(self, sample: Sample, target: int, preprocessing: Mapping[str, Any]) -> Tensor:
        """Mark the pixels of the model's input that lie in the boxes which count.

        It returns a boolean mask (H, W) at the model's input size.
        """
        boxes = read_labelled_boxes(sample, self.field, self.form)
        if self.classes != "all":
            target_boxes = select_boxes_of_class(boxes, target, sample.class_names)
            if not target_boxes and self.classes == "target":
                raise ValueError(
                    f"{sample.key}: No box has the explained class {target}. Use target=label, or "
                    "give the metric the setting classes=all."
                )
            boxes = target_boxes or boxes
        return rasterise_boxes([box.corners for box in boxes], "xyxy", sample, preprocessing)
