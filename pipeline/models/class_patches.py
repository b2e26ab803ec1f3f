"""Keep the methods that a program has assigned to a library's classes, as in `Mlp.forward = mine`.

A pickle names such a class, so another process would get the library's method. The layers of the
copy therefore get a subclass, which is pickled with its code. The library itself stays as it is.
"""

import inspect
import sys
from types import FunctionType
from typing import Any

from torch import nn

LIBRARIES_THAT_PATCH_THEMSELVES = ("torch", *sys.stdlib_module_names)
PATCH_MARK = "pixel_quorum_keeps_patches"
"""The attribute by which such a subclass is recognised."""
UNUSED_METHODS = ("__init__", "__setstate__")
"""They do not affect a finished layer, and compilers replace them in every class."""


def find_patched_methods(layer_class: type) -> dict[str, FunctionType]:
    """Return the methods of a class that another package has assigned to it or to its bases."""
    patches = {}
    for base in reversed(layer_class.__mro__):
        for name, value in vars(base).items():
            patches.pop(name, None)
            if _is_patch(base, value) and _may_affect_passes(base, name, value):
                patches[name] = value
    return patches


def keep_class_patches(copy: nn.Module) -> None:
    """Give each layer with patched methods a subclass that defines them."""
    for layer_class in {type(layer) for layer in copy.modules()}:
        if patches := find_patched_methods(layer_class):
            patches |= _find_aliases(layer_class)
            methods = {name: _copy_function(function) for name, function in patches.items()}
            subclass = type(
                layer_class.__name__,
                (layer_class,),
                methods | {"__module__": "__main__", PATCH_MARK: True},
            )
            for layer in copy.modules():
                if type(layer) is layer_class:
                    layer.__class__ = subclass


def _find_aliases(layer_class: type) -> dict[str, FunctionType]:
    """Return the replaced methods that a patch has kept under a name such as `original_forward`."""
    patched = find_patched_methods(layer_class)
    return {
        name: value
        for base in reversed(layer_class.__mro__)
        for name, value in vars(base).items()
        if isinstance(value, FunctionType) and value.__name__ in patched.keys() - {name}
    }


def _is_patch(owner: type, value: Any) -> bool:
    if not isinstance(value, FunctionType) or owner.__module__ == "__main__":
        return False
    author = str(value.__globals__.get("__name__")).partition(".")[0]
    if author in (owner.__module__.partition(".")[0], *LIBRARIES_THAT_PATCH_THEMSELVES):
        # A decorator such as `torch.no_grad()` may wrap the patch.
        return _is_patch(owner, getattr(value, "__wrapped__", None))
    is_installed = "-packages" in value.__code__.co_filename
    return not (is_installed and inspect.unwrap(value).__module__ == owner.__module__)


def _may_affect_passes(owner: type, name: str, patch: FunctionType) -> bool:
    """Check whether a patched method could change a layer's forward or backward pass.

    A utility that a library adds to `nn.Module`, such as transformers' `smart_apply`, does not.
    """
    is_utility = owner is nn.Module and name != "forward" and not name.startswith("_")
    is_installed = "-packages" in patch.__code__.co_filename
    return name not in UNUSED_METHODS and not (is_utility and is_installed)


def _copy_function(function: FunctionType) -> FunctionType:
    """Return an equal function that no module holds, so that it cannot be pickled by its name."""
    copy = FunctionType(
        function.__code__, function.__globals__, None, function.__defaults__, function.__closure__
    )
    copy.__kwdefaults__ = function.__kwdefaults__
    return copy
