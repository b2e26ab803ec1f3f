"""Resize, crop and normalise images for a model.

The preprocessing of every model is described by a timm data config, whichever library the model
comes from. A data config is a dictionary with the keys in `PREPROCESSING_KEYS`.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, cast

import numpy as np
import torch
from PIL import Image
from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD, create_transform
from torch import Tensor
from torchvision.transforms import Compose, Grayscale
from torchvision.transforms.functional import pil_to_tensor, resize

from ..errors import UsageError

PREPROCESSING_KEYS = ("input_size", "interpolation", "mean", "std", "crop_pct", "crop_mode")
CHANNELS_KEY = "rgb_channels"
"""An optional key with the channels of the input that hold red, green and blue."""
RGB, BGR = (0, 1, 2), (2, 1, 0)
NO_ANTIALIAS = "bilinear_no_antialias"
"""The interpolation of TensorFlow and OpenCV, which do not smooth an image that they shrink."""
FLOAT_SUFFIX = "_float"
"""An interpolation such as `bilinear_float` does not round to 8 bits, like `Resize` on a tensor."""
MAX_INPUT_SIDE = 4096
"""An input may have as many pixels as a square of this side, and as many values as three of them.

One such image takes 200 MB, and the activations of a ResNet for it take several gigabytes.
"""
MIN_CROP_PCT = 0.1
"""A smaller crop would resize an image to more than a hundred times the pixels of the input."""


def check_input_size(preprocessing: Mapping[str, Any], setting: str = "") -> None:
    """Refuse a size or a crop that is invalid or would exhaust the memory. Keys may be missing."""
    size, crop_pct = preprocessing.get("input_size"), preprocessing.get("crop_pct")
    if isinstance(crop_pct, int | float) and not crop_pct >= MIN_CROP_PCT:
        raise UsageError(
            f"model.preprocessing.crop_pct={crop_pct}: The value must be at least {MIN_CROP_PCT}."
        )
    if size is None:
        return
    setting = setting or f"model.preprocessing.input_size={size}"
    is_shape = isinstance(size, Sequence) and len(size) == 3
    if not (is_shape and all(isinstance(length, int) and length > 0 for length in size)):
        raise UsageError(f"{setting}: Give the channels, height and width, such as [3,224,224].")
    if max(size[0], 3) * size[1] * size[2] > 3 * MAX_INPUT_SIDE**2:
        raise UsageError(
            f"{setting}: An input may have at most {MAX_INPUT_SIDE:,} x {MAX_INPUT_SIDE:,} pixels "
            "with three channels, or as many values. Use a smaller size."
        )


def round_crop_pct(crop_side: int, resized_side: int) -> float:
    """Return a short `crop_pct` that gives `resized_side`, although timm rounds that side down."""
    return 10**6 * crop_side // resized_side / 10**6


def build_resize_config(
    size: Sequence[int], mean: float = 0.0, std: float = 1.0, interpolation: str = "bicubic"
) -> dict[str, Any]:
    """Build a data config that resizes the whole image, without cropping it.

    `size` is (C, H, W). The mean and the std apply to pixels from 0 to 1.
    """
    n_channels = size[0]
    return {
        "input_size": tuple(size),
        "interpolation": interpolation,
        "mean": (mean,) * n_channels,
        "std": (std,) * n_channels,
        "crop_pct": 1.0,
        "crop_mode": "squash",
    }


class ImagePreprocessor(Compose):
    """Turns an image into a normalised tensor, as timm's evaluation transform does.

    A PIL image is converted to greyscale if the model reads one channel. An array of floats can
    have any number of channels, and is not rounded to 8 bits.

    `geometry` holds the settings on which the result of `resize_and_crop` depends.
    """

    def __init__(self, preprocessing: Mapping[str, Any]):
        self.channels = preprocessing["input_size"][0]
        self.resizes_floats = str(preprocessing.get("interpolation")).endswith(FLOAT_SUFFIX)
        rgb_channels = list(preprocessing.get(CHANNELS_KEY) or RGB)
        self._colour_by_channel = None
        if rgb_channels != list(RGB):
            if self.channels != len(RGB) or sorted(rgb_channels) != list(RGB):
                raise UsageError(
                    f"model.preprocessing.{CHANNELS_KEY}={rgb_channels}: Give the places of red, "
                    "green and blue among three channels, such as [2,1,0] for BGR."
                )
            # The steps run in RGB, so they need the mean and the std in that order.
            self._colour_by_channel = np.argsort(rgb_channels).tolist()
            preprocessing = dict(preprocessing) | {
                key: self._read_channel_values(preprocessing, key, default)
                .flatten()[rgb_channels]
                .tolist()
                for key, default in (("mean", IMAGENET_DEFAULT_MEAN), ("std", IMAGENET_DEFAULT_STD))
            }
        self._mean_C11 = self._read_channel_values(preprocessing, "mean", IMAGENET_DEFAULT_MEAN)
        self._std_C11 = self._read_channel_values(preprocessing, "std", IMAGENET_DEFAULT_STD)
        # Each channel has its own steps, because borders are padded with the channel's mean.
        # The last step, which normalises, is left out.
        self._steps_by_channel = [
            _create_timm_steps({**preprocessing, "mean": (channel_mean,), "std": (1.0,)})[:-1]
            for channel_mean in self._mean_C11.flatten().tolist()
        ]
        pil_steps: list[Callable] = [Grayscale()] if self.channels == 1 else []
        if self.channels in (1, 3):
            pil_steps += _create_timm_steps(preprocessing)
        super().__init__(pil_steps)
        # A border has the mean colour, and nothing else depends on the normalisation.
        ignored = ("std",) if preprocessing.get("crop_mode") == "border" else ("mean", "std")
        settings = {key: value for key, value in preprocessing.items() if key not in ignored}
        self.geometry = json.dumps(settings, sort_keys=True, default=str)

    def resize_and_crop(self, image: Image.Image) -> Image.Image:
        """Apply the steps that precede the conversion of an RGB image to a tensor."""
        return cast(Image.Image, Compose(self.transforms[:-2])(image))

    def normalise(self, image: Image.Image) -> Tensor:
        """Turn a result of `resize_and_crop` into the normalised image (C, H, W)."""
        return self._order_channels(cast(Tensor, Compose(self.transforms[-2:])(image)))

    def __call__(self, img: Image.Image | np.ndarray) -> Tensor:
        """Preprocess one image.

        An array has the shape (H, W, C) and values from 0 to 1. The result is (C, H, W).
        """
        if self.resizes_floats and isinstance(img, Image.Image):
            levels = np.asarray(img.convert("L") if self.channels == 1 else img)
            img = np.atleast_3d(levels) / np.float32(255)
        if isinstance(img, np.ndarray):
            n_channels = img.shape[2]
            if n_channels == self.channels:
                return self._order_channels(self._preprocess_array(img))
        else:
            n_channels = len(img.getbands())
            if self.transforms:
                return self._order_channels(cast(Tensor, super().__call__(img)))
        raise UsageError(
            f"The image has {n_channels} channels, but the model reads {self.channels}. Use images "
            "and a model with the same number of channels."
        )

    def _order_channels(self, image_CHW: Tensor) -> Tensor:
        return image_CHW if self._colour_by_channel is None else image_CHW[self._colour_by_channel]

    def _read_channel_values(
        self, preprocessing: Mapping[str, Any], key: str, default: Sequence[float]
    ) -> Tensor:
        """Return the mean or the std of a data config as a tensor (C, 1, 1).

        A missing key gives `default`, and a single value is used for all channels. Raises
        UsageError if the config has neither one value nor one value per channel.
        """
        if key in preprocessing and len(preprocessing[key]) not in (1, self.channels):
            raise UsageError(
                f"model.preprocessing.{key} has {len(preprocessing[key])} values, but the model "
                f"reads {self.channels} channels. Give one value per channel in "
                "model.preprocessing.mean and model.preprocessing.std."
            )
        return torch.tensor(preprocessing.get(key, default)).expand(self.channels)[:, None, None]

    def _preprocess_array(self, pixels_HWC: np.ndarray) -> Tensor:
        """Resize and crop each channel separately in floating point, then normalise the image."""
        channels_CHW = 255 * np.moveaxis(pixels_HWC.astype(np.float32), 2, 0)
        resized_channels = [
            cast(Tensor, Compose(steps)(Image.fromarray(channel_HW)))
            for steps, channel_HW in zip(self._steps_by_channel, channels_CHW, strict=True)
        ]
        # Resizing can overshoot black and white. It is clamped, as it is in an 8-bit image.
        image_CHW = (torch.cat(resized_channels) / 255).clamp(0, 1)
        return (image_CHW - self._mean_C11) / self._std_C11


def resize_label_map(labels_HW: np.ndarray, preprocessing: Mapping[str, Any]) -> np.ndarray:
    """Resize and crop labels below 2**24 as their image is, without blending. Padding is 0."""
    resize_and_crop = Compose(_create_geometry_steps(preprocessing))
    resized = resize_and_crop(Image.fromarray(labels_HW.astype(np.float32)))
    return np.asarray(resized).astype(np.int64)


def locate_input_pixels(
    image_hw: Sequence[int], preprocessing: Mapping[str, Any]
) -> tuple[tuple[int, int], np.ndarray]:
    """Return the size to which an image is resized, and which of those pixels the input shows.

    The pixels are numbered row by row, and padding is -1.
    """
    _, *crop_steps = _create_geometry_steps(preprocessing)
    height, width = compute_resized_size(image_hw, preprocessing)
    numbers_HW = np.arange(1, height * width + 1, dtype=np.float32).reshape(height, width)
    cropped = Compose(crop_steps)(Image.fromarray(numbers_HW))
    return (height, width), np.asarray(cropped).astype(np.int64) - 1


def compute_resized_size(
    image_hw: Sequence[int], preprocessing: Mapping[str, Any]
) -> tuple[int, int]:
    """Return the height and width of an image after resizing and before cropping."""
    resize_image, *_ = _create_geometry_steps(preprocessing)
    # The pixels are not initialised, because only their number matters.
    width, height = resize_image(Image.new("L", (image_hw[1], image_hw[0]), None)).size
    return height, width


def _create_geometry_steps(preprocessing: Mapping[str, Any]) -> list[Callable]:
    """Return the steps that resize and crop one channel without blending, and pad it with 0."""
    geometry_only = {**preprocessing, "interpolation": "nearest", "mean": (0.0,), "std": (1.0,)}
    return _create_timm_steps(geometry_only)[:-2]


def _create_timm_steps(preprocessing: Mapping[str, Any]) -> list[Callable]:
    """Return the steps of timm's evaluation transform for a data config."""
    preprocessing = {key: value for key, value in preprocessing.items() if key != CHANNELS_KEY}
    interpolation = str(preprocessing.get("interpolation"))
    if interpolation.endswith(FLOAT_SUFFIX):
        preprocessing = {**preprocessing, "interpolation": interpolation.removesuffix(FLOAT_SUFFIX)}
    if interpolation != NO_ANTIALIAS:
        return cast(Compose, create_transform(**preprocessing, is_training=False)).transforms
    first, *others = _create_timm_steps({**preprocessing, "interpolation": "bilinear"})
    return [partial(_resize_without_antialias, timm_resize=first), *others]


def _resize_without_antialias(image: Image.Image, timm_resize: Callable) -> Image.Image:
    """Resize bilinearly to timm's target size, without the antialiasing that Pillow applies."""
    width, height = timm_resize(Image.new("1", image.size)).size
    pixels_CHW = resize(pil_to_tensor(image), [height, width], antialias=False)
    return Image.fromarray(pixels_CHW.permute(1, 2, 0).squeeze(2).numpy())
