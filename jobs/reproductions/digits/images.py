"""Generate images with two or three handwritten digits, each in a separate cell of a grid.

The digits are scikit-learn's, enlarged. No image shows the same digit twice, so a digit's name
identifies its cell. The background is dark and textured, so it differs from hidden pixels, which
are black.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import torch
from torch.nn.functional import interpolate

from pixel_quorum.data.encoding import encode_png
from pixel_quorum.data.packers import Entry

from ..setsum.digits import Digits, format_sample_key

CELL_PIXELS = 24
CELLS_PER_SIDE = 4
N_CELLS = CELLS_PER_SIDE**2
IMAGE_PIXELS = CELLS_PER_SIDE * CELL_PIXELS
DIGIT_PIXELS = 20
"""The side of an enlarged digit."""
MAX_DIGITS = 3
BACKGROUND_KNOTS_PER_SIDE = 7
"""The background is interpolated from a grid of random colours with this many points per side."""
MIN_INK = 0.4
"""A pixel belongs to a digit if its ink, on a scale of 0 to 1, is at least this."""
DIGIT_NAMES = ("zero", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")
MASK_MEMBER = "mask.png"
"""The extension under which `DigitImages.masks` are packed."""
PROMPT = "Read the digits."


@dataclass(frozen=True, kw_only=True)
class DigitImages:
    """A set of n generated images with their ground truth.

    The digits of an image are listed in reading order. If it has no third digit, that slot is -1.

    Attributes:
        images: The RGB images, uint8 (n, H, W, 3).
        digits: The digit in each slot, int64 (n, 3).
        cells: The cell of each digit, int64 (n, 3), numbered like the regions of a 4 x 4 grid.
        boxes: The box around each digit's ink as left, top, right, bottom, int64 (n, 3, 4).
        masks: The digit of each pixel plus 1, or 0 for the background, uint8 (n, H, W).
    """

    images: np.ndarray
    digits: np.ndarray
    cells: np.ndarray
    boxes: np.ndarray
    masks: np.ndarray

    def __len__(self) -> int:
        return len(self.images)


class DigitPainter:
    """A generator of random images from a set of handwritten digits."""

    def __init__(self, digits: Digits):
        tiles_M1HW = torch.from_numpy(digits.tiles_MHW)[:, None].float() / 255
        enlarged_M1HW = interpolate(tiles_M1HW, size=(DIGIT_PIXELS, DIGIT_PIXELS), mode="bicubic")
        self._stamps_MHW = enlarged_M1HW[:, 0].clamp(0, 1).numpy()
        self._stamps_by_digit = [(digits.digit_M == digit).nonzero()[0] for digit in range(10)]

    def draw(self, n: int, rng: np.random.Generator) -> DigitImages:
        """Generate images with random digits, cells, offsets and colours."""
        digits_n3 = rng.random((n, 10)).argsort(1)[:, :MAX_DIGITS]
        cells_n3 = np.sort(rng.random((n, N_CELLS)).argsort(1)[:, :MAX_DIGITS], 1)
        is_empty_n3 = np.arange(MAX_DIGITS) >= rng.integers(2, MAX_DIGITS + 1, n)[:, None]
        digits_n3[is_empty_n3] = -1
        cells_n3[is_empty_n3] = -1
        corners_n32 = np.stack(np.divmod(cells_n3, CELLS_PER_SIDE), 2) * CELL_PIXELS
        corners_n32 += rng.integers(CELL_PIXELS - DIGIT_PIXELS + 1, size=(n, MAX_DIGITS, 2))
        ink_nHW = np.zeros((n, IMAGE_PIXELS, IMAGE_PIXELS), np.float32)
        masks_nHW = np.zeros((n, IMAGE_PIXELS, IMAGE_PIXELS), np.uint8)
        boxes_n34 = np.full((n, MAX_DIGITS, 4), -1)
        for image, slot in np.argwhere(~is_empty_n3):
            digit = digits_n3[image, slot]
            stamp_HW = self._stamps_MHW[rng.choice(self._stamps_by_digit[digit])]
            top, left = corners_n32[image, slot]
            window = (image, slice(top, top + DIGIT_PIXELS), slice(left, left + DIGIT_PIXELS))
            ink_nHW[window] = stamp_HW
            masks_nHW[window] = (stamp_HW >= MIN_INK) * (digit + 1)
            rows, columns = (stamp_HW >= MIN_INK).nonzero()
            stamp_box = [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]
            boxes_n34[image, slot] = np.add(stamp_box, [left, top, left, top])
        return DigitImages(
            images=_paint_on_background(ink_nHW, rng),
            digits=digits_n3,
            cells=cells_n3,
            boxes=boxes_n34,
            masks=masks_nHW,
        )


def _paint_on_background(ink_nHW: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Return uint8 RGB images with the ink in a random bright colour on dark, grainy clouds."""
    n_images = len(ink_nHW)
    n_knots = BACKGROUND_KNOTS_PER_SIDE
    knot_positions = np.linspace(0, IMAGE_PIXELS - 1, n_knots)
    basis = [np.interp(range(IMAGE_PIXELS), knot_positions, unit) for unit in np.eye(n_knots)]
    interpolation_HK = np.stack(basis, 1).astype(np.float32)
    knots_n3KK = rng.uniform(15, 90, (n_images, 3, n_knots, n_knots)).astype(np.float32)
    images_n3HW = interpolation_HK @ knots_n3KK @ interpolation_HK.T
    images_n3HW += rng.integers(-12, 13, (n_images, 1, IMAGE_PIXELS, IMAGE_PIXELS), np.int8)
    ink_colour_n311 = rng.uniform(170, 255, (n_images, 3, 1, 1)).astype(np.float32)
    images_n3HW += ink_nHW[:, None] * (ink_colour_n311 - images_n3HW)
    return np.ascontiguousarray(images_n3HW.astype(np.uint8).transpose(0, 2, 3, 1))


@dataclass(frozen=True)
class DigitImageSource:
    """A source for packing generated images into shards.

    A sample's JSON holds `boxes`, `labels`, `digits` and `cells`, with one entry per digit in
    reading order. For the language model it holds `prompt`, `answer` and `phrase`. The phrase is
    the word to explain, and its position in the answer changes from image to image.
    """

    dataset: DigitImages

    def entries(self) -> Iterator[Entry]:
        """Yield each image as a PNG, with its JSON and its segmentation mask."""
        for index, digits_3 in enumerate(self.dataset.digits):
            digits = [int(digit) for digit in digits_3 if digit >= 0]
            words = [DIGIT_NAMES[digit] for digit in digits]
            boxes = self.dataset.boxes[index, : len(digits)].tolist()
            yield Entry(
                key=format_sample_key(index),
                image=encode_png(self.dataset.images[index]),
                extension="png",
                boxes=tuple(tuple(box) for box in boxes),
                details={
                    "labels": digits,
                    "digits": digits,
                    "cells": self.dataset.cells[index, : len(digits)].tolist(),
                    "prompt": PROMPT,
                    "answer": " ".join(words),
                    "phrase": words[index % len(words)],
                },
                members={MASK_MEMBER: encode_png(self.dataset.masks[index])},
            )

    def class_names(self) -> list[str]:
        """Return the names of the digits, which are the classes of the boxes."""
        return list(DIGIT_NAMES)
