"""Read images given as files, arrays, tensors, or lists of any of them."""

import os
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain
from pathlib import Path
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from pipeline.data.images import (
    check_image_file,
    decode_opened_image,
    read_image,
    read_opened_image,
)
from pipeline.data.packers.image_files import ImageFiles
from pipeline.data.shard_listing import is_glob_pattern
from pipeline.errors import UsageError
from pipeline.system.error_messages import translate_errors

InputImage = Image.Image | np.ndarray | Tensor
"""An RGB image; shares of white (H, W, C) of other channels than grey or colours; or a tensor
(C, H, W) that is normalised already."""
IMAGES = ("pixel_values", "image", "images")
"""What batches call them."""
CHANNELS = (1, 3, 4)
"""Grey, RGB, RGB and alpha."""
NEARLY = 0.1
"""How far resizing may have carried values beyond 0 and 1."""
BRIGHT = 16
"""From this maximum on, floats are levels from 0 to 255."""
NORMALISED = "normalised images go as a float tensor (C, H, W)"


def collect_images(images: Any) -> tuple[Any, int | None]:
    """What is handed over, and how many images it holds, None where a generator has yet to tell.

    Of files it reads the headers; of a folder or a pattern it takes all images, by name. Raises
    UsageError for what is no image, and for none at all.
    """
    images = _files(images)
    count = _count(images, "images")
    if count is None:
        source = iter(images)
        first = next(source, None)
        images, count = chain([first], source), 0 if first is None else None
    if count == 0:
        raise UsageError("images: there are none; did a pattern match no file?")
    return images, count


def _files(given: Any) -> Any:
    """Those of a folder or a pattern; anything else as it is."""
    if not isinstance(given, str | Path):
        return given
    path = os.path.expanduser(given)
    if not os.path.isdir(path) and not is_glob_pattern(path):
        return given
    try:
        return [str(one.image) for one in ImageFiles(patterns=[path]).entries()]
    except UsageError as error:
        raise UsageError(str(error).replace("dataset.path", "images", 1)) from None


def iterate_images(images: Any, channels: int = 3) -> Iterator[InputImage]:
    """Every image that is handed over, read when its turn comes, for a model of so many channels.
    Raises UsageError for what is none."""
    return _each(images, "images", channels)


def _count(given: Any, name: str) -> int | None:
    given = _of_batch(given)
    if isinstance(given, str | Path):
        with translate_errors(f"{name}={str(given)!r}"):
            check_image_file(Path(os.path.expanduser(given)))
        return 1
    if isinstance(given, Image.Image | bytes) or hasattr(given, "read"):
        return 1
    if isinstance(given, Tensor) or _of_numbers(given):
        return len(given) if given.ndim == 4 else 1
    if isinstance(given, list | tuple | np.ndarray):
        counts = [_count(one, f"{name}[{i}]") for i, one in enumerate(given)]
        return None if None in counts else sum(filter(None, counts))
    if isinstance(given, Iterable) and not isinstance(given, Mapping):
        return None
    raise UsageError(
        f"{name}: {type(given).__name__} is no image; give files, PIL images, arrays (H, W, 3) or "
        "normalised tensors (C, H, W)"
    )


def _each(given: Any, name: str, channels: int) -> Iterator[InputImage]:
    given = _of_batch(given)
    if isinstance(given, Image.Image):
        yield read_opened_image(given, channels)
    elif isinstance(given, str | Path):
        with translate_errors(f"{name}={str(given)!r}"):
            raw = Path(os.path.expanduser(given)).read_bytes()
            picture = read_image(raw, channels=channels, exif=None)
        yield picture
    elif isinstance(given, bytes) or hasattr(given, "read"):
        encoded = given if isinstance(given, bytes) else given.read()
        yield read_image(encoded, channels=channels, exif=None)
    elif isinstance(given, Tensor):
        yield from _of_tensor(given, name, channels)
    elif _of_numbers(given):
        yield from _of_array(given, name, channels, first=False)
    else:
        _count(given, name)
        for i, item in enumerate(given):
            yield from _each(item, f"{name}[{i}]", channels)


def _of_batch(given: Any) -> Any:
    """The images of a batch as a DataLoader or an image processor gives it, whose labels are not
    asked for here; anything else as it is."""
    if isinstance(given, Mapping):
        return next((given[name] for name in IMAGES if name in given), given)
    if not isinstance(given, list | tuple) or len(given) < 2:
        return given
    images, *labels = given
    if not isinstance(images, Tensor) or images.ndim != 4:
        return given
    batch = all(isinstance(y, Tensor) and y.shape == (len(images),) for y in labels)
    return images if batch else given


