"""The base class of maskings that replace the hidden pixels with a fill."""

import dataclasses
from abc import ABC, abstractmethod
from collections.abc import Generator, Mapping
from typing import Any, ClassVar

from torch import Tensor

from ...core.components.plugin_errors import is_plugin
from ...models import Model
from ..engine import Request
from ..engine.device import to_device
from .batch_budget import count_image_tokens
from .composition import (
    ImageWithFill,
    ResidentRows,
    compose_by_copying,
    gather_resident_rows,
    select_pixels,
)
from .protocol import ImageCoalitions


class PixelMasking(ABC):
    """A masking that replaces hidden pixels. A subclass only has to implement `fill`."""

    # What decides its fill among `Model.colours`: `black`, `primaries` or `noise`.
    colour_needs: ClassVar[tuple[str, ...]] = ()

    @abstractmethod
    def fill(self, model: Model, image_CHW: Tensor) -> Tensor:
        """Compute the values that replace the hidden pixels of an image.

        Args:
            model: The model. `model.normalise` converts a raw grey level to its input scale.
            image_CHW: The normalised image, on the host.

        Returns:
            Normalised values on the host, in any shape that broadcasts to (C, H, W).
        """

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> ImageWithFill:
        """Return the image, the values for its hidden pixels and its regions, all on the host.

        The image and the regions are not copied.
        """
        return ImageWithFill(image_CHW, self.fill(model, image_CHW), regions_HW.flatten())

    def prepare(self, model: Model, begun: ImageWithFill) -> Generator[Request, Any, ImageWithFill]:
        """Return the image and the fill in the model's dtype, and the regions.

        A plugin gets them on the model's device. For other maskings, the first batch copies them
        straight into a slot of the device. The generator yields no request.
        """
        yield from ()
        image_CHW, fill_CHW, regions_P = begun
        if is_plugin(self):
            image_CHW, fill_CHW, regions_P = (to_device(tensor, model.device) for tensor in begun)
        return ImageWithFill(image_CHW.to(model.dtype), fill_CHW.to(model.dtype), regions_P)

    def lengths(self, model: Model, prepared: ImageWithFill, coalitions_CN: Tensor) -> int:
        """Return the tokens of the batch budget that each coalition takes: a whole image's."""
        return count_image_tokens(model)

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Return the features (B, D) of the masked images, on the model's device."""
        return model.encode_masked(self.compose(model, parts))

    def compose(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Build the masked image of every coalition in a batch.

        Args:
            model: The model, for its input size, device and dtype.
            parts: The coalitions of each image in the batch.

        Returns:
            The masked images (B, C, H, W), on the model's device and in its dtype.
        """
        if model.uses_gpu_batching:
            return select_pixels(model, self.gather_rows(model, parts, sum(map(len, parts))))
        return self._compose_on_cpu(model, parts)

    def gather_rows(self, model: Model, parts: list[ImageCoalitions], n_rows: int) -> ResidentRows:
        """Describe the masked images of a batch to a GPU.

        Args:
            model: The model, for its device.
            parts: The coalitions of each image in the batch.
            n_rows: The number of rows, to which the batch is padded.

        Returns:
            The image, the fill and the coalition of each row.
        """
        return gather_resident_rows(model, parts, n_rows)

    def _compose_on_cpu(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        return compose_by_copying(model, parts)


def has_standard_composition(masking: object) -> bool:
    """Check whether `PixelMasking.gather_rows` describes all that a masking does to a batch."""
    return (
        isinstance(masking, PixelMasking)
        and type(masking).compose is PixelMasking.compose
        and type(masking).encode is PixelMasking.encode
    )


def list_colour_needs(component: Any) -> set[str]:
    """Return the `colour_needs` of all maskings in a method, a metric or a list of components."""
    if isinstance(component, PixelMasking):
        return {*component.colour_needs, *(["grey"] if is_plugin(component) else [])}
    if isinstance(component, Mapping):
        component = list(component.values())
    elif dataclasses.is_dataclass(component) and not isinstance(component, type):
        component = [getattr(component, x.name) for x in dataclasses.fields(component) if x.init]
    parts = component if isinstance(component, list | tuple) else ()
    return {need for part in parts for need in list_colour_needs(part)}
