"""Insertion and deletion curves over pixels, with a fixed number of pixels per step.

RISE (Petsiuk et al., BMVC 2018) takes 224 pixels per step. It inserts them into a blurred image and
deletes them to the mean colour. Xplique, with which submodular subset selection (ICLR 2024) is
evaluated, takes 10 steps of equal size. Pixels with equal heatmap values are taken row by row.
"""

import math
from dataclasses import dataclass
from functools import partial
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...errors import UsageError
from ...inference.game import Game, Objective, VariantGameQuery
from ...inference.masking import Masking
from ...inference.players import compute_area_fractions
from ...inference.players.regions import encode_regions
from ..methods import Attribution
from .curve_metric import CurveMetric
from .curve_sampling import CurveSample
from .curves import compute_curve_fractions
from .importance import compute_pixel_importance
from .protocol import MetricTask

TYPICAL_IMAGE_PIXELS = 224 * 224
"""The image size that is assumed when the cost is estimated."""


@dataclass(frozen=True, kw_only=True)
class PixelSteps(CurveMetric):
    """Score a heatmap by the AUC of a curve that takes its pixels in the order of their values.

    Set either both numbers of steps or `pixels`. For an order without a heatmap, each pixel has
    the importance of its player. The column `flip` counts steps, not players.
    """

    component_id: ClassVar[str] = "pipeline.judges.pixel_steps.PixelSteps"

    insertion_steps: int | None = None  # The number of equal steps of the insertion curve.
    deletion_steps: int | None = None  # The number of equal steps of the deletion curve.
    pixels: int | None = None  # The number of pixels per step, instead of the numbers of steps.
    # The masking of the insertion curve. null uses the run's masking.
    insertion_masking: Masking | None = None
    # The masking of the deletion curve. null uses the run's masking.
    deletion_masking: Masking | None = None

    reads_pixels: ClassVar[bool] = True
    reads_magnitudes: ClassVar[bool] = False

    def __post_init__(self):
        """Require either both numbers of steps or only `pixels`, with values of at least 1."""
        super().__post_init__()
        steps = (self.insertion_steps, self.deletion_steps)
        uses_steps = None not in steps and self.pixels is None
        uses_pixels = steps == (None, None) and self.pixels is not None
        if not (uses_steps or uses_pixels):
            raise UsageError(
                f"metrics: The settings insertion_steps={steps[0]}, deletion_steps={steps[1]} and "
                f"pixels={self.pixels} do not define the steps. Set either "
                "both numbers of steps, or only the pixels per step."
            )
        if any(value is not None and value < 1 for value in (*steps, self.pixels)):
            raise UsageError(
                "metrics: The numbers of steps and pixels must be at least 1, but the settings are "
                f"insertion_steps={steps[0]}, deletion_steps={steps[1]} and "
                f"pixels={self.pixels}."
            )

    def forwards(self, n_players: int) -> int:
        """Return the number of forward passes for one curve: one per point between its ends.

        With numbers of steps, the longer curve counts. With `pixels`, the result is an estimate for
        an image of 224 x 224 pixels.
        """
        if self.pixels is not None:
            return math.ceil(TYPICAL_IMAGE_PIXELS / self.pixels) - 1
        return max(self.insertion_steps or 0, self.deletion_steps or 0) - 1

    def follows_order(self, objective: Objective) -> bool:
        """Return False, because the steps of the curve are groups of pixels, not players."""
        return False

    def judge(
        self, attribution: Attribution, objective: Objective, game: Game, points: int | None = None
    ) -> MetricTask:
        """Evaluate the curve in a game whose players are the steps, with its AUC as `value`.

        A step is a group of pixels that are shown or hidden together.
        """
        n_steps = self.insertion_steps if objective == "insertion" else self.deletion_steps
        masking = self.get_masking(objective)
        heatmap_HW = compute_pixel_importance(attribution, game)
        if self.first == "least":
            heatmap_HW = -heatmap_HW
        step_HW = assign_pixel_steps(heatmap_HW, n_steps, self.pixels)
        order = list(range(int(step_HW.max()) + 1))
        sample = CurveSample.draw(order, len(order), points, game.key)
        outputs = yield VariantGameQuery(
            partial(sample.play, objective), cut=lambda view: step_HW, masking=masking
        )

        fraction_G = compute_curve_fractions(order, compute_area_fractions(step_HW))
        # The stored heatmap is too coarse to give these steps again.
        columns = {"pixel_steps": encode_regions(step_HW)}
        return columns | self.score_curve(sample, outputs, fraction_G, objective, game)


def assign_pixel_steps(heatmap_HW: Tensor, steps: int | None, pixels: int | None) -> Tensor:
    """Assign each pixel to a step of the curve, with the highest heatmap values in step 0.

    Each step has `pixels` pixels. If `pixels` is None, there are `steps` steps of equal size.
    """
    n_pixels = heatmap_HW.numel()
    if pixels is not None:
        boundaries = np.concatenate([np.arange(0, n_pixels, pixels), [n_pixels]])
    else:
        assert steps is not None
        n_boundaries = min(steps, n_pixels) + 1
        boundaries = torch.linspace(0, n_pixels, n_boundaries, dtype=torch.float64).long().numpy()
    step_P = np.empty(n_pixels, np.int64)
    step_P[_sort_pixels(heatmap_HW)] = np.arange(len(boundaries) - 1).repeat(np.diff(boundaries))
    return torch.from_numpy(step_P).view(heatmap_HW.shape)


def _sort_pixels(heatmap_HW: Tensor) -> np.ndarray:
    """Return the flat indices of the pixels from the highest value down, with ties in order.

    A stable sort would take ten times as long as this sort of integers that hold value and index.
    """
    heat_P = heatmap_HW.detach().flatten()
    if heat_P.dtype != torch.float32:
        return heat_P.argsort(descending=True, stable=True).numpy()
    bits_P = (0 - heat_P.numpy()).view(np.int32)  # Unlike a negation, this gives no -0.
    bits_P ^= (bits_P >> 31) & 0x7FFFFFFF  # The bits of negative numbers run backwards.
    key_P = bits_P.astype(np.int64) << 32 | np.arange(len(bits_P))
    key_P.sort()
    return key_P & 0xFFFFFFFF
