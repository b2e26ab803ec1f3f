"""Test that a feature map stands for the whole network, and find further layers if it does not.

CAM methods assume that their layer is called once, that all of the output's gradient passes through
it, and that its map covers the image. Test-time augmentation, an ensemble or a skip connection
breaks that. The methods then read every call of enough layers, and lay each map where it belongs.
"""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from ..errors import UsageError
from .batch_limits import find_batch_limits
from .cell_positions import (
    Node,
    Placement,
    find_ancestors,
    get_node,
    has_weights,
    place_maps,
    trace_positions,
)
from .feature_maps import MAX_MEASURED_LAYERS, MIN_USED_CELL_FRACTION, FeatureMap
from .layers import watch_outputs
from .layout_detection import list_candidate_layouts
from .map_layouts import MapLayout
from .questions import QuestionNetwork, get_layer_name, get_network_class_name

ATTENTION = re.compile("Attention|Bmm")


class UnplacedMapsError(UsageError):
    """A layer returns feature maps, but it is unknown where they lie in the image."""


@dataclass(frozen=True)
class CamLayers:
    """The layers that CAM methods read.

    Attributes:
        paths: Their dotted paths.
        layout: That of the only layer's last call, if that call suffices and covers the image.
            None means that each image needs a `LayerPass`, which places its maps.
        is_aligned: Whether each call gives one map for an image, and that map covers the image.
    """

    paths: tuple[str, ...]
    layout: Any = None
    is_aligned: bool = True


class LayerCall(NamedTuple):
    """One call of a layer."""

    path: str
    output: Tensor


class LayerPass:
    """A forward pass that keeps the outputs of some layers.

    With `copies`, the next layer gets a copy of each output, so that it cannot change it in place.
    """

    def __init__(self, module: nn.Module, paths: Collection[str], x_BCHW: Tensor, *, copies: bool):
        self.calls: list[LayerCall] = []
        self.x_BCHW = x_BCHW

        def record(path: str, layer: nn.Module, inputs: Any, output: Any) -> Any:
            if isinstance(output, Tensor):
                self.calls.append(LayerCall(path, output))
                return output.clone() if copies else None

        with watch_outputs({path: module.get_submodule(path) for path in paths}, record):
            self.logits_BK: Tensor = module(x_BCHW)

    def select_calls(self, paths: Collection[str]) -> list[LayerCall]:
        """Return the calls of some layers that reach the output without passing another of them."""
        calls = {(get_node(x.output), x.output.output_nr): x for x in self.calls if x.path in paths}
        reached = find_ancestors(get_node(self.logits_BK), {node for node, _ in calls})
        return [call for (node, _), call in calls.items() if node in reached]

    def place(self, call: LayerCall) -> Placement | None:
        """Find the maps in a call's output, or return None if it holds no maps of the image."""
        shape, (height, width) = call.output.shape, self.x_BCHW.shape[2:]
        if len(shape) == 4:
            sides = {"BDhw": shape[2:], "BhwD": shape[1:3]}
        elif len(shape) == 3:
            sides = {"BLD": shape[1:2], "LBD": shape[:1], "BDL": shape[2:]}
        else:
            return None
        layouts = {
            layout: None
            for axes, own in sides.items()
            for aspect in (height / width, 1, width / height)
            for layout in list_candidate_layouts(axes, own, aspect)  # pyright: ignore[reportArgumentType]
            if max(layout.grid_hw) > 1
        }
        traces = trace_positions(call.output, self.x_BCHW)
        return place_maps(traces, layouts) if traces else None

    def find_bypass(self, calls: Sequence[LayerCall]) -> set[Node]:
        """Return the operations through which the image reaches the output around some calls.

        A transformer's layer lies beside the residual stream by design, so only a path through
        other weights than those before it counts there.
        """
        stops = set()
        for call in calls:
            ancestors = find_ancestors(node := get_node(call.output))
            if call.output.ndim == 3 or any(ATTENTION.search(x.name()) for x in ancestors):
                stops.update(filter(has_weights, ancestors))
            stops.add(node)
        image, reached = get_node(self.x_BCHW), find_ancestors(get_node(self.logits_BK), stops)
        bypass = reached & {image}
        for node in sorted(reached - stops, key=lambda node: node._sequence_nr()):
            if any(source in bypass for source, _ in node.next_functions):
                bypass.add(node)
        return bypass if get_node(self.logits_BK) in bypass else set()


