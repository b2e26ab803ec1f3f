"""The cure step: find the patches to hide so that a misclassified image becomes correct."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import torch

from ....inference.engine.device import to_device
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....studies.base.work import Row
from ..base.work import StepWork
from ..editing.cells import pool_to_cells
from ..editing.class_probe import ClassProbe
from ..first_pass.work import build_patch_masks

MAX_HIDDEN_FRACTION = 0.25


@dataclass(frozen=True, kw_only=True)
class CureWork(StepWork):
    """The work that searches each image for a small region whose hiding gives the true label.

    The search hides the patch that most raises the label. It repeats this until the model predicts
    the label or `MAX_HIDDEN_FRACTION` of the image is hidden.
    """

    forwards_per_row: ClassVar[int] = 32

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Search greedily for patches whose hiding makes the model predict the image's true label.

        The column `cure` holds the fraction of each grid cell to hide. It is an empty list if the
        search fails, or if the label is not a class of the model.
        """
        assert image.sample is not None
        label = image.sample.label
        probe = ClassProbe(self.model, label or 0)
        image_CHW = to_device(image.image_CHW, self.model.device)
        (logits_K,) = yield from probe.run_model(image_CHW[None])
        row: Row = {"prediction": int(logits_K.argmax()), "cure": []}
        if label is None or not 0 <= label < len(logits_K):
            return [row | probe.cost]
        patches_NHW = build_patch_masks(image.image_CHW.shape[1:])
        hidden_HW = torch.zeros_like(patches_NHW[0])
        for _ in range(round(MAX_HIDDEN_FRACTION * len(patches_NHW))):
            candidates_BHW = hidden_HW | patches_NHW[~(patches_NHW & hidden_HW).any(2).any(1)]
            is_correct_B, log_odds_B = yield from probe.measure(
                image_CHW * ~to_device(candidates_BHW, self.model.device)[:, None]
            )
            best = int(log_odds_B.argmax())
            hidden_HW = candidates_BHW[best]
            if is_correct_B[best]:
                row["cure"] = pool_to_cells(hidden_HW).tolist()
                break
        return [row | probe.cost]
