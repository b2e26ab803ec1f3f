"""A stand-in GPU that really computes, so that its results can be compared with the CPU's.

Its tensors live on the host, and a label on their storage names the device that they stand for.
Unlike `fake_gpu`, it reveals wrong results. It enforces these rules of real devices:

- An operation cannot mix tensors of different devices.
- A device tensor can be neither pinned nor converted to NumPy, and `mps` has no float64.
- A non-blocking copy to the host is scrambled until the host waits for that very device.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import torch
from torch import Tensor
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_leaves

CPU = torch.device("cpu")
DEVICE_TYPES = ("cpu", "cuda", "mps", "xpu")
HOST_READS = {
    "item",
    "tolist",
    "__bool__",
    "__float__",
    "__int__",
    "__index__",
    "equal",
    "allclose",
}
"""The functions that return values to the host, and so wait for the device."""
ACCEPT_HOST_OPERANDS = {"__getitem__", "__setitem__", "__set__", "copy_", "view_as", "expand_as"}
HostGenerator = torch.Generator


def locate(tensor: Tensor) -> torch.device:
    """Return the device that a tensor stands for."""
    with torch._C.DisableTorchFunction():
        is_dense = tensor.layout == torch.strided
        return getattr(tensor.untyped_storage(), "stands_for", CPU) if is_dense else CPU


def place(result: Any, device: torch.device) -> Any:
    """Label all tensors in a function's result with a device, and return the result."""
    if device == CPU:
        return result
    with torch._C.DisableTorchFunction():
        for tensor in find_tensors(result):
            if device.type == "mps" and tensor.dtype == torch.float64:
                raise TypeError("MPS has no float64.")
            tensor.untyped_storage().stands_for = device  # type: ignore[attr-defined]
    return result


def find_tensors(values: Any) -> list[Tensor]:
    """Return the tensors in nested containers."""
    return [value for value in tree_leaves(values) if isinstance(value, Tensor)]


def parse_device(value: Any) -> torch.device | None:
    """Return the device that an argument names, with its index, or None if it names none."""
    if not isinstance(value, str | torch.device) or not str(value).startswith(DEVICE_TYPES):
        return None
    device = torch.device(value)
    return CPU if device.type == "cpu" else torch.device(device.type, device.index or 0)


class DeviceGenerator(HostGenerator):
    """The host's random numbers, under the name of a device.

    It replaces `torch.Generator`, which must stay a class for the annotations of lazy imports.
    """

    device = CPU

    def __new__(cls, device: Any = "cpu") -> DeviceGenerator:
        generator = super().__new__(cls)
        generator.device = parse_device(device) or CPU
        return generator


class Gpus:
    """The state of all stand-in devices. The current device is always number 0.

    Attributes:
        operations: The number of operations that each device has computed.
        blocking_uploads: The number of copies from unpinned memory, each of which stalls the host.
        waits: The number of times that the host has waited for a device.
    """

    def __init__(self):
        self.operations: Counter[torch.device] = Counter()
        self.blocking_uploads = 0
        self.waits = 0
        self._downloads: defaultdict[torch.device, list[tuple[Tensor, Tensor]]] = defaultdict(list)
        self._n_arrived: Counter[torch.device] = Counter()

    def start_download(self, destination: Tensor, source: Tensor) -> Tensor:
        """Queue a copy to the host, and fill the destination with wrong values meanwhile."""
        values = source.detach().clone()
        self._downloads[locate(source)].append((destination, values))
        return destination.copy_(values.flatten().roll(1).view_as(values))

    def count_downloads(self, device: torch.device) -> int:
        """Return the number of copies that have ever been queued on a device."""
        return len(self._downloads[device])

    def wait(self, device: Any = "cuda", n_downloads: int | None = None) -> None:
        """Complete a device's first `n_downloads` copies, or all of them."""
        device = parse_device(device) or CPU
        self.waits += device != CPU
        due = self._downloads[device][self._n_arrived[device] : n_downloads]
        self._n_arrived[device] += len(due)
        with torch._C.DisableTorchFunction(), torch.inference_mode():
            for destination, values in due:
                destination.copy_(values)


class Event:
    """Replaces `torch.cuda.Event`. It covers the work before it on a single device."""

    def __init__(self, gpus: Gpus, **options: Any):
        self._gpus = gpus

    def record(self, stream: Any = None) -> None:
        """Mark the end of the queue of the stream's device, or else of the current device."""
        self._device = parse_device(stream.device if stream else "cuda") or CPU
        self._n_downloads = self._gpus.count_downloads(self._device)

    def synchronize(self) -> None:
        """Wait for the marked work."""
        self._gpus.wait(self._device, self._n_downloads)

    def elapsed_time(self, later: Event) -> float:
        """Return one millisecond."""
        return 1.0


