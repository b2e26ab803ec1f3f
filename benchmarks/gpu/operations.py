"""Count the tensor operations of a launch, and separate their time from the host's own time."""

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


class OperationCounter(TorchDispatchMode):
    """Adds `operations`, `waits`, `flops`, and the CPU time `operations_s` to `totals`."""

    def __init__(self, totals: Counter):
        super().__init__()
        self.totals = totals

    def __torch_dispatch__(self, operator: Any, types: Any, args: Any = (), kwargs: Any = None):
        started_at = time.thread_time()
        result = operator(*args, **(kwargs or {}))
        packet = operator.overloadpacket
        self.totals["operations"] += not (operator.is_view or packet in FREE_OPERATIONS)
        self.totals["waits"] += packet in WAITING_OPERATIONS
        self.totals["flops"] += count_flops(packet, args, result)
        self.totals["operations_s"] += time.thread_time() - started_at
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
