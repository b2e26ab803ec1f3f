"""Fill hidden pixels with a blurred image, so that they keep their colour but lose their detail."""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, above, odd, setting
from ...models import Model
from .pixel_masking import PixelMasking


@dataclass(frozen=True, kw_only=True)
class Blur(PixelMasking, Component, place="masking"):
    """A masking whose hidden pixels show a Gaussian blur. The image is reflected at its border."""

    component_id: ClassVar[str] = "pipeline.masking.blur.Blur"

    sigma: float = setting(5.0, above(0))  # The standard deviation, in pixels of the model's input.
    kernel: int = setting(11, odd())  # The width of the kernel in pixels. It must be odd.

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Return the whole image after blurring, (C, H, W).

        The kernel is cut where it would reach beyond the reflection of a small image.
        """
        import cv2  # With a wide kernel, it is ten times as fast as PyTorch on a CPU.

        height, width = (min(self.kernel, 2 * side - 1) for side in image_CHW.shape[-2:])
        planes = [
            cv2.GaussianBlur(plane_HW, (width, height), self.sigma)
            for plane_HW in image_CHW.float().numpy(force=True)
        ]
        return torch.from_numpy(np.stack(planes)).to(image_CHW)
