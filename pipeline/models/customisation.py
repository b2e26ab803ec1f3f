"""Find the layers that may compute something else than their class suggests.

A faster path that skips, replaces or reshapes the call of such a layer would lose the user's
change. A trial on one image is not enough, because a change such as a clamp may not act on it.
"""

import inspect
from typing import Any

import torch
from torch import nn

from .class_patches import PATCH_MARK, find_patched_methods

LIBRARIES = frozenset({"torch", "torchvision", "timm", "peft"})
"""The packages whose layers the faster paths know."""
BYPASSED_METHODS = ("forward", "forward_features", "forward_head", "_conv_forward")


def is_customised(layer: nn.Module) -> bool:
    """Return whether a layer has hooks or a patched method."""
    forward_hooks = layer._forward_hooks or layer._forward_pre_hooks
    return bool(forward_hooks or layer._backward_hooks or layer._backward_pre_hooks) or is_patched(
        layer
    )


def is_patched(layer: nn.Module) -> bool:
    """Return whether a method was replaced in a layer, or in its class if that is a library's."""
    # A patch of a class reaches the workers as a subclass with the same name.
    namesakes = (cls for cls in type(layer).__mro__[:2] if cls.__name__ == type(layer).__name__)
    is_library_class = any(cls.__module__.partition(".")[0] in LIBRARIES for cls in namesakes)
    return not isinstance(layer, torch.fx.GraphModule) and (
        has_replaced_method(layer) or (is_library_class and not _has_library_methods(layer))
    )


def has_replaced_method(layer: nn.Module) -> bool:
    """Return whether a program has assigned another method to a layer or to its class."""
    cls = type(layer)
    names = [name for name in vars(layer) if callable(getattr(cls, name, None))]
    # A method such as `train` or `state_dict` takes no part in a pass.
    is_used = (name == "forward" or name[0] == "_" or name not in vars(nn.Module) for name in names)
    return any(is_used) or PATCH_MARK in vars(cls) or bool(find_patched_methods(cls))


def is_stock_layer(layer: nn.Module) -> bool:
    """Return whether a layer itself runs only code of the known libraries."""
    return not is_customised(layer) and _has_library_methods(layer)


def has_customised_layers(network: nn.Module) -> bool:
    """Return whether a network or any module in it has hooks or a patched method."""
    return any(map(is_customised, network.modules()))


def _has_library_methods(layer: nn.Module) -> bool:
    methods = (getattr(type(layer), name, None) for name in BYPASSED_METHODS)
    return all(_get_package(method) in LIBRARIES for method in methods if method)


def _get_package(function: Any) -> str:
    """Return the package that defines a function. `functools.wraps` would forge `__module__`."""
    if _read_package(function) == "torch":  # It may be a decorator, such as `no_grad`.
        function = inspect.unwrap(function)
    return _read_package(function)


def _read_package(function: Any) -> str:
    return getattr(function, "__globals__", {}).get("__name__", "").partition(".")[0]
