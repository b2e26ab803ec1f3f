"""The usual ways to preprocess an image, as changes to the preprocessing of a model."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
import torch
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD, OPENAI_CLIP_MEAN, OPENAI_CLIP_STD
from torch import Tensor

from ..data import Sample
from ..inference.players.model_input import read_draft
from ..models import ImagePreprocessor
from ..models.preprocessing import BGR, CHANNELS_KEY, RGB

NORMALISATIONS = {
    "no normalisation": ((0.0,), (1.0,)),
    "mean 0.5, std 0.5": ((0.5,), (0.5,)),
    "ImageNet mean and std": (IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD),
    "CLIP mean and std": (OPENAI_CLIP_MEAN, OPENAI_CLIP_STD),
}
"""The mean and the std by name. A single value stands for all channels."""
UNSCALED_PIXELS = {"pixels from 0 to 255": ((0.0,), (0.00392157,))}
GREY_NORMALISATIONS = {"MNIST mean and std": ((0.1307,), (0.3081,))}
CROPS = {
    "the central square": {"crop_pct": 1.0, "crop_mode": "center"},
    "the central 87.5%": {"crop_pct": 0.875, "crop_mode": "center"},
    "the whole image, stretched": {"crop_pct": 1.0, "crop_mode": "squash"},
    "the whole image, padded": {"crop_pct": 1.0, "crop_mode": "border"},
}
SIMILAR_VALUE_DISTANCE = 0.06
"""Inputs this close, such as those for ImageNet and for CLIP, suit a network about equally well."""


@dataclass(frozen=True, eq=False)
class Variant:
    """Another preprocessing than the configured one.

    Attributes:
        name: The name in tables and messages.
        configured: The model's own preprocessing.
        changes: The keys of `model.preprocessing` that differ.
    """

    name: str
    configured: Mapping[str, Any]
    changes: Mapping[str, Any] = field(default_factory=dict)

    @property
    def is_crop(self) -> bool:
        """Whether the variant changes the geometry, as opposed to the colours."""
        return self.name in CROPS

    @property
    def is_similar(self) -> bool:
        """Whether its normalisation is nearly the configured one."""
        distances = (np.subtract(self.changes[x], self.configured[x]) for x in ("mean", "std"))
        return all(np.abs(distance).max() < SIMILAR_VALUE_DISTANCE for distance in distances)

    @property
    def swaps_colours(self) -> bool:
        """Whether the variant reverses the order of the channels."""
        return CHANNELS_KEY in self.changes

    @property
    def hides_more(self) -> bool:
        """Whether it cuts off a part of the image that the model sees now."""
        is_tighter = self.changes.get("crop_pct", np.inf) < self.configured["crop_pct"]
        return is_tighter or self.changes.get("crop_mode") == "center"

    @property
    def raises_contrast(self) -> bool:
        """Whether it spreads the pixel values more widely."""
        return bool(np.mean(self.changes.get("std", np.inf)) < np.mean(self.configured["std"]))

    def apply(self, sample: Sample, x_CHW: Tensor) -> Tensor:
        """Preprocess a sample, whose image under the configured preprocessing is `x_CHW`."""
        if self.is_crop:
            return self._preprocessor(read_draft(sample, len(x_CHW), 2 * max(x_CHW.shape)))
        old_mean, old_std, mean, std = (
            torch.tensor(config[key])[:, None, None]
            for config in (self.configured, {**self.configured, **self.changes})
            for key in ("mean", "std")
        )
        pixels_CHW = x_CHW * old_std + old_mean
        return ((pixels_CHW.flip(0) if self.swaps_colours else pixels_CHW) - mean) / std

    def format_fix(self) -> str:
        """Return a sentence that says how to use this variant, with settings quoted for a shell."""
        settings = (
            f'"++model.preprocessing.{key}={value}"'.replace(" ", "")
            for key, value in self.changes.items()
        )
        return f"Add {' '.join(settings)} to the settings."

    @cached_property
    def _preprocessor(self) -> ImagePreprocessor:
        """The transform with the changed settings."""
        return ImagePreprocessor({**self.configured, **self.changes})


def list_variants(configured: Mapping[str, Any]) -> list[Variant]:
    """Return the usual normalisations, crops and channel order that differ from a preprocessing."""
    n_channels = configured["input_size"][0]
    variants = []
    normalisations = (
        NORMALISATIONS | UNSCALED_PIXELS | (GREY_NORMALISATIONS if n_channels == 1 else {})
    )
    for name, (mean, std) in normalisations.items():
        if len(mean) in (1, n_channels):
            repeats = n_channels // len(mean)
            changes = {"mean": list(mean) * repeats, "std": list(std) * repeats}
            if not all(np.allclose(changes[key], configured[key], atol=1e-4) for key in changes):
                variants.append(Variant(name, configured, changes))
    for name, crop in CROPS.items():
        if changes := {key: value for key, value in crop.items() if configured[key] != value}:
            variants.append(Variant(name, configured, changes))
    if n_channels == len(RGB):
        swapped = [BGR[channel] for channel in configured.get(CHANNELS_KEY, RGB)]
        name = "RGB" if swapped == list(RGB) else "BGR"
        variants.append(Variant(name, configured, {CHANNELS_KEY: swapped}))
    return variants
