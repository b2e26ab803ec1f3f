"""Adversarial fill: hidden pixels show the image changed to lower the model's own prediction.

PGD (Madry et al. 2018, arXiv:1706.06083), untargeted, from the clean image x, with c = argmax f(x):
x' <- clip(x' + step_size * sign(grad CE(f(x'), c))) to [x - epsilon, x + epsilon] and to [0, 1];
FGSM (Goodfellow et al. 2015, arXiv:1412.6572) is one such step of epsilon.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, cast

import torch
from torch import Tensor
from torch.nn.functional import cross_entropy

from pipeline.components import limits
from pipeline.components.limits import above, at_least, one_of, setting
from pipeline.engine import ForwardCounter, ObjectRows, PerRowProgram, Request
from pipeline.engine.device import to_device
from pipeline.errors import UsageError
from pipeline.masking import ImageWithFill, PixelMasking, count_gradient_tokens
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Adversarial(PixelMasking):
    """There is no random start; fgsm leaves `steps` and `step_size` unread."""

    component_id: ClassVar[str] = "pipeline.masking.adversarial.Adversarial"

    attack: str = setting("pgd", one_of("pgd", "fgsm"))  # fgsm | pgd
    epsilon: float = setting(8 / 255, above(0))  # raw pixels of 0..1: 8/255
    steps: int = setting(10, at_least(1))
    step_size: float = setting(2 / 255, above(0))  # of pgd, raw pixels of 0..1: 2/255

    def __post_init__(self):
        limits.check_limits(self, "masking")

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithFill:
        """The image stands in for its fill until `prepare`."""
        return ImageWithFill(image_CHW, image_CHW, regions_HW.flatten())

    def prepare(self, model: Model, begun: ImageWithFill) -> Generator[Request, Any, ImageWithFill]:
        """Attack the image, in one batch with others."""
        (fill_CHW,) = yield Request(AttackProgram(self), ObjectRows([begun.image_CHW]))
        ready = yield from super().prepare(model, begun)
        return ready._replace(fill_CHW=fill_CHW.to(model.dtype))

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """The whole image attacked (C, H, W), float32, on the model's device."""
        return self.attack_images(model, to_device(image_CHW, model.device)[None])[0]

    def attack_images(self, model: Model, images_BCHW: Tensor) -> Tensor:
        """Whole images attacked (B, C, H, W), float32; only forwards are in the model's dtype."""
        if model.output != "softmax":
            raise UsageError(
                f"masking.attack={self.attack}: it raises the cross entropy of a softmax, the "
                f"model has model.output={model.output}"
            )
        # in normalised pixels, a raw distance is scaled channel by channel, and signs are the same
        black, white = (to_device(model.normalise(grey), model.device) for grey in (0.0, 1.0))
        scale = white - black
        clean_BCHW = images_BCHW.float()
        low_BCHW = (clean_BCHW - self.epsilon * scale).clamp(black, white)
        high_BCHW = (clean_BCHW + self.epsilon * scale).clamp(black, white)
        with torch.no_grad():
            predicted_B = model.module(clean_BCHW.to(model.dtype)).argmax(1)
        x_BCHW = clean_BCHW
        for _ in range(self.gradient_steps):
            x_BCHW = x_BCHW.detach().requires_grad_()
            with torch.enable_grad():
                logits_BK = model.module(x_BCHW.to(model.dtype)).float()
                # summed: every image has its own gradient, whatever it shares the batch with
                cross_entropy(logits_BK, predicted_B, reduction="sum").backward(inputs=[x_BCHW])
            slope_BCHW = cast(Tensor, x_BCHW.grad)
            step = self.epsilon if self.attack == "fgsm" else self.step_size
            x_BCHW = x_BCHW.detach() + step * scale * slope_BCHW.sign()
            x_BCHW = x_BCHW.clamp(low_BCHW, high_BCHW)
        return x_BCHW

    @property
    def gradient_steps(self) -> int:
        """Steps, each a forward and a backward; one forward more makes the prediction."""
        return 1 if self.attack == "fgsm" else self.steps


@dataclass(frozen=True)
class AttackProgram(PerRowProgram):
    """Fills of rows of images (C, H, W), on the device."""

    how: Adversarial

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """With gradients."""
        return count_gradient_tokens(model)

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """All steps of all images."""
        images = [to_device(image_CHW, model.device) for piece in pieces for image_CHW in piece]
        fills_BCHW = self.how.attack_images(model, torch.stack(images))
        spent(len(images) * (1 + self.how.gradient_steps))
        return fills_BCHW
