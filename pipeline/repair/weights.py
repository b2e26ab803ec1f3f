"""Put a new last layer into the network as its library builds it, and save that network."""

import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Protocol, Self, runtime_checkable

import torch
from torch import nn

from ..errors import RunError
from ..models import Model
from ..models.layers import make_example_image
from ..storage import Storage
from .layer import MAX_FEATURES, Layer

MAX_RELATIVE_LOGIT_ERROR = 1e-3


class UnfittableModelError(Exception):
    """The last layer of a model cannot be refitted. The message gives the reason as a clause."""


@runtime_checkable
class SavingLoader(Protocol):
    """A model loader that can also write weights in the usual form of its library."""

    def load_network(self, plugins: Sequence[str] = ()) -> nn.Module:
        """Build the library's own network with its weights, without fused layers or wrappers.

        Args:
            plugins: The packages that may be imported.

        Returns:
            The network on the CPU.
        """
        ...

    def save_network(self, network: nn.Module, directory: Path) -> tuple[str, Path]:
        """Write the weights of a result of `load_network`.

        Args:
            network: The network.
            directory: An empty directory.

        Returns:
            The name of the setting and its value, with which the loader loads the saved weights.
        """
        ...


@dataclass(frozen=True)
class RefittableNetwork:
    """A network as its library builds it, and its last layer.

    Attributes:
        loader: The loader of the model.
        model: The model that the loader has prepared.
        network: The library's own network.
        head: The last layer of `network`.
    """

    loader: Any
    model: Model
    network: nn.Module
    head: nn.Linear

    @classmethod
    def load(cls, loader: Any, model: Model, plugins: Sequence[str]) -> Self:
        """Build the network of a model, and find its last layer.

        Args:
            loader: The object that the settings below `model` describe.
            model: The loaded model in fp32.
            plugins: The packages that may be imported.

        Returns:
            The network.

        Raises:
            UnfittableModelError: If the layer cannot be refitted or saved.
        """
        if not isinstance(loader, SavingLoader):
            raise UnfittableModelError("weights of this kind of model cannot be written")
        head = model.head
        if not isinstance(head, nn.Linear):
            raise UnfittableModelError("the logits do not come from a single linear layer")
        if head.in_features > MAX_FEATURES:
            raise UnfittableModelError(
                f"that layer reads {head.in_features} features, and the limit is {MAX_FEATURES}"
            )
        network = loader.load_network(plugins)
        # Loading may wrap and rename layers, so the head is recognised by its weights.
        matches = [
            layer
            for layer in network.modules()
            if isinstance(layer, nn.Linear) and torch.equal(layer.weight.float(), head.weight)
        ]
        if not matches:
            raise UnfittableModelError("that layer is not among the network's stored weights")
        return cls(loader, model, network, matches[-1])

    def read_layer(self) -> Layer:
        """Return a copy of the last layer in float64."""
        weight_KD, bias_K = (
            None if tensor is None else tensor.detach().to(torch.float64, copy=True)
            for tensor in (self.head.weight, self.head.bias)
        )
        assert weight_KD is not None
        return Layer(weight_KD, bias_K)

    def save(self, layer: Layer, directory: Storage, plugins: Sequence[str]) -> tuple[str, str]:
        """Replace the last layer of `network`, check the saved weights, and write them.

        Args:
            layer: The new layer.
            directory: The directory that receives the files.
            plugins: The packages that may be imported.

        Returns:
            The setting below `model` that loads the new weights, and its value.

        Raises:
            RunError: If the saved weights do not give the logits that were measured.
        """
        with torch.no_grad():
            self.head.weight.copy_(layer.weight_KD)
            if layer.bias_K is not None:
                self.head.bias.copy_(layer.bias_K)
        with tempfile.TemporaryDirectory() as temporary:
            setting, path = self.loader.save_network(self.network, Path(temporary))
            reloaded = replace(self.loader, **{setting: str(path)}).load(plugins=plugins)
            self._check_reloaded(reloaded, layer)
            for file in sorted(Path(temporary).iterdir()):
                directory.write(directory.path(file.name), file.read_bytes())
        return setting, directory.location(*path.relative_to(temporary).parts)

    @torch.inference_mode()
    def _check_reloaded(self, reloaded: Model, layer: Layer) -> None:
        """Raise RunError unless a model computes the new layer on the original features."""
        x_1CHW = make_example_image(self.model.preprocessing["input_size"])
        expected_1K = layer.compute_logits(self.model.encode(x_1CHW).double())
        error = (reloaded.logits(x_1CHW) - expected_1K).abs().max()
        if not error <= MAX_RELATIVE_LOGIT_ERROR * expected_1K.abs().max().clamp(min=1):
            raise RunError(
                "The repaired weights give other logits once they are saved and loaded, so they "
                "were not written. Set export=true to get images for your own training."
            )
