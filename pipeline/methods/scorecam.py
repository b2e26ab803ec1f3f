"""Score-CAM (Wang et al., CVPR workshop 2020): how well each channel alone shows the target.

heat = relu(sum_k w_k A_k), w = softmax over channels of y_t(x * m_k): m_k is channel k of the last
feature map, scaled to 0..1 and enlarged. Subtracting y_t of a baseline changes no w. No gradients.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pipeline.components.limits import at_least, setting
from pipeline.engine import ForwardCounter, ObjectRows, Request
from pipeline.engine.device import to_device, to_host
from pipeline.game import Game
from pipeline.masking import WholeImageProgram
from pipeline.methods import (
    HeatMap,
    HeatmapCoroutine,
    MethodCoroutine,
    rank_players_by_heatmap,
    use_for_all_objectives,
)
from pipeline.methods.gradcam import compute_feature_maps, describe_feature_layer, upsample_maps
from pipeline.methods.image_copies import ROWS_PER_REQUEST, TargetOutput, TargetOutputProgram
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class ScoreCam(HeatMap, place="scorecam"):
    """The layer is the model's `feature_layer`; constant channels show nothing and are left out."""

    component_id: ClassVar[str] = "pipeline.methods.scorecam.ScoreCam"

    forwards: int = setting(2048, at_least(1))  # channels at the most, those that vary most
    read: TargetOutput = "logit"  # logit | probability

    of_model = describe_feature_layer

    def most_forwards(self, n_players: int) -> int:
        """One a channel, and one for their maps."""
        return self.forwards + 1

    def explain(self, game: Game) -> MethodCoroutine:
        assert game.view is not None and game.regions_HW is not None
        heat_HW, spent = yield from self._explained(game.view.image_CHW, game.target)
        return use_for_all_objectives(
            rank_players_by_heatmap(heat_HW, game.regions_HW, spent), self.objectives
        )

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        return (yield from self._explained(image_CHW, target))[0]

    def _explained(
        self, image_CHW: Tensor, target: int
    ) -> Generator[Request, Any, tuple[Tensor, int]]:
        """The map (H, W), and forwards spent."""
        (maps_Dhw,) = yield Request(FeatureMapProgram(), ObjectRows([image_CHW]))
        maps_Khw = maps_Dhw[_most_varied(maps_Dhw, self.forwards)]
        if not len(maps_Khw):
            raise ValueError("every channel of the feature map is constant: it ranks nothing")
        shown, scores = scale_to_unit_range(maps_Khw), []
        for first in range(0, len(shown), ROWS_PER_REQUEST):
            rows = ChannelMasks(image_CHW, target, shown[first : first + ROWS_PER_REQUEST])
            scores.append((yield Request(ChannelMaskProgram(self.read), rows)))
        w_K = torch.cat(scores).softmax(0)
        map_hw = torch.einsum("k,khw->hw", w_K, maps_Khw).relu()
        height, width = image_CHW.shape[1:]
        heat_11HW = interpolate(map_hw[None, None], (height, width), mode="bilinear")
        return heat_11HW[0, 0], 1 + len(shown)


class ChannelMasks(NamedTuple):
    """Rows of one image: maps of 0..1 (K, h, w), each a mask."""

    image_CHW: Tensor
    target: int
    maps_Khw: Tensor

    def __len__(self) -> int:
        return len(self.maps_Khw)

    def take(self, places: np.ndarray) -> "ChannelMasks":
        return ChannelMasks(self.image_CHW, self.target, self.maps_Khw[torch.from_numpy(places)])


@dataclass(frozen=True)
class ChannelMaskProgram(TargetOutputProgram):
    """The target's output where the image is multiplied by each map, enlarged."""

    read: TargetOutput

    def build_images(self, model: Model, piece: ChannelMasks) -> Tensor:
        masks_BHW = upsample_maps(model, to_device(piece.maps_Khw, model.device))
        image_CHW = to_device(piece.image_CHW, model.device)
        return image_CHW.to(model.dtype) * masks_BHW[:, None].to(model.dtype)


@dataclass(frozen=True)
class FeatureMapProgram(WholeImageProgram):
    """Feature maps (D, h, w) of rows of images (C, H, W)."""

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        images = [to_device(image_CHW, model.device) for piece in pieces for image_CHW in piece]
        maps_BDhw = compute_feature_maps(model, torch.stack(images).to(model.dtype))
        spent(len(images))
        return to_host(maps_BDhw.float())


def scale_to_unit_range(maps_Khw: Tensor) -> Tensor:
    """Each map scaled to 0..1; none is constant."""
    low_K11, high_K11 = maps_Khw.amin((1, 2), True), maps_Khw.amax((1, 2), True)
    return (maps_Khw - low_K11) / (high_K11 - low_K11)


def _most_varied(maps_Dhw: Tensor, most: int) -> Tensor:
    """Channels that are not constant, in their order: at most so many, of the largest variance."""
    maps_DP = maps_Dhw.flatten(1)
    varied_D = maps_DP.amax(1) > maps_DP.amin(1)
    variance_D = torch.where(varied_D, maps_DP.double().var(1, correction=0), -1.0)
    order_D = variance_D.argsort(descending=True, stable=True)
    return order_D[: min(most, int(varied_D.sum()))].sort().values
