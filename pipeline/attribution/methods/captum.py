"""Run an attribution class of Captum (Kokhlikyan et al., 2020) by its name."""

import inspect
import warnings
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from importlib.metadata import version
from importlib.util import find_spec
from typing import Any, ClassVar, NamedTuple

import numpy as np
from torch import Tensor, nn

from ...core.components import suggest_names
from ...core.system.signatures import read_parameters
from ...core.system.torch_state import seed_global_generators
from ...errors import UsageError
from ...inference.engine import ForwardCounter, ObjectRows, Request
from ...inference.engine.device import to_device, to_host
from ...inference.game import Game
from ...inference.masking import Masking, WholeImageProgram
from ...inference.masking.zero import Zero
from ...models import Model
from ...models.map_layouts import ImageTokenLayout, MapLayout, expose_feature_maps
from ...models.merged_layers import ORIGINAL_LAYERS, trace_output_use
from .base import ScoringMethod
from .captum_layers import NON_LINEAR, RELU, WithActivationLayers
from .feature_layer import describe_feature_map, upsample_maps
from .heatmaps import CostedHeatmap, CostedHeatmapCoroutine, HeatmapRanker

N_DEFAULT_BASELINES = 2
"""The classes that need a distribution of baselines refuse a single one."""
CHANNELS_FIRST_CLASSES = ("LayerGradCam", "GuidedGradCam")
"""The classes that take a layer's second axis for its channels. The others treat all axes alike."""
LAYER_INPUT_ARGUMENTS = ("attribute_to_layer_input", "attribute_to_neuron_input")
ACTIVATION_CLASSES = ("Guided", "Deconvolution", "DeepLift")
"""The parts of the names of the classes that change the backward pass of activations."""


