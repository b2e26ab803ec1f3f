"""Recognise a network that takes plain pixels, and subtracts a mean colour from them itself."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from .layers import get_module_device, get_module_dtype, make_example_image
from .questions import QuestionNetwork

TOLERANCE = 1e-2
"""The error of the fitted normalisation, which allows for a network in 16 bits."""
CONVOLUTIONS = (torch.conv2d, torch.ops.aten.conv2d.default)
"""The function that a module calls, and the operator of an exported program."""


class _FirstConvolution(TorchFunctionMode):
    """Keeps the input of the first convolution of a forward pass."""

    x_BCHW: Tensor | None = None

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func in CONVOLUTIONS and self.x_BCHW is None:
            self.x_BCHW = args[0].float().cpu().clone()
        return func(*args, **(kwargs or {}))


@torch.no_grad()
def find_inner_zero(module: nn.Module, preprocessing: Mapping[str, Any]) -> list[float]:
    """Return the value of each channel that reaches the first convolution as 0.

    The list is empty unless the preprocessing subtracts no mean, and each channel is scaled and
    shifted by a fixed amount on its way there.
    """
    if isinstance(module, QuestionNetwork) or any(preprocessing.get("mean", [1])):
        return []
    device = get_module_device(module)
    noise_1CHW = make_example_image(preprocessing["input_size"]).sigmoid()
    seen = []
    for x_1CHW in (torch.zeros_like(noise_1CHW), torch.ones_like(noise_1CHW), noise_1CHW / 2):
        with _FirstConvolution() as recorder:
            module(x_1CHW.to(device, get_module_dtype(module), copy=True))
        if recorder.x_BCHW is None or recorder.x_BCHW.shape != x_1CHW.shape:
            return []
        seen.append(recorder.x_BCHW)
    black_1C11, white_1C11 = (x_1CHW[..., :1, :1] for x_1CHW in seen[:2])
    span_1C11 = white_1C11 - black_1C11
    error = ((seen[2] - black_1C11) / span_1C11 - noise_1CHW / 2).abs().max()
    zero_C = (-black_1C11 / span_1C11).flatten()
    return zero_C.tolist() if error < TOLERANCE and (zero_C > 0).all() else []
