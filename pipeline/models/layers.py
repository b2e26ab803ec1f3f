"""Helpers to inspect any PyTorch module, and to change it temporarily or in a shallow copy."""

import copy
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import chain
from types import MethodType
from typing import Any

import torch
from torch import Tensor, nn

from .preprocessing import check_input_size


def get_module_device(module: nn.Module) -> torch.device:
    """Return the device of a module's first parameter or buffer.

    A module without tensors counts as being on the CPU.
    """
    tensor = next(chain(module.parameters(), module.buffers()), None)
    return torch.device("cpu") if tensor is None else tensor.device


def get_module_dtype(module: nn.Module) -> torch.dtype:
    """Return the dtype of a module's first floating-point parameter or buffer.

    The default is float32.
    """
    tensors = chain(module.parameters(), module.buffers())
    return next((tensor.dtype for tensor in tensors if tensor.is_floating_point()), torch.float32)


def make_example_image(input_size: Sequence[int]) -> Tensor:
    """Create an image of Gaussian noise for trial forward passes.

    It returns a batch (1, C, H, W) on the CPU. It is the same on every call.
    """
    check_input_size({"input_size": [*map(int, input_size)]})  # A file may have recorded it.
    return torch.randn(1, *input_size, generator=torch.Generator().manual_seed(0))


def copy_shallowly(module: nn.Module) -> Any:
    """Return a copy that shares all attributes, but whose patched methods are bound to the copy."""
    copied = copy.copy(module)
    for name, value in vars(module).items():
        if isinstance(value, MethodType) and value.__self__ is module:
            vars(copied)[name] = MethodType(value.__func__, copied)
    return copied


def replace_submodule(module: nn.Module, path: str, replacement: nn.Module | None) -> Any:
    """Return a shallow copy of a module in which one submodule is replaced.

    Only the containers along the dotted `path` are copied. An empty path means the module itself,
    and a replacement of None removes the submodule.
    """
    if not path:
        return replacement
    child_name, _, remaining_path = path.partition(".")
    child = module.get_submodule(child_name)
    copied = copy_shallowly(module)
    copied._modules = dict(module._modules)
    copied._modules[child_name] = replace_submodule(child, remaining_path, replacement)
    return copied


@contextmanager
def watch_outputs(
    modules: Mapping[str, nn.Module], on_output: Callable[[str, nn.Module, Any, Any], Any]
) -> Iterator[None]:
    """Register forward hooks for the duration of the block.

    `on_output` gets the name, the module, its positional inputs and its output.
    """
    hooks = (
        module.register_forward_hook(partial(on_output, name)) for name, module in modules.items()
    )
    with enter_all(hooks):
        yield


@contextmanager
def enter_all(contexts: Iterable[AbstractContextManager[Any]]) -> Iterator[None]:
    """Enter several context managers, and exit them all at the end of the block."""
    with ExitStack() as stack:
        for context in contexts:
            stack.enter_context(context)
        yield


@contextmanager
def override_attribute(objects: Iterable[Any], name: str, value: Any) -> Iterator[None]:
    """Set an attribute of several objects, and restore it at the end of the block."""
    with ExitStack() as stack:
        for target in objects:
            stack.callback(setattr, target, name, getattr(target, name))
            setattr(target, name, value)
        yield
