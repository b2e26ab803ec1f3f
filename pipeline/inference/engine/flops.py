"""Count the FLOPs of a batch without restricting the gradient code that runs in it."""

from contextlib import nullcontext
from typing import Any

from torch.utils.flop_counter import FlopCounterMode

from ...models.conv_fusion import FUSED_FLOP_FORMULAS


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
