"""Give a model packed weights, mixed precision or a compiled step.

Each function returns a model that shares the module, and all that has been measured about it, with
the given model, which is not changed.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import torch
from torch import Tensor, fx

from ...errors import UsageError
from ...models import Model
from ...models.conv_fusion import fold_and_fuse_copy, reproduces_logits
from .half_weights import MaskedParts, cast_weights
from .packed_convs import pack_convolutions
from .packed_linears import pack_linear_layers
from .passes import get_acceleration, get_mixed_dtype
from .shared_passes import share_passes


def pack_weights(model: Model, *, folds_norms: bool = False) -> Model:
    """Return a model with its weights in the form in which its device computes fastest.

    A GPU gains only in mixed precision. The result may hold a second copy of the weights, which
    must therefore not change afterwards. `folds_norms` folds the batch norms too, which a loader
    has already done.
    """
    if not model.has_network:
        return model
    if model.uses_gpu_batching:
        lacks_half_weights = model.is_mixed and get_acceleration(model).half_parts is None
        return _add_half_weights(model) if lacks_half_weights else model
    if model.dtype != torch.float32:
        return model
    x_1CHW = model.make_example_image()
    x_BCHW = torch.cat([x_1CHW, x_1CHW / 2]).contiguous(memory_format=torch.channels_last)
    body = fold_and_fuse_copy(model.body, x_BCHW) if folds_norms else model.body
    packed_body = pack_convolutions(body, x_BCHW)
    if isinstance(packed_body, fx.GraphModule):
        packed_body = share_passes(packed_body, x_1CHW) or packed_body
    acceleration = replace(
        get_acceleration(model),
        packed_body=packed_body,
        packed_linears=pack_linear_layers(model.body, x_BCHW),
        shortened_body=_shorten_body(model, x_1CHW),
    )
    return model.with_accelerator(acceleration)


def use_mixed_precision(model: Model, is_mixed: bool = True) -> Model:
    """Return a model that computes masked images under autocast, or again in fp32.

    The weights stay in fp32, and so do the last layer, gradients, `encode` and `logits`. Nothing is
    compared with fp32 here; see `pixel_quorum.inference.game.precision_trial`.

    Raises:
        UsageError: If the model does not support mixed precision.
    """
    if is_mixed and not supports_mixed_precision(model):
        raise UsageError(
            "engine.precision=mixed: This needs a PyTorch classifier with float32 weights that "
            "ends in a single linear layer, which stays in fp32. Use fp32, or bf16 for a "
            "detector or a language model."
        )
    if is_mixed == model.is_mixed:
        return model
    return model.with_accelerator(
        replace(get_acceleration(model), is_mixed=is_mixed, half_parts=None, compiled_step=None)
    )


def supports_mixed_precision(model: Model) -> bool:
    """Return whether a model is in fp32, and its last layer can be run apart from the others."""
    return model.dtype == torch.float32 and model.has_features


def use_compiled_step(model: Model, step: Any) -> Model:
    """Return a model with a step that was compiled for it, or with the plain step for None."""
    acceleration = get_acceleration(model)
    if step is acceleration.compiled_step:
        return model
    return model.with_accelerator(replace(acceleration, compiled_step=step))


def _add_half_weights(model: Model) -> Model:
    """Return a model with a 16-bit copy of its body's weights, if it runs with the copy."""
    acceleration = get_acceleration(model)
    half_parts = cast_weights(
        MaskedParts(model.body, model.transformer),
        get_mixed_dtype(model.device),
        partial(acceleration.autocast, model.device),
        model.make_example_image(),
    )
    return model.with_accelerator(replace(acceleration, half_parts=half_parts))


@torch.no_grad()
def _shorten_body(model: Model, x_1CHW: Tensor) -> Callable[[Tensor], Tensor] | None:
    """Return a Vision Transformer's pass without the tokens that its head ignores, or None."""
    vit = model.transformer
    if not (vit and vit.is_whole_body and vit.network.can_shorten_last_block):
        return None
    return vit.encode if reproduces_logits(vit.encode, x_1CHW, model.body(x_1CHW)) else None
