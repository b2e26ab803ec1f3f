"""Choose the layer that CAM methods read, and find the spatial layout of its output.

The first choice is the last output with the shape (B, D, h, w), if only the end of the network
follows it. Otherwise it is the last map of any layout on which a logit depends. In a transformer
whose tokens stay on one grid, it is the output of the first norm in the last block.

Layouts are measured by `pixel_quorum.models.layout_detection`, unless the architecture implies
them.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import torch
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn

from ..errors import UsageError
from .exported import MAP_LAYER, ExportedNetwork
from .layer_outputs import LayerOutput, record_layer_outputs
from .layers import make_example_image, replace_submodule, watch_outputs
from .layout_detection import OutputChanges, PerturbedImages
from .map_layouts import ImageTokenLayout, MapLayout
from .questions import QuestionNetwork, get_network_class_name

MAX_TRAILING_LAYER_FRACTION = 0.25
"""The fraction of the layers with weights that may follow the last feature map.

It leaves room for a head, an attention pool or the rest of a stage.
"""
MIN_USED_CELL_FRACTION = 0.2
"""The fraction of a map's cells on which a logit must depend. A head may read only one token."""
MAX_BACKBONE_STRIDE = 32
"""The largest cell of a backbone's map, in pixels. Multi-scale detectors go down to one cell."""
MAX_MEASURED_LAYERS = 60
"""Only this many layers at the end of a network have their layout measured."""


@dataclass(frozen=True)
class FeatureMap:
    """The layer that CAM methods read.

    Attributes:
        layer: The dotted path of the layer.
        fingerprint_fields: The values that this choice adds to the fingerprint of CAM rows. Empty
            for ordinary maps (B, D, h, w) and for the tokens of timm's Vision Transformer.
    """

    layer: str
    layout: MapLayout | ImageTokenLayout
    fingerprint_fields: Mapping[str, Any] = field(default_factory=dict)


def find_feature_map(
    module: nn.Module,
    size: Sequence[int],
    layer: str | None,
    like: Tensor,
    setting: str = "model.cam_layer",
) -> FeatureMap:
    """Find the layer that CAM methods read, and the layout of its output.

    `size` is (C, H, W), and `like` has the network's device and dtype. Errors name `setting`.
    """
    if program_map := _find_program_map(module):
        return program_map
    if isinstance(module, QuestionNetwork):
        decoder_map = _find_decoder_map(module, size, layer)
        if decoder_map:
            return decoder_map
    vit_map = _get_timm_vit_map(module, size) if isinstance(module, VisionTransformer) else None
    if layer:
        return _measure_chosen_layer(module, layer, vit_map, PerturbedImages(size, like), setting)
    if vit_map and vit_map.layer in dict(module.named_modules()):
        return vit_map
    return _search_layers(module, size, like)


def tap_input(module: nn.Module, layer: str) -> tuple[nn.Module, str]:
    """Return a copy of a network, and the path of a new layer that returns a layer's input."""
    tapped = replace_submodule(module, layer, _InputTap(module.get_submodule(layer)))
    return tapped, f"{layer}.input"


class _InputTap(nn.Module):
    """Stands in for a layer, and makes its first input the output of the submodule `input`."""

    def __init__(self, layer: nn.Module):
        super().__init__()
        self.input = nn.Identity()
        self.layer = layer

    def forward(self, first: Any, *others: Any, **keywords: Any) -> Any:
        """Call the layer."""
        return self.layer(self.input(first), *others, **keywords)


def _find_program_map(module: nn.Module) -> FeatureMap | None:
    """Return the feature map of an exported CNN, or None for a network of ordinary layers.

    Raises UsageError for any other exported network.
    """
    for path, part in module.named_modules():
        if not isinstance(part, ExportedNetwork):
            continue
        if part.map_hw is None:
            raise UsageError(
                "CAM methods read the feature maps of a layer, and in a program of torch.export "
                "these can be found only for a convolutional network. Pass the original PyTorch "
                "module, or use a method that needs no layer, such as moxi_fast or "
                "integrated_gradients."
            )
        map_layer = f"{path}.network.{MAP_LAYER}".lstrip(".")
        return FeatureMap(map_layer, MapLayout("BDhw", (part.map_hw[0], part.map_hw[1])))
    return None


