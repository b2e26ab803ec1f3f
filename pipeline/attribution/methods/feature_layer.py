"""Read and process the outputs of the model's `cam_layers`, for the CAM methods."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import fields, is_dataclass
from functools import partial
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import affine_grid, grid_sample, interpolate, pad

from ...core.components.user_code import UserFunction
from ...core.system.devices import to_device
from ...errors import UsageError
from ...models import Model
from ...models.batch_limits import find_batch_limits, map_within_limits
from ...models.cam_layers import LayerPass
from ...models.questions import get_layer_name
from .gradients import require_gradient
from .heatmaps import HeatMap

Weighting = Callable[[Tensor, Tensor], Tensor]
"""Takes feature maps (B, D, h, w) and their gradients, and returns any number of maps of them."""


class LayerMethod(HeatMap):
    """The base class of the methods that read the model's `cam_layers`."""

    def of_model(self, /, model: Model) -> Mapping[str, Any]:
        """Describe the layers for the fingerprint."""
        entries = {**describe_feature_map(model), **model.cam_layer_identity}
        with suppress(UsageError):  # A run raises it again, with the method's name.
            if model.cam_layers.layout is None:
                entries["placed_layers"] = list(model.cam_layers.paths)
        return {**entries, **super().of_model(model)}

    def find_layers(self, model: Model) -> Sequence[str]:
        """Return the paths of the layers, or raise UsageError if they give no right map."""
        return model.cam_layers.paths


def list_read_layers(component: Any, model: Model) -> list[str]:
    """Name the layers that a built-in method or its parts read, or raise their UsageError."""
    if not is_dataclass(component) or isinstance(component, UserFunction):
        return []
    find_layers = getattr(type(component), "find_layers", None)
    paths = find_layers(component, model) if find_layers else ()
    names = [get_layer_name(model.unmerged_module, path) for path in paths]
    parts = (getattr(component, x.name) for x in fields(component) if x.init)
    return names + [name for part in parts for name in list_read_layers(part, model)]


def describe_feature_map(model: Model) -> Mapping[str, Any]:
    """Describe the position and the layout of the feature layer, unless they are the usual ones."""
    try:
        entries = model.feature_map.fingerprint_fields
    except UsageError as error:
        # The error is raised again, with the method's name, when the method first runs.
        entries = {"refused": type(error).__name__}
    return {"feature_map": dict(entries)} if entries else {}


def require_unmoved_image(model: Model) -> None:
    """Raise UsageError if the maps of a model's layers cannot simply be enlarged to the image."""
    if model.moves_image:
        raise UsageError(
            "This method lays the maps of inner layers over the image, but the network flips, "
            "crops or pads the image, or runs on several views of it. Use methods=[gradcam], or "
            "pass the network without these steps."
        )


def compute_cams(
    model: Model, images_BCHW: Tensor, targets: list[int], weigh: Callable[[Tensor, Tensor], Tensor]
) -> Tensor:
    """Return relu(sum_k w_k A_k) from 0 to 1, at the input's size (B, H, W).

    `weigh` computes the weights w from the feature maps A and their gradients.
    """

    def sum_channels(features_BDhw: Tensor, gradients_BDhw: Tensor) -> Tensor:
        return (weigh(features_BDhw, gradients_BDhw) * features_BDhw).nansum(1, keepdim=True)

    maps_Bhw = weigh_feature_maps(model, images_BCHW, targets, sum_channels).sum(1).relu()
    maps_Bhw = maps_Bhw - maps_Bhw.amin((1, 2), keepdim=True)
    return upsample_maps(model, maps_Bhw / (maps_Bhw.amax((1, 2), keepdim=True) + 1e-8))


