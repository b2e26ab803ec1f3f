"""The `Model` class, through which all other packages use a network."""

import copy
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar, Protocol

import torch
from torch import Tensor, nn

from ..core.components import suggest_names
from ..core.facts import TRANSFORM_KEY, Fact, Source, describe_inner_mean, describe_input
from ..errors import UsageError
from .cam_layers import CamLayers, UnplacedMapsError, find_cam_layers
from .classifier_head import ActivatedHead, BodyAndHead, split_classifier
from .colours import Colours, Palette
from .feature_maps import FeatureMap, find_feature_map, tap_input
from .layer_outputs import record_layer_outputs
from .layers import get_module_dtype, make_example_image
from .logits_adapter import LogitsOf
from .merged_layers import ORIGINAL_LAYERS, MergedNetwork, trace_output_use
from .preprocessing import PREPROCESSING_KEYS, ImagePreprocessor
from .questions import QuestionNetwork, get_layer_name
from .settings import OutputKind
from .sources import CONVENTIONS, MODEL_OBJECT, OUTPUT_KEY, describe_output, mention_crop_rounding
from .tokens import TRIAL_LOCK, PlainTransformer, find_plain_transformer


class Accelerator(Protocol):
    """A faster way to compute a model's features. `inference.acceleration` prepares it."""

    @property
    def is_mixed(self) -> bool:
        """Whether masked images are computed in 16 bits."""
        ...

    @property
    def replaces_body(self) -> bool:
        """Whether `encode` runs other layers than those of the model's module."""
        ...

    def copy_precision_only(self) -> Accelerator:
        """Return a copy with the same precision, but without packed weights or compiled code."""
        ...

    def encode(self, model: Model, x_BCHW: Tensor) -> Tensor:
        """Return the result of `Model.encode`."""
        ...

    def encode_masked(self, model: Model, x_BCHW: Tensor) -> Tensor:
        """Return the result of `Model.encode_masked`."""
        ...


