"""Relatives of Grad-CAM, by torchcam's hooks: heat = relu(sum_k w_k A_k), A the last feature map.

They differ in w, where g_k = d z_t / d A_k:
`gradcam_pp`: sum over positions of relu(g) g^2 / (2 g^2 + g^3 sum A), g^2 cancelled (Chattopadhay
et al., WACV 2018, equation 19); `layercam`: relu(g) (Jiang et al., TIP 2021); `xgradcam`: sum of
g A over sum of A (Fu et al., BMVC 2020); `hirescam`: g itself (Draelos & Carin, arXiv:2011.08891).
"""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal, cast

from torch import Tensor
from torchcam.methods import GradCAM, LayerCAM, XGradCAM

from pipeline.methods import HeatMap, require_gradient
from pipeline.methods.gradcam import (
    compute_feature_maps,
    describe_feature_layer,
    project_on_first_component,
    upsample_maps,
)
from pipeline.models import Model


class GradCamPlusPlus(GradCAM):
    """torchcam's own leaves the denominator out: it divides a copy (0.5.0)."""

    def _get_weights(self, class_idx: Any, scores: Tensor, **kwargs: Any) -> list[Tensor]:
        self._backprop(scores, class_idx, **kwargs)
        a_BDhw, g_BDhw = (cast(Tensor, hook[0]).double() for hook in (self.hook_a, self.hook_g))
        sum_BD11 = a_BDhw.sum((2, 3), keepdim=True)
        return [(g_BDhw.relu() / (2 + g_BDhw * sum_BD11)).sum((2, 3))]


class HiResCam(GradCAM):
    """Each position is weighted by its own gradient."""

    def _get_weights(self, class_idx: Any, scores: Tensor, **kwargs: Any) -> list[Tensor]:
        self._backprop(scores, class_idx, **kwargs)
        return [cast(Tensor, self.hook_g[0])]


CAM_EXTRACTORS = {
    "gradcam_pp": GradCamPlusPlus,
    "layercam": LayerCAM,
    "xgradcam": XGradCAM,
    "hirescam": HiResCam,
}


@dataclass(frozen=True, kw_only=True)
class Cam(HeatMap, place="cam"):
    """`kind`: one of KINDS. The layer is the model's `feature_layer`."""

    component_id: ClassVar[str] = "pipeline.methods.cams.Cam"

    kind: Literal["gradcam_pp", "layercam", "xgradcam", "hirescam"]

    of_model = describe_feature_layer

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), bilinear from the layer's resolution, 0 to 1."""
        kind, read = CAM_EXTRACTORS[self.kind], model.feature_map
        with kind(model.module, read.layer, reshape_transform=read.layout.to_maps) as cam:
            logits_BK = model.module(images_BCHW.detach().requires_grad_(True))
            (maps_Bhw,) = cam(targets, require_gradient(logits_BK))
        return upsample_maps(model, maps_Bhw)


@dataclass(frozen=True, kw_only=True)
class EigenCam(HeatMap):
    """The feature map's first principal component (Muhammad & Yeasin, IJCNN 2020), whatever the
    target: see `first_component`."""

    component_id: ClassVar[str] = "pipeline.methods.cams.EigenCam"

    of_model = describe_feature_layer

    def heatmaps(self, model: Model, images_BCHW: Tensor, targets: list[int]) -> Tensor:
        """Maps (B, H, W), bilinear from the layer's resolution, 0 to 1."""
        return upsample_maps(
            model, project_on_first_component(compute_feature_maps(model, images_BCHW).float())
        )
