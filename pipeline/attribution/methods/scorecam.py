"""Score-CAM (Wang et al., CVPR workshop 2020).

In tensor names, D counts all channels of the feature map and K counts the selected channels.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import interpolate

from ...core.components.limits import at_least, setting
from ...inference.engine import ForwardCounter, ObjectRows, Request
from ...inference.engine.device import to_device, to_host
from ...inference.game import Game
from ...inference.masking import WholeImageProgram
from ...inference.masking.batch_budget import stack_on_device
from ...inference.masking.zero import Zero
from ...models import Model
from .feature_layer import (
    LayerMethod,
    compute_feature_maps,
    upsample_maps,
)
from .heatmaps import (
    CostedHeatmap,
    CostedHeatmapCoroutine,
    HeatmapCoroutine,
)
from .image_copies import ROWS_PER_REQUEST, TargetOutput, TargetOutputProgram


@dataclass(frozen=True, kw_only=True)
class ScoreCam(LayerMethod, place="scorecam"):
    """Weights each feature channel by the target's output when the channel masks the image.

    Score-CAM (Wang et al., CVPR workshop 2020) computes relu(sum_k w_k A_k) without gradients. A is
    the output of the model's `feature_layer`. The mask m_k is channel k, scaled to the range 0 to 1
    and upsampled, and w is the softmax over the channels of y_t(x * m_k). Subtracting the output of
    a baseline would not change the softmax. Constant channels give no mask and are skipped.
    """

    component_id: ClassVar[str] = "pipeline.methods.scorecam.ScoreCam"

    # The largest number of channels. The channels with the highest variance are used.
    forwards: int = setting(2048, at_least(1))
    read: TargetOutput = "logit"  # The output that weights a channel: logit | probability

    other_maskings = (Zero(),)

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: one per channel, plus the feature map."""
        return self.forwards + 1

    def request_heatmaps(self, game: Game) -> CostedHeatmapCoroutine:
        """Compute the heatmap, and report the real number of forward passes."""
        assert game.view is not None
        heat_HW, n_forwards = yield from self._compute_heatmap(game.view.image_CHW, game.target)
        return [CostedHeatmap(heat_HW, n_forwards)]

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the heatmap (H, W), which is 0 if every feature channel is constant."""
        heat_HW, _ = yield from self._compute_heatmap(image_CHW, target)
        return heat_HW

    def _compute_heatmap(
        self, image_CHW: Tensor, target: int
    ) -> Generator[Request, Any, tuple[Tensor, int]]:
        """Return the heatmap (H, W) and the number of forward passes that it cost."""
        (maps_Dhw,) = yield Request(FeatureMapProgram(), ObjectRows([image_CHW]))
        maps_Khw = maps_Dhw[_select_varying_channels(maps_Dhw, self.forwards)]
        if not len(maps_Khw):
            return torch.zeros(image_CHW.shape[1:]), 1
        outputs = []
        for masks_Khw in scale_to_unit_range(maps_Khw).split(ROWS_PER_REQUEST):
            rows = ChannelMasks(image_CHW, target, masks_Khw)
            outputs.append((yield Request(ChannelMaskProgram(self.read), rows)))
        weights_K = torch.cat(outputs).softmax(0)
        map_hw = torch.einsum("k,khw->hw", weights_K, maps_Khw).relu()
        height, width = image_CHW.shape[1:]
        heat_11HW = interpolate(map_hw[None, None], (height, width), mode="bilinear")
        return heat_11HW[0, 0], 1 + len(maps_Khw)


class ChannelMasks(NamedTuple):
    """The rows of a request to `ChannelMaskProgram`, one row for each mask.

    Attributes:
        image_CHW: The normalised image.
        maps_Khw: The masks at the feature map's resolution, with values from 0 to 1.
    """

    image_CHW: Tensor
    target: int
    maps_Khw: Tensor

    def __len__(self) -> int:
        return len(self.maps_Khw)

    def take(self, indices: np.ndarray) -> ChannelMasks:
        """Select some of the rows, so that the engine can split a request across batches."""
        return ChannelMasks(self.image_CHW, self.target, self.maps_Khw[torch.from_numpy(indices)])


@dataclass(frozen=True)
class ChannelMaskProgram(TargetOutputProgram):
    """An engine program that returns the target's output for an image under each channel mask."""

    read: TargetOutput

    def build_images(self, model: Model, piece: ChannelMasks) -> Tensor:
        """Return the image times each upsampled mask (B, C, H, W), on the model's device."""
        masks_BHW = upsample_maps(model, to_device(piece.maps_Khw, model.device))
        image_CHW = to_device(piece.image_CHW, model.device)
        return image_CHW.to(model.dtype) * masks_BHW[:, None].to(model.dtype)


@dataclass(frozen=True)
class FeatureMapProgram(WholeImageProgram):
    """An engine program that answers each image (C, H, W) with its feature map (D, h, w)."""

    def launch(
        self, model: Model, pieces: list[ObjectRows], count_forwards: ForwardCounter
    ) -> Tensor:
        """Compute the feature maps (B, D, h, w) of all requested images, returned on the host."""
        maps_BDhw = compute_feature_maps(model, stack_on_device(model, pieces).to(model.dtype))
        count_forwards(len(maps_BDhw))
        return to_host(maps_BDhw.float())


def scale_to_unit_range(maps_Khw: Tensor) -> Tensor:
    """Scale each map linearly to the minimum 0 and the maximum 1. No map may be constant."""
    min_K11 = maps_Khw.amin((1, 2), keepdim=True)
    max_K11 = maps_Khw.amax((1, 2), keepdim=True)
    return (maps_Khw - min_K11) / (max_K11 - min_K11)


def _select_varying_channels(maps_Dhw: Tensor, max_channels: int) -> Tensor:
    """Return the ascending indices of the non-constant channels with the highest variance."""
    maps_DP = maps_Dhw.flatten(1)
    is_varying_D = maps_DP.amax(1) > maps_DP.amin(1)
    variance_D = torch.where(is_varying_D, maps_DP.double().var(1, correction=0), -1.0)
    order_D = variance_D.argsort(descending=True, stable=True)
    n_selected = min(max_channels, int(is_varying_D.sum()))
    return order_D[:n_selected].sort().values
