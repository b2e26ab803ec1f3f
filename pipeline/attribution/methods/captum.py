"""Run an attribution class of Captum (Kokhlikyan et al., 2020) by its name."""

import inspect
import warnings
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from importlib.metadata import version
from importlib.util import find_spec
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from ...core.components import suggest_names
from ...errors import UsageError
from ...inference.engine import ForwardCounter, ObjectRows, Request
from ...inference.engine.device import to_device, to_host
from ...inference.game import Game
from ...inference.masking import WholeImageProgram
from ...models import Model
from .base import MethodCoroutine, ScoringMethod, use_for_all_objectives
from .feature_layer import describe_feature_layer, upsample_maps
from .heatmaps import rank_players_by_heatmap

N_DEFAULT_BASELINES = 2
"""The classes that need a distribution of baselines refuse a single one."""


@dataclass(frozen=True, kw_only=True)
class Captum(ScoringMethod):
    """Ranks the players by the mean of an attribution from Captum, summed over the channels.

    The class explains the target's logit, one image at a time, with Captum's own defaults. If it
    requires `baselines`, they are the normalised image 0. If it takes a `feature_mask`, its
    features are the players. The attribution of a layer is resized bilinearly to the input.
    """

    component_id: ClassVar[str] = "pipeline.methods.captum.Captum"

    name: str  # The class in captum.attr.
    # Further arguments of its `attribute`, as in {n_steps: 20}. Lists are passed as tuples.
    arguments: dict[str, Any] = field(default_factory=dict, hash=False)
    # The module for a class that needs a layer, such as layer3.1. null is the layer of gradcam.
    layer: str | None = None
    wraps: str = "Saliency"  # The class whose attributions NoiseTunnel smooths.
    # For each image, the global generators of NumPy and PyTorch, from which Captum draws, get the
    # seed numpy.random.default_rng([seed, zlib.crc32(key.encode())]).integers(2**32).
    seed: int = 0

    def __post_init__(self):
        """Raise UsageError if Captum is not installed, without importing it."""
        super().__post_init__()
        if find_spec("captum") is None:
            raise UsageError(
                f"name={self.name}: This method needs Captum. Run "
                "`pip install 'pixel-quorum[captum]'`."
            )

    def of_model(self, model: Model) -> Mapping[str, Any]:
        """Add Captum's version and the default layer to the fingerprint."""
        return {"captum": version("captum"), **describe_feature_layer(self, model)}

    def explain(self, game: Game) -> MethodCoroutine:
        """Compute the attribution, and derive one order that serves both objectives."""
        assert game.view is not None and game.regions_HW is not None
        seed = int(game.rng(self.seed).integers(2**32))
        row = _CaptumRow(game.view.image_CHW, game.regions_HW, game.target, seed)
        ((heat_HW, n_forwards),) = yield Request(_CaptumProgram(self), ObjectRows([row]))
        attribution = rank_players_by_heatmap(heat_HW, game.regions_HW, n_forwards)
        return use_for_all_objectives(attribution, self.objectives)

    def attribute(
        self, model: Model, image_1CHW: Tensor, regions_HW: Tensor, target: int
    ) -> Tensor:
        """Call Captum for one image, and return its heatmap (H, W)."""
        is_tunnel = self.name == "NoiseTunnel"
        attribution_class = _find_captum_class(self.wraps if is_tunnel else self.name)
        needs_layer = "layer" in inspect.signature(attribution_class).parameters
        layers = [self._find_layer(model)] if needs_layer else []
        explainer = attribution_class(model.module, *layers)

        parameters = inspect.signature(explainer.attribute).parameters
        arguments: dict[str, Any] = {}
        if "target" in parameters:  # The classes for neurons explain no output.
            arguments["target"] = target
        if "feature_mask" in parameters:
            arguments["feature_mask"] = to_device(regions_HW, model.device)[None, None]
        if "baselines" in parameters and parameters["baselines"].default is inspect.Parameter.empty:
            arguments["baselines"] = image_1CHW.new_zeros(
                N_DEFAULT_BASELINES, *image_1CHW.shape[1:]
            )
        for name, value in self.arguments.items():
            arguments[name] = tuple(value) if isinstance(value, list) else value
        if is_tunnel:
            explainer = _find_captum_class(self.name)(explainer)
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Setting (forward, )?backward hooks")
            values = explainer.attribute(image_1CHW.detach().requires_grad_(), **arguments)
        return self._convert_to_heatmap(model, values, image_1CHW.shape)

    def _find_layer(self, model: Model) -> nn.Module:
        """Return the module that `layer` names, or else the model's feature layer."""
        if self.layer is None:
            return model.module.get_submodule(model.feature_map.layer)
        modules = dict(model.module.named_modules())
        if self.layer not in modules:
            suggestion = suggest_names(self.layer, list(filter(None, modules)))
            raise UsageError(f"layer={self.layer}: The model has no such module. {suggestion}")
        return modules[self.layer]

    def _convert_to_heatmap(self, model: Model, values: Any, input_shape: torch.Size) -> Tensor:
        """Sum an attribution of the input or of a layer over its channels, at the input's size."""
        if not isinstance(values, Tensor):
            raise UsageError(
                f"Captum's {self.name} returned {type(values).__name__} instead of one tensor. "
                "Remove arguments such as return_convergence_delta, or choose another layer."
            )
        if values.shape == input_shape:
            return values[0].detach().float().sum(0)
        if self.layer is None and values.shape[1] > 1:
            values = model.feature_map.layout.to_maps(values)
        if values.ndim != 4:
            raise UsageError(
                f"Captum's {self.name} returned the shape {tuple(values.shape)}, which is no map "
                "of the image. Set layer to a module whose output has the shape (B, C, H, W)."
            )
        return upsample_maps(model, values.sum(1))[0]


