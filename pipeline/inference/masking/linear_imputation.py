"""ROAD's noisy linear imputation: a hidden pixel is the mean of its neighbours, plus noise.

See section 4 of Rong et al., ICML 2022 (arXiv:2202.00449). The four direct neighbours have the
weight 1/6, and the diagonal neighbours 1/12. At the border, only existing neighbours count.
Gaussian noise is then added to the hidden pixels.
"""

from dataclasses import dataclass
from functools import lru_cache
from typing import ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, at_least, setting
from ...models import Model
from ...models.colours import mix_channels
from ..acceleration import get_acceleration
from ..engine.device import to_device
from .composition import ResidentRows, convert_for_model
from .multigrid import fill_harmonically
from .pixel_masking import PixelMasking
from .protocol import ImageCoalitions


@dataclass(frozen=True, kw_only=True)
class LinearImputation(PixelMasking, Component, place="masking"):
    """A masking that interpolates the hidden pixels from the visible pixels, and adds noise.

    As in the authors' code, the noise is not clipped. It is the same for all images of one size, so
    equal coalitions give equal pixels. If every pixel is hidden, nothing can be interpolated, and
    the model sees zeros plus noise.
    """

    component_id: ClassVar[str] = "pipeline.masking.linear_imputation.LinearImputation"
    colour_needs: ClassVar[tuple[str, ...]] = ("noise",)

    # The standard deviation of the noise, for pixels on a scale of 0 to 1.
    noise: float = setting(0.01, at_least(0))
    seed: int = 0  # The seed of the noise.

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Return a zero (1, 1, 1), the value of pixels that cannot be interpolated."""
        return torch.zeros((1, 1, 1), device=image_CHW.device)

    def gather_rows(self, model: Model, parts: list[ImageCoalitions], n_rows: int) -> ResidentRows:
        """Return the rows of a GPU's batch, each with its imputed image as its fill."""
        rows = super().gather_rows(model, parts, n_rows)
        images_BCHW = rows.images_SCHW.index_select(0, rows.slot_B)
        imputed_BCHW = self._impute(model, images_BCHW.float(), ~rows.mark_visible_pixels())
        return rows._replace(
            fills_FCHW=imputed_BCHW.to(images_BCHW.dtype),
            fill_B=torch.arange(n_rows, device=model.device),
        )

    def _compose_on_cpu(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        hidden_masks = []
        images = []
        for (image_CHW, _, regions_P), coalitions_CN in parts:
            hidden_CP = (~coalitions_CN.numpy()).take(regions_P.numpy(), 1)
            hidden_masks.append(hidden_CP.reshape(-1, *model.input_hw))
            images.append(image_CHW.float().expand(len(hidden_CP), -1, -1, -1))
        hidden_BHW = torch.from_numpy(np.concatenate(hidden_masks))
        return convert_for_model(self._impute(model, torch.cat(images), hidden_BHW), model)

    def _impute(self, model: Model, images_BCHW: Tensor, hidden_BHW: Tensor) -> Tensor:
        """Interpolate the hidden pixels of float32 images, and add noise to these pixels."""
        noise_CP = model.colours.noise_CP
        span = float(noise_CP.abs().sum(1).min())  # The narrowest range of a channel's values.
        compiled_step = get_acceleration(model).compiled_step
        imputed_BCHW = fill_harmonically(
            images_BCHW,
            hidden_BHW,
            span,
            imitates_gpu=model.imitates_gpu,
            fused_stencil=compiled_step and compiled_step.convolve,
        )
        draw_PHW = _draw_noise(self.seed, torch.Size([noise_CP.shape[1], *model.input_hw]))
        noise_CHW = to_device(mix_channels(self.noise * noise_CP, draw_PHW), model.device)
        return imputed_BCHW.addcmul_(hidden_BHW[:, None].float(), noise_CHW)


@lru_cache(maxsize=4)
def _draw_noise(seed: int, shape: torch.Size) -> Tensor:
    """Return standard normal noise that depends only on the seed and the shape.

    The tensor is on the CPU. It is cached, so do not modify it.
    """
    return torch.randn(shape, generator=torch.Generator().manual_seed(seed))
