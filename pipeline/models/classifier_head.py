"""Split a classifier into a body and a linear head, so that module(x) = head(body(x)).

The body is the network without its last linear layer, and shares all weights with it. A split is
accepted only if it reproduces the network's logits.
"""

from typing import NamedTuple

import torch
from torch import Tensor, nn

from ..errors import UsageError
from .layers import replace_submodule


class BodyAndHead(NamedTuple):
    """The two parts of a classifier.

    Attributes:
        body: Maps images to features. It is the whole network if the network cannot be split.
        head: Maps features to logits. It is an identity if the network cannot be split.
    """

    body: nn.Module
    head: nn.Module


@torch.no_grad()
def compute_logits(module: nn.Module, x_BCHW: Tensor, min_classes: int = 2) -> Tensor:
    """Run a network without gradients, and check that it returns logits.

    Args:
        module: The network.
        x_BCHW: Normalised images.
        min_classes: The smallest acceptable number of logits per image.

    Returns:
        The logits (B, K).

    Raises:
        UsageError: If the output is not a matrix with at least `min_classes` columns.
    """
    logits_BK = module(x_BCHW)
    if not isinstance(logits_BK, Tensor):
        raise UsageError(
            f"The model returns {type(logits_BK).__name__}, not a tensor of logits. Wrap it in a "
            "module that returns only the logits."
        )
    if logits_BK.ndim != 2 or logits_BK.shape[1] < min_classes:
        raise UsageError(
            f"The model returns shape {tuple(logits_BK.shape)} for one image, but log-odds need "
            "the logits of two classes or more. Check model.kwargs.num_classes, or set "
            "model.output=scalar for a model with one output."
        )
    return logits_BK


@torch.no_grad()
def split_classifier(module: nn.Module, x_BCHW: Tensor, min_classes: int = 2) -> BodyAndHead:
    """Split a network into its feature extractor and its linear head.

    Args:
        module: The network, which is not changed.
        x_BCHW: Images on which the split is verified.
        min_classes: The smallest acceptable number of logits per image.

    Returns:
        The body and the head, which share their weights with `module`. If the network does not end
        in a single linear layer, they are the network itself and an identity. This is the case with
        two heads (distilled DeiT), with a convolutional head, and with any computation after the
        head.

    Raises:
        UsageError: If the network does not return logits.
    """
    unsplit = BodyAndHead(module, nn.Identity())
    logits_BK = compute_logits(module, x_BCHW, min_classes)
    head_path = find_classifier_path(module)
    if head_path is None:
        return unsplit
    head = module.get_submodule(head_path)
    body = replace_submodule(module, head_path, nn.Identity())
    try:
        split_logits_BK = head(body(x_BCHW))
    except Exception:  # The network processes its logits in a way that fails for features.
        return unsplit
    if split_logits_BK.shape != logits_BK.shape:
        return unsplit
    tolerance = max(1e-5, 2 * torch.finfo(logits_BK.dtype).eps) * float(logits_BK.abs().max())
    if not torch.allclose(split_logits_BK, logits_BK, rtol=0, atol=tolerance):
        return unsplit
    return BodyAndHead(body, head)


def find_classifier_path(module: nn.Module) -> str | None:
    """Find the linear layer that is most likely the classifier head.

    Args:
        module: The network.

    Returns:
        The dotted path of the layer that timm's `get_classifier` returns, or else of the last
        linear layer. None if the network has no linear layer.
    """
    timm_head = module.get_classifier() if hasattr(module, "get_classifier") else None  # type: ignore[operator]
    linear_layers = {
        path: layer for path, layer in module.named_modules() if isinstance(layer, nn.Linear)
    }
    timm_paths = [path for path, layer in linear_layers.items() if layer is timm_head]
    candidate_paths = timm_paths or list(linear_layers)
    return candidate_paths[-1] if candidate_paths else None
