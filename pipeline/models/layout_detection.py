"""How a layer's output lies on the image, measured: cells of an image are changed one at a time.

Where an output is supposed to be a map (h, w), its log |change| at each of its cells, for each of
the planted ones, without the means of rows and columns, has to go with how near the two cells are.
"""

import math
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Any

import torch
from torch import Tensor

from pipeline.models.layers import Axes, MapLayout, make_example_image

COLUMNS = (3, 6, 0, 5, 1, 7, 2, 4)
"""The column of the planted cell in each row of an 8 x 8 board: no line of them, no symmetry."""
SIDE, NEAR = 1 / 6, 0.15
"""Side of a planted cell, and how far it is noticed, as shares of the image's."""
LEAST = 0.25
"""Correlation from which on an output is a map."""
PIXELS = 9 * 256**2
"""In a batch, at the most: less than methods ask for."""


class PerturbedImages:
    """Random images (C, H, W) of one size: the first as it is, the others with a cell changed."""

    def __init__(self, size: Sequence[int], like: Tensor):
        """`like` has the device and the dtype of the network."""
        channels, height, width = size
        self.aspect = height / width
        self.x_BCHW = make_example_image(size).repeat(len(COLUMNS) + 1, 1, 1, 1)
        generator = torch.Generator().manual_seed(1)
        tall, wide = (max(1, round(SIDE * length)) for length in (height, width))
        centres = []
        for row, column in enumerate(COLUMNS):
            top, left = _start(row, height, tall), _start(column, width, wide)
            cell_CHW = 2 * torch.randn(channels, tall, wide, generator=generator)
            cell_CHW += torch.randn(channels, 1, 1, generator=generator)
            self.x_BCHW[row + 1, :, top : top + tall, left : left + wide] = cell_CHW
            centres.append([(top + tall / 2) / height, (left + wide / 2) / width])
        self.centres_K2 = torch.tensor(centres, dtype=torch.double)
        self.x_BCHW = self.x_BCHW.to(like)
        self.near = cache(self._near)

    def batches(self) -> Iterator[Tensor]:
        """Images (B, C, H, W), the unchanged one first in each."""
        step = max(1, PIXELS // self.x_BCHW[0, 0].numel() - 1)
        for changed_BCHW in self.x_BCHW[1:].split(step):
            yield torch.cat([self.x_BCHW[:1], changed_BCHW])

    def _near(self, grid_hw: tuple[int, int]) -> Tensor:
        """How near each cell of a grid is to the planted ones (K, h, w), centred."""
        places = [(torch.arange(length) + 0.5) / length for length in grid_hw]
        cells_P2 = torch.cartesian_prod(*places).double()
        near_KP = (-((torch.cdist(self.centres_K2, cells_P2) / NEAR) ** 2) / 2).exp()
        return _centred(near_KP).unflatten(1, grid_hw)


class OutputChanges:
    """What planted cells change in the outputs of one layer."""

    def __init__(self) -> None:
        self.gave = "nothing"
        self.shape: tuple[int, ...] = ()
        self._held: dict[int, dict[Axes, Tensor]] = {}

    def add(self, batch: int, output: Any) -> None:
        """Of one batch; of a layer that is called several times, the last call counts."""
        if not isinstance(output, Tensor):
            self.gave, self._held = f"a {type(output).__name__}", {}
            return
        self.shape = tuple(output.shape)
        self.gave = f"a tensor {self.shape} for {len(COLUMNS) + 1} images"
        moved: dict[Axes, Tensor] = {}
        if output.ndim in (3, 4):
            first, last = ("BDhw", "BhwD") if output.ndim == 4 else ("BDL", "BLD")
            moved = {first: _moved(output.movedim(1, -1)), last: _moved(output)}
        if output.ndim == 3:
            moved["LBD"] = _moved(output.transpose(0, 1))
        self._held[batch] = moved

    def layout(self, planted: PerturbedImages) -> MapLayout | None:
        """The one that they speak for, if any."""
        best, layout = LEAST, None
        for axes in self._held.get(0, ()):
            held = [moved[axes] for moved in self._held.values() if axes in moved]
            if sum(map(len, held)) != len(COLUMNS):
                continue  # images lie on another axis
            ways = torch.cat(held).double().cpu().unbind(-1)
            for supposed in _supposed(axes, ways[0].shape[1:], planted.aspect):
                found = max(_likeness(changes, supposed, planted) for changes in ways)
                if found > best:
                    best, layout = found, supposed
        return layout


def _supposed(axes: Axes, shape: Sequence[int], aspect: float) -> Iterator[MapLayout]:
    """Layouts of positions: of tokens on a grid of about the image's aspect, before or after at
    most half as many others; behind one, where YOLOS has tokens of boxes at the end."""
    if len(shape) == 2:
        yield MapLayout(axes, (shape[0], shape[1]))
        return
    tokens = shape[0]
    for height in range(1, tokens + 1):
        for width in {math.floor(height / aspect), math.ceil(height / aspect)}:
            if 1 < height * width <= tokens <= 1.5 * height * width:
                for prefix in {0, min(1, tokens - height * width), tokens - height * width}:
                    yield MapLayout(axes, (height, width), prefix)


def _likeness(changes: Tensor, layout: MapLayout, planted: PerturbedImages) -> float:
    """The least correlation of three: cell by cell, and of the means of rows and of columns, where
    there are several: tokens that lie in any other order share a part of them."""
    near_Khw = planted.near(layout.grid_hw)
    cells = math.prod(layout.grid_hw)
    changes_KP = changes.flatten(1)[:, layout.prefix : layout.prefix + cells]
    most = changes_KP.max()
    if not (most > 0 and most.isfinite()):
        return 0.0
    logs_KP = (changes_KP / most).clamp_min(1e-6).log()  # nothing at all is a millionth
    logs_Khw = _centred(logs_KP).unflatten(1, layout.grid_hw)
    found = [_correlation(logs_Khw, near_Khw)]
    for axis, length in enumerate(layout.grid_hw):
        if length > 1:
            found.append(_correlation(logs_Khw.mean(2 - axis), near_Khw.mean(2 - axis)))
    return min(found)


def _moved(output: Tensor) -> Tensor:
    """How far each position of (B, ..., D) is from where it is in the first image, (B - 1, ..., 2):
    as it is, and without what all images and all positions have in common."""
    output = output.float()
    own = output - output.mean(0)
    own = own - own.mean(tuple(range(1, own.ndim - 1)), keepdim=True)
    return torch.stack([(output[1:] - output[:1]).norm(dim=-1), own[1:].norm(dim=-1)], -1)


def _start(place: int, length: int, cell: int) -> int:
    middle = (place + 0.5) / len(COLUMNS) * length
    return min(max(round(middle - cell / 2), 0), length - cell)


def _centred(x_KP: Tensor) -> Tensor:
    return x_KP - x_KP.mean(0) - x_KP.mean(1, keepdim=True) + x_KP.mean()


def _correlation(a: Tensor, b: Tensor) -> float:
    """Of centred numbers."""
    return float((a * b).sum() / (a.norm() * b.norm()).clamp_min(1e-9))
