"""Complete the preprocessing of a network that no library describes."""

from collections.abc import Mapping
from typing import Any

from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD

from ..core.facts import Source
from .sources import IMAGENET_DEFAULTS, OWN_SIZE_DEFAULTS, assign_sources

DEFAULT_PREPROCESSING = {
    "input_size": (3, 224, 224),
    "interpolation": "bilinear",
    "mean": IMAGENET_DEFAULT_MEAN,
    "std": IMAGENET_DEFAULT_STD,
    "crop_pct": 0.875,
    "crop_mode": "center",
}
"""The standard ImageNet preprocessing, with which a network is loaded until a run asks for more."""


def has_default_crop(sources: Mapping[str, Source]) -> bool:
    """Check whether a model's crop would follow a change of its size, or of the other crop key."""
    return sources.get("crop_pct") in (IMAGENET_DEFAULTS, OWN_SIZE_DEFAULTS)


def remove_imagenet_crop(
    config: Mapping[str, Any], sources: Mapping[str, Source]
) -> tuple[dict[str, Any], dict[str, Source]]:
    """Let a network with its own input size see the whole image, unless a crop is stated.

    `sources` holds only the keys that are known. The result has the source of every key.
    """
    changes: dict[str, Any] = {}
    has_own_size = tuple(config["input_size"][1:]) != DEFAULT_PREPROCESSING["input_size"][1:]
    if has_own_size and "crop_pct" not in sources:
        changes = {"crop_pct": 1.0} | ({} if "crop_mode" in sources else {"crop_mode": "squash"})
    known = dict.fromkeys(changes, OWN_SIZE_DEFAULTS) | dict(sources)
    return {**config, **changes}, assign_sources(IMAGENET_DEFAULTS, known=known)
