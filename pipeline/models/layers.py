"""Helpers to inspect any PyTorch module, and to change it temporarily or in a shallow copy."""

import copy
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import chain
from typing import Any

import torch
from torch import Tensor, nn


def get_module_device(module: nn.Module) -> torch.device:
    """Return the device of a module's first parameter or buffer.

    Args:
        module: Any module.

    Returns:
        That device, or the CPU if the module holds no tensors.
    """
    tensor = next(chain(module.parameters(), module.buffers()), None)
    return torch.device("cpu") if tensor is None else tensor.device


def get_module_dtype(module: nn.Module) -> torch.dtype:
    """Return the dtype of a module's first floating-point parameter or buffer.

    Args:
        module: Any module.

    Returns:
        That dtype, or float32 if the module holds no floating-point tensors.
    """
    tensors = chain(module.parameters(), module.buffers())
    return next((tensor.dtype for tensor in tensors if tensor.is_floating_point()), torch.float32)


def make_example_image(input_size: Sequence[int]) -> Tensor:
    """Create an image of Gaussian noise for trial forward passes.

    Args:
        input_size: The size (C, H, W).

    Returns:
        A batch (1, C, H, W) on the CPU. It is the same on every call.
    """
    return torch.randn(1, *input_size, generator=torch.Generator().manual_seed(0))


def replace_submodule(module: nn.Module, path: str, replacement: nn.Module | None) -> Any:
    """Return a shallow copy of a module in which one submodule is replaced.

    Args:
        module: The original, which is not changed.
        path: The dotted path of the submodule. An empty path means the module itself.
        replacement: The new submodule, or None to remove the old one.

    Returns:
        The copy. Only the containers along `path` are copied, and everything else is shared.
    """
    if not path:
        return replacement
    child_name, _, remaining_path = path.partition(".")
    child = module.get_submodule(child_name)
    copied = copy.copy(module)
    copied._modules = dict(module._modules)
    copied._modules[child_name] = replace_submodule(child, remaining_path, replacement)
    return copied


@contextmanager
def watch_outputs(
    modules: Mapping[str, nn.Module], on_output: Callable[[str, nn.Module, Any, Any], None]
) -> Iterator[None]:
    """Register forward hooks for the duration of the block.

    Args:
        modules: The modules to watch, by name. TorchScript modules take no hooks and are skipped.
        on_output: Called after each call of a watched module with the name, the module, its
            positional inputs and its output.

    Yields:
        Nothing.
    """
    hooks = (
        module.register_forward_hook(partial(on_output, name))
        for name, module in modules.items()
        if not isinstance(module, torch.jit.ScriptModule)
    )
    with enter_all(hooks):
        yield


@contextmanager
def enter_all(contexts: Iterable[AbstractContextManager[Any]]) -> Iterator[None]:
    """Enter several context managers, and exit them all at the end of the block.

    Args:
        contexts: Context managers, such as the handles of hooks.

    Yields:
        Nothing.
    """
    with ExitStack() as stack:
        for context in contexts:
            stack.enter_context(context)
        yield


@contextmanager
def override_attribute(objects: Iterable[Any], name: str, value: Any) -> Iterator[None]:
    """Set an attribute of several objects, and restore it at the end of the block.

    Args:
        objects: Objects that already have the attribute.
        name: The name of the attribute.
        value: Its value inside the block.

    Yields:
        Nothing.
    """
    with ExitStack() as stack:
        for target in objects:
            stack.callback(setattr, target, name, getattr(target, name))
            setattr(target, name, value)
        yield
