"""Apply and inspect the `transform` that converts a caller's image into the model's input."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ..core.system.error_messages import end_sentence, format_one_line
from ..errors import UsageError
from ..models.examination import UnreadableInputError
from .images import USUAL_CHANNEL_COUNTS, InputImage, extract_batch_images

Transform = Callable[[Any], Any]
"""A function from a PIL image to a normalised tensor (C, H, W)."""

N_DETERMINISM_TRIALS = 8
"""How often a transform is run on one image. A random flip changes only every second result."""
MAX_TRIAL_IMAGE_SIZE = (1024, 1024)
"""The size to which a larger image is shrunk for these trials."""


def transform_images(images: Sequence[InputImage], transform: Transform | None) -> list[Tensor]:
    """Convert images into input tensors (C, H, W), leaving existing tensors unchanged."""
    if transform is None and not all(isinstance(image, Tensor) for image in images):
        raise UsageError(
            "model: This module does not specify how its images are preprocessed. Pass "
            "transform=<function from a PIL image to a normalised tensor>, such as torchvision's "
            "ResNet18_Weights.DEFAULT.transforms()."
        )
    return [
        image if isinstance(image, Tensor) else apply_transform(transform, image)
        for image in images
    ]


def convert_transform_output(output: Any) -> Tensor:
    """Convert the result of a transform for one image into a float tensor (C, H, W) on the CPU.

    Args:
        output: A tensor (C, H, W), an array with its channels first or last, or the dictionary that
            an image processor of transformers returns. A batch of one image is also accepted. An
            array counts as channels-last only if it has three axes and its last axis, but not its
            first, has a length in `USUAL_CHANNEL_COUNTS`.

    Returns:
        The tensor, without gradients. It may share its memory with `output`.

    Raises:
        UsageError: If the output has any other type or shape.
    """
    output = getattr(output, "pixel_values", extract_batch_images(output))
    if isinstance(output, Mapping) and len(output) == 1:
        (output,) = output.values()
    if isinstance(output, list | tuple) and len(output) == 1:
        output = output[0]
    if isinstance(output, np.ndarray):
        may_be_channels = [side in USUAL_CHANNEL_COUNTS for side in output.shape]
        if output.ndim == 3 and may_be_channels[2] and not may_be_channels[0]:
            output = np.moveaxis(output, 2, 0)
        output = torch.from_numpy(np.ascontiguousarray(output))
    if isinstance(output, Tensor) and output.ndim == 4 and len(output) == 1:
        output = output[0]
    if not isinstance(output, Tensor) or output.ndim != 3:
        shape = f" with the shape {tuple(output.shape)}" if isinstance(output, Tensor) else ""
        raise UsageError(
            f"transform: It returns an object of type {type(output).__name__}{shape}, but the "
            "model needs a tensor (C, H, W). End the transform with ToTensor() and Normalize()."
        )
    return output.detach().cpu().float()


def check_transform_is_deterministic(transform: Transform, images: Sequence[InputImage]) -> None:
    """Reject a transform with random augmentation, which would show another crop on each call.

    The first PIL image is used. Without a PIL image, nothing is checked.
    """
    trial_image = next((image.copy() for image in images if isinstance(image, Image.Image)), None)
    if trial_image is None:
        return
    trial_image.thumbnail(MAX_TRIAL_IMAGE_SIZE)
    first, *repeats = (apply_transform(transform, trial_image) for _ in range(N_DETERMINISM_TRIALS))
    if any(result.shape != first.shape or not torch.equal(result, first) for result in repeats):
        raise UsageError(
            "transform: It returns a different result each time, like a transform for training. "
            "Pass the deterministic transform that you use for evaluation."
        )


def measure_normalisation(
    transform: Transform | None, images: Sequence[InputImage]
) -> dict[str, Any]:
    """Infer the mean and std of a transform by applying it to a black, a grey and a white image.

    These values are needed to mask with black and to convert tensors back into visible images.

    `mean` and `std` have one value per channel. They are 0 and 1 if there is no transform, or if it
    is not an increasing linear function.
    """
    if transform is None:
        channels = next((len(image) for image in images if isinstance(image, Tensor)), 3)
    else:
        example = next((image for image in images if not isinstance(image, Tensor)), None)
        if fitted := fit_normalisation(transform, lambda x: _make_uniform_image(example, (x,) * 3)):
            return fitted
        channels = len(_transform_centre(transform, _make_uniform_image(example, (0, 0, 0))))
    return {"mean": (0.0,) * channels, "std": (1.0,) * channels}


def fit_normalisation(
    transform: Transform, make_image: Callable[[int], Any]
) -> dict[str, Any] | None:
    """Return a transform's mean and std, or None if it is not an increasing linear function.

    `make_image` returns a uniform image for a grey level from 0 to 255.
    """
    black_C, grey_C, white_C = (
        _transform_centre(transform, make_image(level)) for level in (0, 255 // 5, 255)
    )
    range_C = white_C - black_C
    is_linear = torch.allclose(grey_C, black_C + range_C / 5, atol=1e-2)
    if not (range_C > 0).all() or not is_linear:
        return None
    return {
        "mean": tuple(round(value, 6) for value in (-black_C / range_C).tolist()),
        "std": tuple(round(value, 6) for value in (1 / range_C).tolist()),
    }


def measure_channel_order(
    transform: Transform | None, images: Sequence[InputImage]
) -> dict[str, tuple[int, ...]]:
    """Find out whether a transform reorders the colours, as for networks of Caffe or OpenCV.

    The result lists the channels that hold red, green and blue under `rgb_channels`. It is empty if
    the transform keeps the order or mixes the colours.
    """
    example = next((image for image in images if not isinstance(image, Tensor)), None)
    if transform is None or (isinstance(example, np.ndarray) and example.shape[2] != 3):
        return {}
    black_C, *primaries = (
        _transform_centre(transform, _make_uniform_image(example, colour))
        for colour in ((0, 0, 0), (255, 0, 0), (0, 255, 0), (0, 0, 255))
    )
    rgb_channels = tuple(int((primary_C - black_C).argmax()) for primary_C in primaries)
    is_reordered = sorted(rgb_channels) == [0, 1, 2] and rgb_channels != (0, 1, 2)
    return {"rgb_channels": rgb_channels} if is_reordered else {}


def apply_transform(transform: Any, image: Any) -> Tensor:
    """Run a transform on one image, and return a float tensor (C, H, W) on the CPU.

    A UsageError of the transform is re-raised, and any other exception becomes an
    UnreadableInputError. An output that is not an image raises UsageError.
    """
    try:
        if any(base.__module__.startswith("albumentations.") for base in type(transform).__mro__):
            output = transform(image=np.array(image))
        else:
            output = transform(image)
    except UsageError:
        raise
    except Exception as error:
        if isinstance(image, Image.Image):
            description = f"a PIL image of {image.width} x {image.height} pixels"
        else:
            description = f"an array of shape {tuple(np.shape(image))}"
        raise UnreadableInputError(
            f"transform: It fails on {description}: {end_sentence(format_one_line(error))} Pass a "
            "transform that accepts this input."
        ) from None
    return convert_transform_output(output)


def _make_uniform_image(
    example: Image.Image | np.ndarray | None, colour: tuple[int, ...]
) -> Image.Image | np.ndarray:
    if isinstance(example, np.ndarray):
        return np.full_like(example, np.resize(colour, example.shape[2]) / 255)
    return Image.new("RGB", (256, 256) if example is None else example.size, colour)


def _transform_centre(transform: Transform, image: Any) -> Tensor:
    """Return the centre pixel (C,) of a transformed image."""
    image_CHW = apply_transform(transform, image)
    _, height, width = image_CHW.shape
    return image_CHW[:, height // 2, width // 2].double()
