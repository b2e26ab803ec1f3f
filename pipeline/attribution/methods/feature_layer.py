"""Read and process the output of the model's `feature_layer`, for the CAM methods."""

from collections.abc import Mapping
from typing import Any, cast

import torch
from torch import Tensor
from torch.nn.functional import interpolate
from torchcam.methods import GradCAM

from ...core.system.devices import to_device
from ...errors import UsageError
from ...models import Model
from ...models.batch_limits import find_batch_limits, map_within_limits
from .heatmaps import HeatMap


def describe_feature_layer(method: HeatMap, model: Model) -> Mapping[str, Any]:
    """Describe the feature layer for the fingerprint. CAM classes use this as their `of_model`."""
    return {
        **describe_feature_map(model),
        **model.cam_layer_identity,
        **HeatMap.of_model(method, model),
    }


def describe_feature_map(model: Model) -> Mapping[str, Any]:
    """Describe the position and the layout of the feature layer, unless they are the usual ones."""
    try:
        fields = model.feature_map.fingerprint_fields
    except UsageError as error:
        # The error is raised again, with the method's name, when the method first runs.
        fields = {"refused": type(error).__name__}
    return {"feature_map": dict(fields)} if fields else {}


def attach_cam_extractor(extractor_class: type[Any], model: Model) -> Any:
    """Hook a torchcam extractor into the feature layer of `model.for_cams`.

    Use the result in a `with` statement, which removes the hooks at the end.
    """
    feature_map, module = model.feature_map, model.for_cams.module
    extractor = extractor_class(
        module, feature_map.layer, reshape_transform=feature_map.layout.to_maps
    )
    if model.cam_layer:  # The next layer gets a copy, because it may work in place.
        layer = module.get_submodule(feature_map.layer)
        copying = layer.register_forward_hook(lambda _, inputs, output: output.clone())
        extractor.hook_handles.append(copying)
    return extractor


def extract_cams(extractor: Any, logits_BK: Tensor, targets: list[int]) -> Tensor:
    """Compute the class activation maps (B, h, w) after a differentiable forward pass."""
    # Given a list of classes, torchcam would copy it to the device and wait for all queued work.
    target_B1 = to_device(torch.tensor(targets)[:, None], logits_BK.device)
    (maps_Bhw,) = extractor(0, logits_BK.gather(1, target_B1))
    return maps_Bhw


@torch.inference_mode()
def compute_feature_maps(model: Model, images_BCHW: Tensor) -> Tensor:
    """Run the model and return the output (B, D, h, w) of its feature layer.

    A transformer's patch tokens are arranged on their grid.
    """

    def capture(piece_BCHW: Tensor) -> Tensor:
        """Return the feature maps of as many images as the network reads in one call."""
        with attach_cam_extractor(GradCAM, model) as extractor:
            model.for_cams.module(piece_BCHW)
            return cast(Tensor, extractor.hook_a[0])

    return map_within_limits(capture, find_batch_limits(model.module), images_BCHW)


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
