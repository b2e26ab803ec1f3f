"""Count the tensor operations of a launch, and repeat the launch without its arithmetic."""

import time
from collections import Counter
from typing import Any

import torch
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils.flop_counter import flop_registry

from pipeline.models.cpu_passes.conv_fusion import FUSED_FLOP_FORMULAS

aten = torch.ops.aten
WAITING_OPERATIONS = {aten.item, aten._local_scalar_dense, aten.nonzero, aten.equal}
"""On a GPU, the host has to wait for the results of these operations."""
FREE_OPERATIONS = {aten._unsafe_view, aten.dropout, aten.empty, aten.detach_}
"""These operations start no kernel in eval mode, although they are not declared as views."""
COPYING_VIEWS = {aten.reshape, aten.flatten, aten.to, aten.contiguous}
"""These operations are declared as views, but may copy."""
Layout = tuple[torch.Size, tuple[int, ...]]


class OperationCounter(TorchDispatchMode):
    """Adds `operations`, `waits` and `flops` to `totals`.

    `layouts` has an item for each operation: the shape and strides of its result if that is a new
    float32 tensor, and otherwise None.
    """

    def __init__(self, totals: Counter):
        super().__init__()
        self.totals = totals
        self.layouts: list[Layout | None] = []

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None):
        result = operator(*args, **(kwargs or {}))
        packet = operator.overloadpacket
        is_kernel = not (operator.is_view or packet in FREE_OPERATIONS)
        self.totals["operations"] += is_kernel
        self.totals["waits"] += packet in WAITING_OPERATIONS
        self.totals["flops"] += count_flops(packet, args, result)
        is_new = is_kernel and not operator._schema.is_mutable
        is_float = isinstance(result, torch.Tensor) and result.dtype == torch.float32
        self.layouts.append((result.shape, result.stride()) if is_new and is_float else None)
        return result


class WithoutArithmetic(TorchDispatchMode):
    """Repeats a counted launch as a GPU's host sees it: an operation only allocates its result.

    Real arithmetic would empty the processor's caches between any two lines of Python. Operations
    without a layout still run, and `computing_s` is their CPU time unless they are views.
    """

    def __init__(self, layouts: list[Layout | None]):
        super().__init__()
        self._layouts = iter(layouts)
        self.computing_s = 0.0

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None):
        if layout := next(self._layouts):
            return torch.empty_strided(*layout)
        if operator.is_view and operator.overloadpacket not in COPYING_VIEWS:
            return operator(*args, **(kwargs or {}))
        started_at = time.thread_time()
        result = operator(*args, **(kwargs or {}))
        self.computing_s += time.thread_time() - started_at
        return result


def count_flops(packet: Any, args: Any, result: Any) -> int:
    """Count the FLOPs of products, which arrive whole in inference mode and decomposed outside."""
    if packet in (aten.linear, aten.matmul):
        return 2 * result.numel() * args[0].shape[-1]
    if "scaled_dot_product" in packet.__name__:
        return 4 * args[0].numel() * args[1].shape[-2]
    if packet == aten.conv2d:
        return 2 * result.numel() * args[1][0].numel()
    if packet in FUSED_FLOP_FORMULAS:
        shapes = [getattr(argument, "shape", None) for argument in args]
        return FUSED_FLOP_FORMULAS[packet](*shapes, out_shape=result.shape)
    return flop_registry[packet](*args, out_val=result) if packet in flop_registry else 0
