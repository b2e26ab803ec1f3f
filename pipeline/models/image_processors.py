"""How an image processor of transformers prepares images, in timm's words.

Processors have settings of their own kinds, so a translation counts only where both make the same
of two pictures.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from pipeline.errors import UsageError
from pipeline.models import PREPROCESSING_KEYS, ImagePreprocessor, build_resize_config
from pipeline.system.error_messages import translate_errors

NEAR = 2 / 255
"""Mean difference of pixels from 0 to 1 by which two ways of resampling and rounding may differ."""
SIZES = ((640, 480), (450, 600))
"""Width and height of the pictures that are tried: what keeps an aspect shows in them."""
SQUARES = ((450, 450), (640, 640))
"""And where an aspect is kept."""
FIX = f"use timm's model of the kind, or give all of model.preprocessing: {', '.join(PREPROCESSING_KEYS)}"


def translate_processor(processor: Any) -> dict[str, Any]:
    """timm's data config that does what `processor` does. Raises UsageError where none can."""
    return _translated(processor, _made(processor, SIZES), SIZES)


def translate_processor_to_fixed_size(processor: Any) -> dict[str, Any]:
    """The same for networks that say where things are. Such images keep their proportions, but
    those of one size share batches: all are resized to what it makes of a square."""
    wanted = _made(processor, SIZES, do_pad=False)
    if len({one.shape for one in wanted}) == 1:
        return _translated(processor, wanted, SIZES)
    return _translated(processor, _made(processor, SQUARES, do_pad=False), SQUARES)


def build_config_from_processor(
    said: Mapping[str, Any], size: Sequence[int], **crop: Any
) -> dict[str, Any]:
    """timm's data config of a processor's settings, for images (C, H, W) resized to just that, or
    cropped so."""
    resample = said.get("resample")
    interpolation = Image.Resampling(2 if resample is None else resample).name.lower()
    return (
        build_resize_config(size, interpolation=interpolation)
        | read_mean_and_std(said, size[0])
        | crop
    )


def _made(processor: Any, sizes: Sequence[tuple[int, int]], **given: Any) -> list[Tensor]:
    """Images of pictures of these sizes."""
    with translate_errors(f"model: its {type(processor).__name__} cannot read a picture", FIX):
        pictures = _pictures(sizes)
        return [processor(one, return_tensors="pt", **given)["pixel_values"][0] for one in pictures]


def _translated(
    processor: Any, wanted: list[Tensor], sizes: Sequence[tuple[int, int]]
) -> dict[str, Any]:
    kind, shapes = type(processor).__name__, {tuple(one.shape) for one in wanted}
    if len(shapes) > 1 or wanted[0].ndim != 3:
        raise UsageError(
            f"model: its {kind} does not make images of one size, but {sorted(shapes)}; {FIX}"
        )
    words = _translations(processor.to_dict(), wanted[0])
    tried = [(_apart(one, wanted, sizes), one) for one in words]
    apart, found = min(tried, key=lambda one: one[0], default=(math.inf, {}))
    if not apart < NEAR:
        raise UsageError(
            f"model: its {kind} takes steps that timm's transforms do not have, such as another "
            f"order of channels; {FIX}"
        )
    return found


def _translations(said: Mapping[str, Any], made_CHW: Tensor) -> Iterator[dict[str, Any]]:
    """What the settings of a processor may mean, by its class."""
    height = made_CHW.shape[1]
    size = {key: value for key, value in dict(said.get("size") or {}).items() if value}
    edge, share = size.get("shortest_edge"), said.get("crop_pct")
    ways = [("squash", size.get("height", height))]
    if edge:
        kept = {edge, int(256 / 224 * edge), *([int(edge / share)] if share else [])}
        ways += [("center", kept_edge) for kept_edge in sorted(kept)]
    for mode, before in ways:
        yield build_config_from_processor(
            said, made_CHW.shape, crop_pct=_share(height, before), crop_mode=mode
        )


def read_mean_and_std(said: Mapping[str, Any], channels: int) -> dict[str, tuple[float, ...]]:
    """Mean and std of pixels from 0 to 1, of which processors speak after they have rescaled."""
    mean, std = (0.0,) * channels, (1.0,) * channels
    if said.get("do_normalize"):
        mean, std = said["image_mean"], said["image_std"]
    if said.get("include_top"):  # EfficientNet's divides by it again
        std = [one * again for one, again in zip(std, said["image_std"], strict=True)]
    white = 255 * said["rescale_factor"] if said.get("do_rescale") else 255.0
    return {"mean": tuple(x / white for x in mean), "std": tuple(x / white for x in std)}


def _share(cropped: int, resized: int) -> float:
    """The crop_pct by which timm resizes to just that."""
    share = cropped / resized
    return share if math.floor(cropped / share) == resized else math.nextafter(share, 0)


def _apart(words: dict[str, Any], wanted: list[Tensor], sizes: Sequence[tuple[int, int]]) -> float:
    """The largest mean difference of a picture's pixels, as shares of black to white."""
    made: Callable[[Image.Image], Tensor] = ImagePreprocessor(words)
    std_C11 = torch.tensor(words["std"])[:, None, None]
    pairs = zip(_pictures(sizes), wanted, strict=True)
    return max(float(((made(one) - to) * std_C11).abs().mean()) for one, to in pairs)


@cache
def _pictures(sizes: Sequence[tuple[int, int]]) -> list[Image.Image]:
    """Clouds of colours: where margins are odd, crops may be a pixel apart."""
    clouds = np.random.default_rng(0).integers(0, 256, (4, 4, 3), np.uint8)
    return [Image.fromarray(clouds).resize(size, Image.Resampling.BICUBIC) for size in sizes]
