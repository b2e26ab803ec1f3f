"""Explain semantic segmenters: is a region still assigned to its class?

The suffixes `h` and `w` count the cells of the network's output, which can be coarser than pixels.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor, nn
from torch.nn.functional import interpolate

from ..layers import replace_submodule
from ..questions import Question, QuestionNetwork

AUXILIARY_HEAD_NAMES = ("aux_classifier", "auxiliary_head")
"""Heads that only training uses. They are removed to save time."""


@dataclass(frozen=True, eq=False, kw_only=True)
class MaskQuestion(Question):
    """Does a region of the image still belong to the class `label`?

    `corner` is the (row, column) of the first cell of the region's bounding rectangle. `weights_hw`
    is the fraction of the region in each cell of that rectangle, and sums to 1.
    """

    corner: tuple[int, int]
    weights_hw: Tensor
    label: int


class Segmenter(QuestionNetwork):
    """A segmenter whose value is the mean probability of the class over the region's pixels.

    Probabilities are interpolated between the cells of the network's output.

    The network returns logits (B, K, h, w). A single logit separates class 1 from class 0.
    """

    answer_kind: ClassVar[str] = "mask"

    def __init__(self, network: nn.Module):
        for name in AUXILIARY_HEAD_NAMES:
            if name in dict(network.named_children()):
                network = replace_submodule(network, name, None)
        super().__init__(network)

    def compute_logit_maps(self, x_BCHW: Tensor) -> Tensor:
        """Run the network.

        It returns the logits (B, K, h, w). A single logit is preceded by a zero logit, so that K >
        1.
        """
        logits_BKhw = extract_logit_maps(self.network(x_BCHW))
        if logits_BKhw.shape[1] == 1:
            logits_BKhw = torch.cat([torch.zeros_like(logits_BKhw), logits_BKhw], 1)
        return logits_BKhw

    def compute_values(self, x_BCHW: Tensor, questions: Sequence[MaskQuestion]) -> Tensor:
        """Return, for each image, the mean probability of the explained class over its region."""
        # Images are scored one at a time, because a whole batch does not fit into a CPU's cache.
        values = [
            _compute_region_probability(logits_Khw, question)
            for logits_Khw, question in zip(self.compute_logit_maps(x_BCHW), questions, strict=True)
        ]
        return torch.stack(values)

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """Return the sigmoid of each class's mean logit, averaged over the classes."""
        return self.compute_logit_maps(x_BCHW).float().mean((2, 3)).sigmoid().mean(1)


def _compute_region_probability(logits_Khw: Tensor, question: MaskQuestion) -> Tensor:
    """Return the mean probability of `question.label` over the explained region of one image."""
    top, left = question.corner
    height, width = question.weights_hw.shape
    logits_Khw = logits_Khw[:, top : top + height, left : left + width].float()
    weights = question.weights_hw.flatten()
    if logits_Khw.requires_grad:
        return logits_Khw.softmax(0)[question.label].flatten() @ weights
    # These in-place operations give the same probability in half the time.
    odds_against_Khw = (logits_Khw - logits_Khw[question.label]).exp_()
    return odds_against_Khw.sum(0).reciprocal_().flatten() @ weights


def extract_logit_maps(output: Any) -> Tensor:
    """Take the logits out of a segmenter's output.

    The output is a tensor, torchvision's dict with the key `out`, or an object with `logits`.
    """
    if isinstance(output, Tensor):
        return output
    if isinstance(output, Mapping) and "out" in output:
        return output["out"]
    return output.logits  # pyright: ignore[reportAttributeAccessIssue]


def is_segmentation_output(output: Any) -> bool:
    """Check whether a network returned maps rather than one vector per image.

    Maps (B, K, h, w) must have several rows and several columns.
    """
    try:
        logits = extract_logit_maps(output)
    except AttributeError, KeyError:
        return False
    return isinstance(logits, Tensor) and logits.ndim == 4 and min(logits.shape[2:]) > 1


def predict_pixel_classes(logits_Khw: Tensor, size: Sequence[int]) -> Tensor:
    """Upsample logits bilinearly and take the argmax, as transformers and torchvision do.

    It returns the class index of each pixel (H, W).
    """
    logits_1KHW = interpolate(logits_Khw[None].float(), tuple(size), mode="bilinear")
    return logits_1KHW[0].argmax(0)


@torch.enable_grad()
def compute_cell_weights(
    region_HW: Tensor, grid_hw: Sequence[int]
) -> tuple[tuple[int, int], Tensor]:
    """Express the mean over a region's pixels as a weighted sum over the cells of a coarser map.

    Bilinear upsampling is linear, so the weights are the gradient of that mean.

    It returns the `corner` and the `weights_hw` of a `MaskQuestion`.
    """
    map_11hw = torch.zeros(1, 1, *grid_hw, device=region_HW.device, requires_grad=True)
    pixels_HW = interpolate(map_11hw, region_HW.shape, mode="bilinear")[0, 0]
    (weights_11hw,) = torch.autograd.grad(pixels_HW[region_HW].mean(), map_11hw)
    weights_hw = weights_11hw[0, 0]
    used_cells = weights_hw.nonzero()
    top, left = used_cells.amin(0).tolist()
    bottom, right = used_cells.amax(0).tolist()
    return (top, left), weights_hw[top : bottom + 1, left : right + 1].contiguous()
