"""Keep 16-bit copies of the weights that autocast would otherwise convert in every batch."""

import copy
import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from ...core.system.devices import is_out_of_memory
from ...models.classifier_head import are_logits_close
from ...models.customisation import is_customised
from ...models.layers import copy_shallowly
from ...models.tokens import PlainTransformer

logger = logging.getLogger(__name__)

CAST_LAYERS = (nn.Conv2d, nn.Linear)
"""Their subclasses are left alone, because they may compute something from their weights."""
MAX_RELATIVE_ERROR = 0.02
"""The copy computes what autocast computes, but another layout may select other kernels."""


class MaskedParts(NamedTuple):
    """The body that encodes masked images, and the Vision Transformer inside it, if any."""

    body: nn.Module
    transformer: PlainTransformer | None


@torch.inference_mode(False)
@torch.no_grad()
def cast_weights(
    parts: MaskedParts,
    dtype: torch.dtype,
    autocast: Callable[[], AbstractContextManager],
    x_1CHW: Tensor,
) -> MaskedParts | None:
    """Copy a body with its convolutions and linear layers in `dtype`, for use under autocast.

    The copy shares all other weights, and all layers with hooks. It is None if it changes the
    features of `x_1CHW`, or if it fails, as when the network runs some layers outside autocast.
    """
    copies: dict[int, Any] = {}
    body = _copy_with_cast_weights(parts.body, dtype, copies)
    try:
        with autocast():
            is_equal = are_logits_close(body(x_1CHW), parts.body(x_1CHW), MAX_RELATIVE_ERROR)
    except Exception as error:
        if is_out_of_memory(error):
            raise
        logger.debug("The weights are converted in each batch: %s", error)
        return None
    # With `copies` as its memo, the transformer's copy refers to the copied layers.
    return MaskedParts(body, copy.deepcopy(parts.transformer, copies)) if is_equal else None


def _copy_with_cast_weights(module: nn.Module, dtype: torch.dtype, copies: dict[int, Any]) -> Any:
    """Copy a tree of modules, and record each copy under the `id` of its original."""
    if id(module) in copies:
        return copies[id(module)]
    if is_customised(module):  # A hook may recognise its layer, or read its weights.
        copies.update((id(layer), layer) for layer in module.modules())
        return module
    copied = copies[id(module)] = copy_shallowly(module)
    copied._modules = {
        name: None if child is None else _copy_with_cast_weights(child, dtype, copies)
        for name, child in module._modules.items()
    }
    if type(module) in CAST_LAYERS:
        copied._parameters = {
            name: None if weight is None else _cast_weight(weight, dtype)
            for name, weight in module._parameters.items()
        }
    return copied


def _cast_weight(weight: Tensor, dtype: torch.dtype) -> nn.Parameter:
    layout = torch.channels_last if weight.ndim == 4 else torch.preserve_format
    return nn.Parameter(weight.to(dtype, memory_format=layout), requires_grad=False)
