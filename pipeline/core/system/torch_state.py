"""Change PyTorch's process-wide settings and random generators for a while, and restore them.

This module imports PyTorch, so commands must import it lazily.
"""

import random
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from threading import Lock
from typing import Any

import numpy as np
import torch


class SharedSetting[Value]:
    """A process-wide setting that blocks in several threads can override at the same time.

    If each block restored what it had found, overlapping blocks would leave an override behind.
    Here the latest active block decides, and the last block to end restores the original state.

    Args:
        apply: Changes the setting, and returns a stack whose `close` undoes the change.
    """

    def __init__(self, apply: Callable[[Value], ExitStack]):
        self._apply = apply
        self._lock = Lock()
        self._requests: dict[object, Value] = {}
        self._applied: list[Value] = []
        self._undo = ExitStack()

    @contextmanager
    def override(self, value: Value) -> Iterator[None]:
        """Give the setting a value for the duration of the block."""
        request = object()
        try:
            with self._lock:
                self._requests[request] = value
                self._apply_latest_request()
            yield
        finally:
            with self._lock:
                del self._requests[request]
                self._apply_latest_request()

    def _apply_latest_request(self) -> None:
        """Apply the latest requested value, or restore the original state if there is none."""
        latest = list(self._requests.values())[-1:]
        if latest != self._applied:
            self._undo.close()
            self._applied = latest
            if latest:
                self._undo = self._apply(latest[0])


@contextmanager
def seed_global_generators(seed: int, device: torch.device | str = "cpu") -> Iterator[None]:
    """Seed the generators of Python, NumPy and PyTorch for a block, and then restore them."""
    device = torch.device(device)
    python_state, numpy_state = random.getstate(), np.random.get_state()
    is_cpu = device.type == "cpu"
    with torch.random.fork_rng([] if is_cpu else [device], device_type=device.type):
        random.seed(seed)
        np.random.seed(seed)
        torch.default_generator.manual_seed(seed)
        if not is_cpu:
            torch.get_device_module(device).manual_seed(seed)
        try:
            yield
        finally:
            random.setstate(python_state)
            np.random.set_state(numpy_state)


@contextmanager
def seed_host_generator(seed: int) -> Iterator[None]:
    """Seed the CPU's default generator for the duration of the block.

    `torch.manual_seed` would also seed the generators of all GPUs.
    """
    with torch.random.fork_rng(devices=[]):
        torch.default_generator.manual_seed(seed)
        yield


@contextmanager
def preserve_torch_settings() -> Iterator[None]:
    """Undo a block's changes of the precision, threads, default dtype and choice of kernels."""
    saved = []
    for read, write in _list_settings():
        with suppress(RuntimeError):  # An older switch is unreadable if a newer one disagrees.
            saved.append((read, write, read()))
    try:
        yield
    finally:
        for read, write, value in saved:
            with suppress(RuntimeError):
                if read() == value:
                    continue
            write(value)


@contextmanager
def use_one_thread() -> Iterator[None]:
    """Limit PyTorch to one CPU thread within the block.

    Small networks gain nothing from more threads, which wait for each other on busy cores. With one
    thread, sums also do not depend on the number of cores.
    """
    n_threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        yield
    finally:
        torch.set_num_threads(n_threads)


def set_default_dtype(dtype: torch.dtype) -> ExitStack:
    """Set the dtype of new floating-point tensors for the whole process.

    Closing the returned stack restores the previous default.
    """
    undo = ExitStack()
    undo.callback(torch.set_default_dtype, torch.get_default_dtype())
    torch.set_default_dtype(dtype)
    return undo


