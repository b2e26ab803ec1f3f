"""Players: how an image is cut into regions.

A players object is called with a `View` of one image and, where it names a `prior`, that method's
heat; it returns `regions_HW`, an int64 tensor that gives each pixel its player, 0 to n - 1, every
player with at least one pixel. n may differ from image to image. `members`, where it has them, are
extensions of members of the tar that `View.sample` is to hold beside the image. `kept`, where it is
true, and a `prior` make rows keep the regions, since cutting again takes a model. `alike`, where it
is true, says that images are cut alike whatever they show, so that orders fit other input sizes.
"""

import io
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Protocol

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d, interpolate

from pipeline.data import Sample


@dataclass(eq=False)
class View:
    """One image as the model sees it: normalised `image_CHW`, and `pixels_HWC`, uint8 RGB.

    `preprocessing`: how it was made; `sample`: of what, None for an image that comes from nowhere.
    `blank`: there is no image, settings are tried.
    """

    image_CHW: Tensor
    preprocessing: Mapping[str, Any]
    sample: Sample | None = None
    blank: bool = False

    def with_image(self, image_CHW: Tensor) -> "View":
        """The same of another image."""
        return replace(self, image_CHW=image_CHW)

    @cached_property
    def pixels_HWC(self) -> np.ndarray:
        """Normalisation undone; of one channel grey, of many the first three."""
        shown = 3 if len(self.image_CHW) > 2 else 1
        mean, std = (np.asarray(self.preprocessing[k][:shown], np.float32) for k in ("mean", "std"))
        pixels_HWC = self.image_CHW[:shown].float().permute(1, 2, 0).numpy() * std + mean
        pixels_HWC = (pixels_HWC * 255).round().clip(0, 255).astype(np.uint8)
        return pixels_HWC if shown == 3 else pixels_HWC.repeat(3, 2)


class Players(Protocol):
    """See the module's docstring."""

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Cut one image."""
        ...


def renumber_regions(labels_HW: Tensor) -> Tensor:
    """Any labels (H, W) as players 0 to n - 1, in the same order, each with a pixel."""
    return labels_HW.unique(return_inverse=True)[1]


def compute_area_fractions(regions_HW: Tensor) -> Tensor:
    """Share of the image's pixels that each player holds, float64 (N,)."""
    return regions_HW.flatten().bincount().double() / regions_HW.numel()


def build_blank_view(preprocessing: Mapping[str, Any]) -> View:
    """A grey image of the model's size, to try settings on."""
    return View(torch.zeros(preprocessing["input_size"]), preprocessing, blank=True)


def build_grid_regions(grid: int, height: int, width: int) -> Tensor:
    """Regions (H, W) of a grid that need not divide the image: some cells have a pixel more."""
    row_H, column_W = torch.arange(height) * grid // height, torch.arange(width) * grid // width
    return renumber_regions(row_H[:, None] * grid + column_W)


def build_placeholder_regions(view: View) -> Tensor:
    """Regions (H, W) of a blank view for players that need a real image: 7 x 7, or a few less."""
    return build_grid_regions(7, *view.image_CHW.shape[-2:])


CELLS = 56
"""Most cells a side of heat that is kept: of 224 pixels, 4 x 4 pixels each."""


def compute_rank_scores(order: Sequence[int], n_players: int) -> np.ndarray:
    """n to 1 along a full order, (N,); 0 for players without a place."""
    ranks_N = np.zeros(n_players)
    ranks_N[list(order)] = n_players - np.arange(len(order))
    return ranks_N


def build_prefix_coalitions(order: Sequence[int], n_players: int) -> Tensor:
    """Sets (len(order), N): the first player, the first two, ..."""
    place_N = np.full(n_players, len(order))
    place_N[list(order)] = np.arange(len(order))
    return torch.from_numpy(place_N[None] <= np.arange(len(order))[:, None])


def compute_assigned_values(
    order: Sequence[int], values_G: Sequence[float] | np.ndarray, n_players: int
) -> np.ndarray:
    """v from 1, the first pick, down to 0, the last, (N,); all 1 where F never changes.

    `values_G`: F of the empty set and after each of the K picks, G = K + 1. Players without a
    place lie below 0 by the mean step, -1 / K.
    """
    steps_K = np.abs(np.diff(np.asarray(values_G, dtype=np.float64)))
    down_K = steps_K.cumsum() - steps_K[:1]
    span = down_K[-1] if len(down_K) else 0.0
    values_N = np.full(n_players, -1 / max(1, len(order)))
    values_N[list(order)] = 1 - down_K / (span or 1.0)
    return values_N


def compute_two_sided_values(shown_G: np.ndarray, left_G: np.ndarray) -> np.ndarray:
    """F of a search that looks both ways, p(S) + 1 - p(V - S), from the probability with the picked
    players visible (the insertion curve), and with all others (the deletion curve)."""
    return np.asarray(shown_G, dtype=np.float64) + 1 - np.asarray(left_G, dtype=np.float64)


def downsample_heatmap(heat_HW: Tensor) -> Tensor:
    """Heat that is kept with a row: means of cells, (h, w), at most CELLS a side, float32 of half
    precision, in units of its largest magnitude. Judges see no other, so that a row is the same
    whether its heat has just been computed or is read."""
    height, width = heat_HW.shape
    size = (min(CELLS, height), min(CELLS, width))
    cells_hw = adaptive_avg_pool2d(heat_HW.double()[None], size)[0]
    return (cells_hw / cells_hw.abs().max().clamp_min(1e-300)).half().float()


def upsample_heatmap(heat_hw: Tensor, size: Sequence[int]) -> Tensor:
    """Kept heat at every pixel, (H, W), bilinear."""
    return interpolate(heat_hw[None, None], list(size), mode="bilinear", align_corners=False)[0, 0]


def encode_heatmap(heat_hw: Tensor) -> bytes:
    """Kept heat as an .npy file, float16 (h, w)."""
    buffer = io.BytesIO()
    np.save(buffer, heat_hw.half().numpy())
    return buffer.getvalue()


def decode_heatmap(content: bytes) -> Tensor:
    """What `packed` has made of it."""
    return torch.from_numpy(np.load(io.BytesIO(content), allow_pickle=False)).float()
