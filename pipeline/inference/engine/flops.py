"""Count the FLOPs of a batch without restricting the gradient code that runs in it."""

from contextlib import nullcontext
from typing import Any

import torch
from torch.utils.flop_counter import FlopCounterMode

from ...models import Model
from ...models.cpu_passes.conv_fusion import FUSED_FLOP_FORMULAS


class _NoModuleTracker(nullcontext):
    """Attributes all operations to the whole network, and registers no hooks."""

    parents = frozenset({"Global"})


class TotalFlopCounter(FlopCounterMode):
    """PyTorch's FLOP counter without its counts by module.

    For those counts, it hooks into the gradient of every module's input, which makes
    `torch.autograd.grad` fail.
    """

    def __init__(self):
        super().__init__(display=False, custom_mapping=FUSED_FLOP_FORMULAS)
        self.mod_tracker: Any = _NoModuleTracker()


def count_forward_flops(model: Model) -> int:
    """Run a model on one image, and return the FLOPs of that pass."""
    x_1CHW = model.make_example_image()
    with torch.no_grad(), TotalFlopCounter() as counter:
        model.module(x_1CHW)
    return counter.get_total_flops()