def set_float32_precision(device_type: str) -> ExitStack:
    """Make a kind of device compute float32 operations in full precision, in the whole process.

    Closing the returned stack restores the switches.
    """
    backends: Any = torch.backends
    undo = ExitStack()
    if device_type == "cuda":
        _set_older_matmul_switch(undo)
        _set_older_cudnn_switch(undo)
        # `cudnn` is the parent of the other switches. They follow it unless they have been set, and
        # cannot be made to follow it again, so a switch is set only if that is necessary.
        cudnn = backends.cudnn
        for switch in (cudnn, backends.cuda.matmul, cudnn.conv, cudnn.rnn):
            _set_switch(undo, switch)
    else:
        for switch in (backends.mkldnn.matmul, backends.mkldnn.conv, backends.mkldnn.rnn):
            if switch.fp32_precision != "none":
                _set_switch(undo, switch)
    return undo


def avoid_cudnn_attention() -> ExitStack:
    """Switch off cuDNN's attention in the whole process, until the returned stack is closed.

    It builds a plan for each new shape, and nearly every batch of a search has a new shape.
    """
    cuda, undo = torch.backends.cuda, ExitStack()
    if cuda.math_sdp_enabled():  # Otherwise no kernel might be left.
        undo.callback(cuda.enable_cudnn_sdp, cuda.cudnn_sdp_enabled())
        cuda.enable_cudnn_sdp(False)
    return undo


def _list_settings() -> list[tuple[Callable[[], Any], Callable[[Any], Any]]]:
    """Return the getter and the setter of each setting, before any that follows its value."""
    backends: Any = torch.backends
    cudnn, mkldnn = backends.cudnn, backends.mkldnn
    attributes = [(cudnn, name) for name in ("enabled", "benchmark", "deterministic", "allow_tf32")]
    attributes += [(mkldnn, "enabled"), (backends, "fp32_precision")]
    switches = [cudnn, backends.cuda.matmul, cudnn.conv, cudnn.rnn]
    switches += [mkldnn.matmul, mkldnn.conv, mkldnn.rnn]
    return [
        (torch.get_default_dtype, torch.set_default_dtype),
        (torch.get_num_threads, torch.set_num_threads),
        (torch.is_grad_enabled, torch.set_grad_enabled),
        (torch.is_anomaly_enabled, torch.set_anomaly_enabled),
        (torch.get_deterministic_debug_mode, torch.set_deterministic_debug_mode),
        (torch.get_float32_matmul_precision, torch.set_float32_matmul_precision),
        *((partial(getattr, *place), partial(setattr, *place)) for place in attributes),
        *(
            (partial(_read_own_value, switch), partial(setattr, switch, "fp32_precision"))
            for switch in switches
        ),
    ]


def _set_older_matmul_switch(undo: ExitStack) -> None:
    """Keep the older switch in step with the newer ones, because reading it raises otherwise."""
    backends: Any = torch.backends
    with suppress(RuntimeError):  # It is unreadable already if the caller uses the newer switches.
        if (previous := torch.get_float32_matmul_precision()) != "highest":
            for switch in (backends.cuda.matmul, backends.mkldnn.matmul):
                undo.callback(setattr, switch, "fp32_precision", _read_own_value(switch))
            undo.callback(torch.set_float32_matmul_precision, previous)
            torch.set_float32_matmul_precision("highest")


def _set_older_cudnn_switch(undo: ExitStack) -> None:
    """Clear the legacy flag `cudnn.allow_tf32`, which `cudnn.flags()` still reads."""
    cudnn: Any = torch.backends.cudnn
    with suppress(RuntimeError):
        if cudnn.allow_tf32:
            undo.callback(setattr, cudnn, "allow_tf32", True)
            cudnn.allow_tf32 = False


def _set_switch(undo: ExitStack, switch: Any) -> None:
    """Turn off reduced-precision float32 for one PyTorch backend, until `undo` closes."""
    if switch.fp32_precision != "ieee":
        undo.callback(setattr, switch, "fp32_precision", _read_own_value(switch))
        switch.fp32_precision = "ieee"


def _read_own_value(switch: Any) -> str:
    """Return a switch's `fp32_precision` without what it inherits from the switch for all."""
    backends: Any = torch.backends
    inherited = backends.fp32_precision
    backends.fp32_precision = "none"
    try:
        return switch.fp32_precision
    finally:
        backends.fp32_precision = inherited
