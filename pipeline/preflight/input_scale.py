"""Recognise inputs on another scale than the network's, which needs no labels."""

from collections.abc import Mapping, Sequence
from typing import Any

import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD
from torch import Tensor

from ..models import Model
from ..models.weight_files.release_files import has_released_imagenet_head
from .preprocessing import Variant

IMAGENET_NORMALISATION = {"mean": IMAGENET_DEFAULT_MEAN, "std": IMAGENET_DEFAULT_STD}
MAX_FLAT_SPAN = 0.03
"""A second division by 255 leaves each channel a span of at most 0.02 under a usual std."""
MAX_FLAT_DISTANCE = 0.2
"""A network does not tell images apart if no class's probability differs by more than this."""
OVERSCALED_BLACK = (-3, -0.5)
OVERSCALED_WHITE = (300, 1400)
"""Pixels up to 255 reach these ranges under a mean and a std for pixels up to 1. Caffe's do not."""
MIN_BYTE_SPAN = 100
MAX_TRAINED_GAP = 100
"""Training leaves the two largest logits of most images far closer together than this."""


def describe_other_normalisation(model: Model, used: Mapping[str, Any]) -> str:
    """Return the problem and its fix if the caller's mean and std contradict released weights."""
    network = model.unmerged_module
    is_torchvision = type(network).__module__.startswith("torchvision")
    config = getattr(network, "pretrained_cfg", IMAGENET_NORMALISATION if is_torchvision else None)
    if not config or len(used["mean"]) != len(config.get("mean", ())):
        return ""
    released = {key: list(config[key]) for key in ("mean", "std")}
    if Variant("release", used, released).is_similar or not has_released_imagenet_head(network):
        return ""
    return (
        "Your images are not normalised as in the training of these released weights. End your "
        f"transform with Normalize({released['mean']}, {released['std']})."
    )


def describe_wrong_scale(model: Model, inputs: Sequence[Tensor]) -> str:
    """Return the problem and its fix if some inputs (C, H, W) have a wrong scale.

    The network runs only if the values are unusual.
    """
    if not inputs:
        return ""
    x_BCHW = torch.stack(list(inputs)).float()
    low, high = map(float, x_BCHW.aminmax())
    span = float((x_BCHW.amax((0, 2, 3)) - x_BCHW.amin((0, 2, 3))).max())
    values = f"The network's inputs range from {low:.4g} to {high:.4g}"
    if 0 < span < MAX_FLAT_SPAN * max(1, -low, high):
        probability_BK = model.probabilities(_compute_logits(model, x_BCHW))
        if (probability_BK.amax(0) - probability_BK.amin(0)).max() < MAX_FLAT_DISTANCE:
            return (
                f"{values}, but no channel varies by more than {span:.2g}, and all images "
                "get nearly the same output. Divide the pixels by 255 only once: an image "
                "processor needs do_rescale=False after ToTensor. Give model.preprocessing.mean "
                "and model.preprocessing.std for pixels from 0 to 1. If the files use only a "
                "small part of their range, set dataset.window."
            )
    elif span > MIN_BYTE_SPAN and _is_overscaled(model, x_BCHW):
        return (
            f"{values}, so pixels up to 255 seem to be used in place of pixels up to 1. Divide "
            "them by 255 before they are normalised, or correct model.preprocessing.mean and "
            "model.preprocessing.std."
        )
    return ""


def _is_overscaled(model: Model, x_BCHW: Tensor) -> bool:
    """Check for the values of a usual normalisation of bytes, or for logits that have exploded."""
    black = model.colours.black_C11.min() if model.palette else model.colours.limits[0].min()
    if (
        OVERSCALED_BLACK[0] < black < OVERSCALED_BLACK[1]
        and OVERSCALED_WHITE[0] < x_BCHW.max() < OVERSCALED_WHITE[1]
    ):
        return True
    top_B2 = _compute_logits(model, x_BCHW).topk(2).values
    return bool((top_B2[:, 0] - top_B2[:, 1]).median() > MAX_TRAINED_GAP)


@torch.no_grad()
def _compute_logits(model: Model, x_BCHW: Tensor) -> Tensor:
    return model.logits(x_BCHW.to(model.device, model.dtype, copy=True)).float().cpu()
