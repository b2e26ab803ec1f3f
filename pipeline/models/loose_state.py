"""Move what `Module.to` leaves behind: plain tensors, and devices that a network has remembered."""

import re
import sys
from contextlib import suppress
from functools import partial
from types import FunctionType, MethodType, ModuleType
from typing import Any

import torch
from torch import Tensor, nn

from ..core.system.error_messages import end_sentence

DEVICE_ERROR_PATTERN = re.compile(r"\b(cuda|mps|xpu|nvidia|devices?)\b", re.IGNORECASE)
DEVICE_NAME_PATTERN = re.compile(r"(cpu|cuda|mps|xpu)(:\d+)?")


def describe_device_error(device: Any, cause: str) -> str:
    """Return the message for a network that is tied to one device or dtype."""
    return (
        f"model: The network cannot run on {device}: {end_sentence(cause)} It is checked on the "
        "CPU and then moved to a worker's device, so its code must not fix a device or a dtype. "
        "Take both from the input, as in mean.to(x), or register the tensor as a buffer."
    )


def move_loose_state(
    module: nn.Module, device: torch.device, dtype: torch.dtype | None = None
) -> None:
    """Change the attributes of a network's layers, and the values that its pickled code holds.

    The variables of imported modules stay as they are, because other code shares them.
    """
    _Mover(device, dtype).move(module)


class _Mover:
    """Walks through objects once, and changes them in place where that is possible."""

    def __init__(self, device: torch.device, dtype: torch.dtype | None):
        self._device = device
        self._dtype = dtype
        self._visited: dict[int, Any] = {}

    def move(self, value: Any, name: Any = "") -> Any:
        """Return what replaces the value of a variable or an attribute."""
        if isinstance(value, Tensor):
            return value.to(self._device, self._dtype if value.is_floating_point() else None)
        if isinstance(value, torch.device):
            return self._device
        if isinstance(value, str):
            is_device = "dev" in str(name).lower() and DEVICE_NAME_PATTERN.fullmatch(value)
            return str(self._device) if is_device else value
        if type(value) is tuple:
            return tuple(map(self.move, value))
        if id(value) not in self._visited:
            self._visited[id(value)] = value
            self._move_contents(value)
        return value

    def _move_contents(self, value: Any) -> None:
        if isinstance(value, list):
            value[:] = map(self.move, value)
        elif isinstance(value, dict):
            for key, item in list(value.items()):
                if (
                    key not in ("_parameters", "_buffers")
                    and (moved := self.move(item, key)) is not item
                ):
                    value[key] = moved
        elif isinstance(value, partial):
            value.__setstate__((*self.move((value.func, value.args, value.keywords)), vars(value)))  # pyright: ignore[reportAttributeAccessIssue]
        elif isinstance(value, MethodType):
            self.move((value.__func__, value.__self__))
        elif isinstance(value, FunctionType):
            self._move_function(value)
        elif isinstance(value, type):
            self.move([item for item in vars(value).values() if isinstance(item, FunctionType)])
        elif hasattr(value, "__dict__") and not isinstance(value, ModuleType):
            if isinstance(value, nn.Module):  # It may be missing from its parent's children.
                value.to(self._device, self._dtype)
            self.move((vars(value), *type(value).__mro__))

    def _move_function(self, function: FunctionType) -> None:
        variables = function.__globals__
        if variables is getattr(sys.modules.get(variables.get("__name__", "")), "__dict__", None):
            return
        for name in [name for name in variables if not name.startswith("__")]:
            variables[name] = self.move(variables[name], name)
        function.__defaults__ = self.move(function.__defaults__)
        self.move(function.__kwdefaults__)
        for name, cell in zip(
            function.__code__.co_freevars, function.__closure__ or (), strict=True
        ):
            with suppress(ValueError):  # The cell is empty.
                cell.cell_contents = self.move(cell.cell_contents, name)
