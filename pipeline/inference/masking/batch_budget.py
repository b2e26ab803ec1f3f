"""How much of the engine's batch budget, which is measured in tokens, a whole image takes."""

import torch
from torch import Tensor

from ...models import Model
from ..engine import ObjectRows, PerRowProgram
from ..engine.device import to_device

PIXELS_PER_TOKEN = 256
GRADIENT_COST_FACTOR = 3
"""An image counts this many times if its activations are kept for a backward pass."""


def count_image_tokens(model: Model) -> int:
    """Count the tokens of the batch budget that a forward pass of one image takes."""
    height, width = model.input_hw
    return max(1, height * width // PIXELS_PER_TOKEN)


def count_gradient_tokens(model: Model) -> int:
    """Count the tokens of the batch budget that a forward and backward pass of one image takes."""
    return GRADIENT_COST_FACTOR * count_image_tokens(model)


def stack_on_device(model: Model, pieces: list[ObjectRows]) -> Tensor:
    """Return the images of a batch as a new tensor on the device. They may be there already."""
    return torch.stack([to_device(image, model.device) for piece in pieces for image in piece])


class WholeImageProgram(PerRowProgram):
    """The base class of engine programs in which every row is a whole image.

    A subclass sets `gradients` if it also runs a backward pass, which needs more memory.
    """

    gradients = False

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Return the tokens of the batch budget that each row, a whole image, takes."""
        return count_gradient_tokens(model) if self.gradients else count_image_tokens(model)