@torch.inference_mode(False)
@torch.enable_grad()
def find_cam_layers(
    module: nn.Module,
    x_1CHW: Tensor,
    feature_map: FeatureMap | UsageError,
    chosen: str | None,
    setting: str = "model.cam_layer",
) -> CamLayers:
    """Test a result of `find_feature_map` in one pass, or look further after its error.

    The gradient may bypass a `chosen` layer. UsageError means that there is no right map.
    """
    n_images = find_batch_limits(module)[0]
    x_BCHW = x_1CHW.repeat(n_images, 1, 1, 1)
    layers = dict(module.named_modules())
    if isinstance(feature_map, UsageError):
        if isinstance(module, QuestionNetwork) or (chosen or "") not in layers:
            raise feature_map
    elif not isinstance(feature_map.layout, MapLayout):
        return CamLayers((feature_map.layer,), feature_map.layout)
    x_BCHW.requires_grad_(not isinstance(module, QuestionNetwork))  # Its graph may be huge.
    trial = LayerPass(module, [chosen] if chosen else layers, x_BCHW, copies=bool(chosen))
    has_graph = get_node(x_BCHW) in find_ancestors(get_node(trial.logits_BK))
    if isinstance(feature_map, FeatureMap):
        path, layout = feature_map.layer, feature_map.layout
        assert isinstance(layout, MapLayout)
        if _is_sufficient(trial, path, layout, has_graph=has_graph, is_chosen=bool(chosen)):
            return CamLayers((path,), layout)
    else:
        path = chosen or ""
    if has_graph:
        is_whole = chosen or not trial.find_bypass(trial.select_calls([path]))
        if is_whole and (result := _place_layers(trial, [path])):
            return result
        if not chosen and (result := _place_layers(trial, _cover_output(trial, layers))):
            return result
    if isinstance(feature_map, UsageError):
        raise feature_map
    name, network = get_layer_name(module, path), get_network_class_name(module)
    if has_graph and not chosen and _place_layers(trial, [path]):
        raise UsageError(
            f"{setting}: A part of the output of {network} passes neither through {name} nor "
            f"through another feature map, so a CAM cannot show it. Set {setting}={name} to "
            "explain only that layer, or use a method that needs no layer, such as moxi_fast."
        )
    raise UnplacedMapsError(
        f"{setting}: The maps of the layer {name} of {network} cannot be laid over the image, "
        "because the output does not depend on them, or because the network runs the layer on "
        f"views of the image that cannot be traced. Set {setting} to a layer that sees the image "
        "once, or use a method that needs no layer, such as moxi_fast."
    )


def _is_sufficient(
    trial: LayerPass, path: str, layout: MapLayout, *, has_graph: bool, is_chosen: bool
) -> bool:
    """Check whether the last call of a layer is all that a CAM needs to read."""
    calls = [call for call in trial.calls if call.path == path]
    if not calls or len(layout.to_maps(calls[-1].output)) != len(trial.x_BCHW):
        return False
    if not has_graph:
        return len(calls) == 1
    last = calls[-1].output
    ancestors, used = find_ancestors(get_node(last)), trial.select_calls([path])
    if not any(call.output is last for call in used):
        return False
    if any(get_node(call.output) not in ancestors for call in used):
        return False
    if not is_chosen and trial.find_bypass(calls[-1:]):
        return False
    if any("GridSampler" in node.name() for node in ancestors):  # The view may follow the image.
        return False
    traces = trace_positions(last, trial.x_BCHW)
    return not traces or bool((placement := place_maps(traces, [layout])) and placement.is_aligned)


def _place_layers(trial: LayerPass, paths: Sequence[str]) -> CamLayers | None:
    """Return the layers if all their calls that the output uses are maps of the image."""
    placements = [trial.place(call) for call in trial.select_calls(paths)]
    if not (placements and all(placements)):
        return None
    is_aligned = all(x and x.is_aligned and len(x[1]) == len(trial.x_BCHW) for x in placements)
    return CamLayers(tuple(paths), is_aligned=is_aligned)


def _cover_output(trial: LayerPass, layers: dict[str, nn.Module]) -> list[str]:
    """Return the last maps through which all of the gradient passes together, or nothing."""
    paths: list[str] = []
    while bypass := trial.find_bypass(trial.select_calls(paths)):
        candidates = islice(_iter_candidates(trial, layers, bypass), MAX_MEASURED_LAYERS)
        new = next((x for x in candidates if x not in paths and _is_used_map(trial, x)), None)
        if new is None:
            return []
        paths.append(new)
    return paths[::-1]


def _iter_candidates(
    trial: LayerPass, layers: dict[str, nn.Module], bypass: set[Node]
) -> Iterator[str]:
    """Yield the layers on a bypass, from its end. A single channel is mostly a gate, and waits."""
    calls = [x for x in reversed(trial.calls) if x.output.ndim in (3, 4)]
    for path, output in sorted(calls, key=lambda call: call.output.shape[1] == 1):
        is_open = (node := get_node(output)) in bypass and not isinstance(layers[path], nn.Linear)
        if is_open and any(map(has_weights, find_ancestors(node))):
            yield path


def _is_used_map(trial: LayerPass, path: str) -> bool:
    """Check that a layer returns maps, and that the output reads more than their class token."""
    for call in trial.select_calls([path]):
        if not (placement := trial.place(call)):
            return False
        if call.output.ndim == 3:
            (gradient,) = torch.autograd.grad(trial.logits_BK[0, 0], call.output, retain_graph=True)
            if placement.layout.to_maps(gradient).any(1).float().mean() < MIN_USED_CELL_FRACTION:
                return False
    return True
