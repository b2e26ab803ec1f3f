"""Fill hidden pixels from a copy of the image that is corrupted as in ImageNet-C.

The corruptions are those of Hendrycks and Dietterich 2019 (arXiv:1903.12261). Figure 6 of MoXI uses
them for deletion, at severity 5.
"""

from dataclasses import dataclass
from typing import ClassVar
from zlib import crc32

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, one_of, setting
from ...errors import UsageError
from ...models import Model
from .pixel_masking import PixelMasking

KINDS_WITH_SEED_ARGUMENT = ("impulse_noise", "glass_blur")
"""These corruptions ignore NumPy's global random state and take their seed as an argument."""
KINDS = (
    "gaussian_noise",
    "shot_noise",
    *KINDS_WITH_SEED_ARGUMENT,
    "defocus_blur",
    "motion_blur",
    "zoom_blur",
    "snow",
    "frost",
    "fog",
    "brightness",
    "contrast",
    "elastic_transform",
    "pixelate",
    "jpeg_compression",
)


@dataclass(frozen=True, kw_only=True)
class Corruption(PixelMasking, Component, place="masking"):
    """A masking whose hidden pixels show the image after an ImageNet-C corruption.

    The randomness depends only on `seed` and on the pixels. An image is therefore always corrupted
    in the same way, and two images differently. Unlike the published ImageNet-C files, the result
    is not compressed again.
    """

    component_id: ClassVar[str] = "pipeline.masking.corruption.Corruption"
    colour_needs: ClassVar[tuple[str, ...]] = ("black", "primaries")

    kind: str = setting(limit=one_of(*KINDS))  # The name of the corruption in ImageNet-C.
    severity: int = setting(5, one_of(1, 2, 3, 4, 5))  # From 1 (mild) to 5 (severe).
    seed: int = 0  # The seed of the random corruption.

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Corrupt the whole image, as 8-bit RGB at the model's input size.

        The normalised float32 result has the shape and the device of the image.
        """
        n_channels = model.colours.primaries_CP.shape[1]
        if n_channels not in (1, 3):
            raise UsageError(
                f"masking.kind={self.kind}: Corruptions need RGB or grey images, but the model "
                f"reads {n_channels} channels. Use masking=blur or masking=mean."
            )
        raw_CHW = model.colours.decode(image_CHW.cpu().float())
        pixels_HWC = (raw_CHW * 255).round().clamp(0, 255).byte().permute(1, 2, 0).numpy()
        corrupted_HWC = torch.tensor(self._corrupt(np.ascontiguousarray(pixels_HWC))) / 255
        corrupted_CHW = corrupted_HWC[..., :n_channels].permute(2, 0, 1)
        return model.colours.encode(corrupted_CHW).to(image_CHW.device)

    def _corrupt(self, pixels_HWC: np.ndarray) -> np.ndarray:
        """Corrupt 8-bit pixels reproducibly, and restore NumPy's global random state afterwards."""
        try:
            from imagecorruptions import corrupt
        except ImportError as error:
            raise UsageError(
                f"masking.kind={self.kind}: The package imagecorruptions cannot be imported "
                f"({error}). Run `pip install 'pixel-quorum[corruptions]'`. If only libGL is "
                "missing, install it, or replace opencv-python with opencv-python-headless."
            ) from None
        seed = crc32(pixels_HWC.tobytes(), self.seed)
        options = {"seed": seed} if self.kind in KINDS_WITH_SEED_ARGUMENT else {}
        random_state = np.random.get_state()
        try:
            np.random.seed(seed)
            return np.asarray(
                corrupt(pixels_HWC, severity=self.severity, corruption_name=self.kind, **options)
            )
        finally:
            np.random.set_state(random_state)
