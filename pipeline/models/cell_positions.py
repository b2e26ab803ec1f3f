"""Read off the autograd graph where the cells of a layer's output lie in the image.

The image's coordinates are sent along the shortest paths to the layer. An operation that moves
values, such as a flip or a crop, moves the coordinates too. A convolution or a pooling stretches
its output over its input, as CAM methods assume. The result does not depend on the weights.

Coordinates (x, y) run from -1 to 1. The suffix R counts the rows that one image has in a batch.
"""

import re
from collections import deque
from collections.abc import Container, Iterable, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.autograd.graph import get_gradient_edge
from torch.nn.functional import interpolate, pad

from .map_layouts import MapLayout

Node = Any
"""An operation in an autograd graph."""

MOVING = re.compile(
    r"(Flip|Rot90|Roll|Permute|Transpose|T|(Unsafe)?View|ReshapeAlias|(Uns|S)queeze|Expand|Repeat"
    r"|Slice|Select|(Unsafe)?Split\w*|Unbind|Cat|Stack|Index(Select)?|Gather|AsStrided|Unfold"
    r"|Im2Col|Col2Im|Pixel(Uns|S)huffle|Upsample\w+|GridSampler2D|CudnnGridSampler)Backward"
    r"|.*CopySlices"
)
WEIGHTING = re.compile(r"Conv|(Mm|Addmm|Bmm|Linear)Backward")
WINDOWED = re.compile("Conv|Pool")
READING_FIRST_INPUT = re.compile("GridSampler|Attention|^(Mm|Bmm)")
"""The other inputs of these operations do not decide where a result lies."""
SNAP_CELLS, SNAP_SIDES = 0.25, 0.01
"""A displacement below either fraction, of a cell or of the image's side, counts as none."""
MAX_ERROR_CELLS = 0.5
"""Cells that lie further than this from a regular grid, on average, form no map."""
MIN_SIDE_FRACTION = 0.02
"""A narrower map has mixed its positions, as the sum of a map and its mirror image has."""


class Placement(NamedTuple):
    """Where the maps in a layer's output lie.

    `to_image_R23` holds the affine transforms from the coordinates of each map to the image's.
    """

    layout: MapLayout
    to_image_R23: Tensor

    @property
    def is_aligned(self) -> bool:
        """Whether each map covers the image as it is."""
        return bool((self.to_image_R23 == torch.eye(2, 3)).all())


def get_node(tensor: Tensor) -> Node:
    """Return the operation that has computed a tensor, or None if the tensor has no gradient."""
    return get_gradient_edge(tensor).node if tensor.requires_grad else None


def find_ancestors(start: Node, stops: Container[Node] = ()) -> set[Node]:
    """Return a node and all from which it is computed, without looking behind `stops`."""
    found, pending = set(), [start]
    while pending:
        if (node := pending.pop()) is not None and node not in found:
            found.add(node)
            pending += () if node in stops else (source for source, _ in node.next_functions)
    return found


def has_weights(node: Node) -> bool:
    """Check whether an operation is a convolution or a product of matrices."""
    return WEIGHTING.search(node.name()) is not None


def trace_positions(output: Tensor, image: Tensor) -> list[Tensor]:
    """Return where an output's values come from, for each first layer that leads to it.

    Each result is (3, *output.shape). It holds the share of a value that comes from the image, and
    that share times the mean x and y. The list is empty if no path keeps the positions apart.
    """
    start, end = get_node(output), get_node(image)
    consumers, pending = {start: None}, deque([start])
    while pending:
        for _, source, _ in _list_inputs(node := pending.popleft()):
            if source not in consumers:
                consumers[source] = node
                pending.append(source)
    if end not in consumers:
        return []
    order = sorted(consumers.keys() - {end}, key=lambda node: node._sequence_nr())
    distances, preparation, first_layers = {end: 0}, {end}, []
    sources: dict[Node, list[Node]] = {end: []}
    for node in order:
        if own := [source for _, source, _ in _list_inputs(node) if source in distances]:
            sources[node] = sorted(own, key=distances.__getitem__)
            distances[node] = distances[sources[node][0]] + 1
            if preparation.issuperset(own) and has_weights(node):
                first_layers.append(node)
            elif preparation.issuperset(own):
                preparation.add(node)
    results = []
    for node in first_layers or [start]:
        route = set(preparation)
        while node is not None:
            route.add(node)
            node = consumers[node]
        for node in reversed(order):  # A concatenation of tokens or images needs all its parts.
            if node in route and _joins_positions(node):
                route.update(sources[node])
            elif node in route and route.isdisjoint(sources[node]):
                route.add(sources[node][0])
        results.append(_send_coordinates([x for x in order if x in route], output, image))
    return results


