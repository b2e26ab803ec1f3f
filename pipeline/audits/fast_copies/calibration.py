"""Generate the images on which int8 activations are calibrated and fast copies are checked.

The images are synthetic and seeded, so neither a converted model nor the choice of a copy depends
on a data set. They follow the dead leaves model (Lee, Mumford and Huang, IJCV 2001): overlapping
discs whose sizes have a power law, which gives edges and contrasts like those of natural images.
"""

from collections.abc import Iterator

import numpy as np
import torch
from PIL import Image, ImageDraw
from torch import Tensor

from ...models import Model

VISIBLE_FRACTIONS = (0.03, 0.1, 0.3, 0.6, 0.9, 1.0, 0.05, 1.0) * 2
"""The fraction of the patches that is visible in each image."""
GRID = 7
N_DISCS = 1500
MIN_RADIUS, MAX_RADIUS = 0.013, 0.45
"""The radii of the discs, as fractions of the image's longer side."""
COLOUR_STD = 0.15
"""The deviation of each channel from the grey level of its disc, on a scale from 0 to 1."""


def generate_calibration_images(model: Model) -> Iterator[Tensor]:
    """Generate masked images in a model's input size and normalisation.

    The images (1, C, H, W) are on the CPU, and the same on every call. The hidden patches are zero,
    or black in every third image.
    """
    rng = np.random.default_rng(0)
    height, width = model.input_hw
    row_H = torch.arange(height) * GRID // height
    column_W = torch.arange(width) * GRID // width
    for index, fraction in enumerate(VISIBLE_FRACTIONS):
        image_CHW = draw_synthetic_image(model, rng)
        visible_HW = torch.from_numpy(rng.random((GRID, GRID)) < fraction)[row_H][:, column_W]
        fill = model.colours.limits[0] if index % 3 == 2 else 0.0
        yield torch.where(visible_HW, image_CHW, fill)[None].float().contiguous()


def draw_synthetic_image(model: Model, rng: np.random.Generator) -> Tensor:
    """Draw a random image (C, H, W) on the CPU, in a model's input size and normalisation."""
    black_C11, white_C11 = model.colours.limits
    pixels_CHW = _draw_dead_leaves(rng, *model.preprocessing["input_size"])
    return (black_C11 + pixels_CHW * (white_C11 - black_C11)).float()


def _draw_dead_leaves(rng: np.random.Generator, n_channels: int, height: int, width: int) -> Tensor:
    """Return an image (C, H, W) of random discs, with values from 0 to 1 and small discs on top."""
    inverse_areas = np.sort(rng.uniform(MAX_RADIUS**-2, MIN_RADIUS**-2, N_DISCS))
    disc_image = Image.new("I", (width, height))
    drawing = ImageDraw.Draw(disc_image)
    for disc, radius in enumerate(max(height, width) / np.sqrt(inverse_areas), 1):
        x, y = rng.uniform(0, width), rng.uniform(0, height)
        drawing.ellipse((x - radius, y - radius, x + radius, y + radius), fill=disc)
    colours = rng.random(N_DISCS + 1) + rng.normal(0, COLOUR_STD, (n_channels, N_DISCS + 1))
    return torch.from_numpy(colours.clip(0, 1)[:, np.asarray(disc_image)]).float()
