"""Any network looked into: its classifier, what each layer gives, where an image lies in that.

Features and classifier are module(x) = head(body(x)). The body is the network with its last linear
layer taken out. It shares every weight, and the split is believed only after both ways gave the
same logits.
"""

import copy
import math
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import chain
from typing import Any, Literal, NamedTuple

import torch
from torch import Tensor, nn

from pipeline.errors import UsageError

Axes = Literal["BDhw", "BhwD", "BLD", "LBD", "BDL"]


class MapLayout(NamedTuple):
    """Where an output holds the cells (h, w) of an image: `axes` by the suffixes of shapes; of L
    tokens, those of the grid, row by row, come after `prefix` others."""

    axes: Axes
    grid_hw: tuple[int, int]
    prefix: int = 0

    @property
    def tokens(self) -> int:
        """Those of the grid and before it."""
        return self.prefix + math.prod(self.grid_hw)

    def to_maps(self, output: Tensor) -> Tensor:
        """Maps (B, D, h, w) of an output."""
        if self.axes == "BDhw":
            return output
        if self.axes == "BhwD":
            return output.permute(0, 3, 1, 2)
        order = {"BLD": (0, 2, 1), "LBD": (1, 2, 0), "BDL": (0, 1, 2)}[self.axes]
        own = slice(self.prefix, self.tokens)
        return output.permute(order)[:, :, own].unflatten(2, self.grid_hw)


class ImageTokenLayout(NamedTuple):
    """Where the outputs (B, L, D) of a decoder's layers hold the image: row by row on a grid, from
    `starts` on, which tells it for each row of the batch that is read."""

    grid_hw: tuple[int, int]
    starts: Callable[[int], list[int]]
    axes: str = "BLD"

    def to_maps(self, output: Tensor) -> Tensor:
        """Maps (B, D, h, w) of an output."""
        rows = zip(output.split(1), self.starts(len(output)), strict=True)
        return torch.cat(
            [MapLayout("BLD", self.grid_hw, start).to_maps(row) for row, start in rows]
        )


class BodyAndHead(NamedTuple):
    """Image -> features -> logits; a network that cannot be split is its own body."""

    body: nn.Module
    head: nn.Module


def get_module_device(module: nn.Module) -> torch.device:
    """Where its first weight is, or buffer."""
    held = next(chain(module.parameters(), module.buffers()), None)
    return torch.device("cpu") if held is None else held.device


def get_module_dtype(module: nn.Module) -> torch.dtype:
    """Of its first weight of floats, or buffer."""
    held = chain(module.parameters(), module.buffers())
    return next((one.dtype for one in held if one.is_floating_point()), torch.float32)


def make_example_image(input_size: Sequence[int]) -> Tensor:
    """One normalised image of random pixels, the same every time: (1, C, H, W)."""
    return torch.randn(1, *input_size, generator=torch.Generator().manual_seed(0))


@torch.no_grad()
def compute_logits(module: nn.Module, x_BCHW: Tensor, least: int = 2) -> Tensor:
    """Logits (B, K), K >= `least`. Raises UsageError for a module that gives anything else."""
    logits_BK = module(x_BCHW)
    if not isinstance(logits_BK, Tensor):
        raise UsageError(f"the model gives {type(logits_BK).__name__}, not a tensor of logits")
    if logits_BK.ndim != 2 or logits_BK.shape[1] < least:
        raise UsageError(
            f"the model gives {tuple(logits_BK.shape)} for one image, not logits of two classes "
            "or more (log-odds need two classes); check model.kwargs.num_classes, or give "
            "model.output=scalar for a model of one output"
        )
    return logits_BK


@torch.no_grad()
def split_classifier(module: nn.Module, x_BCHW: Tensor, least: int = 2) -> BodyAndHead:
    """Body and head, or the module and an identity where it is no features and linear classifier.

    So with two heads (distilled DeiT), a convolution for a head, anything after the head.
    """
    whole = BodyAndHead(module, nn.Identity())
    logits_BK, path = compute_logits(module, x_BCHW, least), find_classifier_path(module)
    if path is None:
        return whole
    head, body = module.get_submodule(path), replace_submodule(module, path, nn.Identity())
    try:
        features_BD = body(x_BCHW)
        found_BK = head(features_BD)
    except Exception:  # the module does with its head what cannot be done with features
        return whole
    tolerance = max(1e-5, 2 * torch.finfo(logits_BK.dtype).eps) * float(logits_BK.abs().max())
    same = found_BK.shape == logits_BK.shape and torch.allclose(
        found_BK, logits_BK, rtol=0, atol=tolerance
    )
    return BodyAndHead(body, head) if same else whole