def weigh_feature_maps(
    model: Model, images_BCHW: Tensor, targets: list[int], weigh: Weighting
) -> Tensor:
    """Apply `weigh` to the feature maps and the gradients of the targets' logits.

    The results of several layers, calls or views are joined along the channels, on one grid.
    """
    targets_B1 = to_device(torch.tensor(targets)[:, None], images_BCHW.device)
    if not (layout := model.cam_layers.layout):
        pairs = zip(images_BCHW, targets_B1, strict=True)
        return _stack_maps([_read_placed_maps(model, weigh, *pair) for pair in pairs])
    trial = _run_layers(model.for_cams, images_BCHW.detach().requires_grad_(True))
    total = require_gradient(trial.logits_BK).gather(1, targets_B1).sum()
    (gradient,) = torch.autograd.grad(total, output := trial.calls[-1].output)
    return weigh(layout.to_maps(output.detach()), layout.to_maps(gradient))


@torch.inference_mode()
def compute_feature_maps(model: Model, images_BCHW: Tensor, *, is_centred: bool = False) -> Tensor:
    """Run the model and return its feature maps (B, D, h, w).

    A transformer's patch tokens are arranged on their grid. The maps of several layers, calls or
    views are joined, and are 0 where they do not cover the image. `is_centred` first gives each of
    these channels the mean 0.
    """
    if not (layout := model.cam_layers.layout):
        read = partial(_read_placed_maps, model, lambda x, _: centre_maps(x) if is_centred else x)
        return _stack_maps(list(map(read, images_BCHW)))

    def capture(piece_BCHW: Tensor) -> Tensor:
        """Return the feature maps of as many images as the network reads in one call."""
        return layout.to_maps(_run_layers(model.for_cams, piece_BCHW).calls[-1].output.detach())

    maps_BDhw = map_within_limits(capture, find_batch_limits(model.module), images_BCHW)
    return centre_maps(maps_BDhw) if is_centred else maps_BDhw


def centre_maps(maps_BDhw: Tensor) -> Tensor:
    """Subtract the mean of each channel, in fp32."""
    maps_BDhw = maps_BDhw.float().nan_to_num(0, 0, 0)
    return maps_BDhw - maps_BDhw.mean((2, 3), keepdim=True)


def _run_layers(model: Model, x_BCHW: Tensor, paths: Sequence[str] = ()) -> LayerPass:
    paths = paths or model.cam_layers.paths
    return LayerPass(model.module, paths, x_BCHW, copies=bool(model.cam_layer))


@torch.inference_mode(False)
@torch.enable_grad()
def _read_placed_maps(
    model: Model, weigh: Weighting, image_CHW: Tensor, target_1: Tensor | None = None
) -> Tensor:
    """Lay the maps of all calls over one image, because a network may choose its views by it.

    It returns (1, D, h, w). With a target, a cell counts as its contribution per area of the image.
    """
    paths = model.cam_layers.paths
    trial = _run_layers(model.unmerged, image_CHW[None].detach().clone().requires_grad_(), paths)
    calls = trial.select_calls(paths)
    placements = [placement for call in calls if (placement := trial.place(call))]
    if not calls or len(placements) < len(calls):
        raise UsageError(
            "model.cam_layer: The feature maps of this image cannot be laid over it. Name a layer "
            "that sees the image once, or use a method that needs no layer, such as moxi_fast."
        )
    outputs, gradients = [call.output for call in calls], {}

    def absorb(index: int, gradient: Tensor) -> Tensor:
        """Keep a gradient from the earlier maps, so that each path to the output counts once."""
        gradients[index] = gradient
        return torch.zeros_like(gradient)

    if target_1 is not None:
        for index, output in enumerate(outputs):
            output.register_hook(partial(absorb, index))
        torch.autograd.grad(trial.logits_BK[0].gather(0, target_1).sum(), outputs)
    views = []
    for index, (output, (layout, to_image_R23)) in enumerate(zip(outputs, placements, strict=True)):
        features_RDhw = layout.to_maps(output.detach()).float()
        maps_RDhw = weigh(features_RDhw, layout.to_maps(gradients.get(index, output)).float())
        for maps_Dhw, to_image_23 in zip(maps_RDhw.float(), to_image_R23, strict=True):
            density = maps_Dhw[0].numel() / abs(float(to_image_23[:, :2].det())) if gradients else 1
            views.append((density * maps_Dhw, to_image_23))
    return _join_views(views, model.input_hw)


