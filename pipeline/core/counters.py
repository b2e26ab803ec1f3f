"""Counters of the engine's work.

They live outside `engine`, so that the driver can add them up without importing PyTorch.
"""

import operator
from dataclasses import dataclass


@dataclass
class Counters:
    """The work that an engine has done so far. `+` and `-` apply to each field.

    Attributes:
        forwards: The number of forward passes, counting each row of a batch as one.
        tokens: The number of tokens in those forward passes.
        flops: The number of floating-point operations in those forward passes.
        seconds: The time spent on the batches.
        finished: The number of forward passes that the finished images took.
        waited_seconds: The time for which the host has waited for the device.
        launch_seconds: The time in which the host has launched the batches.
        shrunk_batches: How often a lack of memory has left less than half the initial batch size.
    """

    forwards: int = 0
    tokens: int = 0
    flops: int = 0
    batches: int = 0
    seconds: float = 0.0
    images: int = 0
    finished: int = 0
    requests: int = 0
    waited_seconds: float = 0.0
    launch_seconds: float = 0.0
    shrunk_batches: int = 0

    def __add__(self, other: Counters) -> Counters:
        return Counters(*map(operator.add, vars(self).values(), vars(other).values(), strict=True))

    def __sub__(self, other: Counters) -> Counters:
        return Counters(*map(operator.sub, vars(self).values(), vars(other).values(), strict=True))
