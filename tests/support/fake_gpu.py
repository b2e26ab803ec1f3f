"""A fake GPU: tensors have real shapes and devices, but nothing is computed.

It reveals two faults that a CPU hides. One is a host tensor in an operation on the device. The
other is a hidden wait, where the host needs a value from the device (`.item()`, `.cpu()`, a host
index).
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from unittest.mock import patch

import numpy as np
import torch
from torch import Tensor, nn
from torch._subclasses.fake_tensor import FakeTensor, FakeTensorMode
from torch.overrides import TorchFunctionMode
from torch.utils._pytree import tree_flatten, tree_map
from torch.utils.backend_registration import _setup_privateuseone_for_python_backend

from pixel_quorum.models import Model

_setup_privateuseone_for_python_backend("card")  # With CUDA, autograd would look for a driver.
torch.card.device_count = lambda: 0  # type: ignore[attr-defined] # Other code must not find it.
torch.card.is_available = lambda: False  # type: ignore[attr-defined]
FAKE_DEVICE = torch.device("card", 0)
HOST_READS = (
    Tensor.cpu,
    Tensor.item,
    Tensor.nonzero,
    Tensor.tolist,
    Tensor.numpy,
    Tensor.__bool__,
    Tensor.__float__,
)
INDEXING_FUNCTIONS = (
    Tensor.__getitem__,
    Tensor.__setitem__,
    Tensor.index_select,
    torch.index_select,
)


REAL_GENERATOR = torch.Generator


class FakeDeviceGenerator(torch.Generator):
    """A random number generator on the fake device. For another device, it is a real one."""

    device = FAKE_DEVICE

    def __new__(cls, device="cpu"):
        return super().__new__(cls) if "card" in str(device) else REAL_GENERATOR()


class HiddenWaitError(AssertionError):
    """An operation would make the host wait for all queued work on the device."""


def is_on_device(value: Any) -> bool:
    """Return whether a value is a tensor on the fake device."""
    return isinstance(value, FakeTensor) and value.device.type == "card"


class KernelFreeTensorMode(FakeTensorMode):
    """The fake tensor mode for a device that has no kernels."""

    avoid_device_init = True  # `torch.tensor` then creates its tensor on the host first.


class FakeGpuMode(TorchFunctionMode):
    """A mode in which device tensors are fake and host tensors stay real."""

    def __init__(self):
        super().__init__()
        self.fake = KernelFreeTensorMode(allow_non_fake_inputs=True)
        self.hooks: list[tuple[Tensor, Callable[[Tensor], None]]] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        """Run one PyTorch call, with fake tensors if it involves the device."""
        kwargs = dict(kwargs or {})
        if func is Tensor.pin_memory:
            assert not is_on_device(args[0]), "Only a host tensor can be pinned."
            return args[0]
        kwargs.pop("pin_memory", None)
        if isinstance(kwargs.get("generator"), FakeDeviceGenerator):
            del kwargs["generator"]
        if func is Tensor.copy_ and is_on_device(args[1]) and not is_on_device(args[0]):
            if not kwargs.get("non_blocking"):
                raise HiddenWaitError("a copy to the host")
            return args[0].copy_(torch.rand(args[0].shape))  # As if the copy had finished.
        if func is Tensor.register_hook and is_on_device(
            args[0]
        ):  # Autograd's thread cannot call it.
            self.hooks.append(args)
            return None
        operands = tree_flatten((args, kwargs))[0]
        uses_device = any(map(is_on_device, operands))
        if uses_device:
            _refuse_waits(func, args, operands)
        if uses_device or any(
            isinstance(operand, (torch.device, str)) and "card" in str(operand)
            for operand in operands
        ):
            args, kwargs = tree_map(self._make_fake, (args, kwargs))
            with self.fake:
                result = func(*args, **kwargs)
            if func is Tensor.backward:
                self._call_hooks()
            return result
        return func(*args, **kwargs)

    def _call_hooks(self) -> None:
        """Call the registered gradient hooks with a tensor of the right shape."""
        hooks, self.hooks = self.hooks, []
        with self:
            for tensor, hook in hooks:
                hook(tensor.detach())

    def _make_fake(self, value: Any) -> Any:
        """Convert a real tensor to a fake tensor, and return any other value unchanged."""
        is_real = isinstance(value, Tensor) and not isinstance(value, FakeTensor)
        return self.fake.from_tensor(value) if is_real else value


def _refuse_waits(func: Any, args: Sequence[Any], operands: Sequence[Any]) -> None:
    """Raise `HiddenWaitError` for an operation that would synchronise a real GPU."""
    if func in HOST_READS or (
        func is Tensor.to and any(str(value) == "cpu" for value in operands[1:])
    ):
        raise HiddenWaitError(f"{func.__name__}: a value of the device")
    if func in INDEXING_FUNCTIONS:
        index = args[1] if isinstance(args[1], tuple) else args[1:2]
        for value in index:
            is_host_tensor = isinstance(value, Tensor) and value.dim() and not is_on_device(value)
            if is_host_tensor or isinstance(value, (list, np.ndarray)):
                raise HiddenWaitError(f"{func.__name__}: an index of the host")


@contextmanager
def use_fake_gpu(model: Model) -> Iterator[Model]:
    """Move a model to the fake device, after computing the properties that it caches once."""
    cached = [model._parts, model.feature_map, transformer := model.transformer]
    if transformer is not None:
        cached += [
            transformer._can_drop_tokens,
            transformer.head_token_slices,
            transformer.uses_attention_pool,
        ]
    gpu = FakeGpuMode()

    def move_to_device(tensor: Tensor) -> Tensor:
        """Return a fake copy of a tensor on the device."""
        with gpu.fake:
            return gpu.fake.from_tensor(tensor).to(FAKE_DEVICE)

    module: nn.Module = model.module
    module._apply(move_to_device)
    object.__setattr__(model, "device", FAKE_DEVICE)
    with (
        gpu,
        patch("pixel_quorum.inference.engine.batching.TotalFlopCounter", NullFlopCounter),
        patch("torch.accelerator.synchronize"),  # The engine's own wait after a batch is intended.
        patch("torch.Generator", FakeDeviceGenerator),
    ):
        yield model


class NullFlopCounter:
    """Replaces the FLOP counter, which would run operations on a device that does not exist."""

    def __init__(self, **settings: Any):
        pass

    def __enter__(self) -> NullFlopCounter:
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def get_total_flops(self) -> int:
        """Return 0."""
        return 0
