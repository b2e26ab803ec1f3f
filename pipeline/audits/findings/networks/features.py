"""Engine programs that describe each cell of an image by features of the model or of an encoder."""

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn
from torch.nn.functional import adaptive_avg_pool2d, interpolate

from ....errors import UsageError
from ....inference.engine import ForwardCounter, ObjectRows
from ....inference.engine.device import to_device, to_host
from ....inference.masking.batch_budget import PIXELS_PER_TOKEN, stack_on_device
from ....models import Model
from ....models.timm import create_network
from ....studies.base.work.forward import SmallBatchProgram

MIN_CELLS_PER_SIDE = 3
"""A feature map with a shorter side cannot tell the regions of an image apart."""
MAX_CELLS_PER_SIDE = 10
"""A finer feature map is averaged, because regions of tiny cells trace the outline of objects."""
DEFAULT_ENCODER = "vit_small_patch14_dinov2.lvd142m"
"""DINOv2 (Oquab et al., TMLR 2024), which describes images for models that expose no features."""
ENCODER_SIDE_PIXELS = 224

BASE_WIDTH_FACTOR = 2
"""A token of a ViT-B takes about this many times the memory of a token that the budget counts."""


@lru_cache(maxsize=1)
def get_helper_network(load: Callable[..., Any], *arguments: Hashable) -> Any:
    """Load an auxiliary network, such as the detector, and cache only the most recent one."""
    return load(*arguments)


