"""Find out which values a caller's inputs have for black and for the primary colours."""

import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ..errors import UsageError
from ..models.colours import Palette
from .data_configs import DataConfig, has_whole_levels
from .tensor_transforms import MAX_OVERSHOOT, are_unit_pixels
from .transforms import Transform, apply_transform

COLOURS = (
    *((0, 0, 0), (255, 0, 0), (0, 255, 0), (0, 0, 255), (255, 255, 255)),
    *((255, 255, 0), (255, 0, 255), (0, 255, 255), (51, 51, 51), (204, 102, 153)),
)
"""Black, the primaries and white come first. The others show whether colours add up."""
WHITE = 4
MAX_COLOUR_ERROR = 1.5 / 255
"""Rounding to 8 bits may move a colour by this share of the range of all colours."""
MIN_CONTRAST = 0.1
"""Inputs that span less of that range have been scaled by another step than the transform."""
ImageForm = Callable[[np.ndarray], Any]
"""A function from 8-bit RGB pixels (H, W, 3) to an image of the type that a transform takes."""


class Scene(NamedTuple):
    """The surroundings of a colour, and the place at which it is read, as shares of the sides."""

    stripe_level: int
    stripe_width: float
    position: float


SCENES = (Scene(64, 1 / 8, 1 / 2), Scene(192, 1 / 4, 5 / 8))
"""They differ in all that a transform may respond to, such as the image's mean or deviation."""


def measure_palette(transform: Transform, example: Any, inputs: Sequence[Tensor]) -> Palette | None:
    """Pass colours through a transform, each beside a dark and beside a bright stripe.

    Args:
        transform: A function that may have made the inputs.
        example: One of the caller's images, whose size and type are tried first.
        inputs: Some inputs (C, H, W) of the model.

    Returns:
        The palette, which is empty if even black depends on the rest of the image. None means that
        the transform reads none of our images, or that the inputs are not its results.
    """
    for size_hw, form in _list_trial_forms(example):
        # A transform may also warn about a form of image that it was not written for.
        with suppress(UsageError), warnings.catch_warnings(action="ignore"):
            dark_NC, bright_NC = (
                torch.stack(
                    [_transform_colour(transform, form, size_hw, x, scene) for x in COLOURS]
                )
                for scene in SCENES
            )
            if dark_NC.shape[1] != len(inputs[0]):
                continue
            tolerance = MAX_COLOUR_ERROR * (dark_NC.amax(0) - dark_NC.amin(0)).max()
            is_fixed_N = (dark_NC - bright_NC).abs().amax(1) < tolerance  # NaN is not fixed.
            if not is_fixed_N[0]:
                return []
            if _covers_inputs(torch.cat([dark_NC, bright_NC]), inputs):
                palette_NC = _fit_primaries(dark_NC, tolerance) if is_fixed_N.all() else dark_NC[:1]
                return palette_NC.round(decimals=6).tolist()
    return None


def recognise_palette(inputs: Sequence[Tensor]) -> Palette:
    """Return the palette of tensors that hold plain pixels, and an empty palette for any others."""
    n_channels = len(inputs[0])
    if n_channels == 6 and all(torch.allclose(x[3:], 1 - x[:3], atol=1e-3) for x in inputs):
        # B-cos networks read each colour beside its complement.
        pixels_N3 = torch.tensor(COLOURS[:WHITE]) / 255
        return torch.cat([pixels_N3, 1 - pixels_N3], 1).tolist() if are_unit_pixels(inputs) else []
    pixels = [x / 255 for x in inputs]
    is_bright = max(x.max() for x in pixels) > 0.5  # Small whole numbers may have any meaning.
    if is_bright and are_unit_pixels(pixels) and all(map(has_whole_levels, pixels)):
        return convert_to_palette({"mean": [0.0], "std": [1 / 255]}, n_channels)
    return []


def convert_to_palette(normalisation: DataConfig, n_channels: int) -> Palette:
    """Return the palette that a mean and a std give."""
    mean_C, std_C = (torch.tensor(normalisation[key]).double() for key in ("mean", "std"))
    primaries_PC = torch.eye(3) if n_channels == 3 else torch.ones(1, n_channels)
    pixels_NC = torch.cat([torch.zeros(1, n_channels), primaries_PC])
    return ((pixels_NC - mean_C) / std_C).round(decimals=6).tolist()


def _list_trial_forms(example: Any) -> Iterator[tuple[Sequence[int], ImageForm]]:
    """Yield the sizes and types of images that a transform may take, the likeliest first."""

    def convert_to_floats(pixels_HWC: np.ndarray) -> Tensor:
        return torch.from_numpy(pixels_HWC).permute(2, 0, 1) / 255

    if isinstance(example, Image.Image):
        mode = "L" if example.mode == "L" else "RGB"
        yield example.size[::-1], lambda pixels_HWC: Image.fromarray(pixels_HWC).convert(mode)
    elif isinstance(example, np.ndarray) and example.ndim == 3 and example.shape[2] == 3:
        yield example.shape[:2], np.asarray if example.dtype == np.uint8 else _scale_to_unit
    for form in (
        Image.fromarray,
        lambda pixels_HWC: Image.fromarray(pixels_HWC).convert("L"),
        convert_to_floats,
        np.asarray,
        lambda pixels_HWC: torch.from_numpy(pixels_HWC).permute(2, 0, 1),
    ):
        yield (256, 256), form


def _scale_to_unit(pixels_HWC: np.ndarray) -> np.ndarray:
    return pixels_HWC / np.float32(255)


def _transform_colour(
    transform: Transform,
    form: ImageForm,
    size_hw: Sequence[int],
    colour: Sequence[int],
    scene: Scene,
) -> Tensor:
    """Return a transformed pixel (C,) of an image that has one colour beside grey stripes."""
    pixels_HWC = np.full((*size_hw, 3), colour, np.uint8)
    n_rows, n_columns = (int(side * scene.stripe_width) for side in size_hw)
    pixels_HWC[:n_rows] = pixels_HWC[:, :n_columns] = scene.stripe_level
    image_CHW = apply_transform(transform, form(pixels_HWC))
    row, column = (int(side * scene.position) for side in image_CHW.shape[1:])
    return image_CHW[:, row, column].double()


def _covers_inputs(colours_NC: Tensor, inputs: Sequence[Tensor]) -> bool:
    """Check that the inputs have the scale of the colours, as no further step has changed it."""
    low, high = colours_NC.nan_to_num().aminmax()
    darkest, brightest = min(x.min() for x in inputs), max(x.max() for x in inputs)
    margin = MAX_OVERSHOOT * (high - low)
    is_inside = low - margin <= darkest and brightest <= high + margin
    return bool(is_inside and brightest - darkest > MIN_CONTRAST * (high - low))


def _fit_primaries(colours_NC: Tensor, tolerance: Tensor) -> Tensor:
    """Return black with the primaries if these add up to all `COLOURS`, and else only black."""
    black_1C, pixels_N3 = colours_NC[:1], torch.tensor(COLOURS).double() / 255
    expected_NC = black_1C + pixels_N3 @ (colours_NC[1:WHITE] - black_1C)
    if (expected_NC - colours_NC).abs().max() > 2 * tolerance:  # Each primary has been rounded.
        return black_1C
    rank = torch.linalg.matrix_rank(colours_NC[1:WHITE] - black_1C, atol=float(tolerance))
    return colours_NC[[0, WHITE]] if rank == 1 else colours_NC[:WHITE]