@dataclass(frozen=True, kw_only=True)
class Model:
    """A classifier in eval mode on one device, whose weights need no gradients.

    Attributes:
        has_network: False for a stand-in that only looks up stored outputs.
        module: The network. It maps normalised images (B, C, H, W) to logits (B, K). Its layers may
            be merged for speed, so use `unmerged` to look inside.
        preprocessing: A timm data config: input_size, interpolation, mean, std, crop_pct and
            crop_mode.
        palette: What the user's transform makes of colours, if the mean and std do not tell.
        inner_zero: The input that the network's own normalisation turns into 0, for each channel.
            `masking=zero` fills with it. It is empty if the network has no such step.
        device: The device that holds the weights.
        name: The name in rows and figures. It identifies the weights, as `resnet18.a1_in1k` does.
        weights_hash: A hash of the weights, which is part of every row's fingerprint.
        cam_layer: The layer that CAM methods read. None selects the last feature map, or the last
            block of a Vision Transformer.
        output: The meaning of the logits.
        class_names: The names by class index. Empty if the model does not provide them.
        has_imagenet_classes: Whether the weights are known to predict the 1,000 ImageNet classes.
        recorded_kwargs: The arguments of the network, such as its pooling, from its checkpoint.
        unread_classes: What the checkpoint records about its classes, if that gave no names.
        sources: Where each key of `preprocessing` and `output` come from; see `facts`.
        imitates_gpu: Whether a CPU gets the batches of a GPU, in order to test or measure them.
        merged_network: `module` with the network from which a loader has derived it, or None.
        accelerator: Runs the passes faster than `module` does, or is None.
    """

    has_network: ClassVar[bool] = True
    module: nn.Module
    preprocessing: dict[str, Any]
    palette: Palette | None = None
    inner_zero: Sequence[float] = ()
    device: torch.device = field(default_factory=lambda: torch.device("cpu"))
    name: str = ""
    weights_hash: str = ""
    cam_layer: str | None = None
    output: OutputKind = "softmax"
    class_names: Sequence[str] = ()
    has_imagenet_classes: bool = False
    recorded_kwargs: dict[str, Any] = field(default_factory=dict)
    unread_classes: list[str] = field(default_factory=list)
    sources: dict[str, Source] = field(default_factory=dict, repr=False, compare=False)
    imitates_gpu: bool = False
    merged_network: MergedNetwork | None = field(default=None, repr=False, compare=False)
    accelerator: Accelerator | None = field(default=None, repr=False, compare=False)

    def __post_init__(self) -> None:
        # `replace` may have changed the module, and nothing derived from it may outlive it.
        if self.accelerator is not None:
            object.__setattr__(self, "accelerator", self.accelerator.copy_precision_only())

    def encode(self, x_BCHW: Tensor) -> Tensor:
        """Compute the features that the classifier head reads.

        Args:
            x_BCHW: Normalised images on the model's device.

        Returns:
            The features (B, D). If `has_features` is False, they are the logits.
        """
        if self.accelerator is not None:
            return self.accelerator.encode(self, x_BCHW)
        return self._parts.body(x_BCHW)

    def encode_masked(self, x_BCHW: Tensor) -> Tensor:
        """Compute the features of masked images, in mixed precision if the model `is_mixed`.

        Args:
            x_BCHW: Normalised images on the model's device.

        Returns:
            The features (B, D).
        """
        if self.accelerator is not None:
            return self.accelerator.encode_masked(self, x_BCHW)
        return self.encode(x_BCHW)

    def classify(self, features_BD: Tensor) -> Tensor:
        """Apply the classifier head.

        Args:
            features_BD: A result of `encode` or `encode_masked`.

        Returns:
            The logits (B, K).
        """
        return self._parts.head(features_BD.float() if self.is_mixed else features_BD)

    def logits(self, x_BCHW: Tensor) -> Tensor:
        """Run the whole network.

        Args:
            x_BCHW: Normalised images on the model's device.

        Returns:
            The logits (B, K), which equal the output of `module`.
        """
        return self.classify(self.encode(x_BCHW))

    def probabilities(self, logits_BK: Tensor) -> Tensor:
        """Convert logits to probabilities with a softmax or a sigmoid, depending on `output`.

        Args:
            logits_BK: Logits of this model.

        Returns:
            The probability of each class (B, K). The result is differentiable.

        Raises:
            UsageError: If the model's output is a scalar.
        """
        if self.output == "scalar":
            raise UsageError(
                "model.output=scalar: The model's output is a number, not a probability. Read the "
                "logit instead, with methods.<name>.read=logit if the method has that setting, or "
                "choose a method that needs no probabilities, such as moxi_fast."
            )
        return logits_BK.softmax(1) if self.output == "softmax" else logits_BK.sigmoid()

    @property
    def is_multi_label(self) -> bool:
        """Whether each class has a sigmoid of its own. A single logit counts as two classes."""
        return self.output == "sigmoid"

    @property
    def facts(self) -> dict[str, Fact]:
        """The steps from an image to the input, and how the outputs are read, with their sources.

        The names are those of `INPUT_FACTS` and, for a classifier, `OUTPUT_FACTS`.
        """
        is_black_apart = self.palette is not None and "black" in self.colours.list_surprises()
        palette = self.palette if is_black_apart else None
        facts = mention_crop_rounding(
            describe_input(self.preprocessing, self.sources, MODEL_OBJECT, palette)
        )
        if self.inner_zero:
            facts["mean"] = describe_inner_mean(self.inner_zero, self.preprocessing["std"])
        if isinstance(self.module, QuestionNetwork):
            return facts
        source = self.sources.get(OUTPUT_KEY)
        return facts | describe_output(self.module, self.output, source, self._example_logits_1K)

    def list_unstated_keys(self) -> list[str]:
        """Find the keys of the preprocessing that neither the user nor the model has stated.

        Returns:
            Keys such as `mean`. There are none if the user's own code has prepared the inputs.
        """
        if TRANSFORM_KEY in self.sources:
            return []
        sources = {key: self.sources.get(key, MODEL_OBJECT) for key in PREPROCESSING_KEYS}
        return [
            key
            for key, source in sources.items()
            if source.kind == "assumed" and source not in CONVENTIONS
        ]

    @property
    def skips_softmax(self) -> bool:
        """Whether the network ends in a softmax, and the logits are read before it."""
        return isinstance(self.module, LogitsOf) and self.module.softmax_width > 0

    def normalise(self, colour: float) -> Tensor:
        """Convert a grey level to the model's normalised pixel values.

        Args:
            colour: The grey level, from 0 (black) to 1 (white).

        Returns:
            A tensor (C, 1, 1). It is on the CPU, because creating it on a GPU would wait for all
            queued work there.

        Raises:
            UsageError: If it is unknown what the user's transform makes of this level.
        """
        if not colour:
            return self.colours.black_C11
        return self.colours.encode(colour * torch.ones(self.colours.primaries_CP.shape[1], 1, 1))

    @cached_property
    def colours(self) -> Colours:
        """The conversion between the colours of an image and the model's input."""
        return Colours(self.preprocessing, self.palette)

    @property
    def unmerged(self) -> Model:
        """This model with its layers as their author defined them, for code that reads a layer."""
        is_replaced = self.accelerator is not None and self.accelerator.replaces_body
        is_plain = self.unmerged_module is self.module and not is_replaced
        return self if is_plain else self._unmerged

    @property
    def unmerged_module(self) -> nn.Module:
        """The network of `unmerged`. It is moved to the device only when `unmerged` is read."""
        networks = self.merged_network
        return networks.original if networks and networks.merged is self.module else self.module

    @cached_property
    def _unmerged(self) -> Model:
        """The value of `unmerged` for a model with an optimised network."""
        module = self.unmerged_module
        if module is not self.module:
            with torch.inference_mode(False):
                module.to(self.device, self.dtype)
        return replace(self, module=module, merged_network=None)

    @property
    def for_cams(self) -> Model:
        """The model whose `feature_layer` to read. Merging never changes the last feature map."""
        return self.unmerged if self.cam_layer else self

    def find_layer_path(self, name: str) -> str:
        """Find a layer in `unmerged.module`, which may be a wrapper around the user's network.

        Args:
            name: A name from the `named_modules()` of the user's network.

        Returns:
            The argument for `get_submodule`.

        Raises:
            UsageError: If there is no such layer.
        """
        network, prefix = self.unmerged_module, ""
        paths = dict(network.named_modules(remove_duplicate=False))
        while isinstance(network, LogitsOf | QuestionNetwork):
            network, prefix = network.network, f"{prefix}network."
        for path in (prefix + name, name):
            if path in paths:
                return path
        suggestion = suggest_names(name, [path for path, _ in network.named_modules() if path])
        raise UsageError(f"layer={name}: The model has no such module. {suggestion}")

    def with_accelerator(self, accelerator: Accelerator) -> Model:
        """Return this model with another accelerator.

        Args:
            accelerator: An accelerator that was prepared for this model's module.

        Returns:
            A model that shares the module, and all that has been measured about it, with this one.
        """
        model = copy.copy(self)
        object.__setattr__(model, "accelerator", accelerator)
        if model.is_mixed != self.is_mixed:
            vars(model).pop("_unmerged", None)
        return model

    @property
    def is_mixed(self) -> bool:
        """Whether masked images are computed in 16 bits."""
        return self.accelerator is not None and self.accelerator.is_mixed

    @property
    def uses_gpu_batching(self) -> bool:
        """Whether batches are built for the fewest operations instead of the least arithmetic."""
        return self.imitates_gpu or self.device.type != "cpu"

    @property
    def has_features(self) -> bool:
        """Whether the network splits into a feature extractor and a single linear head."""
        return self._parts.body is not self.module

    @property
    def body(self) -> nn.Module:
        """The network without its head, or the whole network if `has_features` is False."""
        return self._parts.body

    @property
    def head(self) -> nn.Module:
        """The map from features to logits, or an identity if `has_features` is False."""
        return self._parts.head

    @property
    def last_layer(self) -> nn.Linear | None:
        """The linear layer of `head`, or None. It has one output if the network has one logit."""
        layer = self.head.linear if isinstance(self.head, ActivatedHead) else self.head
        return layer if isinstance(layer, nn.Linear) else None

    @property
    def feature_identity(self) -> dict[str, str]:
        """What the fingerprint of a result that depends on the features must include.

        Earlier releases took the logits of a network with a final activation as its features.
        """
        return {"features": "last layer"} if isinstance(self.head, ActivatedHead) else {}

    @cached_property
    def n_classes(self) -> int:
        """The number of logits, measured with one forward pass."""
        return self._example_logits_1K.shape[1]

    @cached_property
    def _example_logits_1K(self) -> Tensor:
        """The logits of a fixed random input."""
        x_1CHW = self.make_example_image()
        with torch.inference_mode():
            return self.logits(x_1CHW)

    @cached_property
    def n_features(self) -> int:
        """The number of features that the head reads, measured with one forward pass."""
        x_1CHW = self.make_example_image()
        with torch.inference_mode():
            return self.encode(x_1CHW).shape[1]

    @property
    def dtype(self) -> torch.dtype:
        """The dtype in which the model computes."""
        return get_module_dtype(self.module)

    @property
    def input_hw(self) -> tuple[int, int]:
        """The height and width of the input, in pixels."""
        return tuple(self.preprocessing["input_size"][1:])

    @cached_property
    def transform(self) -> ImagePreprocessor:
        """The evaluation transform from an image to a normalised tensor (C, H, W).

        It takes an RGB image, or an array (H, W, C) with values from 0 to 1.
        """
        return ImagePreprocessor(self.preprocessing)

    @property
    def feature_layer(self) -> str:
        """The name of the layer that CAM methods read: `cam_layer`, or the last feature map.

        In a Vision Transformer, the default is the first layer norm of the last block, as in the
        code of MoXI's authors.
        """
        return self.feature_map.layer

    @cached_property
    def feature_map(self) -> FeatureMap:
        """The layer that CAM methods read, with the spatial layout of its output.

        Reading this property raises UsageError if the network has no such layer.
        """
        if self.for_cams is not self:
            return self.for_cams.feature_map
        like = torch.empty(0, device=self.device, dtype=self.dtype)
        return find_feature_map(self.module, self.preprocessing["input_size"], self.cam_layer, like)

    @cached_property
    def cam_layers(self) -> CamLayers:
        """All layers that CAM methods must read: `feature_layer`, if it stands for the network.

        Reading this property raises UsageError if no layers give a right map.
        """
        if self.for_cams is not self:
            return self.for_cams.cam_layers
        try:
            feature_map = self.feature_map
        except UsageError as error:
            feature_map = error
        found = find_cam_layers(self.module, self.make_example_image(), feature_map, self.cam_layer)
        return found if found.layout or self.unmerged is self else self.unmerged.cam_layers

    @cached_property
    def moves_image(self) -> bool:
        """Whether the network's last feature maps show flipped, cropped or padded images."""
        model = replace(self, cam_layer=None) if self.cam_layer else self
        try:
            return not model.cam_layers.is_aligned
        except UsageError as error:
            return isinstance(error, UnplacedMapsError)

    @cached_property
    def layer_shapes(self) -> set[tuple[int, ...]]:
        """The shapes of the outputs of all layers, for one image."""
        module, x_1CHW = self.unmerged.module, self.make_example_image()
        return {x.shape for x in record_layer_outputs(module, x_1CHW, with_gradients=False)}

    def find_layer_map(self, path: str, *, at_input: bool = False) -> FeatureMap:
        """Find the spatial layout of any layer's output. It is measured only once.

        Args:
            path: A result of `find_layer_path`.
            at_input: Whether to describe the layer's first input instead.

        Returns:
            The feature map, whose `layout.to_maps` rearranges such values to (B, D, h, w).

        Raises:
            UsageError: If the values are not one map that covers the image.
        """
        if (path, at_input) not in self._layer_maps:
            like = torch.empty(0, device=self.device, dtype=self.dtype)
            module, tap = self.unmerged.module, path
            if at_input:
                module, tap = tap_input(module, path)
            found = find_feature_map(module, self.preprocessing["input_size"], tap, like, "layer")
            if not find_cam_layers(module, self.make_example_image(), found, tap, "layer").layout:
                raise UsageError(
                    f"layer={get_layer_name(module, path)}: The network runs this layer on several "
                    "views of the image, or on a flipped, cropped or padded view. Use a built-in "
                    "CAM, such as gradcam, which lays such maps over the image."
                )
            self._layer_maps[path, at_input] = replace(found, layer=path)
        return self._layer_maps[path, at_input]

    @cached_property
    def _layer_maps(self) -> dict[tuple[str, bool], FeatureMap]:
        """The results of `find_layer_map`, by its arguments."""
        return {}

    @cached_property
    def cam_layer_identity(self) -> dict[str, str]:
        """What the fingerprint of a result that depends on `cam_layer` must include.

        Earlier releases read some layers only after the next layers had changed their output.
        """
        if not self.cam_layer:
            return {}
        size = self.preprocessing["input_size"]
        use = trace_output_use(self.unmerged.module, self.cam_layer, size)
        return ORIGINAL_LAYERS if use.is_mergeable or use.is_overwritten else {}

    @property
    def transformer(self) -> PlainTransformer | None:
        """The plain Vision Transformer inside the network, or None if there is no supported one."""
        if isinstance(self.module, QuestionNetwork):
            return None
        with TRIAL_LOCK:
            return self._transformer

    @cached_property
    def _transformer(self) -> PlainTransformer | None:
        """The cached value of `transformer`. The caller must hold `TRIAL_LOCK`."""
        like = torch.empty(0, device=self.device, dtype=self.dtype)
        return find_plain_transformer(self.body, self.preprocessing["input_size"], like)

    @cached_property
    def _parts(self) -> BodyAndHead:
        """The body and the head. Raises UsageError if a random image yields no logits."""
        if isinstance(self.module, QuestionNetwork):
            return BodyAndHead(self.module, nn.Identity())
        min_classes = 1 if self.output == "scalar" else 2
        return split_classifier(self.module, self.make_example_image(), min_classes)

    def make_example_image(self) -> Tensor:
        """Return a fixed random input (1, C, H, W) with the model's device and dtype."""
        return make_example_image(self.preprocessing["input_size"]).to(self.device, self.dtype)
