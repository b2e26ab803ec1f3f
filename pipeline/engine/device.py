"""Transfers to and from the device, its time and memory, and how large batches suit it."""

import ctypes
import resource
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from torch import Tensor


def to_device(tensor: Tensor, device: torch.device) -> Tensor:
    """Start a copy to the device; a pageable one would wait for all that runs there."""
    if device.type == "cpu":
        return tensor
    return tensor.pin_memory().to(device, non_blocking=True)


def to_host(tensor: Tensor) -> Tensor:
    """Start a copy to the host; it is there once the device has got so far."""
    if tensor.device.type == "cpu":
        return tensor
    host = torch.empty(tensor.shape, dtype=tensor.dtype, pin_memory=True)
    return host.copy_(tensor, non_blocking=True)


def record_timestamp(device: torch.device) -> Any:
    """Now, as the device counts time: when it gets this far."""
    if device.type != "cuda":
        return time.perf_counter()
    event = torch.cuda.Event(enable_timing=True)
    event.record()
    return event


def measure_elapsed_seconds(start: Any, end: Any) -> float:
    """Seconds from one moment to another, for which it waits."""
    if isinstance(start, float):
        return end - start
    end.synchronize()
    return start.elapsed_time(end) / 1e3


class PeakMemory:
    """Bytes in use at the highest since construction, beyond those in use then.

    On a GPU those of tensors. On a CPU the process's resident memory, tensors and all: freed blocks
    that glibc keeps are given back first, and Linux told to begin its high-water mark anew. Where
    it cannot be told, only what exceeds the process's highest so far is seen.
    """

    def __init__(self, device: torch.device):
        self._device = device
        if device.type == "cuda":
            torch.cuda.synchronize(device)
            torch.cuda.reset_peak_memory_stats(device)
            self._before = torch.cuda.memory_allocated(device)
            return
        with suppress(OSError, AttributeError):
            ctypes.CDLL("libc.so.6").malloc_trim(0)
        with suppress(OSError):
            Path("/proc/self/clear_refs").write_bytes(b"5")
        self._before = _resident()

    def measure_bytes(self) -> int:
        """Waits for the device."""
        if self._device.type == "cuda":
            torch.cuda.synchronize(self._device)
            return torch.cuda.max_memory_allocated(self._device) - self._before
        return max(0, _resident() - self._before)


def _resident() -> int:
    """The high-water mark of resident memory, bytes."""
    with suppress(OSError):
        for line in Path("/proc/self/status").read_text("utf-8", "replace").splitlines():
            if line.startswith("VmHWM:"):
                return 1024 * int(line.split()[1])
    return 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss


def keep_freed_memory() -> None:
    """Have glibc keep freed blocks: returning activations to the system after every layer halves a
    CNN's speed on a CPU (page faults). No effect on other C libraries."""
    try:
        libc = ctypes.CDLL("libc.so.6")
        for option, value in ((-4, 0), (-1, 2**31 - 1), (-2, 64 << 20)):  # mmap, trim, top pad
            libc.mallopt(option, value)
    except (OSError, AttributeError):
        pass


TIMED_BATCHES_PER_SIZE = 3
"""Full batches of a size whose best says how fast it is: others may keep the machine busy."""


@dataclass(eq=False)
class TokenBudget:
    """Tokens of one program's batches; grows, to `most` at the most, while larger batches are
    faster per token."""

    tokens: int
    growing: bool
    max_tokens: int | None = None
    best_rate: float = 0.0
    rates: list[float] = field(default_factory=list)

    def record_batch(self, tokens: int, seconds: float) -> None:
        """Double for as long as full batches are at least 5 % faster per token than those of half
        the size, and go back to the last that were."""
        if not self.growing or tokens <= 0.9 * self.tokens:
            return
        self.rates.append(tokens / seconds)
        if len(self.rates) < TIMED_BATCHES_PER_SIZE:
            return
        rate, self.rates = max(self.rates), []
        if rate <= 1.05 * self.best_rate:
            self.tokens //= 2
            self.growing = False
        elif self.max_tokens is not None and 2 * self.tokens > self.max_tokens:
            self.growing = False
        else:
            self.best_rate = rate
            self.tokens *= 2

    def halve(self, tokens: int) -> None:
        """So many did not fit."""
        self.tokens = max(1, tokens // 2)
        self.growing = False


def interpolate_flops(counted: Mapping[int, float], length: int) -> float:
    """FLOPs of a row, a quadratic in its length (attention is), through three counted lengths."""
    if length in counted:
        return counted[length]
    (a, fa), (b, fb), (c, fc) = counted.items()
    x = length
    return (
        fa * (x - b) * (x - c) / ((a - b) * (a - c))
        + fb * (x - a) * (x - c) / ((b - a) * (b - c))
        + fc * (x - a) * (x - b) / ((c - a) * (c - b))
    )