def place_maps(traces: Sequence[Tensor], layouts: Iterable[MapLayout]) -> Placement | None:
    """Return the layout in which traced positions best form regular grids, if they do in any."""
    fits = [(*fit, layout) for layout in layouts if (fit := _fit_grids(traces, layout))]
    if not fits:
        return None
    _, to_image_R23, layout = min(fits, key=lambda fit: fit[0])
    return Placement(layout, to_image_R23)


def _get_shape(node: Node, output: int = 0) -> tuple[int, ...]:
    return tuple(node._input_metadata[output].shape)


def _list_inputs(node: Node) -> list[tuple[int, Node, int]]:
    """List the inputs whose positions an operation keeps apart, with their nodes and outputs."""
    name, inputs = node.name(), []
    for index, (source, output) in enumerate(node.next_functions):
        if source is None or (index and READING_FIRST_INPUT.search(name)):
            continue
        old, new = _get_shape(source, output), _get_shape(node)
        if MOVING.match(name) or "Pad" in name or old == new:
            is_kept = True
        elif WINDOWED.search(name):
            is_kept = len(old) == len(new) and old[0] == new[0] and max(new[2:], default=1) > 1
        elif name.startswith(("Mean", "Sum")):
            is_kept = old[-2:] == new[-2:]
        else:  # It mixes the channels of tokens, or it broadcasts a grey image.
            is_grey = len(old) == 4 and (old[0], *old[2:]) == (*new[:1], *new[2:])
            is_kept = is_grey or (has_weights(node) and old[:-1] == new[:-1])
        if is_kept:
            inputs.append((index, source, output))
    return inputs


def _joins_positions(node: Node) -> bool:
    if not node.name().startswith("Cat"):
        return node.name().endswith(("StackBackward0", "CopySlices"))
    n_axes = len(_get_shape(node))
    return _restore_sign(node._saved_dim) % n_axes != (1 if n_axes == 4 else n_axes - 1)


def _restore_sign(number: int) -> int:
    """Undo the conversion to an unsigned integer with which a node shows its arguments."""
    return (number + 2**63) % 2**64 - 2**63


def _send_coordinates(route: Sequence[Node], output: Tensor, image: Tensor) -> Tensor:
    """Send coordinates forwards, by differentiating the linear map that sends values backwards."""
    seed = torch.zeros_like(output, dtype=torch.float32, requires_grad=True)
    values: dict[Node, dict[int, Tensor]] = {get_node(output): {output.output_nr: seed}}
    for node in reversed(route):
        if not (own := values.pop(node, None)):
            continue
        name, moved = node.name(), None
        is_strided = name.startswith("Slice") and node._saved_step > 1  # It acts as a pooling.
        if MOVING.match(name) and not is_strided:
            dtype = node._input_metadata[0].dtype if "GridSampler" in name else torch.float32
            outputs = map(own.get, range(len(node._input_metadata)))
            moved = node(*(x if x is None else x.to(dtype) for x in outputs))
            moved = moved if isinstance(moved, tuple) else (moved,)
        for index, source, number in _list_inputs(node):
            shape = _get_shape(source, number)
            if moved:
                value = moved[index].float()
            elif "Pad" in name:
                sides = node._saved_pad if hasattr(node, "_saved_pad") else node._saved_padding
                value = pad(own[0], [-_restore_sign(side) for side in sides])
            elif name.startswith(("Mean", "Sum")):
                value = node(own[0])
            else:
                if _is_padding_of_window(source, node):
                    source, number = source.next_functions[0]
                    shape = _get_shape(source, number)
                value = _stretch(own[0], shape, _find_mixed_axis(node))
            totals = values.setdefault(source, {})
            totals[number] = totals[number] + value if number in totals else value
    at_image = values[get_node(image)][0]
    y_H, x_W = (_list_centres(side).to(seed.device) for side in image.shape[2:])
    planes = (torch.ones_like(x_W), x_W, y_H[:, None])
    return torch.stack(
        [torch.autograd.grad(at_image, seed, x.expand_as(at_image), True)[0] for x in planes]
    ).cpu()


