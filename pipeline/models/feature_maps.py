"""Which layer of a network CAM methods read, and how the image lies in its output.

The last map (B, D, h, w), if no more than the end of the network follows on it. Else the last map
of any layout on which a logit depends; of a transformer whose tokens stay on one grid, what the
first norm of its last block gives. Layouts are measured (`planted`), but for those of timm's Vision
Transformer.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn

from pipeline.errors import UsageError
from pipeline.models.layers import (
    ImageTokenLayout,
    LayerOutput,
    MapLayout,
    make_example_image,
    record_layer_outputs,
    watch_outputs,
)
from pipeline.models.layout_detection import OutputChanges, PerturbedImages
from pipeline.models.questions import QuestionNetwork, get_network_class_name

LATE = 0.25
"""Share of the layers with weights that may follow on what still is the last map: a head, an
attention pool, the rest of a stage."""
READ = 0.2
"""Share of a map's cells on which a logit has to depend: of tokens, a head may read one alone."""
STRIDE = 32
"""Pixels a cell of a backbone's last map; detectors of several sizes go on to single cells."""
TRIED = 60
"""Layers that are measured, the last ones."""


@dataclass(frozen=True)
class FeatureMap:
    """The name of a `layer`, and the `layout` of its output. `address`: what tells rows made from
    it; nothing for maps (B, D, h, w) and the tokens of timm's Vision Transformer."""

    layer: str
    layout: MapLayout | ImageTokenLayout
    fingerprint_fields: Mapping[str, Any] = field(default_factory=dict)


def find_feature_map(
    module: nn.Module, size: Sequence[int], layer: str | None, like: Tensor
) -> FeatureMap:
    """Of a network for images (C, H, W); of `layer` where it is given. `like` has the network's
    device and dtype. Raises UsageError, which names its class, where there is none."""
    known = _of_vision_transformer(module, size) if isinstance(module, VisionTransformer) else None
    if isinstance(module, QuestionNetwork) and (own := _of_decoder(module, size, layer)):
        return own
    if layer:
        return _given(module, layer, known, PerturbedImages(size, like))
    if known and known.layer in dict(module.named_modules()):
        return known
    if not any(weight.ndim > 1 for weight in module.parameters()):
        raise UsageError(
            "CAM methods read a layer's maps: a function has no layers, and a quantised or frozen "
            "network shows none"
        )
    outputs = record_layer_outputs(module, make_example_image(size).to(like), read=False)
    if isinstance(module, QuestionNetwork) and (known := _of_backbone(module, size, outputs)):
        return known
    image = next((one for one in reversed(outputs) if _is_image(one)), None)
    last = False
    if image:  # no sequences come after it, or just the network's end
        after, total = outputs[outputs.index(image) + 1 :], outputs[-1].weighted
        last = total - image.weighted <= LATE * total or all(len(one.shape) != 3 for one in after)
    if image and last and _is_convolved(image, outputs):
        height, width = image.shape[2:]
        return FeatureMap(image.name, MapLayout("BDhw", (height, width)))
    return _measured_map(module, PerturbedImages(size, like), image, last=last)


