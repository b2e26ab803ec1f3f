"""A network in a GPU's place: a batch takes a set time and no processor.

The engine is told that there is a GPU: it gives it a batch while the one before is computed.
"""

import os
import time
from typing import Any

from torch import Tensor, nn

from pipeline import engine

free = 0.0
"""When the device has done all that it was given."""
LOG = os.open(os.environ.get("FAULT_GPUS", os.devnull), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
begin = engine.Engine.__init__


def _begin(self: engine.Engine, *given: Any, **named: Any) -> None:
    begin(self, *given, **named)
    self._depth = 2


def _seconds_between(start: float, end: float) -> float:
    time.sleep(max(0.0, end - time.monotonic()))
    return end - start


engine.Engine.__init__ = _begin
engine.moment = lambda device: max(free, time.monotonic())
engine.seconds_between = _seconds_between


class StandIn(nn.Module):
    """Linear in its pixels. FAULT_GPUS gets a line a batch: by whom, since when, its rows."""

    def __init__(self, seconds: float = 0.0, side: int = 8):
        super().__init__()
        self.seconds = seconds
        self.classifier = nn.Linear(3 * side**2, 10)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """One batch."""
        global free
        began = max(free, time.monotonic())
        free = began + self.seconds
        os.write(LOG, f"{os.getpid()} {began:.4f} {x_BCHW.shape[0]}\n".encode())
        return self.classifier(x_BCHW.flatten(1))