def _of_numbers(given: Any) -> bool:
    return isinstance(given, np.ndarray) and given.dtype.kind not in "OUS"


def _of_tensor(given: Tensor, name: str, channels: int) -> Iterator[InputImage]:
    """Floats are normalised; integers, as torchvision reads files, are pixels."""
    if not given.is_floating_point():
        if given.is_complex():
            raise UsageError(f"{name}: a complex tensor is no image")
        yield from _of_array(given.detach().cpu().numpy(), name, channels, first=True)
        return
    if given.ndim not in (2, 3, 4):
        raise UsageError(f"{name}: a tensor of shape {tuple(given.shape)} is no image (C, H, W)")
    for one in given.detach() if given.ndim == 4 else [given.detach()]:
        found = one.cpu().float().clone()  # of inference mode, it could not be differentiated by
        if not found.isfinite().all():
            raise UsageError(f"{name}: the tensor holds NaN or infinite values")
        yield found if found.ndim == 3 else found[None]


def _of_array(given: np.ndarray, name: str, channels: int, *, first: bool) -> Iterator[InputImage]:
    """Pixels (H, W), (H, W, C), (C, H, W), or several of the last two; `first`: whether channels
    come first where both could be meant."""
    shape = given.shape
    places = [p for p in ((-3, -1) if first else (-1, -3)) if given.ndim in (3, 4)]
    fitting = [p for p in places if shape[p] == channels]
    fitting += [p for p in places if shape[p] in CHANNELS]
    if given.ndim != 2 and not fitting:
        raise UsageError(
            f"{name}: an array of shape {shape} is no image (H, W), (H, W, {channels}) or "
            f"({channels}, H, W); give several as a list"
        )
    white = _white(given, name)
    for one in given if given.ndim == 4 else [given]:
        levels = np.moveaxis(one, 0, 2) if fitting and fitting[0] == -3 else one
        if levels.ndim == 3 and levels.shape[2] == channels and channels not in (1, 3):
            yield (levels.astype(np.float32) / white).clip(0, 1)
        else:
            yield _image(levels, white)


def _image(levels: np.ndarray, white: int) -> Image.Image:
    """Of levels (H, W) or (H, W, C)."""
    if levels.dtype != np.uint8:
        levels = levels.astype(np.float64).clip(0, 1) * 255 if white == 1 else levels
        levels = levels.round().astype(np.uint8)
    grey = levels.ndim == 3 and levels.shape[2] == 1
    return decode_opened_image(
        Image.fromarray(np.ascontiguousarray(levels[..., 0] if grey else levels))
    )


def _white(pixels: np.ndarray, name: str) -> int:
    """1 for floats from 0 to 1, 255 for any numbers up to there."""
    if pixels.dtype in (np.uint8, bool):
        return 1 if pixels.dtype == bool else 255
    if not pixels.size or not np.isfinite(pixels).all():
        raise UsageError(f"{name}: the array is empty or holds NaN or infinite values")
    low, high = float(pixels.min()), float(pixels.max())
    whole = pixels.dtype.kind in "iu"
    if not whole and low >= -NEARLY and high <= 1 + NEARLY:
        return 1
    if low >= 0 and high <= 255 and (whole or high >= BRIGHT):
        return 255
    raise UsageError(
        f"{name}: {pixels.dtype} values from {low:g} to {high:g}; pixels go from 0 to 1 or from 0 "
        f"to 255, so divide by the largest possible value; {NORMALISED}"
    )


def convert_transform_output(made: Any) -> Tensor:
    """What a transform has made of one image, (C, H, W): a tensor, an array, or what image
    processors of transformers give. Raises UsageError for anything else."""
    made = getattr(made, "pixel_values", _of_batch(made))
    if isinstance(made, Mapping) and len(made) == 1:
        (made,) = made.values()
    if isinstance(made, list | tuple) and len(made) == 1:
        made = made[0]
    if isinstance(made, np.ndarray):
        if made.ndim == 3 and made.shape[0] not in CHANNELS and made.shape[2] in CHANNELS:
            made = np.moveaxis(made, 2, 0)
        made = torch.from_numpy(np.ascontiguousarray(made))
    if isinstance(made, Tensor) and made.ndim == 4 and len(made) == 1:
        made = made[0]
    if not isinstance(made, Tensor) or made.ndim != 3:
        shape = f" of shape {tuple(made.shape)}" if isinstance(made, Tensor) else ""
        raise UsageError(
            f"transform: it gives {type(made).__name__}{shape}, not a tensor (C, H, W); end it "
            "with ToTensor() and Normalize()"
        )
    return made.detach().cpu().float()