def _find_mixed_axis(node: Node) -> int | None:
    return None if not has_weights(node) else 1 if "Conv" in node.name() else -1


def _is_padding_of_window(source: Node, node: Node) -> bool:
    """Check whether a padding only makes up for the window of a convolution or a pooling."""
    if "Pad" not in source.name() or not (stride := getattr(node, "_saved_stride", None)):
        return False
    old, padded, new = _get_shape(*source.next_functions[0]), _get_shape(source), _get_shape(node)
    return old[:-2] == padded[:-2] and all(
        (new[axis] - 1) * step < old[axis] <= padded[axis]
        for axis, step in ((-2, stride[0]), (-1, stride[-1]))
    )


def _stretch(values: Tensor, shape: Sequence[int], mixed_axis: int | None = None) -> Tensor:
    """Send each value to its centre in another shape, or spread it over a whole axis."""
    if mixed_axis is not None:
        values = values.sum(mixed_axis, keepdim=True) / shape[mixed_axis]
    for axis, (n_new, n_old) in enumerate(zip(values.shape, shape, strict=True)):
        if n_new != n_old and (mixed_axis is None or axis != mixed_axis % len(shape)):
            weights = interpolate(
                torch.eye(n_old, device=values.device)[None], n_new, mode="linear"
            )
            values = (values.movedim(axis, -1) @ weights[0].T).movedim(-1, axis)
    return values.expand(*shape)


def _list_centres(n_cells: int) -> Tensor:
    return (2 * torch.arange(n_cells) + 1) / n_cells - 1


def _fit_grids(traces: Sequence[Tensor], layout: MapLayout) -> tuple[float, Tensor] | None:
    """Return the largest error in cells and the transforms (R, 2, 3), or None without a fit."""
    maps_T3Rhw = torch.stack(
        [torch.stack([layout.to_maps(x).mean(1) for x in trace]) for trace in traces]
    )
    rows, columns = maps_T3Rhw.shape[3:]
    y_P, x_P = torch.cartesian_prod(_list_centres(rows), _list_centres(columns)).T
    cells_P3 = torch.stack([x_P, y_P, torch.ones_like(x_P)], 1)
    cell_2 = torch.tensor([2 / columns, 2 / rows])
    errors, transforms = [], []
    for maps_T3P in maps_T3Rhw.flatten(3).unbind(2):
        share_TP = maps_T3P[:, 0]
        # A cell that is partly padding has the coordinates of its other part.
        is_whole_TP = share_TP > 0.95 * share_TP.amax(1, keepdim=True)
        if not is_whole_TP.any():
            return None
        known_N2 = (maps_T3P[:, 1:] / maps_T3P[:, :1]).mT[is_whole_TP]
        cells_N3 = cells_P3.expand(len(traces), -1, -1)[is_whole_TP]
        # Along a side with a single cell, the smallest change leaves the map as it is.
        change_32 = torch.linalg.pinv(cells_N3, rtol=1e-4) @ (known_N2 - cells_N3[:, :2])
        fitted_23 = torch.eye(2, 3) + change_32.T
        if torch.linalg.svdvals(fitted_23[:, :2]).min() < MIN_SIDE_FRACTION:
            return None
        to_map_22 = fitted_23[:, :2].inverse().T
        errors.append(((cells_N3 @ fitted_23.T - known_N2) @ to_map_22 / cell_2).norm(dim=1).mean())
        shift_P2 = (cells_P3 @ (fitted_23 - fitted_23.round()).T).abs()
        is_round = (shift_P2 <= (SNAP_CELLS * cell_2).clamp_min(2 * SNAP_SIDES)).all()
        can_snap = is_round and fitted_23.round()[:, :2].det() != 0
        transforms.append(fitted_23.round() if can_snap else fitted_23)
    error = float(max(errors))
    return (error, torch.stack(transforms)) if error <= MAX_ERROR_CELLS else None