def _search_layers(module: nn.Module, size: Sequence[int], like: Tensor) -> FeatureMap:
    """Find the last feature map from the output shapes, and measure layouts only if necessary.

    For a detector or segmenter, the backbone's last map is preferred. Raises UsageError if the
    network exposes no layers with weights, or if no layer returns a spatial map.
    """
    if not any(weight.ndim > 1 for weight in module.parameters()):
        raise UsageError(
            "CAM methods read the feature maps of a layer, but a function has no layers, and a "
            "quantised network does not expose them. Pass the original PyTorch module, or use a "
            "method that needs only the model's output, such as rise."
        )
    outputs = record_layer_outputs(module, make_example_image(size).to(like), with_gradients=False)
    if isinstance(module, QuestionNetwork):
        backbone_map = _find_backbone_map(module, size, outputs)
        if backbone_map:
            return backbone_map
    last_image = next((output for output in reversed(outputs) if output.is_image), None)
    is_final = last_image is not None and _is_final_map(last_image, outputs)
    if last_image and is_final and _is_convolution_output(last_image, outputs):
        return _build_channels_first_map(last_image)
    return _measure_last_map(module, PerturbedImages(size, like), last_image, is_final=is_final)


def _is_final_map(image: LayerOutput, outputs: Sequence[LayerOutput]) -> bool:
    """Return whether only the end of the network, or no token sequence, follows this output."""
    total_depth = outputs[-1].depth
    if total_depth - image.depth <= MAX_TRAILING_LAYER_FRACTION * total_depth:
        return True
    later_outputs = outputs[outputs.index(image) + 1 :]
    return not any(output.is_sequence for output in later_outputs)


def _build_channels_first_map(output: LayerOutput) -> FeatureMap:
    """Return the feature map of an output that is known to have the axes (B, D, h, w)."""
    height, width = output.shape[2:]
    return FeatureMap(output.name, MapLayout("BDhw", (height, width)))


def _find_backbone_map(
    module: nn.Module, size: Sequence[int], outputs: Sequence[LayerOutput]
) -> FeatureMap | None:
    """Return the last convolutional map in the backbone of a detector or segmenter, or None.

    Maps after the backbone have many sizes or mix positions. If the backbone is a feature pyramid,
    the map comes from its `body`, from which the pyramid is computed.
    """
    names = [name for name, _ in module.named_modules()]
    suffixes = (".backbone.body", ".backbone")
    backbone_paths = [name for suffix in suffixes for name in names if name.endswith(suffix)]
    if not backbone_paths:
        return None
    min_rows = size[1] // MAX_BACKBONE_STRIDE
    min_columns = size[2] // MAX_BACKBONE_STRIDE
    maps = [
        output
        for output in outputs
        if output.name.startswith(f"{backbone_paths[0]}.") and output.is_image
        if output.shape[2] >= min_rows and output.shape[3] >= min_columns
    ]
    if maps and _is_convolution_output(maps[-1], outputs):
        return _build_channels_first_map(maps[-1])
    return None


def _find_decoder_map(
    module: QuestionNetwork, size: Sequence[int], layer: str | None
) -> FeatureMap | None:
    """Return the image's tokens in a language model's decoder as a feature map.

    They are read at `layer`, or by default at the first norm of the last block. The result is None
    if the network is not a language model, or if `layer` is outside the decoder.

    The result is also None if the image's tokens form no grid, or if the decoder's blocks or the
    default norm cannot be found.
    """
    layout = module.locate_image_tokens(torch.zeros(1, *size))
    if layout is None:
        return None
    network: Any = module.network
    decoder = network.get_decoder()
    decoder_path = next((name for name, part in module.named_modules() if part is decoder), "")
    block_lists = [
        (name, child)
        for name, child in decoder.named_children()
        if isinstance(child, nn.ModuleList)
    ]
    if not decoder_path or not block_lists:
        return None
    if layer and not layer.startswith(f"{decoder_path}."):
        return None
    if layer is None:
        list_name, blocks = block_lists[0]
        norm_name = next((name for name, _ in blocks[-1].named_children() if "norm" in name), None)
        if norm_name is None:
            return None
        layer = f"{decoder_path}.{list_name}.{len(blocks) - 1}.{norm_name}"
    return FeatureMap(layer, layout, _build_fingerprint_fields(layer, layout))


