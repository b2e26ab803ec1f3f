"""Maskings: what the model sees of an image when only a coalition of players is visible.

What belongs to the image alone is made once, in two steps: `begin` on the host, on a thread beside
the engine's, and `prepare` where the model is needed, as a coroutine whose requests share batches.
`encode` then answers rows of several prepared images in one device batch.
"""

from abc import ABC, abstractmethod
from collections.abc import Generator
from typing import Any, NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor

from pipeline.engine import ObjectRows, PerRowProgram, Request
from pipeline.engine.device import to_device
from pipeline.models import Model


class ImageCoalitions(NamedTuple):
    """Rows of a batch: coalitions (C, N) of one prepared image, True = visible, on the host."""

    prepared: Any
    coalitions_CN: Tensor

    def __len__(self) -> int:
        return self.coalitions_CN.shape[0]


class Masking(Protocol):
    """See the module's docstring. Maskings are frozen dataclasses: equal ones share batches."""

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> Any:
        """What can be made of one normalised image and its players without running the model."""
        ...

    def prepare(self, model: Model, begun: Any) -> Generator[Request, Any, Any]:
        """Coroutine: asks the engine for what needs the model; returns what `encode` needs."""
        ...

    def lengths(self, model: Model, prepared: Any, coalitions_CN: Tensor) -> int | np.ndarray:
        """Tokens of each row (256 pixels of a pixel masking count as one), or of all; only rows of
        equal length share a batch."""
        ...

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Features (B, D), before the classifier, of all rows; on a GPU without waiting for it."""
        ...


PIXELS_PER_TOKEN = 256


def count_image_tokens(model: Model) -> int:
    """What a whole image weighs in the engine's budget."""
    height, width = model.input_hw
    return max(1, height * width // PIXELS_PER_TOKEN)


def count_gradient_tokens(model: Model) -> int:
    """What it weighs where activations are kept for a backward pass."""
    return 3 * count_image_tokens(model)


class WholeImageProgram(PerRowProgram):
    """Base of programs whose rows are whole images; `gradients`: with a backward pass."""

    gradients = False

    def lengths(self, model: Model, rows: ObjectRows) -> int:
        """Those of any image."""
        return count_gradient_tokens(model) if self.gradients else count_image_tokens(model)


class ImageWithFill(NamedTuple):
    """One image, its fill, which may be a colour (C, 1, 1), and its regions."""

    image_CHW: Tensor
    fill_CHW: Tensor
    regions_P: Tensor  # P = H * W


class PixelMasking(ABC):
    """Replace hidden pixels; a subclass says by what."""

    @abstractmethod
    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """What hidden pixels show: normalised, broadcastable to (C, H, W), on the host."""

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithFill:
        """Image, fill and regions, on the host."""
        return ImageWithFill(image_CHW, self.fill(model, image_CHW), regions_HW.flatten())

    def prepare(self, model: Model, begun: ImageWithFill) -> Generator[Request, Any, ImageWithFill]:
        """Place them on the device; asks nothing."""
        yield from ()
        image_CHW, fill_CHW, regions_P = (to_device(tensor, model.device) for tensor in begun)
        return ImageWithFill(image_CHW.to(model.dtype), fill_CHW.to(model.dtype), regions_P)

    def lengths(self, model: Model, prepared: ImageWithFill, coalitions_CN: Tensor) -> int:
        """Every row is a whole image."""
        return count_image_tokens(model)

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Compose the masked images on the device and run the model on all of them."""
        return model.encode(self.compose(model, parts))

    def compose(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Masked images (B, C, H, W), in the model's dtype."""
        height, width = model.input_hw
        x_BCHW = torch.empty(
            (sum(map(len, parts)), len(parts[0].prepared.image_CHW), height, width),
            device=model.device,
            dtype=model.dtype,
            memory_format=torch.channels_last,
        )
        start = 0
        for (image_CHW, fill_CHW, regions_P), coalitions_CN in parts:
            stop = start + coalitions_CN.shape[0]
            visible = to_device(coalitions_CN, model.device).index_select(1, regions_P)
            both = (image_CHW.to(x_BCHW.dtype), fill_CHW.to(x_BCHW.dtype))
            torch.where(visible.view(-1, 1, height, width), *both, out=x_BCHW[start:stop])
            start = stop
        return x_BCHW
