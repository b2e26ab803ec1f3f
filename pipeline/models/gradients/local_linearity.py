"""Overrides under which a convolutional network is linear around an image, apart from its biases.

They extend the LibraGrad overrides to the further activations and norms of CNNs. Relevance
propagation and FullGrad both build on them.
"""

from typing import Any

import torch
from torch import Tensor
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation

from .balanced_gradients import (
    LIBRAGRAD_OVERRIDES,
    detach_factor,
    detach_gate,
)
from .function_overrides import Override

CNN_ACTIVATIONS = (F.hardtanh, F.relu6, F.leaky_relu, F.prelu)
"""The activations with f(0) = 0 that the LibraGrad overrides do not cover."""
NORM_FACTOR_FUNCTIONS = (
    *(torch.sqrt, Tensor.sqrt, torch.rsqrt, Tensor.rsqrt),
    *(torch.norm, Tensor.norm, torch.linalg.norm, torch.linalg.vector_norm),
)
"""The roots and vector lengths with which networks compute a norm step by step."""

LINEARISING_OVERRIDES: dict[Any, Override] = {
    **LIBRAGRAD_OVERRIDES,
    **dict.fromkeys(CNN_ACTIVATIONS, detach_gate),
    **dict.fromkeys((Tensor.sigmoid_, *NORM_FACTOR_FUNCTIONS), detach_factor),
}