def _join_views(views: Sequence[tuple[Tensor, Tensor]], input_hw: Sequence[int]) -> Tensor:
    """Resample maps (D, h, w) with their transforms (2, 3) on the finest of their grids."""
    inverses, n_cells_2 = [], torch.ones(2)
    for maps_Dhw, to_image_23 in views:
        to_map_23 = torch.cat([to_image_23, torch.eye(3)[2:]]).inverse()[:2]
        own_2 = torch.tensor(maps_Dhw.shape[:0:-1]).float() @ to_map_23[:, :2].abs()
        # The cells of a crop lie between those of the grid, which must be finer to keep them.
        is_whole = torch.equal(to_image_23, to_image_23.round())
        n_cells_2 = n_cells_2.maximum(own_2 * (1 if is_whole else 2))
        inverses.append(to_map_23)
    size = list(map(min, n_cells_2.flip(0).round().int().tolist(), input_hw, strict=True))
    placed = []
    for (maps_Dhw, _), to_map_23 in zip(views, inverses, strict=True):
        grid_1hw2 = affine_grid(to_map_23[None].to(maps_Dhw), [1, 1, *size], align_corners=False)
        maps_1Dhw = grid_sample(maps_Dhw[None], grid_1hw2, "bilinear", "border", False)
        placed.append(maps_1Dhw * (grid_1hw2.abs().amax(3) <= 1))
    return torch.cat(placed, 1)


def _stack_maps(maps: Sequence[Tensor]) -> Tensor:
    """Join the maps (1, D, h, w) of several images, whose views may differ, with empty channels."""
    n_channels, *size = (max(x.shape[axis] for x in maps) for axis in (1, 2, 3))
    padded = (pad(x, (0, 0, 0, 0, 0, n_channels - x.shape[1])) for x in maps)
    return torch.cat([interpolate(x, size, mode="bilinear") for x in padded])


def upsample_maps(model: Model, maps_Bhw: Tensor) -> Tensor:
    """Resize maps bilinearly to the model's input size, and return them detached and in fp32."""
    maps_B1hw = maps_Bhw[:, None].float()
    maps_B1HW = interpolate(maps_B1hw, model.input_hw, mode="bilinear", align_corners=False)
    return maps_B1HW[:, 0].detach()


def project_on_first_component(weighted_BDhw: Tensor) -> Tensor:
    """Project the feature vector at each position on the image's first principal component.

    This follows EigenCAM (Muhammad & Yeasin, IJCNN 2020), but it first centres the features over
    the positions, as pytorch-grad-cam does. The sign of a principal component is arbitrary, so this
    function chooses the sign that agrees with the plain sum over the channels.

    The result (B, h, w) is the positive part of the projection, scaled to the range 0 to 1.
    """
    features_BLD = weighted_BDhw.nan_to_num(0, 0, 0).flatten(2).mT
    features_BLD = features_BLD - features_BLD.mean(1, keepdim=True)
    left_vectors, singular_values, _ = torch.linalg.svd(features_BLD, full_matrices=False)
    projection_BL = left_vectors[:, :, 0] * singular_values[:, :1]
    agreement_B1 = (projection_BL * features_BLD.sum(2)).sum(1, keepdim=True)
    map_BL = torch.where(agreement_B1 < 0, -projection_BL, projection_BL).relu()
    # The projection is centred, so its positive part already has the minimum 0.
    map_BL = map_BL / map_BL.amax(1, keepdim=True).clamp_min(1e-30)
    return map_BL.unflatten(1, weighted_BDhw.shape[2:])
