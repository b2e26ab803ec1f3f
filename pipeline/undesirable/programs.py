"""What masks ask of the engine: plain and masked forwards, saliency, optimisation."""

from dataclasses import dataclass
from typing import NamedTuple

import torch
from torch import Tensor

from pipeline.engine import ForwardCounter, ObjectRows
from pipeline.engine.device import to_device, to_host
from pipeline.masking import WholeImageProgram
from pipeline.methods.undesirable import OptimisedMasks, Undesirable, optimise_masks
from pipeline.models import Model


class MaskedImage(NamedTuple):
    """An image (C, H, W) under a mask (cells, cells), 1 = keep."""

    image_CHW: Tensor
    mask_cc: Tensor


class MaskRequest(NamedTuple):
    """A mask to be optimised; `seed` decides start and noise."""

    image_CHW: Tensor
    target: int
    variant: Undesirable
    seed: int


@dataclass(frozen=True)
class MaskedLogits(WholeImageProgram):
    """Logits (K,) of rows of Seen; `how` says how masks are enlarged and what blur is."""

    variant: Undesirable

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        rows: list[MaskedImage] = [row for piece in pieces for row in piece]
        images_BCHW = _images(model, [row.image_CHW for row in rows])
        masks_Bcc = to_device(torch.stack([row.mask_cc for row in rows]), model.device)
        with torch.inference_mode():
            blurred_BCHW = self.variant.blur(images_BCHW)
            logits_BK = model.module(self.variant.perturb(images_BCHW, blurred_BCHW, masks_Bcc))
        spent(len(rows))
        return to_host(logits_BK)


@dataclass(frozen=True)
class MeanSaliency(WholeImageProgram):
    """Mean over a cell's pixels of max over channels of |d f_k / dX|, (cells, cells); rows are
    (image, target) (Simonyan et al., 2014). `how` says which pixels a cell covers, and how much."""

    variant: Undesirable
    gradients = True

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        rows: list[tuple[Tensor, int]] = [row for piece in pieces for row in piece]
        images_BCHW = _images(model, [image for image, _ in rows]).requires_grad_(True)
        target_B1 = to_device(torch.tensor([[target] for _, target in rows]), model.device)
        with torch.enable_grad():
            probability_B1 = model.module(images_BCHW).softmax(1).gather(1, target_B1)
            probability_B1.sum().backward()
        spent(len(rows))
        assert images_BCHW.grad is not None
        slope_BHW = images_BCHW.grad.abs().amax(1)
        covered_1cc = self.variant.sum_per_cell(torch.ones_like(slope_BHW[:1]))
        return to_host(self.variant.sum_per_cell(slope_BHW) / covered_1cc)


@dataclass(frozen=True)
class OptimiseMasks(WholeImageProgram):
    """Masks of rows of Wish whose variants share the batch `how`; each answer has B = 1."""

    variant: Undesirable
    gradients = True

    def launch(
        self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter
    ) -> list[OptimisedMasks]:
        rows: list[MaskRequest] = [row for piece in pieces for row in piece]
        found = optimise_masks(
            model,
            _images(model, [row.image_CHW for row in rows]),
            [row.target for row in rows],
            [row.variant for row in rows],
            [row.seed for row in rows],
            spent,
        )
        parts = [to_host(tensor).split(1) for tensor in found]
        return [OptimisedMasks(*row) for row in zip(*parts, strict=True)]


def _images(model: Model, images: list[Tensor]) -> Tensor:
    return torch.stack([to_device(image, model.device) for image in images]).to(model.dtype)
