"""Find the device to compute on, copy tensors to it, and recognise that it is full.

This module imports PyTorch, so commands must import it lazily.
"""

from contextlib import suppress
from typing import Any

import numpy as np
import torch
from torch import Tensor

from .error_messages import end_sentence, format_one_line

INSTALLATION_URL = "https://pytorch.org/get-started/locally/"
BF16_CAPABILITIES = ("avx512_bf16", "amx_bf16", "bf16")
"""The names under which PyTorch reports bf16 instructions of x86 and ARM processors."""
OUT_OF_MEMORY_PHRASES = (
    "out of memory",  # CUDA, HIP, MPS and XPU
    "alloc_failed",  # cuBLAS, cuDNN, cuFFT and cuSOLVER allocate outside PyTorch's cache.
    "allocation_failed",  # cuDNN 9
    # On a MIG slice, PyTorch's allocator fails while it asks NVML for the details of its message.
    "nvml_success == r internal assert failed",
    "out_of_device_memory",  # Intel's runtime
    "invalid buffer size",  # A single tensor exceeds the limit of MPS.
    "can't allocate memory",  # The host
    "not enough memory",  # The host, on Windows
    "failed to allocate memory",  # ONNX Runtime
    "memoryerror",  # A failed row names the class of its exception.
)
"""Lower-case parts of the messages with which libraries report that memory has run out."""
NO_HANDLE_PHRASE = "create(handle)"
"""cuSOLVER, cuBLAS and cuSPARSE create a handle for each thread, outside PyTorch's cache. If that
cache has filled the GPU, they report this call with a status such as an internal error."""
LARGE_BATCH_PHRASES = (
    NO_HANDLE_PHRASE,
    # A kernel has too many blocks, as fused attention has beyond 65,535 rows or windows.
    "invalid configuration argument",
    # No algorithm of cuDNN gets its workspace.
    "unable to find an engine to execute this computation",
    "unable to find a valid cudnn algorithm",
    "no valid convolution algorithms available",
)
"""Lower-case parts of the messages that too large a batch can cause, among other causes."""


def choose_device() -> str:
    """Return `cuda`, `mps` or `xpu` if PyTorch can use such a GPU, and otherwise `cpu`."""
    if torch.cuda.is_available():
        return "cpu" if _lacks_kernels() else "cuda"
    is_available = torch.accelerator.is_available()
    accelerator = torch.accelerator.current_accelerator() if is_available else None
    return accelerator.type if accelerator else "cpu"


def describe_missing_gpu() -> str:
    """Explain why `choose_device` has chosen the CPU on a machine that has a GPU."""
    cause = "It supports none of the visible GPUs"
    try:
        torch.cuda.init()
    except Exception as error:  # The class depends on the build, and the message names the cause.
        cause = format_one_line(error)
    return (
        f"PyTorch {torch.__version__} cannot use the GPU: {end_sentence(cause)} Check the driver, "
        f"and install a build of PyTorch that suits it and the GPU ({INSTALLATION_URL})."
    )


def describe_device(kind: str) -> str:
    """Name a kind of device, with the product name of the current device if it is known."""
    with suppress(AttributeError, AssertionError, RuntimeError):
        return f"{kind}, {torch.get_device_module(kind).get_device_name()}"
    return kind


def measure_free_cuda_memory() -> int:
    """Return the free bytes of the CUDA device that has the fewest, or 0 if there is no device.

    Unlike `torch.cuda.mem_get_info`, this creates no context, which would take memory, and the only
    place on a GPU in exclusive mode. A device that cannot tell its use counts as empty.
    """
    free_bytes = []
    with suppress(AssertionError, RuntimeError):
        for index in range(torch.cuda.device_count()):
            free_bytes.append(torch.cuda.get_device_properties(index).total_memory)
            with suppress(Exception):  # Each vendor's library has exception classes of its own.
                free_bytes[-1] -= torch.cuda.device_memory_used(index)
    return max(0, min(free_bytes, default=0))


def read_busy_fraction(device: torch.device) -> float | None:
    """Return the part of the last moments in which a GPU ran a kernel of any process.

    The result is None for a device without such a counter, such as a MIG slice.
    """
    if device.type == "cuda":
        with suppress(Exception):  # Each vendor's library has exception classes of its own.
            return torch.cuda.utilization(device) / 100
    return None


