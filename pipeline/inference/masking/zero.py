"""Fill hidden pixels with zeros, as MoXI does for CNNs. That is often the mean colour."""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from ...models import Model
from .pixel_masking import PixelMasking


@dataclass(frozen=True, kw_only=True)
class Zero(PixelMasking):
    """A masking that sets hidden pixels to 0 after normalisation. It has no settings."""

    component_id: ClassVar[str] = "pipeline.masking.zero.Zero"

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Return a zero (1, 1, 1), or what the network's own normalisation turns into zero."""
        return torch.tensor(model.inner_zero or [0.0], device=image_CHW.device)[:, None, None]
