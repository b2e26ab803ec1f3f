"""Notice any change of a network, quickly enough to check after each call of a user's function."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from operator import is_not
from typing import Any

import torch
from torch import Tensor, nn

MAX_JOINED_ELEMENTS = 2**22
"""Small weights are compared together, up to about this size, which saves a GPU most launches."""


class NetworkState:
    """The layers, hooks, attributes and weights that a network has at present.

    An `original` with equal weights, which never changes, saves a further copy of them.
    """

    def __init__(self, network: nn.Module, original: nn.Module | None = None):
        self.weights = _list_weights(network)
        self._layers = list(network.modules())
        self._objects = self._list_objects()
        self._formats = self._list_formats()
        self._values = [
            weight.detach().clone() if original is None else weight.detach().contiguous()
            for weight in (self.weights if original is None else _list_weights(original))
        ]

    def has_changed(self) -> bool:
        """Compare the network with this state. The host waits only once for each device."""
        objects = self._list_objects()
        if len(objects) != len(self._objects) or any(
            map(is_not, objects, self._objects, strict=True)
        ):
            return True
        if self._list_formats() != self._formats:
            return True
        # A tensor's version counter would miss an edit through `.data`.
        pairs_by_device = defaultdict(list)
        for weight, value in zip(self.weights, self._values, strict=True):
            pairs_by_device[weight.device].append((weight.detach(), value))
        return any(
            (_differ_on_host if device.type == "cpu" else _differ_on_gpu)(pairs)
            for device, pairs in pairs_by_device.items()
        )

    def _list_objects(self) -> list[Any]:
        """List what the layers hold, including layers and weights, but no stored activations."""
        objects: list[Any] = []
        for layer in self._layers:
            objects.append(type(layer))
            for value in vars(layer).values():
                if isinstance(value, dict):
                    objects += value.values()
                elif not isinstance(value, Tensor):
                    objects.append(value)
        return objects

    def _list_formats(self) -> list[tuple[Any, ...]]:
        return [(x.requires_grad, x.dtype, x.device, x.shape) for x in self.weights]


def _list_weights(network: nn.Module) -> list[Tensor]:
    return [*network.parameters(), *network.buffers()]


def _differ_on_host(pairs: Sequence[tuple[Tensor, Tensor]]) -> bool:
    # NumPy is several times as fast here, but lacks some of PyTorch's dtypes.
    return not all(
        (x.numpy() == y.numpy()).all() if x.dtype == torch.float32 else torch.equal(x, y)
        for x, y in pairs
    )


def _differ_on_gpu(pairs: Sequence[tuple[Tensor, Tensor]]) -> bool:
    now, before = (_join_tensors(tensors) for tensors in zip(*pairs, strict=True))
    return bool(torch.stack([x.ne(y).any() for x, y in zip(now, before, strict=True)]).any())


def _join_tensors(tensors: Sequence[Tensor]) -> Iterator[Tensor]:
    """Yield all values as a few flat tensors, each of one dtype."""
    for dtype in dict.fromkeys(tensor.dtype for tensor in tensors):
        group, n_elements = [], 0
        for tensor in (tensor for tensor in tensors if tensor.dtype == dtype):
            if n_elements >= MAX_JOINED_ELEMENTS:
                yield torch.cat(group)
                group, n_elements = [], 0
            group.append(tensor.reshape(-1))
            n_elements += tensor.numel()
        yield torch.cat(group)