def _get_timm_vit_map(vit: Any, size: Sequence[int]) -> FeatureMap:
    """Return the normalised tokens that the last block of timm's Vision Transformer reads."""
    grid_hw = tuple(vit.patch_embed.dynamic_feat_size(tuple(size[1:])))
    layout = MapLayout("BLD", grid_hw, vit.num_prefix_tokens)
    return FeatureMap(f"blocks.{len(vit.blocks) - 1}.norm1", layout)


def _measure_chosen_layer(
    module: nn.Module, layer: str, vit_map: FeatureMap | None, images: PerturbedImages, setting: str
) -> FeatureMap:
    """Return the feature map of the layer that the user chose, or raise UsageError.

    If the output has as many tokens as `vit_map`, it is assumed to have the same layout.
    """
    network_name = get_network_class_name(module)
    if layer not in dict(module.named_modules()):
        raise UsageError(
            f"{setting}={layer!r}: {network_name} has no such layer. Use a name from the "
            "network's named_modules()."
        )
    outputs = record_layer_outputs(module, images.x_BCHW[:1], with_gradients=False)
    image = next((output for output in outputs if output.name == layer and output.is_image), None)
    if image and _has_channels_first(image, outputs):
        return _build_channels_first_map(image)
    changes = _record_output_changes(module, [layer], images)[layer]
    if vit_map and len(changes.shape) == 3 and changes.shape[1] == vit_map.layout.n_tokens:  # pyright: ignore[reportAttributeAccessIssue]
        return FeatureMap(layer, vit_map.layout)
    layout = changes.infer_layout(images)
    if layout is None:
        raise UsageError(
            f"{setting}={layer!r}: The output of this layer of {network_name} "
            f"({changes.description}) is not a spatial map of the image. Choose another layer, or "
            f"set {setting}=null to have one chosen automatically."
        )
    if layout.axes == "BDhw":
        return FeatureMap(layer, layout)
    return FeatureMap(layer, layout, _build_fingerprint_fields(layer, layout))


def _measure_last_map(
    module: nn.Module, images: PerturbedImages, last_image: LayerOutput | None, *, is_final: bool
) -> FeatureMap:
    """Measure the layouts of the last layers and return the last map, or raise UsageError.

    `last_image` is the last output with four axes, and `is_final` is its `_is_final_map`.

    For a transformer whose tokens stay on one grid, the first norm of the last block is preferred.
    """
    outputs = record_layer_outputs(module, images.x_BCHW[:1], with_gradients=True)
    candidates = [output for output in outputs if not isinstance(output.module, nn.Linear)]
    candidates = candidates[-MAX_MEASURED_LAYERS:]
    names = {output.name for output in candidates}
    if last_image:
        names.add(last_image.name)
    layouts = _measure_layouts(module, names, images)

    if last_image and is_final:
        layout = layouts.get(last_image.name)
        if layout and layout.axes == "BDhw":
            return FeatureMap(last_image.name, layout)
    maps = [
        output
        for output in candidates
        if output.name in layouts
        if output.get_used_fraction(layouts[output.name].axes) >= MIN_USED_CELL_FRACTION
    ]
    if last_image and not is_final:
        # Outputs up to this depth are only the pixels, cut into tokens.
        maps = [output for output in maps if output.depth > last_image.depth]
    if not maps:
        raise UsageError(
            f"CAM methods need a spatial feature map, but no layer of "
            f"{get_network_class_name(module)} was found that returns one. Set model.cam_layer to "
            "such a layer, or use another method."
        )
    chosen = _find_first_norm_of_last_block(module, maps, outputs) or maps[-1]
    layout = layouts[chosen.name]
    return FeatureMap(chosen.name, layout, _build_fingerprint_fields(chosen.name, layout))


def _measure_layouts(
    module: nn.Module, layers: Collection[str], images: PerturbedImages
) -> dict[str, MapLayout]:
    """Return the layout of each layer, leaving out the layers whose output is not a map."""
    changes_by_layer = _record_output_changes(module, layers, images)
    layouts = {name: changes.infer_layout(images) for name, changes in changes_by_layer.items()}
    return {name: layout for name, layout in layouts.items() if layout}


