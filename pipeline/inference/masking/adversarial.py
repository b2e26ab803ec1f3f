"""Fill hidden pixels from an adversarial image, which lowers the model's own prediction.

The attack is untargeted PGD (Madry et al. 2018, arXiv:1706.06083). It starts from the clean image x
with the prediction c = argmax f(x), and repeats

    x' <- x' + step_size * sign(grad CE(f(x'), c)),

clipped to [x - epsilon, x + epsilon] and to [0, 1]. FGSM (Goodfellow et al. 2015, arXiv:1412.6572)
is a single such step of size epsilon.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, cast

import torch
from torch import Tensor
from torch.nn.functional import cross_entropy

from ...core.components.limits import Component, above, at_least, one_of, setting
from ...errors import UsageError
from ...models import Model
from ...models.colours import mix_channels
from ..engine import ForwardCounter, ObjectRows, Request
from ..engine.device import to_device
from .batch_budget import WholeImageProgram, stack_on_device
from .pixel_masking import ImageWithFill, PixelMasking


@dataclass(frozen=True, kw_only=True)
class Adversarial(PixelMasking, Component, place="masking"):
    """A masking whose hidden pixels show the image after a PGD or FGSM attack.

    The attack has no random start. FGSM ignores `steps` and `step_size`.
    """

    component_id: ClassVar[str] = "pipeline.masking.adversarial.Adversarial"
    colour_needs: ClassVar[tuple[str, ...]] = ("black", "noise")

    attack: str = setting("pgd", one_of("pgd", "fgsm"))  # fgsm | pgd
    # The largest change of a pixel, on a scale of 0 to 1. The default is 8/255.
    epsilon: float = setting(8 / 255, above(0))
    steps: int = setting(10, at_least(1))  # The number of PGD steps.
    # The change of a pixel in one PGD step, on a scale of 0 to 1. FGSM takes one step of epsilon.
    step_size: float = setting(2 / 255, above(0))

    @property
    def gradient_steps(self) -> int:
        """The number of attack steps, each of which is a forward and a backward pass."""
        return 1 if self.attack == "fgsm" else self.steps

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithFill:
        """Return the image and its regions, with the clean image as the fill until `prepare`."""
        return ImageWithFill(image_CHW, image_CHW, regions_HW.flatten())

    def prepare(self, model: Model, begun: ImageWithFill) -> Generator[Request, Any, ImageWithFill]:
        """Return the image, the attacked image as its fill, and its regions, all on the device.

        The generator yields one request, so that the engine attacks several images in one batch.
        """
        (fill_CHW,) = yield Request(AttackProgram(self), ObjectRows([begun.image_CHW]))
        prepared = yield from super().prepare(model, begun)
        return prepared._replace(fill_CHW=fill_CHW.to(model.dtype))

    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Return the attacked image (C, H, W), in float32 and on the model's device."""
        return self.attack_images(model, to_device(image_CHW, model.device)[None])[0]

    def attack_images(self, model: Model, images_BCHW: Tensor) -> Tensor:
        """Perturb each image so that the model's prediction for it becomes less probable.

        The images are normalised and on the model's device. The result is float32, and only the
        forward passes use the model's dtype. The model's output must be a softmax.
        """
        if model.output != "softmax":
            raise UsageError(
                f"masking.attack={self.attack}: The attack maximises the cross-entropy of a "
                f"softmax, but the model has model.output={model.output}. Use another masking, "
                "such as masking=blur."
            )
        colours, clean_BCHW = model.colours, images_BCHW.float()
        black_C11, primaries_CP, inverse_PC = (
            to_device(tensor, model.device)
            for tensor in (colours.black_C11, colours.primaries_CP, colours.primaries_CP.pinverse())
        )
        pixels_BPHW = mix_channels(inverse_PC, clean_BCHW - black_C11)
        low_BPHW = (pixels_BPHW - self.epsilon).clamp(0, 1) - pixels_BPHW
        high_BPHW = (pixels_BPHW + self.epsilon).clamp(0, 1) - pixels_BPHW
        with torch.no_grad():
            predictions_B = model.module(clean_BCHW.to(model.dtype)).argmax(1)
        step_size = self.epsilon if self.attack == "fgsm" else self.step_size
        attacked_BCHW, change_BPHW = clean_BCHW, torch.zeros_like(pixels_BPHW)
        for _ in range(self.gradient_steps):
            gradient_BCHW = _compute_loss_gradient(model, attacked_BCHW, predictions_B)
            change_BPHW += step_size * mix_channels(primaries_CP.T, gradient_BCHW).sign()
            change_BPHW = change_BPHW.clamp(low_BPHW, high_BPHW)
            attacked_BCHW = clean_BCHW + mix_channels(primaries_CP, change_BPHW)
        return attacked_BCHW


@dataclass(frozen=True)
class AttackProgram(WholeImageProgram):
    """An engine program that attacks images. Each row is an image (C, H, W)."""

    masking: Adversarial
    gradients = True

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        """Return the attacked images (B, C, H, W), in float32 and on the model's device.

        The forward passes of the attack are reported to `spent`.
        """
        fills_BCHW = self.masking.attack_images(model, stack_on_device(model, pieces))
        # One more forward pass makes the prediction for the clean image.
        spent(len(fills_BCHW) * (1 + self.masking.gradient_steps))
        return fills_BCHW


def _compute_loss_gradient(model: Model, images_BCHW: Tensor, classes_B: Tensor) -> Tensor:
    """Return the gradient of the cross-entropy of the given classes with respect to the images."""
    images_BCHW = images_BCHW.detach().requires_grad_()
    with torch.enable_grad():
        logits_BK = model.module(images_BCHW.to(model.dtype)).float()
        # With a sum, the gradient of an image does not depend on the size of its batch.
        cross_entropy(logits_BK, classes_B, reduction="sum").backward(inputs=[images_BCHW])
    return cast(Tensor, images_BCHW.grad)
