"""Express a caller's transform as a timm data config, in which settings store the preprocessing."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, product
from typing import Any

import numpy as np
import torch
from PIL import Image, ImageOps
from torch import Tensor

from ..models import ImagePreprocessor
from ..models.examination import UnreadableInputError
from ..models.preprocessing import FLOAT_SUFFIX, build_resize_config, round_crop_pct
from ..preflight.preprocessing import NORMALISATIONS
from ..studies.base.work.reference import MAX_LEVEL_ERROR
from .transforms import (
    Transform,
    apply_transform,
    check_transform_is_deterministic,
    measure_normalisation,
    transform_images,
)

DataConfig = dict[str, Any]

MAX_RESIZE_FACTOR = 1.35
"""An image may be resized to this many times the input's side before it is cropped."""

N_COMPARED_IMAGES = 64


def infer_data_config(transform: Transform, real_images: Iterable[Any] = ()) -> DataConfig | None:
    """Return a config that gives the same tensors as a transform, or None if there is none.

    Raises:
        UsageError: If the transform is random, or does not return an image.
    """
    with suppress(UnreadableInputError):  # It may need the caller's own kind of image.
        if config := _fit_config(transform):
            preprocess = ImagePreprocessor(config)
            # A transform that trims borders may change too few real images for a sample to show it.
            plain = Image.new("RGB", (120, 120), "tan")
            framed = [ImageOps.expand(plain, 60, colour) for colour in ("black", "white")]
            pairs = (
                (preprocess(x), apply_transform(transform, x)) for x in chain(framed, real_images)
            )
            return config if all(are_same_inputs(*pair, config) for pair in pairs) else None
    return None


def select_compared(examples: Sequence[Any]) -> list[Any]:
    """Draw the examples on which our inputs are compared with the caller's."""
    positions = np.random.default_rng(0).permutation(len(examples))[:N_COMPARED_IMAGES]
    return [examples[position] for position in positions]


def are_same_inputs(ours_CHW: Tensor, theirs_CHW: Tensor, config: DataConfig) -> bool:
    """Return whether two normalised images differ by no more than rounding."""
    tolerance = MAX_LEVEL_ERROR / 255 / min(config["std"])
    return ours_CHW.shape == theirs_CHW.shape and bool(
        (ours_CHW - theirs_CHW).abs().max() <= tolerance
    )


def are_equal_values(first: Any, second: Any) -> bool:
    """Return whether two values of one key of a data config differ by no more than rounding."""
    try:
        return bool(np.allclose(first, second, atol=1e-4))
    except TypeError, ValueError:  # They are names, or have other lengths.
        return first == second


def _fit_config(transform: Transform) -> DataConfig | None:
    """Find the usual resizing, crop and normalisation that match a transform on noise."""
    rng = np.random.default_rng(0)
    noise = [Image.fromarray(rng.integers(64, 192, (40, 40, 3), np.uint8)) for _ in range(2)]
    images = [noise[0].resize((400, 300)), noise[1].resize((150, 200))]
    check_transform_is_deterministic(transform, images)
    expected = transform_images(images, transform)
    if expected[0].shape != expected[1].shape or len(expected[0]) not in (1, 3):
        return None
    normalisation = measure_normalisation(transform, images)
    tolerance = MAX_LEVEL_ERROR / 255 / min(normalisation["std"])
    exact_tolerance = tolerance / 100

    def measure_error(config: DataConfig) -> float:
        preprocess = ImagePreprocessor(config)
        pairs = zip(images, expected, strict=True)
        return max(float((preprocess(x) - y).abs().max()) for x, y in pairs)

    errors = []
    for config in _list_configs(expected[0].shape, normalisation):
        if (error := measure_error(config)) < exact_tolerance:
            return config
        errors.append((error, config))
    error, config = min(errors, key=lambda entry: entry[0])
    # Rounding the resized image to 8 bits can change a close prediction.
    unrounded = config | {"interpolation": config["interpolation"] + FLOAT_SUFFIX}
    if measure_error(unrounded) < exact_tolerance:
        return unrounded
    return config if error <= tolerance else None


def build_identity_config(
    tensors: Sequence[Tensor], measured: DataConfig | None, stated: DataConfig | None = None
) -> DataConfig | None:
    """Return a data config whose normalisation maps [0, 1] onto already preprocessed tensors.

    That is the `measured` normalisation, or else a usual one, with any `stated` mean or std. One
    that gives whole levels of 8 bits is preferred. The result is None if none fits.
    """
    size = tuple(tensors[0].shape)
    usual = [{"mean": mean, "std": std} for mean, std in NORMALISATIONS.values()]
    candidates = [candidate | (stated or {}) for candidate in filter(None, [measured, *usual])]
    configs = [
        build_resize_config(size)
        | {name: tuple(values) * (size[0] // len(values)) for name, values in candidate.items()}
        for candidate in candidates
        if all(len(values) in (1, size[0]) for values in candidate.values())
    ]
    fitting = [c for c in configs if all(is_in_range(denormalise(x, c)) for x in tensors)]
    exact = (c for c in fitting if all(has_whole_levels(denormalise(x, c)) for x in tensors))
    return next(chain(exact, fitting), None)


def build_range_config(tensors: Iterable[Tensor]) -> DataConfig:
    """Return a data config that maps [0, 1] onto the range of the values of all tensors."""
    shapes, lows, highs = zip(
        *((x.shape, float(x.min()), float(x.max())) for x in tensors), strict=True
    )
    width = (max(highs) - min(lows)) or 1.0
    return build_resize_config(shapes[0], mean=-min(lows) / width, std=1 / width)


def denormalise(image_CHW: Tensor, config: DataConfig) -> Tensor:
    """Undo the normalisation of a config."""
    mean_C11, std_C11 = (torch.tensor(config[name])[:, None, None] for name in ("mean", "std"))
    return image_CHW * std_C11 + mean_C11


def is_in_range(pixels_CHW: Tensor) -> bool:
    """Return whether all values lie between 0 and 1, apart from rounding."""
    return bool((pixels_CHW - 0.5).abs().max() <= 0.5 + 1e-3)


def has_whole_levels(pixels_CHW: Tensor) -> bool:
    """Return whether an image with values from 0 to 1 loses nothing when it is stored in 8 bits."""
    return bool((255 * pixels_CHW - (255 * pixels_CHW).round()).abs().max() < 0.01)


def _list_configs(size: Sequence[int], normalisation: DataConfig) -> Iterator[DataConfig]:
    """Yield the usual ways to resize and crop an image to an input size."""
    side = size[1]
    resized_sides = range(side, int(MAX_RESIZE_FACTOR * side) + 1)
    for resized, mode, interpolation in product(
        resized_sides, ("center", "squash"), ("bilinear", "bicubic")
    ):
        yield {
            "input_size": tuple(size),
            "interpolation": interpolation,
            "crop_pct": round_crop_pct(side, resized),
            "crop_mode": mode,
            **normalisation,
        }