def to_device(tensor: Tensor, device: torch.device) -> Tensor:
    """Start an asynchronous copy of a tensor to the device.

    The tensor is pinned first, because a copy from pageable memory waits for all queued kernels.
    Apple's GPUs share the host's memory, so they get a plain copy. A tensor that is already on the
    device is returned itself.
    """
    if tensor.device.type != "cpu" or device.type in ("cpu", "mps"):
        return tensor.to(device)
    # An expanded tensor cannot be pinned, because its elements share their memory.
    dense = tensor.contiguous() if 0 in tensor.stride() else tensor
    return dense.pin_memory().to(device, non_blocking=True)


def copy_array_to_device(array: np.ndarray, device: torch.device) -> Tensor:
    """Start an asynchronous copy of an array to the device. On a CPU, both share their memory."""
    return to_device(torch.from_numpy(array), device)


def wait_for_device(device: torch.device) -> None:
    """Wait until a device has finished all queued work."""
    if device.type != "cpu":
        torch.accelerator.synchronize(device)


def release_cached_memory(device: torch.device) -> None:
    """Return the unused blocks of PyTorch's cache to a GPU, where other libraries may need them."""
    if empty_cache := getattr(torch.get_device_module(device), "empty_cache", None):
        empty_cache()


def get_widest_float(device: torch.device) -> torch.dtype:
    """Return float64, or float32 for Apple's and Intel's GPUs, which may lack float64."""
    return torch.float32 if device.type in ("mps", "xpu") else torch.float64


def choose_memory_format(device: torch.device, dtype: torch.dtype) -> torch.memory_format:
    """Return the layout for convolutions. On CUDA, only tensor cores gain from channels-last."""
    lacks_tensor_cores = device.type == "cuda" and dtype == torch.float32
    return torch.contiguous_format if lacks_tensor_cores else torch.channels_last


def has_fast_bfloat16(device: torch.device) -> bool:
    """Check whether a device is a GPU that computes in bfloat16.

    NVIDIA's GPUs do so since Ampere, and Apple's since macOS 14.
    """
    if device.type == "cuda":
        return torch.cuda.is_bf16_supported(including_emulation=False)
    if device.type == "mps":
        return torch.backends.mps.is_macos_or_newer(14, 0)
    return device.type == "xpu"


def is_out_of_memory(error: BaseException | None) -> bool:
    """Check whether an exception means that the GPU or the host has no memory left.

    Its explicit causes count too, because libraries wrap such errors.
    """
    if error is None:
        return False
    return (
        isinstance(error, torch.OutOfMemoryError | MemoryError)
        or reports_out_of_memory(str(error))
        or is_out_of_memory(error.__cause__)
    )


def may_fit_in_smaller_batch(error: BaseException | None) -> bool:
    """Check whether memory ran out, or a kernel has failed as it can for too large a batch."""
    return error is not None and (
        is_out_of_memory(error)
        or any(phrase in str(error).lower() for phrase in LARGE_BATCH_PHRASES)
        or may_fit_in_smaller_batch(error.__cause__)
    )


def reports_out_of_memory(message: str) -> bool:
    """Check whether the message of an exception or of a failed row says that memory ran out."""
    return any(phrase in message.lower() for phrase in OUT_OF_MEMORY_PHRASES)


def _lacks_kernels() -> bool:
    """Return whether all NVIDIA GPUs are too old or too new for the kernels that PyTorch has."""
    with suppress(AssertionError, RuntimeError, ValueError):  # AMD's kernels have no such names.
        names = torch.cuda.get_arch_list()
        kernels = [int("".join(filter(str.isdigit, x))) for x in names if x.startswith("sm_")]
        has_ptx = any(name.startswith("compute_") for name in names)  # It serves any newer GPU.
        oldest, newest_major = min(kernels), max(kernels) // 10
        capabilities = map(torch.cuda.get_device_capability, range(torch.cuda.device_count()))
        return all(
            10 * major + minor < oldest or (major > newest_major and not has_ptx)
            for major, minor in capabilities
        )
    return False


def read_cpu_capabilities() -> dict[str, Any]:
    """Return the CPU's name and instruction sets. The result is empty under an older PyTorch."""
    return dict(getattr(torch.cpu, "get_capabilities", dict)())


def has_native_bf16() -> bool:
    """Return whether the CPU is known to have bf16 instructions."""
    capabilities = read_cpu_capabilities()
    return any(capabilities.get(name) for name in BF16_CAPABILITIES)
