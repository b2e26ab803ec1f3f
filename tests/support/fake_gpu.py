"""A GPU that is not there: shapes and devices are those of a card, nothing is computed.

Two faults that a CPU hides show on it: a tensor of the host in an operation of the device, and a
hidden wait, where the host asks the device for a value (`.item()`, `.cpu()`, a host's index).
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

from pipeline.models import Model

_setup_privateuseone_for_python_backend("card")  # autograd asks CUDA for a driver
torch.card.device_count = lambda: 0  # type: ignore[attr-defined] # others are not to find it
torch.card.is_available = lambda: False  # type: ignore[attr-defined]
CARD = torch.device("card", 0)
READS = (Tensor.cpu, Tensor.item, Tensor.tolist, Tensor.numpy, Tensor.__bool__, Tensor.__float__)
INDEXES = (Tensor.__getitem__, Tensor.__setitem__, Tensor.index_select, torch.index_select)


REAL = torch.Generator


class Dice(torch.Generator):
    """A generator of the device."""

    device = CARD


class HiddenWaitError(AssertionError):
    """The host waits for all that runs on the device."""


def on_card(one: Any) -> bool:
    """Whether it is a tensor of the card."""
    return isinstance(one, FakeTensor) and one.device.type == "card"


class Fake(FakeTensorMode):
    """Of a device without kernels of its own."""

    avoid_device_init = True  # `torch.tensor` makes its tensor on the host first


class Gpu(TorchFunctionMode):
    """Within it, tensors of the device are fake, and those of the host stay what they are."""

    def __init__(self):
        super().__init__()
        self.fake = Fake(allow_non_fake_inputs=True)
        self.hooks: list[tuple[Tensor, Callable[[Tensor], None]]] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        """Answer one call of torch."""
        kwargs = dict(kwargs or {})
        if func is Tensor.pin_memory:
            return args[0]
        kwargs.pop("pin_memory", None)
        if isinstance(kwargs.get("generator"), Dice):
            del kwargs["generator"]
        if func is Tensor.copy_ and on_card(args[1]) and not on_card(args[0]):
            if not kwargs.get("non_blocking"):
                raise HiddenWaitError("a copy to the host")
            return args[0].copy_(torch.rand(args[0].shape))  # as if it had landed
        if func is Tensor.register_hook and on_card(args[0]):  # its own thread cannot call them
            self.hooks.append(args)
            return None
        given = tree_flatten((args, kwargs))[0]
        touched = any(map(on_card, given))
        if touched:
            _refuse_waits(func, args, given)
        if touched or any(isinstance(o, (torch.device, str)) and "card" in str(o) for o in given):
            args, kwargs = tree_map(self._faked, (args, kwargs))
            with self.fake:
                found = func(*args, **kwargs)
            if func is Tensor.backward:
                self._call_hooks()
            return found
        return func(*args, **kwargs)

    def _call_hooks(self) -> None:
        """With what is of the gradient's shape."""
        hooks, self.hooks = self.hooks, []
        with self:
            for tensor, hook in hooks:
                hook(tensor.detach())

    def _faked(self, one: Any) -> Any:
        real = isinstance(one, Tensor) and not isinstance(one, FakeTensor)
        return self.fake.from_tensor(one) if real else one


def _refuse_waits(func: Any, args: Sequence[Any], given: Sequence[Any]) -> None:
    """Raise HiddenWaitError for what a card does only after all that it was asked before."""
    if func in READS or (func is Tensor.to and any(str(one) == "cpu" for one in given[1:])):
        raise HiddenWaitError(f"{func.__name__}: a value of the device")
    if func in INDEXES:
        index = args[1] if isinstance(args[1], tuple) else args[1:2]
        for one in index:
            host = isinstance(one, Tensor) and one.dim() and not on_card(one)
            if host or isinstance(one, (list, np.ndarray)):
                raise HiddenWaitError(f"{func.__name__}: an index of the host")


@contextmanager
def on_gpu(model: Model) -> Iterator[Model]:
    """The model on such a card, with all that is found out about it once, while it is loaded."""
    found = [model._parts, model.feature_map, transformer := model.transformer]
    if transformer is not None:
        found += [
            transformer._can_drop_tokens,
            transformer.head_token_slices,
            transformer.uses_attention_pool,
        ]
    gpu = Gpu()

    def moved(tensor: Tensor) -> Tensor:
        with gpu.fake:
            return gpu.fake.from_tensor(tensor).to(CARD)

    module: nn.Module = model.module
    module._apply(moved)
    object.__setattr__(model, "device", CARD)
    with (
        gpu,
        patch("pipeline.engine.FlopCounterMode", Uncounted),
        patch("torch.Generator", lambda device="cpu": Dice() if "card" in str(device) else REAL()),
    ):
        yield model


class Uncounted:
    """Operations are not counted: that mode runs them again, on a card that there is not."""

    def __init__(self, **settings: Any):
        pass

    def __enter__(self) -> "Uncounted":
        return self

    def __exit__(self, *error: object) -> None:
        pass

    def get_total_flops(self) -> int:
        """None."""
        return 0
