"""Test that a plugin's heatmap for an image does not depend on the other images of its batch."""

from functools import partial

import torch
from torch import Tensor

from ..attribution.methods import HeatMap, HeatmapProgram
from ..attribution.methods.heatmaps import HeatmapRow
from ..core.components.plugin_errors import is_plugin
from ..core.system.torch_state import seed_global_generators
from ..errors import UsageError
from ..models import Model
from ..models.layers import make_example_image
from ..models.questions import QuestionNetwork

TOLERANCE = 0.02
"""The allowed change of a heatmap, relative to its range. A GPU sums in any order."""


def check_batched_heatmaps(method: object, model: Model) -> None:
    """Exchange the other image and its target in a batch of two, and compare the heatmaps."""
    if not (isinstance(method, HeatMap) and is_plugin(method)):
        return
    if type(method).heat is not HeatMap.heat or isinstance(model.module, QuestionNetwork):
        return  # It batches no images, or each image needs a question.
    image_CHW = make_example_image(model.preprocessing["input_size"])[0]
    own = HeatmapRow(image_CHW, model.n_classes - 1)

    def compute(other: HeatmapRow) -> Tensor:
        """Return the heatmap from 0 to 1, because a common scale of a batch changes no order."""
        with seed_global_generators(0, model.device), torch.enable_grad():
            heat_BHW = HeatmapProgram(method).compute(model, [other, own])
        heat_HW = heat_BHW[1].detach().float().cpu()
        return ((heat_HW - heat_HW.min()) / (heat_HW.max() - heat_HW.min())).nan_to_num()

    first_HW = compute(own)
    second_HW = compute(HeatmapRow(-image_CHW.flip(2), 0))
    agrees = partial(torch.allclose, first_HW, atol=TOLERANCE)
    if not agrees(second_HW) and agrees(compute(own)):  # Otherwise it is merely random.
        raise UsageError(
            "Its heatmap of an image changes with the other images or targets of the batch. "
            "Compute each heatmap only from its own image and target. For example, select the "
            "logits with logits[range(len(targets)), targets]."
        )