def find_classifier_path(module: nn.Module) -> str | None:
    """Path of the layer that timm calls the classifier, or else of the last linear layer."""
    own = module.get_classifier() if hasattr(module, "get_classifier") else None  # type: ignore[operator]
    linear = {name: m for name, m in module.named_modules() if isinstance(m, nn.Linear)}
    named = [name for name, m in linear.items() if m is own]
    return next(reversed(named or list(linear)), None)


def replace_submodule(module: nn.Module, path: str, part: nn.Module | None) -> Any:
    """The module with `part` at `path`: containers on the way copied, all else shared."""
    if not path:
        return part
    name, _, rest = path.partition(".")
    copied = copy.copy(module)
    copied._modules = dict(module._modules)
    copied._modules[name] = replace_submodule(module.get_submodule(name), rest, part)
    return copied


@dataclass(eq=False)
class LayerOutput:
    """A module's last output. `weighted`: how many calls of layers with weights there had been."""

    name: str
    module: nn.Module
    shape: tuple[int, ...]
    weighted: int
    _read: tuple[float, float] = (0.0, 0.0)

    def read(self, axes: Axes) -> float:
        """The share of its positions on which a logit depends, as they lie in this layout."""
        return self._read[0 if axes in ("BDhw", "BDL") else 1]

    def note(self, slope: Tensor) -> None:
        """The logit's derivative by it: channels are its second or its last axis."""
        if slope.ndim in (3, 4):
            first, last = ((slope != 0).any(axis).float().mean() for axis in (1, -1))
            self._read = float(first), float(last)


def record_layer_outputs(module: nn.Module, x_BCHW: Tensor, *, read: bool) -> list[LayerOutput]:
    """Of all modules that give a tensor, those called last at the end. One forward, and where what
    is `read` has to be known, one backward."""
    found: dict[str, LayerOutput] = {}
    weighted = 0
    fed: Any = None  # what the last layer with weights, the classifier, was given

    def keep(name: str, part: nn.Module, given: Any, output: Any) -> None:
        nonlocal weighted, fed
        if name and any(weight.ndim > 1 for weight in part.parameters(recurse=False)):
            weighted, fed = weighted + 1, given[0] if given else None
        if isinstance(output, Tensor):
            found.pop(name, None)
            found[name] = one = LayerOutput(name, part, tuple(output.shape), weighted)
            if output.requires_grad:
                output.register_hook(one.note)

    with torch.inference_mode(False), torch.set_grad_enabled(read):
        with watch_outputs(dict(module.named_modules()), keep):
            logits = module(x_BCHW.clone().requires_grad_(read))
        if read and logits.requires_grad:
            logits.flatten()[0].backward(retain_graph=True)
            is_read = any(max(one._read) for one in found.values() if one.name)
            if not is_read and isinstance(fed, Tensor) and fed.requires_grad:
                fed.flatten()[0].backward()  # an untrained classifier may be zero
        elif read:  # the network keeps no graph: only what needs none can be asked of it
            for one in found.values():
                one.note(torch.ones(one.shape))
    return list(found.values())


@contextmanager
def watch_outputs(
    parts: Mapping[str, nn.Module], keep: Callable[[str, nn.Module, Any, Any], None]
) -> Iterator[None]:
    """While the network runs, `keep` is told the name of each of these modules, itself, its inputs
    and its output."""
    with enter_all(part.register_forward_hook(partial(keep, name)) for name, part in parts.items()):
        yield


@contextmanager
def enter_all(contexts: Iterable[AbstractContextManager[Any]]) -> Iterator[None]:
    """With all of these, such as hooks, which end with the block."""
    with ExitStack() as stack:
        for one in contexts:
            stack.enter_context(one)
        yield


@contextmanager
def override_attribute(parts: Iterable[Any], name: str, value: Any) -> Iterator[None]:
    """An attribute of these, in the block."""
    with ExitStack() as stack:
        for part in parts:
            stack.callback(setattr, part, name, getattr(part, name))
            setattr(part, name, value)
        yield