def _record_output_changes(
    module: nn.Module, layers: Collection[str], images: PerturbedImages
) -> dict[str, OutputChanges]:
    """Run the network on the perturbed images, and record how each layer's output changes."""
    changes_by_layer = {layer: OutputChanges() for layer in layers}
    watched = {name: part for name, part in module.named_modules() if name in changes_by_layer}

    def record(batch_index: int, name: str, layer: nn.Module, inputs: Any, output: Any) -> None:
        """Add one call's output to the changes of its layer."""
        changes_by_layer[name].add(batch_index, output)

    for batch_index, x_BCHW in enumerate(images.iter_batches()):
        with torch.inference_mode(), watch_outputs(watched, partial(record, batch_index)):
            module(x_BCHW)
    return changes_by_layer


def _is_convolution_output(image: LayerOutput, outputs: Sequence[LayerOutput]) -> bool:
    """Return whether an output must come from convolutions, and so has the axes (B, D, h, w).

    No token sequence may precede the output. It must also have the grid of the latest convolution,
    or the channels of that convolution on a smaller grid.
    """
    earlier_outputs = outputs[: outputs.index(image) + 1]
    conv_outputs = [
        output
        for output in earlier_outputs
        if isinstance(output.module, nn.Conv2d) and output.is_image
    ]
    if not conv_outputs or any(output.is_sequence for output in earlier_outputs):
        return False
    _, conv_channels, conv_height, conv_width = conv_outputs[-1].shape
    _, channels, height, width = image.shape
    has_same_grid = (height, width) == (conv_height, conv_width)
    is_pooled = channels == conv_channels and height <= conv_height and width <= conv_width
    return has_same_grid or is_pooled


def _has_channels_first(image: LayerOutput, outputs: Sequence[LayerOutput]) -> bool:
    """Return whether an output is known to have the axes (B, D, h, w) without a measurement.

    A measurement fails for a small map whose cells all see the whole image.
    """
    if isinstance(image.module, nn.Conv2d | nn.BatchNorm2d):
        return True
    may_have_channels_last = len(set(image.shape[1:])) == 1 and any(
        isinstance(output.module, nn.Linear | nn.LayerNorm) and output.is_image
        for output in outputs
    )
    return _is_convolution_output(image, outputs) and not may_have_channels_last


def _find_first_norm_of_last_block(
    module: nn.Module, maps: Sequence[LayerOutput], outputs: Sequence[LayerOutput]
) -> LayerOutput | None:
    """Return the first norm in the last block of a transformer whose tokens stay on one grid.

    The result is None for other networks, including transformers that merge tokens between stages.
    """
    if not maps[-1].is_sequence:
        return None
    n_tokens = max(maps[-1].shape[:2])  # One of these axes is the batch, which holds one image.
    has_finer_stage = any(
        output.is_sequence and output.shape[0] == 1 and output.shape[1] > 1.5 * n_tokens
        for output in outputs
    )
    if has_finer_stage:
        return None
    block_paths = [_find_enclosing_block(module, output.name) for output in maps]
    last_block_path = next(filter(None, reversed(block_paths)), None)
    if last_block_path is None:
        return None
    for output in maps:
        is_norm = "norm" in type(output.module).__name__.lower()
        if is_norm and output.name.startswith(f"{last_block_path}."):
            return output
    return None


def _find_enclosing_block(module: nn.Module, layer: str) -> str | None:
    """Return the path of the innermost block around a layer, or None if it is in no block.

    A block is an item of a `Sequential` or `ModuleList` whose items all have the same class.
    """
    path = layer.split(".")
    for length in range(len(path), 0, -1):
        parent = module.get_submodule(".".join(path[: length - 1]))
        has_one_class = len({type(child) for child in parent.children()}) == 1
        if has_one_class and isinstance(parent, nn.Sequential | nn.ModuleList):
            return ".".join(path[:length])
    return None


def _build_fingerprint_fields(layer: str, layout: MapLayout | ImageTokenLayout) -> dict[str, Any]:
    """Return the values that identify a feature map in the fingerprint of CAM rows."""
    return {"layer": layer, "axes": layout.axes}
