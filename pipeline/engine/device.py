"""Copy tensors to and from the device, and time its work, without making the host wait."""

import time
from typing import Any

import torch
from torch import Tensor


def to_device(tensor: Tensor, device: torch.device) -> Tensor:
    """Start an asynchronous copy of a tensor to the device.

    The tensor is pinned first, because a copy from pageable memory waits for all queued kernels.

    Args:
        tensor: A tensor on the host.
        device: The destination.

    Returns:
        The tensor on the device. If the device is the CPU, this is `tensor` itself.
    """
    if device.type == "cpu":
        return tensor
    return tensor.pin_memory().to(device, non_blocking=True)


def to_host(tensor: Tensor) -> Tensor:
    """Start an asynchronous copy of a tensor to the host.

    Args:
        tensor: A tensor on any device.

    Returns:
        A CPU tensor. Its values are valid only once the device has finished the work queued so far.
        If `tensor` is already on the CPU, this is `tensor` itself.
    """
    if tensor.device.type == "cpu":
        return tensor
    host_tensor = torch.empty(tensor.shape, dtype=tensor.dtype, pin_memory=True)
    return host_tensor.copy_(tensor, non_blocking=True)


def record_timestamp(device: torch.device) -> Any:
    """Mark the time at which the device finishes the work that is queued so far.

    Args:
        device: The device to time.

    Returns:
        A timestamp for `measure_elapsed_seconds`: a CUDA event, or the host's clock on a CPU.
    """
    if device.type != "cuda":
        return time.perf_counter()
    event = torch.cuda.Event(enable_timing=True)
    event.record()
    return event


def measure_elapsed_seconds(start: Any, end: Any) -> float:
    """Wait until the device has reached a timestamp, and measure the time since an earlier one.

    Args:
        start: The earlier result of `record_timestamp`.
        end: The later result of `record_timestamp`.

    Returns:
        The seconds between the two timestamps.
    """
    if isinstance(start, float):
        return end - start
    end.synchronize()
    return start.elapsed_time(end) / 1e3
