"""Grad-CAM (Selvaraju et al., ICCV 2017), by torchcam.

relu(sum_k w_k A_k): the last feature map A, each channel weighted by the mean gradient w_k of the
target's logit. Of a transformer A is the patch tokens on their grid.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, ClassVar, cast

import torch
from torch import Tensor
from torch.nn.functional import interpolate
from torchcam.methods import GradCAM

from pipeline.errors import UsageError
from pipeline.methods import HeatMap, require_gradient
from pipeline.models import Model

FACTORS = (0.9, 1.0, 1.1)


def describe_feature_layer(method: Any, model: Model) -> Mapping[str, Any]:
    """What the address of rows says of the feature map besides the model: nothing where it lies as
    in most networks (see `FeatureMap.address`)."""
    try:
        read = model.feature_map.fingerprint_fields
    except UsageError as error:  # told again, with the method's name, when it is tried
        read = {"refused": type(error).__name__}
    return {"feature_map": dict(read)} if read else {}


@dataclass(frozen=True, kw_only=True)
class GradCam(HeatMap):
    """The layer is the model's `feature_layer`. Both options are pytorch-grad-cam's.

    `eigen_smooth`: the first principal component of the weighted activations instead of their sum.
    `aug_smooth`: the mean map of six inputs, each flip times each of FACTORS, in normalised values.
    """

    component_id: ClassVar[str] = "pipeline.methods.gradcam.GradCam"

    eigen_smooth: bool = False
    aug_smooth: bool = False

    of_model = describe_feature_layer

    def most_forwards(self, n_players: int) -> int:
        return 2 * len(FACTORS) if self.aug_smooth else 1

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), bilinear from the layer's resolution, 0 to 1."""
        if self.aug_smooth:
            plain = replace(self, aug_smooth=False)
            maps_BHW = torch.zeros((), device=images_BCHW.device)
            for factor in FACTORS:
                scaled_BCHW = images_BCHW * factor
                maps_BHW = maps_BHW + plain.heatmaps(model, scaled_BCHW, targets)
                maps_BHW = maps_BHW + plain.heatmaps(model, scaled_BCHW.flip(-1), targets).flip(-1)
            return maps_BHW / (2 * len(FACTORS))
        read = model.feature_map
        with GradCAM(model.module, read.layer, reshape_transform=read.layout.to_maps) as cam:
            logits_BK = model.module(images_BCHW.detach().requires_grad_(True))
            (maps_Bhw,) = cam(targets, require_gradient(logits_BK))
            if self.eigen_smooth:
                activations_BDhw = cast(Tensor, cam.hook_a[0])
                weights_BD11 = cast(Tensor, cam.hook_g[0]).mean((2, 3), keepdim=True)
                maps_Bhw = project_on_first_component((weights_BD11 * activations_BDhw).float())
        return upsample_maps(model, maps_Bhw)


@torch.inference_mode()
def compute_feature_maps(model: Model, images_BCHW: Tensor) -> Tensor:
    """What the `feature_layer` gives (B, D, h, w), tokens on their grid."""
    read = model.feature_map
    with GradCAM(model.module, read.layer, reshape_transform=read.layout.to_maps) as cam:
        model.module(images_BCHW)
        return cast(Tensor, cam.hook_a[0])


def upsample_maps(model: Model, maps_Bhw: Tensor) -> Tensor:
    """Maps (B, H, W) of a layer's, bilinear."""
    maps_B1hw = maps_Bhw[:, None].float()
    maps_B1HW = interpolate(maps_B1hw, model.input_hw, mode="bilinear", align_corners=False)
    return maps_B1HW[:, 0].detach()


def project_on_first_component(weighted_BDhw: Tensor) -> Tensor:
    """Maps (B, h, w) of the first principal component over positions, rectified, 0 to 1.

    As in EigenCAM (Muhammad & Yeasin, IJCNN 2020), but centred over positions before, as in
    pytorch-grad-cam; the sign, which is free, is the one that agrees with the plain sum.
    """
    x_BLD = weighted_BDhw.nan_to_num(0, 0, 0).flatten(2).mT
    x_BLD = x_BLD - x_BLD.mean(1, keepdim=True)
    u_BLR, s_BR, _ = torch.linalg.svd(x_BLD, full_matrices=False)
    component_BL = u_BLR[:, :, 0] * s_BR[:, :1]
    agreement_B1 = (component_BL * x_BLD.sum(2)).sum(1, keepdim=True)
    map_BL = torch.where(agreement_B1 < 0, -component_BL, component_BL).relu()
    map_BL = map_BL / map_BL.amax(1, keepdim=True).clamp_min(1e-30)  # centred: the minimum is 0
    return map_BL.unflatten(1, weighted_BDhw.shape[2:])
