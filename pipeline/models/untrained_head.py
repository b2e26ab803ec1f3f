"""Recognise a last layer that still has the random weights with which a library created it."""

from torch import Tensor, nn

NORM_LAYERS = (nn.BatchNorm2d, nn.LayerNorm, nn.GroupNorm)
MAX_NORMAL_STD = 0.03
"""timm, torchvision and transformers draw normal weights with a deviation of 0.01 or 0.02."""
EDGE_WEIGHTS = 20
"""The largest of n uniform weights lies within this many n-ths of their bound."""
MAX_STANDARD_ERRORS = 4


def has_initial_weights(layer: nn.Linear) -> bool:
    """Check for small normal weights without an offset, or for uniform weights up to a usual bound.

    A few steps of training move the bias away from 0, and some weights beyond the bound.
    """
    weight_KD = layer.weight.detach().float()
    largest_bias = 0.0 if layer.bias is None else float(layer.bias.detach().abs().max())
    if layer.bias is not None and not largest_bias and weight_KD.std() < MAX_NORMAL_STD:
        return True
    # PyTorch takes the bound from the number of inputs, and timm's EfficientNets from the outputs.
    bounds = (fan**-0.5 for fan in weight_KD.shape)
    return any(largest_bias <= x and _are_uniform(weight_KD.abs() / x) for x in bounds)


def _are_uniform(values: Tensor) -> bool:
    """Check whether values have the maximum and the mean of a uniform sample from 0 to 1."""
    n_values = values.numel()
    has_edge = 1 - EDGE_WEIGHTS / n_values <= values.max() <= 1
    return bool(
        has_edge and abs(values.mean() - 0.5) <= MAX_STANDARD_ERRORS / (12 * n_values) ** 0.5
    )


def has_trained_norms(module: nn.Module) -> bool:
    """Check whether any normalisation layer has learnt different scales for its channels."""
    return any(
        layer.weight is not None and layer.weight.min() < layer.weight.max()
        for layer in module.modules()
        if isinstance(layer, NORM_LAYERS)
    )