class DeviceRules(TorchFunctionMode):
    """Runs every PyTorch call on the host, after checking that a real device would accept it."""

    def __init__(self, gpus: Gpus):
        super().__init__()
        self._gpus = gpus

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        """Run one call."""
        kwargs = {key: value for key, value in (kwargs or {}).items() if key != "pin_memory"}
        name = getattr(func, "__name__", "")
        home = locate(args[0]) if args and isinstance(args[0], Tensor) else CPU
        if name == "__get__" and home != CPU:
            device_attributes = {"device": home, "is_cpu": False, "is_cuda": home.type == "cuda"}
            attribute = getattr(func.__self__, "__name__", "")
            return (
                device_attributes[attribute]
                if attribute in device_attributes
                else place(func(*args), home)
            )
        if name in ("device", "_parse_to", "__deepcopy__", "_has_compatible_shallow_copy_type"):
            return place(func(*args, **kwargs), home)
        if name == "numpy" and kwargs.get("force"):
            self._gpus.wait(home)
            return func(*args, **kwargs)
        if name == "cuda":
            return self._move(Tensor.to, home, (args[0], "cuda"), kwargs)
        if name in ("pin_memory", "numpy", "__array__") and home != CPU:
            raise TypeError(f"{name} needs a tensor on the host, not on {home}.")
        if name == "pin_memory":  # Like the real function, this fails for an expanded tensor.
            return torch.empty_strided(args[0].shape, args[0].stride(), dtype=args[0].dtype).copy_(
                args[0]
            )
        if name in ("to", "cpu", "type_as"):
            return self._move(func, home, args, kwargs)
        if name == "register_hook" and home != CPU:
            return func(args[0], partial(self._call_hook, args[1], home))
        if device := parse_device(kwargs.get("device")):
            self._gpus.blocking_uploads += device != CPU and name in ("tensor", "as_tensor")
            return place(func(*args, **kwargs | {"device": CPU}), device)
        return self._compute(func, name, home, args, kwargs)

    def _move(self, func: Any, home: torch.device, args: Any, kwargs: dict[str, Any]) -> Tensor:
        """Run `to`, `cpu` or `type_as`."""
        tensor, *options = args
        named_devices = [*map(parse_device, [*options, *kwargs.values()])]
        named_devices += map(locate, find_tensors(options))
        target = CPU if func.__name__ == "cpu" else next(filter(None, named_devices), home)
        options = [CPU if parse_device(option) else option for option in options]
        kwargs = {key: CPU if parse_device(value) else value for key, value in kwargs.items()}
        result = func(tensor, *options, **kwargs)
        if target == home:
            return place(result, home)
        if not kwargs.get("non_blocking"):
            self._gpus.wait(home)
            self._gpus.blocking_uploads += home == CPU
        elif target == CPU:
            return self._gpus.start_download(torch.empty_like(result), place(result, home))
        return place(result.clone(), target)

    def _compute(self, func: Any, name: str, home: torch.device, args: Any, kwargs: Any) -> Any:
        """Run any other function on the device of its operands."""
        tensors = find_tensors((args, kwargs))
        devices = {locate(tensor) for tensor in tensors} - {CPU}
        if not devices:
            return func(*args, **kwargs)
        device = devices.pop()
        self._gpus.operations[device] += 1
        self._gpus.blocking_uploads += name == "new_tensor"
        if name == "copy_" and home == CPU and kwargs.get("non_blocking"):
            return self._gpus.start_download(*args)
        is_download = name in ("copy_", "__setitem__", "__set__") and home == CPU
        if name in HOST_READS or is_download:
            self._gpus.wait(device)
            return func(*args, **kwargs)
        has_host_operand = any(locate(item) == CPU and item.numel() > 1 for item in tensors)
        may_mix = name in ACCEPT_HOST_OPERANDS and home != CPU
        if devices or (has_host_operand and not may_mix):
            raise RuntimeError(f"{name} got tensors of {device} and of another device.")
        return place(func(*args, **kwargs), device)

    def _call_hook(self, hook: Callable, device: torch.device, gradient: Tensor) -> Any:
        """Call a gradient hook, which autograd runs outside of this mode."""
        with self:
            return hook(place(gradient, device))


def _tag_storage(storage: Any) -> str | None:
    return str(storage.stands_for) if hasattr(storage, "stands_for") else None


def _restore_storage(storage: Any, location: str) -> Any:
    if location == "cpu":
        return None
    storage.stands_for = parse_device(location)
    return storage


@contextmanager
def use_computing_gpus() -> Iterator[Gpus]:
    """Make devices such as `cuda:1`, `mps` and `xpu` work in the block, also in new threads."""
    gpus = Gpus()
    run_thread = threading.Thread.run

    def run_with_rules(thread: threading.Thread) -> None:
        """Run a new thread, which does not inherit the mode."""
        with DeviceRules(gpus):
            run_thread(thread)

    replacements = {
        "threading.Thread.run": run_with_rules,
        "torch.Generator": DeviceGenerator,
        "torch.accelerator.synchronize": gpus.wait,
        "torch.cuda.Event": partial(Event, gpus),
        "torch.cuda.current_stream": lambda device="cuda": SimpleNamespace(device=device),
        "torch.cuda._lazy_init": lambda: None,
        "torch.cuda.get_rng_state": lambda device="cuda": torch.get_rng_state(),
        "torch.cuda.set_rng_state": lambda state, device="cuda": None,
        "torch.cuda.manual_seed": lambda seed: None,
        "torch.xpu._lazy_init": lambda: None,
    }
    storage_handlers = [(0, _tag_storage, _restore_storage), *torch.serialization._package_registry]
    with ExitStack() as stack:
        for target, replacement in replacements.items():
            stack.enter_context(patch(target, replacement))
        stack.enter_context(patch("torch.serialization._package_registry", storage_handlers))
        stack.enter_context(DeviceRules(gpus))
        yield gpus
