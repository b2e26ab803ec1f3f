"""Compute the linear layers of masked passes with oneDNN, on the CPUs on which that is faster.

PyTorch multiplies fp32 matrices with MKL, which is slow on AMD's processors with AVX-512. Under
autocast, it also converts the weights in every call. oneDNN with weights in its own layout avoids
both, but loses a little on other processors. A short trial therefore decides, once for a process.

The network is neither copied nor changed. Its calls of `linear` are redirected inside a `with`
block, so this also serves the code that calls a transformer's layers itself.
"""

import logging
import statistics
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import cache, partial

import torch
from torch import Tensor, nn
from torch.nn.functional import linear

from ...core.system.torch_state import use_one_thread
from ...models.conv_fusion import HAS_FUSED_CONV, NO_ACTIVATION, get_cpu_dtype, reproduces_logits
from ...models.gradients.function_overrides import FunctionOverrides

logger = logging.getLogger(__name__)

MIN_LINEAR_WEIGHTS = 1_000_000
"""With fewer weights, a network would gain less than redirecting its calls costs."""
MIN_MULTIPLICATIONS = 2**23
"""A smaller product takes less time than oneDNN needs to prepare it."""
MIN_SPEEDUP = 1.2
"""The margin keeps the noise of the trial from changing the kernels, and thus the rounding."""
TRIAL_SHAPE = (600, 384, 768)
"""The rows, inputs and outputs of the timed layer."""
TRIAL_ROUNDS = 7


class PackedLinears:
    """The packed copies of a network's weights, each of which is made when it is first needed.

    Args:
        weights: The weights of the linear layers. They must not change afterwards.
        dtypes: The arithmetics in which oneDNN is to be used.
    """

    def __init__(self, weights: list[Tensor], dtypes: list[torch.dtype]):
        self._weights = {id(weight): weight for weight in weights}
        self._packed: dict[torch.dtype, dict[int, Tensor]] = {dtype: {} for dtype in dtypes}

    def redirect(self) -> AbstractContextManager:
        """Return a context in which this thread's passes use the packed weights."""
        overrides = {linear: lambda _: self._apply_layer}
        return FunctionOverrides(overrides) if self._is_usable() else nullcontext()

    def _is_usable(self) -> bool:
        """Check this thread's modes, which a network may also switch for some of its layers."""
        return not torch.is_grad_enabled() and get_cpu_dtype() in self._packed

    def _apply_layer(self, input: Tensor, weight: Tensor, bias: Tensor | None = None) -> Tensor:
        """Stand in for `linear`, whose arguments may be given by these names."""
        is_large = input.numel() * len(weight) >= MIN_MULTIPLICATIONS
        if not (is_large and id(weight) in self._weights and self._is_usable()):
            return linear(input, weight, bias)
        dtype = get_cpu_dtype()
        packed = self._packed[dtype]
        if id(weight) not in packed:
            packed[id(weight)] = _pack_weight(weight, dtype)
        return _multiply(input, packed[id(weight)], bias)


@torch.no_grad()
def pack_linear_layers(body: nn.Module, x_BCHW: Tensor) -> PackedLinears | None:
    """Prepare faster linear layers for a network that is in eval mode and in fp32 on the CPU.

    The result is None if the network has few such layers, if this CPU gains nothing, or if the
    outputs change for `x_BCHW`.
    """
    layers = (layer for layer in body.modules() if isinstance(layer, nn.Linear))
    weights: list[Tensor] = [x for layer in layers for x in layer.parameters(False) if x.ndim == 2]
    if not HAS_FUSED_CONV or sum(weight.numel() for weight in weights) < MIN_LINEAR_WEIGHTS:
        return None
    dtypes = [dtype for dtype in (torch.float32, torch.bfloat16) if is_packing_faster(dtype)]
    if not dtypes:
        return None
    packed = PackedLinears(weights, dtypes)
    try:
        expected_BD = body(x_BCHW)
        with packed.redirect():
            return packed if reproduces_logits(body, x_BCHW, expected_BD) else None
    except Exception as error:
        logger.debug("The linear layers are not packed: %s", error)
        return None


@cache
@torch.no_grad()
@use_one_thread()
def is_packing_faster(dtype: torch.dtype) -> bool:
    """Return whether a packed layer gives PyTorch's result, and is clearly faster on this CPU."""
    n_rows, n_inputs, n_outputs = TRIAL_SHAPE
    sample = partial(torch.rand, generator=torch.Generator().manual_seed(0), dtype=torch.float32)
    x_LD, weight, bias = sample(n_rows, n_inputs), sample(n_outputs, n_inputs), sample(n_outputs)
    try:
        packed = partial(_multiply, x_LD, _pack_weight(weight, dtype), bias)
        plain = partial(linear, x_LD, weight, bias)
        with torch.autocast("cpu", torch.bfloat16, enabled=dtype == torch.bfloat16):
            if not torch.allclose(packed(), plain(), rtol=max(1e-5, 2 * torch.finfo(dtype).eps)):
                return False
            rounds = [(_time_call(plain), _time_call(packed)) for _ in range(TRIAL_ROUNDS)]
    except RuntimeError:  # oneDNN has no such kernel for this CPU.
        return False
    plain_s, packed_s = map(statistics.median, zip(*rounds, strict=True))
    return plain_s > MIN_SPEEDUP * packed_s


def _pack_weight(weight: Tensor, dtype: torch.dtype) -> Tensor:
    """Convert a layer's weights to oneDNN's layout for any number of rows."""
    return torch.ops.mkldnn._reorder_linear_weight(weight.to(dtype), None)


def _multiply(x: Tensor, packed_weight: Tensor, bias: Tensor | None) -> Tensor:
    """Apply a linear layer in the arithmetic of its packed weights."""
    dtype = packed_weight.dtype
    bias = None if bias is None else bias.to(dtype)
    return torch.ops.mkldnn._linear_pointwise(x.to(dtype), packed_weight, bias, *NO_ACTIVATION)


def _time_call(function: Callable[[], object]) -> float:
    """Return this thread's CPU time for a call. On a busy machine, the clock would mislead."""
    started_at = time.thread_time()
    function()
    return time.thread_time() - started_at
