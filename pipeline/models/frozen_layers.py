"""Record the graph of a network that runs layers under `no_grad`, or detaches their outputs.

A linear probe or a side branch does so to train only a part. The output is still a differentiable
function of the image, and a gradient that stopped there would not be that of the network.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

GradientStops = frozenset[tuple[str, str]]
"""The file and the name of each function in which a network stops the gradient."""
_DETACHING = (
    *(Tensor.detach, Tensor.detach_, torch.detach, torch.ops.aten.detach.default),
    Tensor.data.__get__,  # pyright: ignore[reportAttributeAccessIssue]
)


class _IgnoreStops(TorchFunctionMode):
    """Ignores only the network's own stops, because the hooks of a method may rely on theirs."""

    def __init__(self, stops: GradientStops | None):
        super().__init__()
        self._stops = stops
        self.ignored: set[tuple[str, str]] = set()

    def __torch_function__(
        self, func: Callable, types: Any, args: tuple[Any, ...] = (), kwargs: Any = None
    ) -> Any:
        if args and (func is torch._C._set_grad_enabled or func in _DETACHING):
            frame = sys._getframe(1)
            while frame.f_back and frame.f_globals is vars(torch.autograd.grad_mode):
                frame = frame.f_back
            place = (frame.f_code.co_filename, frame.f_code.co_qualname)
            if self._stops is None or place in self._stops:
                self.ignored.add(place)
                return args[0] if func in _DETACHING else None
        return func(*args, **(kwargs or {}))


@contextmanager
def ignore_gradient_stops(stops: GradientStops | None) -> Iterator[set[tuple[str, str]]]:
    """Let gradients pass some stops, or all stops for None, and collect those that occur."""
    # Code that expects no graph may overwrite values that the graph needs, as in `x /= x.norm()`.
    keep_copies = torch.autograd.graph.saved_tensors_hooks(
        lambda x: x.detach().clone() if x.requires_grad else x, lambda x: x
    )
    with keep_copies, _IgnoreStops(stops) as mode:
        yield mode.ignored


@contextmanager
def record_frozen_layers(network: nn.Module, stops: GradientStops) -> Iterator[None]:
    """Let each call of a network ignore its stops, unless the caller has turned gradients off."""
    call = ExitStack()

    def begin(*_: Any) -> None:
        if torch.is_grad_enabled():
            call.enter_context(ignore_gradient_stops(stops))

    with (
        network.register_forward_pre_hook(begin),
        network.register_forward_hook(lambda *_: call.close(), prepend=True, always_call=True),
    ):
        yield
