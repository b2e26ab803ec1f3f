"""SmoothGrad (Smilkov et al., 2017, arXiv:1706.03825): gradients at noisy copies of the image.

g_i = d y_t / d x at x + N(0, s^2), s = `noise` (max x - min x). The heat of a pixel is the largest
over channels of |mean g|, of the mean of g^2 (SquareGrad; Hooker et al., NeurIPS 2019) or of the
variance of g (VarGrad; Adebayo et al., ICLR workshop 2018).
"""

from dataclasses import dataclass
from typing import ClassVar, Literal
from zlib import crc32

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import above, at_least, setting
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.methods import HeatmapCoroutine, MultiPointGradientMethod, move_image_to_device
from pipeline.methods.image_copies import ImageCopies, TargetOutput
from pipeline.models import Model

POWERS = {"mean": (1,), "square": (2,), "variance": (1, 2)}


@dataclass(frozen=True, kw_only=True)
class SmoothGrad(MultiPointGradientMethod, place="smoothgrad"):
    """The noise belongs to `seed` and the image's pixels."""

    component_id: ClassVar[str] = "pipeline.methods.smoothgrad.SmoothGrad"

    forwards: int = setting(80, at_least(1))  # noisy copies an image, each with a backward
    noise: float = setting(0.15, above(0))  # of the image's range of values
    reduce: Literal["mean", "square", "variance"] = "mean"
    read: TargetOutput = "logit"  # logit | probability
    seed: int = 0

    def __post_init__(self):
        super().__post_init__()
        if self.reduce == "variance" and self.forwards < 2:
            raise UsageError("smoothgrad.forwards=1: a variance needs two at least")

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        first_CHW, *second = yield from self.mean(image_CHW, target)
        if self.reduce == "mean":
            first_CHW = first_CHW.abs()
        elif self.reduce == "variance":
            first_CHW = second[0] - first_CHW.square()
        return first_CHW.amax(0)

    def points(self, model: Model, rows: ImageCopies) -> Tensor:
        image_CHW = rows.image_CHW.float()
        spread = self.noise * (image_CHW.max() - image_CHW.min())
        noise_BCHW = spread * torch.stack([self._noise(rows, place) for place in rows.indices])
        return move_image_to_device(model, rows) + to_device(noise_BCHW, model.device)

    def summed(self, model: Model, rows: ImageCopies, gradients_BCHW: Tensor) -> Tensor:
        """Sums of the powers that are needed (1 or 2, C, H, W)."""
        return torch.stack([(gradients_BCHW**power).sum(0) for power in POWERS[self.reduce]])

    def _noise(self, rows: ImageCopies, place: int) -> Tensor:
        """One copy's, drawn on the host and alone: the same on any device, in any batch."""
        own = crc32(rows.image_CHW.numpy().tobytes())
        seed = np.random.SeedSequence([self.seed, own, int(place)]).generate_state(1, np.uint64)
        generator = torch.Generator().manual_seed(int(seed[0] >> 1))
        return torch.randn(rows.image_CHW.shape, generator=generator)