def _of_backbone(
    module: nn.Module, size: Sequence[int], outputs: Sequence[LayerOutput]
) -> FeatureMap | None:
    """The last map of what detectors and segmenters call their backbone, as later ones are of many
    sizes, or mix places. A pyramid's maps are made of the `body`'s."""
    names = [name for name, _ in module.named_modules()]
    ends = (".backbone.body", ".backbone")
    path = next((name for end in ends for name in names if name.endswith(end)), None)
    if path is None:
        return None
    least = [side // STRIDE for side in size[1:]]
    maps = [one for one in outputs if one.name.startswith(f"{path}.") and _is_image(one)]
    maps = [one for one in maps if min(np.subtract(one.shape[2:], least)) >= 0]
    if maps and _is_convolved(maps[-1], outputs):
        height, width = maps[-1].shape[2:]
        return FeatureMap(maps[-1].name, MapLayout("BDhw", (height, width)))
    return None


def _of_decoder(
    module: QuestionNetwork, size: Sequence[int], layer: str | None
) -> FeatureMap | None:
    """The image's tokens as the last block of a language model reads them, or as `layer` gives
    them, where that is a part of it."""
    tokens = module.image_tokens(torch.zeros(1, *size))
    if tokens is None:
        return None
    network: Any = module.network
    decoder = network.get_decoder()
    path = next((name for name, part in module.named_modules() if part is decoder), "")
    blocks = [name for name, part in decoder.named_children() if isinstance(part, nn.ModuleList)]
    if not path or not blocks or (layer and not layer.startswith(f"{path}.")):
        return None
    if layer is None:
        last = f"{path}.{blocks[0]}.{len(decoder.get_submodule(blocks[0])) - 1}"
        parts = dict(module.get_submodule(last).named_children())
        norm = next((name for name in parts if "norm" in name), None)
        if norm is None:
            return None
        layer = f"{last}.{norm}"
    return FeatureMap(layer, tokens, {"layer": layer, "axes": tokens.axes})


def _of_vision_transformer(vit: Any, size: Sequence[int]) -> FeatureMap:
    """The tokens that its last block reads."""
    grid_hw = tuple(vit.patch_embed.dynamic_feat_size(tuple(size[1:])))
    layout = MapLayout("BLD", grid_hw, vit.num_prefix_tokens)
    return FeatureMap(f"blocks.{len(vit.blocks) - 1}.norm1", layout)


def _given(
    module: nn.Module, layer: str, known: FeatureMap | None, planted: PerturbedImages
) -> FeatureMap:
    """The map of a layer that is asked for."""
    if layer not in dict(module.named_modules()):
        raise UsageError(
            f"model.cam_layer={layer!r}: {get_network_class_name(module)} has no such layer"
        )
    changes = _measured(module, [layer], planted)[layer]
    if known and len(changes.shape) == 3 and changes.shape[1] == known.layout.tokens:
        return FeatureMap(layer, known.layout)
    layout = changes.layout(planted)
    if layout is None:
        raise UsageError(
            f"model.cam_layer={layer!r}: what {get_network_class_name(module)} gives there ({changes.gave}) "
            "is no map of the image; name another layer"
        )
    return FeatureMap(layer, layout, {} if layout.axes == "BDhw" else _address(layer, layout))


def _measured_map(
    module: nn.Module, planted: PerturbedImages, image: LayerOutput | None, *, last: bool
) -> FeatureMap:
    """The last map of a network, of any layout. `image`: the last output of a map's shape, and
    whether it is the `last` of all."""
    outputs = record_layer_outputs(module, planted.x_BCHW[:1], read=True)
    others = [one for one in outputs if not isinstance(one.module, nn.Linear)][-TRIED:]
    names = {one.name for one in others} | ({image.name} if image else set())
    layouts = {n: c.layout(planted) for n, c in _measured(module, names, planted).items()}
    if image and last and (layout := layouts[image.name]) and layout.axes == "BDhw":
        return FeatureMap(image.name, layout)
    laid = [(one, layout) for one in others if (layout := layouts[one.name])]
    maps = [one for one, layout in laid if one.read(layout.axes) >= READ]
    if image and not last:  # the pixels themselves, cut into tokens
        maps = [one for one in maps if one.weighted > image.weighted]
    if not maps:
        raise UsageError(
            f"CAM methods find no layer of {get_network_class_name(module)} that holds a map of the image; "
            "set model.cam_layer to one"
        )
    chosen = _first_norm(module, maps, outputs) or maps[-1]
    layout = layouts[chosen.name]
    assert layout is not None
    return FeatureMap(chosen.name, layout, _address(chosen.name, layout))


def _measured(
    module: nn.Module, layers: Collection[str], planted: PerturbedImages
) -> dict[str, OutputChanges]:
    """What planted cells change in these layers' outputs."""
    found = {layer: OutputChanges() for layer in layers}
    parts = {name: part for name, part in module.named_modules() if name in found}
    for batch, x_BCHW in enumerate(planted.batches()):

        def keep(name: str, _: nn.Module, __: Any, output: Any, batch: int = batch) -> None:
            found[name].add(batch, output)

        with torch.inference_mode(), watch_outputs(parts, keep):
            module(x_BCHW)
    return found


def _is_image(one: LayerOutput) -> bool:
    """Whether it has the shape of maps (B, D, h, w) of more than one cell."""
    return len(one.shape) == 4 and max(one.shape[2:]) > 1


def _is_convolved(image: LayerOutput, outputs: Sequence[LayerOutput]) -> bool:
    """Whether nothing but convolutions can have made it, whose layout is (B, D, h, w): it has the
    cells of the last one, or its channels and fewer cells, and no sequences came before."""
    before = outputs[: outputs.index(image) + 1]
    made = [one for one in before if isinstance(one.module, nn.Conv2d) and _is_image(one)]
    if not made or any(len(one.shape) == 3 for one in before):
        return False
    (depth, *cells), (its_depth, *its_cells) = made[-1].shape[1:], image.shape[1:]
    fewer = all(its <= one for its, one in zip(its_cells, cells, strict=True))
    return its_cells == cells or (its_depth == depth and fewer)


def _first_norm(
    module: nn.Module, maps: Sequence[LayerOutput], outputs: Sequence[LayerOutput]
) -> LayerOutput | None:
    """Of a transformer whose tokens stay on one grid: the first norm of its last block."""
    tokens = max(maps[-1].shape[:2])
    if len(maps[-1].shape) != 3 or any(
        len(one.shape) == 3 and one.shape[0] == 1 and one.shape[1] > 1.5 * tokens for one in outputs
    ):
        return None
    blocks = [block for one in maps if (block := _block(module, one.name))]
    return next(
        (
            one
            for one in maps
            if blocks
            and one.name.startswith(f"{blocks[-1]}.")
            and "norm" in type(one.module).__name__.lower()
        ),
        None,
    )


def _block(module: nn.Module, name: str) -> str | None:
    """The innermost of several equal parts in a row that a layer is in."""
    path = name.split(".")
    for depth in range(len(path), 0, -1):
        row = module.get_submodule(".".join(path[: depth - 1]))
        alike = len({type(part) for part in row.children()}) == 1
        if alike and isinstance(row, nn.Sequential | nn.ModuleList):
            return ".".join(path[:depth])
    return None


def _address(layer: str, layout: MapLayout) -> dict[str, Any]:
    return {"layer": layer, "axes": layout.axes}
