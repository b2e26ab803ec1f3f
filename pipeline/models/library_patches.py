"""Notice when the user's code has changed PyTorch or another library for the whole process."""

from collections.abc import Iterator
from contextlib import contextmanager
from types import FunctionType

import torch
from torch import Tensor, nn

from .class_patches import LIBRARIES_THAT_PATCH_THEMSELVES, PATCH_MARK, find_patched_methods
from .model import Model

NAMESPACES = (torch, nn.functional, Tensor)
HARMLESS_NAMES = ("compile",)
"""No pass of a network calls these functions. Importing Lightning wraps `torch.compile`."""
MAX_SLOPE_ERROR = 0.05
STEPS = (1e-2, 1e-3)
"""The changes of a logit, relative to the largest logit, by which its slope is measured."""


def list_library_patches(network: nn.Module) -> list[str]:
    """Name the patched classes of a network's layers, and the replaced functions of PyTorch."""
    names = {
        cls.__name__
        for cls in set(map(type, network.modules()))
        if find_patched_methods(cls) or hasattr(cls, PATCH_MARK)
    }
    for namespace in NAMESPACES:
        for name, value in vars(namespace).items():
            if isinstance(value, FunctionType) and not name.startswith("_"):
                author = str(value.__globals__.get("__name__")).partition(".")[0]
                if author not in LIBRARIES_THAT_PATCH_THEMSELVES and name not in HARMLESS_NAMES:
                    names.add(f"{namespace.__name__}.{name}")
    if nn.modules.module._global_backward_hooks or nn.modules.module._global_backward_pre_hooks:
        names.add("all layers")
    return sorted(names)


@torch.inference_mode(False)
@torch.enable_grad()
def has_true_gradient(model: Model, image_CHW: Tensor) -> bool:
    """Check that a small step along the gradient changes the top logit as much as it predicts."""
    x_1CHW = image_CHW[None].to(model.device, model.dtype, copy=True).requires_grad_()
    network = model.unmerged.logits
    logits_1K = network(x_1CHW.clone())
    target = int(logits_1K.argmax())
    if not logits_1K.requires_grad:
        return False
    (gradient_1CHW,) = torch.autograd.grad(logits_1K[0, target], x_1CHW)
    with torch.no_grad():
        for step in STEPS:
            change = step * logits_1K.abs().max()
            step_1CHW = change * gradient_1CHW / gradient_1CHW.square().sum()
            high, low = network(torch.cat([x_1CHW + step_1CHW, x_1CHW - step_1CHW]))[:, target]
            if abs((high - low) / (2 * change) - 1) < MAX_SLOPE_ERROR:
                return True
    return False


@contextmanager
def undo_new_patches(network: nn.Module) -> Iterator[None]:
    """Restore the functions that a block replaces in PyTorch, or in the classes of a network."""
    classes = {base for layer in network.modules() for base in type(layer).__mro__}
    classes |= {value for value in vars(nn).values() if isinstance(value, type)}
    saved = [(owner, dict(vars(owner))) for owner in (*classes, *NAMESPACES)]
    try:
        yield
    finally:
        for owner, before in saved:
            for name, value in list(vars(owner).items()):
                is_new = isinstance(value, FunctionType) and value is not before.get(name)
                if is_new and name in before and not name.startswith("__"):
                    setattr(owner, name, before[name])
