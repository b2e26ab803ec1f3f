"""One image at the model's input size, as players and other components receive it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, NamedTuple, Protocol

import numpy as np
import torch
from torch import Tensor

from ...data import Sample


class Donor(NamedTuple):
    """Another image of the dataset, normalised, with the model's index of its class."""

    image_CHW: Tensor
    label: int | None
    shard: str = ""
    key: str = ""


class DonorSource(Protocol):
    """The other images of the dataset, as one image draws them."""

    def draw_donors(self, seed: int, count: int, avoided_label: int | None) -> Sequence[Donor]:
        """Return up to `count` images whose label is not `avoided_label`."""
        ...


@dataclass(eq=False)
class View:
    """One image as the model sees it, after resizing and cropping.

    Attributes:
        image_CHW: The normalised image.
        preprocessing: The settings by which the image was resized, cropped and normalised.
        sample: The sample that the image comes from, or None if it is not part of a dataset.
        blank: True if this is a placeholder that only serves to check the settings.
        draws: The source of the masking `donors`, if the run uses other images of its dataset.
        partners: The other images of the mosaic, if the metric is one.
    """

    image_CHW: Tensor
    preprocessing: Mapping[str, Any]
    sample: Sample | None = None
    blank: bool = False
    draws: DonorSource | None = None
    partners: Sequence[Donor] | None = None

    def with_image(self, image_CHW: Tensor) -> View:
        """Copy this view with other pixels.

        Args:
            image_CHW: The normalised image that replaces the current image.

        Returns:
            A new `View` that shares the preprocessing and the sample with this one.
        """
        return replace(self, image_CHW=image_CHW)

    @cached_property
    def pixels_HWC(self) -> np.ndarray:
        """The image as uint8 RGB, with the normalisation undone.

        An image with fewer than three channels is shown in grey. Of an image with more channels,
        the first three are used. If the preprocessing has `rgb_channels`, these channels hold red,
        green and blue. The array is cached, so do not modify it.
        """
        n_channels = 3 if len(self.image_CHW) > 2 else 1
        mean_C = np.asarray(self.preprocessing["mean"][:n_channels], np.float32)
        std_C = np.asarray(self.preprocessing["std"][:n_channels], np.float32)
        raw_HWC = self.image_CHW[:n_channels].float().permute(1, 2, 0).numpy() * std_C + mean_C
        if self.sample is None and not mean_C.any() and (std_C == 1).all():
            # The caller's tensor may have an unknown normalisation, and clipping would erase edges.
            low, high = min(raw_HWC.min(), 0), max(raw_HWC.max(), 1)
            raw_HWC = (raw_HWC - low) / (high - low)
        pixels_HWC = (raw_HWC * 255).round().clip(0, 255).astype(np.uint8)
        if rgb_channels := self.preprocessing.get("rgb_channels"):
            return pixels_HWC.take(rgb_channels, axis=2)
        return pixels_HWC if n_channels == 3 else pixels_HWC.repeat(3, 2)


def build_blank_view(preprocessing: Mapping[str, Any]) -> View:
    """Build a grey placeholder image, on which settings can be checked before any data is read."""
    return View(torch.zeros(preprocessing["input_size"]), preprocessing, blank=True)
