"""Translate an image processor of transformers into a timm data config.

Each processor class interprets its settings differently. A translation is therefore accepted only
if it gives the same pixels as the processor on two test images.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ..core.system.error_messages import translate_errors
from ..errors import UsageError
from .preprocessing import (
    BGR,
    CHANNELS_KEY,
    PREPROCESSING_KEYS,
    ImagePreprocessor,
    build_resize_config,
)

ImageSizes = Sequence[tuple[int, int]]
"""The width and height of each test image."""

MAX_MEAN_PIXEL_ERROR = 2 / 255
"""The difference that resampling and rounding may cause, for pixel values from 0 to 1."""
RECTANGULAR_TEST_SIZES = ((640, 480), (450, 600))
"""A landscape and a portrait size, which reveal whether a processor keeps the aspect ratio."""
SQUARE_TEST_SIZES = ((450, 450), (640, 640))
"""The sizes for testing a processor that keeps the aspect ratio."""
PREPROCESSING_ADVICE = (
    "Use timm's version of this model, or set all keys of model.preprocessing: "
    f"{', '.join(PREPROCESSING_KEYS)}."
)


def translate_processor(processor: Any) -> dict[str, Any]:
    """Find the timm data config that does the same as an image processor."""
    expected_images = _process_test_images(processor, RECTANGULAR_TEST_SIZES)
    return _find_matching_config(processor, expected_images, RECTANGULAR_TEST_SIZES)


def translate_processor_to_fixed_size(processor: Any) -> dict[str, Any]:
    """Find a data config with a fixed size for the processor of a detector or segmenter.

    Such processors often keep the aspect ratio, but only images of the same size can share a batch.
    In that case, every image is resized to the size that the processor gives a square image.
    """
    sizes = RECTANGULAR_TEST_SIZES
    expected_images = _process_test_images(processor, sizes, do_pad=False)
    if len({image.shape for image in expected_images}) > 1:
        sizes = SQUARE_TEST_SIZES
        expected_images = _process_test_images(processor, sizes, do_pad=False)
    return _find_matching_config(processor, expected_images, sizes)


def build_config_from_processor(
    processor_config: Mapping[str, Any], size: Sequence[int], **crop: Any
) -> dict[str, Any]:
    """Build a data config with a processor's interpolation and normalisation, without testing it.

    Unless `crop` gives `crop_pct` and `crop_mode`, the whole image is resized to `size`.
    """
    resample = processor_config.get("resample")
    resampling = Image.Resampling.BILINEAR if resample is None else Image.Resampling(resample)
    config = build_resize_config(size, interpolation=resampling.name.lower())
    return config | read_mean_and_std(processor_config, size[0]) | crop


def read_mean_and_std(
    processor_config: Mapping[str, Any], channels: int
) -> dict[str, tuple[float, ...]]:
    """Read a processor's normalisation, and convert it to pixel values from 0 to 1.

    A processor's own mean and std apply after its rescaling step, whose factor can be anything.

    It returns a dictionary with the keys `mean` and `std`, each with one value per channel.
    """
    mean = (0.0,) * channels
    std = (1.0,) * channels
    if processor_config.get("do_normalize"):
        mean = processor_config["image_mean"]
        std = processor_config["image_std"]
    if processor_config.get("include_top"):  # EfficientNet's processor divides by the std again.
        std = [a * b for a, b in zip(std, processor_config["image_std"], strict=True)]
    white = 255.0
    if processor_config.get("do_rescale"):
        white *= processor_config["rescale_factor"]
    return {
        "mean": tuple(value / white for value in mean),
        "std": tuple(value / white for value in std),
    }


def read_channel_order(processor: Any) -> dict[str, tuple[int, ...]]:
    """Return the entry of a data config for a processor that gives BGR, or else no entry."""
    try:
        black_CHW, red_CHW = (
            processor(Image.new("RGB", SQUARE_TEST_SIZES[0], colour), return_tensors="pt")[
                "pixel_values"
            ][0]
            for colour in ("black", "red")
        )
        change_C = (red_CHW - black_CHW).flatten(1).mean(1)
    except Exception:  # Processors raise errors of every type, and their other uses report them.
        return {}
    return {CHANNELS_KEY: BGR} if len(change_C) == len(BGR) and change_C.argmax() == BGR[0] else {}


def _process_test_images(processor: Any, sizes: ImageSizes, **options: Any) -> list[Tensor]:
    """Return the processor's output (C, H, W) for a test image of each size."""
    context = f"model: Its {type(processor).__name__} cannot read an image"
    with translate_errors(context, PREPROCESSING_ADVICE):
        return [
            processor(image, return_tensors="pt", **options)["pixel_values"][0]
            for image in _make_test_images(sizes)
        ]