@dataclass(frozen=True, kw_only=True)
class Captum(HeatmapRanker, ScoringMethod):
    """Ranks the players by the mean of an attribution from Captum, summed over the channels.

    The class explains the target's logit, one image at a time, with Captum's own defaults. If it
    requires `baselines`, they are the normalised image 0. If it takes a `feature_mask`, its
    features are the players. The attribution of a layer is arranged on the image's grid, as for
    gradcam, and resized bilinearly to the input. The rules for activations, as in GuidedBackprop
    and DeepLift, also apply where the network calls an activation as a function.
    """

    component_id: ClassVar[str] = "pipeline.methods.captum.Captum"
    explains = "logit"

    name: str  # The class in captum.attr.
    # Further arguments of its `attribute`, as in {n_steps: 20}. Lists are passed as tuples.
    arguments: dict[str, Any] = field(default_factory=dict, hash=False)
    # The module for a class that needs a layer, such as layer3.1. null is the layer of gradcam.
    layer: str | None = None
    wraps: str = "Saliency"  # The class whose attributions NoiseTunnel smooths.
    # For each image, the global generators of NumPy and PyTorch, from which Captum draws, get the
    # seed numpy.random.default_rng([seed, zlib.crc32(key.encode())]).integers(2**32).
    seed: int = 0

    has_pooled_heatmap = True

    def __post_init__(self):
        """Raise UsageError if Captum is not installed, without importing it."""
        super().__post_init__()
        if find_spec("captum") is None:
            raise UsageError(
                f"name={self.name}: This method needs Captum. Run "
                "`pip install 'pixel-quorum[captum]'`."
            )

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The masking `zero` if the class compares the image with that baseline."""
        has_baseline = "baselines" in read_parameters(self._class.attribute)
        return (Zero(),) if has_baseline and not np.any(self.arguments.get("baselines")) else ()

    @property
    def heatmap_uses_players(self) -> bool:
        """Whether the players are the features of the class."""
        return "feature_mask" in read_parameters(self._class.attribute)

    @property
    def looks_inside(self) -> bool:
        """Whether the class uses the network's layers. Otherwise it takes a `forward_func`."""
        return self._needs_layer or "model" in read_parameters(self._class)

    @property
    def _class_name(self) -> str:
        return self.wraps if self.name == "NoiseTunnel" else self.name

    @property
    def _class(self) -> type[Any]:
        return _find_captum_class(self._class_name)

    @property
    def _needs_layer(self) -> bool:
        return "layer" in read_parameters(self._class)

    @property
    def _changes_activations(self) -> bool:
        return any(part in self._class_name for part in ACTIVATION_CLASSES)

    @property
    def _reads_layer_input(self) -> bool:
        return any(map(self.arguments.get, LAYER_INPUT_ARGUMENTS))

    def of_model(self, model: Model) -> Mapping[str, Any]:
        """Add Captum's version and the default layer to the fingerprint."""
        fields = {"captum": version("captum"), **describe_feature_map(model)}
        with suppress(UsageError):  # It is raised again, with the method's name, in the first run.
            if self._needs_layer and self._was_layer_misread(model.unmerged):
                fields |= ORIGINAL_LAYERS
        return fields | ({"activations": "all"} if self._had_plain_gradients(model) else {})

    def prepare_network(self, model: Model) -> nn.Module:
        """Return a network in which the class finds all activations, or raise UsageError."""
        if not self._changes_activations:
            return model.module
        from captum.attr._core.deep_lift import SUPPORTED_NON_LINEAR

        is_deeplift = "DeepLift" in self._class_name
        rules = (NON_LINEAR, SUPPORTED_NON_LINEAR) if is_deeplift else (RELU, [nn.ReLU])
        x_1CHW = model.make_example_image()
        network = WithActivationLayers(model.module, *rules, x_1CHW)
        if not (network.has_activations or is_deeplift):
            raise UsageError(
                f"Captum's {self._class_name} changes the gradient at each ReLU, but this network "
                "has none, so it would give the plain gradient. Choose another method."
            )
        if is_deeplift and network.has_products:
            raise UsageError(
                f"Captum's {self._class_name} has no rule for attention, gates or layer norms, so "
                "its values would not add up to the change of this network's logit. Use "
                "integrated_gradients instead."
            )
        return network if network.layers else model.module

    def find_layers(self, model: Model) -> list[str]:
        """Return the path of any layer that is read, or raise UsageError if it gives no map."""
        if not self._needs_layer:
            return []
        self._find_layout(model.unmerged)
        return [self._find_layer_path(model.unmerged)]

    def _had_plain_gradients(self, model: Model) -> bool:
        """Return whether earlier releases have left the class without a rule at some layer."""
        if not self._changes_activations:
            return False
        with suppress(UsageError):
            return self.prepare_network(model.unmerged) is not model.unmerged_module
        return True

    def _was_layer_misread(self, model: Model) -> bool:
        """Return whether earlier releases may have read other values, or mistaken their axes."""
        path = self._find_layer_path(model)
        if self._reads_layer_input or self.layer not in (None, path):
            return True
        layout = self._find_layout(model)
        was_rearranged = self.layer is None and self._class_name not in CHANNELS_FIRST_CLASSES
        if layout and layout.axes != "BDhw" and not was_rearranged:
            return True
        return trace_output_use(model.module, path, model.preprocessing["input_size"]).is_mergeable

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the attribution, which serves both objectives."""
        assert game.view is not None and game.regions_HW is not None
        seed = int(game.rng(self.seed).integers(2**32))
        row = _CaptumRow(game.view.image_CHW, game.regions_HW, game.target, seed)
        ((heat_HW, n_forwards),) = yield Request(_CaptumProgram(self), ObjectRows([row]))
        return [CostedHeatmap(heat_HW, n_forwards)]

    def attribute(
        self,
        model: Model,
        image_1CHW: Tensor,
        regions_HW: Tensor,
        target: int,
        network: nn.Module | None = None,
    ) -> Tensor:
        """Return Captum's heatmap (H, W) of one image. `network` spares its preparation."""
        network = self.prepare_network(model) if network is None else network
        call_captum = partial(self._call_captum, network, image_1CHW, regions_HW, target)
        if not self._needs_layer:
            return call_captum()[0].sum(0)
        layer = model.module.get_submodule(self._find_layer_path(model))
        layout = self._find_layout(model)
        if layout is None:
            return call_captum(layer)[0].sum(0)
        if self._class_name in CHANNELS_FIRST_CLASSES:
            with expose_feature_maps(layer, layout, at_input=self._reads_layer_input) as exposed:
                maps_1Dhw = call_captum(exposed)
        else:
            maps_1Dhw = layout.to_maps(call_captum(layer))
        return upsample_maps(model, maps_1Dhw.sum(1))[0]

    def _call_captum(
        self,
        network: nn.Module,
        image_1CHW: Tensor,
        regions_HW: Tensor,
        target: int,
        *layer: nn.Module,
    ) -> Tensor:
        """Return Captum's attribution of the input or of the layer, detached and in fp32."""
        explainer = self._class(network, *layer)
        parameters = read_parameters(explainer.attribute)
        arguments: dict[str, Any] = {}
        if "target" in parameters:  # The classes for neurons explain no output.
            arguments["target"] = target
        if "feature_mask" in parameters:
            arguments["feature_mask"] = to_device(regions_HW, image_1CHW.device)[None, None]
        if "baselines" in parameters and parameters["baselines"].default is inspect.Parameter.empty:
            arguments["baselines"] = image_1CHW.new_zeros(
                N_DEFAULT_BASELINES, *image_1CHW.shape[1:]
            )
        for name, value in self.arguments.items():
            arguments[name] = tuple(value) if isinstance(value, list) else value
        if self.name == "NoiseTunnel":
            explainer = _find_captum_class(self.name)(explainer)
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "Setting (forward, )?backward hooks")
            values = explainer.attribute(image_1CHW.detach().requires_grad_(), **arguments)
        if not isinstance(values, Tensor):
            raise UsageError(
                f"Captum's {self.name} returned {type(values).__name__} instead of one tensor. "
                "Remove arguments such as return_convergence_delta, or choose another layer."
            )
        return values.detach().float()

    def _find_layer_path(self, model: Model) -> str:
        """Return the path of the module that `layer` names, or else of the feature layer."""
        if self.layer is not None:
            return model.find_layer_path(self.layer)
        if model.cam_layers.layout is None:
            raise UsageError(
                f"Captum's {self.name} reads one call of one layer, which does not stand for this "
                "whole network. Use a built-in CAM, such as gradcam, or set the method's `layer`."
            )
        return model.feature_layer

    def _find_layout(self, model: Model) -> MapLayout | ImageTokenLayout | None:
        """Return the layout of the layer's values. The classes for neurons need none."""
        if self._class_name.startswith("Neuron"):
            return None
        path = self._find_layer_path(model)
        if self.layer is None and not self._reads_layer_input:
            return model.feature_map.layout
        return model.find_layer_map(path, at_input=self._reads_layer_input).layout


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
        model = model.unmerged if self.method.looks_inside else model
        network = self.method.prepare_network(model)
        results = [self._explain_row(model, network, row) for piece in pieces for row in piece]
        count_forwards(sum(n_forwards for _, n_forwards in results))
        return results

    def _explain_row(self, model: Model, network: nn.Module, row: _CaptumRow) -> tuple[Tensor, int]:
        """Return an image's heatmap on the host, and the number of images that the model saw."""
        batch_sizes: list[int] = []
        image_1CHW = to_device(row.image_CHW, model.device).to(model.dtype)[None]
        counting = model.module.register_forward_hook(
            lambda _, inputs, logits_BK: batch_sizes.append(len(logits_BK))
        )
        with counting, seed_global_generators(row.seed, model.device):
            heat_HW = self.method.attribute(model, image_1CHW, row.regions_HW, row.target, network)
        return to_host(heat_HW), sum(batch_sizes)


def _find_captum_class(name: str) -> type[Any]:
    """Return an attribution class of `captum.attr`, or raise UsageError with similar names."""
    from captum import attr

    classes = {
        class_name: value
        for class_name, value in vars(attr).items()
        if isinstance(value, type) and issubclass(value, attr.Attribution)
    }
    if name not in classes:
        raise UsageError(f"Captum has no class {name}. {suggest_names(name, list(classes))}")
    if name.endswith("FeaturePermutation"):
        raise UsageError(
            f"Captum's {name} exchanges features between the images of a batch, so it cannot "
            f"explain a single image. Use {name.replace('Permutation', 'Ablation')}."
        )
    if name.endswith(("Attribution", "Base")):
        raise UsageError(
            f"Captum's {name} is a base class or a wrapper, which does not explain an image by "
            "itself. Name a method, such as IntegratedGradients, or write a plugin."
        )
    return classes[name]