class _CaptumRow(NamedTuple):
    """One image for `_CaptumProgram`, with the seed of its random numbers."""

    image_CHW: Tensor
    regions_HW: Tensor
    target: int
    seed: int


@dataclass(frozen=True)
class _CaptumProgram(WholeImageProgram):
    """An engine program that answers each image with its heatmap and its forward passes."""

    method: Captum
    gradients = True

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> list[tuple[Tensor, int]]:
        """Explain the images one by one, so that no result depends on the batch."""
        results = [self._explain_row(model, row) for piece in pieces for row in piece]
        count_forwards(sum(n_forwards for _, n_forwards in results))
        return results

    def _explain_row(self, model: Model, row: _CaptumRow) -> tuple[Tensor, int]:
        """Return an image's heatmap on the host, and the number of images that the model saw."""
        batch_sizes: list[int] = []
        image_1CHW = to_device(row.image_CHW, model.device).to(model.dtype)[None]
        counting = model.module.register_forward_hook(
            lambda _, inputs, logits_BK: batch_sizes.append(len(logits_BK))
        )
        with counting, _seed_global_generators(row.seed, model.device):
            heat_HW = self.method.attribute(model, image_1CHW, row.regions_HW, row.target)
        return to_host(heat_HW), sum(batch_sizes)


def _find_captum_class(name: str) -> type:
    """Return an attribution class of `captum.attr`, or raise UsageError with similar names."""
    from captum import attr

    classes = {
        class_name: value
        for class_name, value in vars(attr).items()
        if isinstance(value, type) and issubclass(value, attr.Attribution)
    }
    if name not in classes:
        raise UsageError(f"Captum has no class {name}. {suggest_names(name, list(classes))}")
    return classes[name]


@contextmanager
def _seed_global_generators(seed: int, device: torch.device) -> Iterator[None]:
    """Seed the global generators of NumPy and PyTorch for a block, and then restore them."""
    numpy_state = np.random.get_state()
    is_cpu = device.type == "cpu"
    with torch.random.fork_rng([] if is_cpu else [device], device_type=device.type):
        np.random.seed(seed)
        torch.default_generator.manual_seed(seed)
        if not is_cpu:
            torch.get_device_module(device).manual_seed(seed)
        try:
            yield
        finally:
            np.random.set_state(numpy_state)
