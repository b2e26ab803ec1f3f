"""Decide whether float tensors are the inputs or the results of the transform beside them.

Callers pass both: pixels with the normalisation that they still need, and normalised tensors with
the transform that made them, which tells us what black is.
"""

import warnings
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import torch
from PIL import Image
from torch import Tensor
from torchvision.transforms.functional import to_pil_image

from ..errors import UsageError
from .data_configs import DataConfig, denormalise, has_whole_levels
from .images import UNIT_RANGE_TOLERANCE
from .transforms import Transform, apply_transform, fit_normalisation

MAX_OVERSHOOT = 0.3
"""Bicubic resizing of floats can pass black or white by this fraction of their distance."""
MAX_NORMALISED_RANGE = 20
"""A wider range from black to white shows that a transform does not expect values up to 255."""


class TensorReading(NamedTuple):
    """How float tensors become inputs of the model.

    Attributes:
        transform: The function that must still be applied, or None if they are finished.
        normalisation: The mean and std of the inputs, if the caller's transform reveals them.
    """

    transform: Transform | None = None
    normalisation: DataConfig | None = None


def read_tensors(tensors: Sequence[Tensor], transform: Transform) -> TensorReading:
    """Return the only reading that suits a transform and some tensors, or raise UsageError."""
    first = tensors[0]
    from_tensor = try_transform(transform, first.clone())
    from_image = try_transform(transform, _make_uniform_image(first, 0))
    on_images, on_floats, on_bytes = _measure_normalisations(transform, first)
    normalisations = [found for found in (on_images, on_floats, on_bytes) if found]
    result = from_image if from_tensor is None else from_tensor
    keeps_shape = result is None or all(x.shape == result.shape for x in tensors)
    fitting = next(
        (found for found in normalisations if keeps_shape and are_normalised(tensors, found)), None
    )
    if fitting and not _is_identity(fitting):
        return TensorReading(None, fitting)

    are_pixels = _are_between(tensors, 1)
    if from_tensor is None:
        if keeps_shape and (fitting or not (are_pixels and on_images)):
            return TensorReading(None, fitting)
        if are_pixels and all(map(has_whole_levels, tensors)):
            return TensorReading(lambda x: apply_transform(transform, _to_image(x)), on_images)
        raise UsageError(
            "transform: It fails on the float tensors that you have passed, and they are not its "
            "results either. Pass a transform that takes tensors, or none if they are finished."
        )

    if keeps_shape and all(_is_unchanged(transform, x) for x in tensors):
        return TensorReading(None, fitting)
    are_bytes = not are_pixels and _are_between(tensors, 255, tolerance=0)
    keeps_values = on_floats is not None and _is_identity(on_floats)
    may_be_results = bool(fitting and on_images) or not (are_pixels or are_bytes or keeps_values)
    if keeps_shape and may_be_results:
        raise UsageError(
            "transform: It is unclear whether it has already been applied to the float tensors "
            "that you have passed. Pass the finished tensors without a transform, or the original "
            "images with it."
        )
    return TensorReading(transform, on_floats if are_pixels else on_bytes if are_bytes else None)


def are_normalised(tensors: Sequence[Tensor], normalisation: DataConfig) -> bool:
    """Return whether tensors look like the results of a normalisation, and not like its inputs."""
    if {len(normalisation["mean"]), len(normalisation["std"])} - {1, len(tensors[0])}:
        return False
    pixels = [denormalise(x, normalisation) for x in tensors]
    if not _are_between(pixels, 1, MAX_OVERSHOOT):
        return False
    if _is_identity(normalisation) or not are_unit_pixels(tensors):
        return True
    return all(map(has_whole_levels, pixels))  # Bright images stay between 0 and 1.


def are_unit_pixels(tensors: Sequence[Tensor]) -> bool:
    """Return whether all values lie between about 0 and 1."""
    return _are_between(tensors, 1)


def try_transform(transform: Transform, image: Any) -> Tensor | None:
    """Return the input that a transform makes of an image, or None if it cannot make any."""
    with suppress(UsageError), warnings.catch_warnings(action="ignore"):
        return apply_transform(transform, image)
    return None


def _measure_normalisations(transform: Transform, like_CHW: Tensor) -> list[DataConfig | None]:
    """Return what a transform does to PIL images, to floats up to 1, and to floats up to 255."""
    normalisations = []
    for make_image in (
        lambda level: _make_uniform_image(like_CHW, level),
        lambda level: torch.full_like(like_CHW, level / 255),
        lambda level: torch.full_like(like_CHW, level),
    ):
        try:
            with warnings.catch_warnings(action="ignore"):  # It may not be meant for this form.
                normalisations.append(fit_normalisation(transform, make_image))
        except UsageError:
            normalisations.append(None)
    if normalisations[-1] and min(normalisations[-1]["std"]) < 1 / MAX_NORMALISED_RANGE:
        normalisations[-1] = None
    return normalisations


def _make_uniform_image(like_CHW: Tensor, level: int) -> Image.Image:
    grey = Image.new("L", (like_CHW.shape[-1], like_CHW.shape[-2]), level)
    return grey if len(like_CHW) == 1 else grey.convert("RGB")


def _to_image(pixels_CHW: Tensor) -> Image.Image:
    return to_pil_image((255 * pixels_CHW).round().clamp(0, 255).to(torch.uint8))


def _is_unchanged(transform: Transform, image_CHW: Tensor) -> bool:
    return torch.allclose(apply_transform(transform, image_CHW.clone()), image_CHW, atol=1e-4)


def _is_identity(normalisation: DataConfig) -> bool:
    deviations = [*normalisation["mean"], *(std - 1 for std in normalisation["std"])]
    return max(map(abs, deviations)) < 1e-4


def _are_between(
    tensors: Sequence[Tensor], white: float, tolerance: float = UNIT_RANGE_TOLERANCE
) -> bool:
    return all(x.min() >= -tolerance and x.max() <= white + tolerance for x in tensors)