def _find_matching_config(
    processor: Any, expected_images: list[Tensor], sizes: ImageSizes
) -> dict[str, Any]:
    """Return the candidate config that best reproduces the processor, or raise UsageError."""
    class_name = type(processor).__name__
    shapes = {tuple(image.shape) for image in expected_images}
    if len(shapes) > 1 or expected_images[0].ndim != 3:
        raise UsageError(
            f"model: Its {class_name} does not produce (C, H, W) images of one size, but of the "
            f"shapes {sorted(shapes)}. {PREPROCESSING_ADVICE}"
        )
    candidates = list(_list_candidate_configs(processor.to_dict(), expected_images[0].shape))
    if order := read_channel_order(processor):
        # A processor may normalise before or after it reverses the channels.
        candidates += [x | {key: x[key][::-1] for key in ("mean", "std")} for x in candidates]
        candidates = [config | order for config in candidates]
    scored = [
        (_measure_pixel_error(config, expected_images, sizes), config) for config in candidates
    ]
    pixel_error, best_config = min(scored, key=lambda pair: pair[0])
    if not pixel_error < MAX_MEAN_PIXEL_ERROR:
        raise UsageError(
            f"model: Its {class_name} has steps that timm's transforms do not have. "
            f"{PREPROCESSING_ADVICE}"
        )
    return best_config


def _list_candidate_configs(
    processor_config: Mapping[str, Any], output_shape: Sequence[int]
) -> Iterator[dict[str, Any]]:
    """Yield a data config for each way in which processor classes interpret these settings."""
    crop_side = output_shape[1]
    size = {key: value for key, value in dict(processor_config.get("size") or {}).items() if value}
    modes_and_sides = [("squash", size.get("height", crop_side))]
    if shortest_edge := size.get("shortest_edge"):
        resize_sides = {shortest_edge, int(256 / 224 * shortest_edge)}
        if crop_pct := processor_config.get("crop_pct"):
            resize_sides.add(int(shortest_edge / crop_pct))
        modes_and_sides += [("center", side) for side in sorted(resize_sides)]
    for crop_mode, resize_side in modes_and_sides:
        yield build_config_from_processor(
            processor_config,
            output_shape,
            crop_pct=compute_crop_pct(crop_side, resize_side),
            crop_mode=crop_mode,
        )


def compute_crop_pct(crop_side: int, resize_side: int) -> float:
    """Return the `crop_pct` with which timm, which rounds down, resizes to `resize_side`."""
    crop_pct = crop_side / resize_side
    if math.floor(crop_side / crop_pct) == resize_side:
        return crop_pct
    return math.nextafter(crop_pct, 0)


def _measure_pixel_error(
    config: dict[str, Any], expected_images: list[Tensor], sizes: ImageSizes
) -> float:
    """Return the largest mean pixel difference among the test images, on a scale from 0 to 1."""
    preprocess = ImagePreprocessor(config)
    std_C11 = torch.tensor(config["std"])[:, None, None]
    return max(
        float(((preprocess(image) - expected_CHW) * std_C11).abs().mean())
        for image, expected_CHW in zip(_make_test_images(sizes), expected_images, strict=True)
    )


@cache
def _make_test_images(sizes: ImageSizes) -> list[Image.Image]:
    """Return a smooth colourful image of each size. The images are cached, so do not change them.

    Smoothness hides crops that are rounded one pixel apart.
    """
    colours = np.random.default_rng(0).integers(0, 256, (4, 4, 3), np.uint8)
    return [Image.fromarray(colours).resize(size, Image.Resampling.BICUBIC) for size in sizes]
