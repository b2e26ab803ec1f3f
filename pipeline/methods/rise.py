"""RISE (Petsiuk et al., BMVC 2018): how likely the target is where random masks keep a pixel.

heat = sum_m p_t(x * m) m / (forwards * p): masks are grids of cells, each kept with probability p,
made larger than the image by bilinear interpolation and shifted at random. What is masked goes
towards 0 after normalisation.
"""

from dataclasses import dataclass
from functools import lru_cache
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pipeline.components.limits import at_least, inside, setting
from pipeline.engine import ForwardCounter, Request
from pipeline.engine.device import to_device, to_host
from pipeline.methods import HeatMap, HeatmapCoroutine, SummingProgram
from pipeline.methods.image_copies import ROWS_PER_REQUEST, ImageCopies
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Rise(HeatMap, place="rise"):
    """The same masks for every image."""

    component_id: ClassVar[str] = "pipeline.methods.rise.Rise"

    forwards: int = setting(4000, at_least(1))  # an image, each of a mask
    grid: int = setting(7, at_least(1))  # cells of a mask a side
    keep: float = setting(0.5, inside(0, 1))  # chance of each cell to be kept
    seed: int = 0

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        heat_HW = torch.zeros(image_CHW.shape[1:])
        for first in range(0, self.forwards, ROWS_PER_REQUEST):
            places = np.arange(first, min(self.forwards, first + ROWS_PER_REQUEST))
            heat_HW = heat_HW + (
                yield Request(RiseProgram(self), ImageCopies(image_CHW, target, places))
            )
        return heat_HW / (self.forwards * self.keep)


@dataclass(frozen=True)
class RiseProgram(SummingProgram):
    """For each piece the sum of its masks (H, W), each times the target's probability under it."""

    rise: Rise

    def launch(
        self, model: Model, pieces: list[ImageCopies], spent: ForwardCounter
    ) -> list[Tensor]:
        masks = [self._masks(model, piece.indices) for piece in pieces]
        with torch.inference_mode():
            x_BCHW = torch.cat(
                [
                    to_device(piece.image_CHW, model.device).to(model.dtype) * mask_BHW[:, None]
                    for piece, mask_BHW in zip(pieces, masks, strict=True)
                ]
            )
            p_BK = model.probabilities(model.logits(x_BCHW).float())
            sums, start = [], 0
            for piece, mask_BHW in zip(pieces, masks, strict=True):
                p_B = p_BK[start : start + len(piece), piece.target]
                sums.append(to_host(torch.einsum("b,bhw->hw", p_B, mask_BHW.float())))
                start += len(piece)
        spent(start)
        return sums

    def _masks(self, model: Model, places: np.ndarray) -> Tensor:
        """Masks (B, H, W) of these places, on the device."""
        kept_MGG, shift_M2 = _drawn(self.rise)
        height, width = model.input_hw
        cell = (-(-height // self.rise.grid), -(-width // self.rise.grid))
        size = [(self.rise.grid + 1) * side for side in cell]
        grids = to_device(kept_MGG[places][:, None], model.device).to(model.dtype)
        large_BHW = interpolate(grids, size=size, mode="bilinear", align_corners=False)[:, 0]
        tops, lefts = (shift_M2[places] * cell).astype(int).T.tolist()
        corners = zip(large_BHW, tops, lefts, strict=True)
        return torch.stack([m[t : t + height, left : left + width] for m, t, left in corners])


@lru_cache(maxsize=2)
def _drawn(rise: Rise) -> tuple[Tensor, Any]:
    """Cells of every mask, and how far it is shifted, in cells."""
    rng = np.random.default_rng(rise.seed)
    kept_MGG = rng.random((rise.forwards, rise.grid, rise.grid)) < rise.keep
    return torch.from_numpy(kept_MGG).float(), rng.random((rise.forwards, 2))
