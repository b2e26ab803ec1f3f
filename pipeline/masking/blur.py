"""Gaussian blur: hidden pixels keep their surroundings' colour and lose their detail."""

from dataclasses import dataclass
from typing import ClassVar

from torch import Tensor
from torchvision.transforms.functional import gaussian_blur

from pipeline.components import limits
from pipeline.components.limits import above, odd, setting
from pipeline.masking import PixelMasking
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Blur(PixelMasking):
    """`sigma` and `kernel` (odd) in pixels of the model's input; reflected at the border."""

    component_id: ClassVar[str] = "pipeline.masking.blur.Blur"

    sigma: float = setting(5.0, above(0))
    kernel: int = setting(11, odd())

    def __post_init__(self):
        limits.check_limits(self, "masking")

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """The whole image blurred (C, H, W)."""
        return gaussian_blur(image_CHW, [self.kernel, self.kernel], [self.sigma, self.sigma])