def count_input_tokens(side: int) -> int:
    """Convert a square image's size to tokens, the unit in which batch sizes are limited."""
    return max(1, side * side // PIXELS_PER_TOKEN)


class Inspection(NamedTuple):
    """What one pass of the model shows about one image.

    Attributes:
        logits_K: The logits.
        features_D: The features that the classifier head reads, flattened.
        map_Dhw: The last feature map.
        contribution_hw: The product of that map and the gradient of the top logit, summed over the
            channels. After global average pooling, this is the class activation map.
    """

    logits_K: Tensor
    features_D: Tensor
    map_Dhw: Tensor
    contribution_hw: Tensor


@dataclass(frozen=True)
class InspectionProgram(SmallBatchProgram):
    """An engine program that answers with an `Inspection` for each image (C, H, W)."""

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> list[Any]:
        """Compute each image's logits, features, last feature map and class activation map.

        The model runs forwards, and only its last layers run backwards.
        """
        images_BCHW = stack_on_device(model, pieces).to(model.dtype)
        outputs = [to_host(output.float()) for output in _inspect(model, images_BCHW)]
        spent(len(images_BCHW))
        return [Inspection(*values) for values in zip(*outputs, strict=True)]


@dataclass(frozen=True)
class FeatureMapProgram(SmallBatchProgram):
    """An engine program that answers with a coarse feature map (D, h, w) for each image (C, H, W).

    Attributes:
        encoder: The result of `load_encoder`, or None for the features of the model itself.
    """

    encoder: nn.Module | None = None

    def count_tokens(self, model: Model) -> int:
        """Return one image's size in tokens for the encoder or the classifier, to size batches."""
        encoder: Any = self.encoder
        if encoder is None:
            return super().count_tokens(model)
        return count_input_tokens(max(encoder.pretrained_cfg["input_size"]))

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Compute a batch's feature maps, pooled to at most `MAX_CELLS_PER_SIDE`, on the CPU."""
        images_BCHW = stack_on_device(model, pieces)
        if self.encoder is None:
            _, _, maps_BDhw, _ = _inspect(model, images_BCHW.to(model.dtype))
        else:
            black_C11, white_C11 = (
                to_device(limit, model.device).to(images_BCHW.dtype)
                for limit in model.colours.limits
            )
            pixels_BCHW = (images_BCHW - black_C11) / (white_C11 - black_C11)
            maps_BDhw = encode_pixels(self.encoder, pixels_BCHW)
        spent(len(images_BCHW))
        if maps_BDhw.device.type == "mps":  # MPS pools only to sides that divide those of the maps.
            maps_BDhw = maps_BDhw.cpu()
        return to_host(coarsen_maps(maps_BDhw.float()))


def coarsen_maps(maps: Tensor) -> Tensor:
    """Average feature maps (..., D, h, w) down to at most `MAX_CELLS_PER_SIDE` cells per side."""
    rows, columns = (side // math.ceil(side / MAX_CELLS_PER_SIDE) for side in maps.shape[-2:])
    return (
        maps if (rows, columns) == maps.shape[-2:] else adaptive_avg_pool2d(maps, (rows, columns))
    )


def has_feature_map(model: Model) -> bool:
    """Check whether a model exposes a usable spatial feature map, by running it once.

    Returns:
        False for a model that exposes no layers, no gradients or only a tiny feature map.
    """
    size = model.preprocessing["input_size"]
    try:
        _, _, maps_1Dhw, _ = _inspect(model, torch.zeros(1, *size).to(model.device, model.dtype))
    except UsageError, RuntimeError, AttributeError, IndexError:
        return False
    return min(maps_1Dhw.shape[2:]) >= MIN_CELLS_PER_SIDE


def load_encoder(
    name: str, device: torch.device | str = "cpu", side: int = ENCODER_SIDE_PIXELS
) -> nn.Module:
    """Load a timm model with its released weights, to describe the regions of images."""
    kwargs = {"img_size": side} if name.startswith("vit_") else {}
    try:
        encoder: Any = create_network(name, "hub", match="name", kwargs=kwargs)
    except UsageError as error:
        raise UsageError(f"encoder={name}: This timm model cannot be loaded. {error}") from error
    if not hasattr(encoder, "forward_intermediates"):
        raise UsageError(
            f"encoder={name}: This model returns no feature maps. Use another timm model, such as "
            f"{DEFAULT_ENCODER}."
        )
    if kwargs:
        input_size = (3, side, side)
        encoder.pretrained_cfg = encoder.pretrained_cfg | {"input_size": input_size}
    return encoder.eval().requires_grad_(False).to(device)


def _inspect(model: Model, images_BCHW: Tensor) -> tuple[Tensor, Tensor, Tensor, Tensor]:
    """Return a batch's logits, head features, last feature maps and gradient-times-map heatmaps."""
    model = model.for_cams
    feature_map = model.feature_map
    outputs: list[Tensor] = []

    def start_graph(layer: nn.Module, inputs: Any, output: Tensor) -> Tensor:
        """Record the layer's output in a forward hook, and start the autograd graph there.

        The hook returns a copy, because later layers may overwrite their input.
        """
        outputs.append(output.detach().requires_grad_())
        return outputs[-1].clone()

    layer = model.module.get_submodule(feature_map.layer)
    with torch.inference_mode(False), torch.enable_grad(), layer.register_forward_hook(start_graph):
        features = model.encode(images_BCHW)
        logits_BK = model.classify(features)
        # A softmax ignores whatever raises all logits alike.
        margin_B = logits_BK.amax(1) - logits_BK.mean(1)
        (gradient,) = torch.autograd.grad(margin_B.sum(), outputs[-1])
    maps_BDhw = feature_map.layout.to_maps(outputs[-1].detach())
    contribution_Bhw = (maps_BDhw * feature_map.layout.to_maps(gradient)).sum(1)
    return logits_BK.detach(), features.detach().flatten(1), maps_BDhw, contribution_Bhw


@torch.inference_mode()
def encode_pixels(encoder: Any, pixels_BCHW: Tensor) -> Tensor:
    """Return an encoder's last feature maps of images with values from 0 to 1."""
    n_channels = 3 if pixels_BCHW.shape[1] > 2 else 1
    config = encoder.pretrained_cfg
    pixels_BCHW = interpolate(
        pixels_BCHW[:, :n_channels], config["input_size"][1:], mode="bilinear", antialias=True
    )
    mean_C11, std_C11 = (
        to_device(
            torch.tensor(config[name], dtype=pixels_BCHW.dtype).view(-1, 1, 1), pixels_BCHW.device
        )
        for name in ("mean", "std")
    )
    (maps_BDhw,) = encoder.forward_intermediates(
        (pixels_BCHW - mean_C11) / std_C11, indices=1, norm=True, intermediates_only=True
    )
    return maps_BDhw
