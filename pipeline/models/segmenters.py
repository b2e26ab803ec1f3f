"""Semantic segmenters, asked whether a region is still of its class."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from torch import Tensor, nn
from torch.nn.functional import interpolate

from pipeline.models.layers import replace_submodule
from pipeline.models.questions import Question, QuestionNetwork


@dataclass(frozen=True, eq=False, kw_only=True)
class MaskQuestion(Question):
    """Are these cells of the network's output of the class `label`? `share_hw`: how much of the
    region each holds, 1 in all, in the smallest rectangle around it, which begins at `corner`
    (row, column)."""

    corner: tuple[int, int]
    weights_hw: Tensor
    label: int


class Segmenter(QuestionNetwork):
    """v = mean over the region's pixels of p(class), which is interpolated between the cells of the
    network's output where these are larger than pixels.

    For every network that gives logits (B, K, h, w), in whatever: torchvision's, transformers',
    segmentation_models_pytorch's. One of a single class tells it (1) from all else (0).
    """

    answer_kind: ClassVar[str] = "mask"

    def __init__(self, network: nn.Module):
        auxiliaries = {"aux_classifier", "auxiliary_head"} & dict(network.named_children()).keys()
        for name in auxiliaries:  # which only training reads
            network = replace_submodule(network, name, None)
        super().__init__(network)

    def compute_logit_maps(self, x_BCHW: Tensor) -> Tensor:
        """Logits (B, K, h, w), K > 1."""
        logits_BKhw = extract_logit_maps(self.network(x_BCHW))
        if logits_BKhw.shape[1] == 1:
            logits_BKhw = torch.cat([torch.zeros_like(logits_BKhw), logits_BKhw], 1)
        return logits_BKhw

    def values(self, x_BCHW: Tensor, questions: Sequence[MaskQuestion]) -> Tensor:
        """See the class."""
        each = zip(self.compute_logit_maps(x_BCHW), questions, strict=True)
        return torch.stack([_mean(logits_Khw, question) for logits_Khw, question in each])

    def compute_trial_values(self, x_BCHW: Tensor) -> Tensor:
        """Of the mean of each class's logits, squeezed."""
        return self.compute_logit_maps(x_BCHW).float().mean((2, 3)).sigmoid().mean(1)


def _mean(logits_Khw: Tensor, question: MaskQuestion) -> Tensor:
    """Of p(class) over a region of one image: several at once do not fit into a CPU's caches."""
    (top, left), (height, width) = question.corner, question.weights_hw.shape
    logits_Khw = logits_Khw[:, top : top + height, left : left + width].float()
    share_R = question.weights_hw.flatten()
    if logits_Khw.requires_grad:
        return logits_Khw.softmax(0)[question.label].flatten() @ share_R
    others_Khw = (logits_Khw - logits_Khw[question.label]).exp_()  # the same in half the time
    return others_Khw.sum(0).reciprocal_().flatten() @ share_R


def extract_logit_maps(given: Any) -> Tensor:
    """The logits (B, K, h, w) in what a segmenter returns."""
    if isinstance(given, Tensor):
        return given
    return given["out"] if isinstance(given, Mapping) and "out" in given else given.logits


def is_segmentation_output(given: Any) -> bool:
    """Whether a network has returned maps."""
    try:
        found = extract_logit_maps(given)
    except (AttributeError, KeyError):
        return False
    return isinstance(found, Tensor) and found.ndim == 4 and min(found.shape[2:]) > 1


def predict_pixel_classes(logits_Khw: Tensor, size: Sequence[int]) -> Tensor:
    """The class of each pixel (H, W), as transformers and torchvision read such maps."""
    sized_1KHW = interpolate(logits_Khw[None].float(), tuple(size), mode="bilinear")
    return sized_1KHW[0].argmax(0)


@torch.enable_grad()
def compute_cell_weights(
    region_HW: Tensor, grid_hw: Sequence[int]
) -> tuple[tuple[int, int], Tensor]:
    """Which cells of a coarser map the mean over a region's pixels reads, and how much of each:
    `corner` and `share_hw` of a question."""
    map_11hw = torch.zeros(1, 1, *grid_hw, device=region_HW.device, requires_grad=True)
    pixels_HW = interpolate(map_11hw, region_HW.shape, mode="bilinear")[0, 0]
    (share_11hw,) = torch.autograd.grad(pixels_HW[region_HW].mean(), map_11hw)
    share_hw = share_11hw[0, 0]
    read_R2 = share_hw.nonzero()
    top, left = read_R2.amin(0).tolist()
    bottom, right = read_R2.amax(0).tolist()
    return (top, left), share_hw[top : bottom + 1, left : right + 1].contiguous()
