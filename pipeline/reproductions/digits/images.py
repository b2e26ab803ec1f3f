"""Pictures with two or three handwritten digits, each somewhere in a cell of its own.

What carries an answer about a digit is known: its cell. The ground is dark and textured, so that
hidden pixels, which are black, are no part of it. Digits are scikit-learn's, enlarged; no picture
shows one twice, so that a digit's name says which is meant.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
import torch
from torch.nn.functional import interpolate

from pipeline.data.packers import Entry
from pipeline.reproductions.setsum.digits import Digits, encode_png, format_sample_key

CELL_PIXELS = 24
"""Edge of a cell in pixels."""
CELLS_PER_SIDE = 4
"""Cells in a row, and rows."""
IMAGE_PIXELS = CELLS_PER_SIDE * CELL_PIXELS
STAMP = 20
"""Edge of an enlarged digit."""
MAX_DIGITS = 3
"""Digits in a picture."""
CLOUDS = 7
"""Knots of the ground's clouds in a row."""
INK = 0.4
"""From this share of ink on, a pixel is part of a digit."""
DIGIT_NAMES = ("zero", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine")
MASK_MEMBER = "mask.png"
"""Extension of the masks: of each pixel its digit plus 1, 0 for the ground."""
PROMPT = "Read the digits."


@dataclass(frozen=True, kw_only=True)
class DigitImages:
    """n pictures. Digits stand in reading order; -1 where there is no third one.

    `images`: uint8 (n, SIZE, SIZE, 3). `digits`, `cells`: which digit, and in which cell, numbered
    as the players of `PatchGrid(grid=GRID)`, int64 (n, MOST). `places`: boxes around their ink,
    left, top, right, bottom in pixels, int64 (n, MOST, 4). `masks`: of each pixel its digit plus 1,
    0 for the ground, uint8 (n, SIZE, SIZE).
    """

    images: np.ndarray
    digits: np.ndarray
    cells: np.ndarray
    boxes: np.ndarray
    masks: np.ndarray

    def __len__(self) -> int:
        return len(self.images)


class DigitPainter:
    """Draws pictures with these digits."""

    def __init__(self, digits: Digits):
        tiles_M1HW = torch.from_numpy(digits.tiles_MHW)[:, None].float() / 255
        large_M1HW = interpolate(tiles_M1HW, size=(STAMP, STAMP), mode="bicubic")
        self._stamps_MHW = large_M1HW[:, 0].clamp(0, 1).numpy()
        self._of_digit = [(digits.digit_M == digit).nonzero()[0] for digit in range(10)]

    def draw(self, n: int, rng: np.random.Generator) -> DigitImages:
        """n pictures."""
        digits_n3 = rng.random((n, 10)).argsort(1)[:, :MAX_DIGITS]
        cells_n3 = np.sort(
            rng.random((n, CELLS_PER_SIDE * CELLS_PER_SIDE)).argsort(1)[:, :MAX_DIGITS], 1
        )
        absent_n3 = np.arange(MAX_DIGITS) >= rng.integers(2, MAX_DIGITS + 1, n)[:, None]
        digits_n3[absent_n3] = cells_n3[absent_n3] = -1
        corners_n32 = np.stack(np.divmod(cells_n3, CELLS_PER_SIDE), 2) * CELL_PIXELS
        corners_n32 += rng.integers(CELL_PIXELS - STAMP + 1, size=(n, MAX_DIGITS, 2))
        ink_nHW = np.zeros((n, IMAGE_PIXELS, IMAGE_PIXELS), np.float32)
        masks_nHW = np.zeros((n, IMAGE_PIXELS, IMAGE_PIXELS), np.uint8)
        places_n34 = np.full((n, MAX_DIGITS, 4), -1)
        for i, j in np.argwhere(~absent_n3):
            stamp_HW = self._stamps_MHW[rng.choice(self._of_digit[digits_n3[i, j]])]
            top, left = corners_n32[i, j]
            here = i, slice(top, top + STAMP), slice(left, left + STAMP)
            ink_nHW[here] = stamp_HW
            masks_nHW[here] = (stamp_HW >= INK) * (digits_n3[i, j] + 1)
            rows, columns = (stamp_HW >= INK).nonzero()
            near, far = (columns.min(), rows.min()), (columns.max() + 1, rows.max() + 1)
            places_n34[i, j] = np.add([*near, *far], [left, top, left, top])
        return DigitImages(
            images=_coloured(ink_nHW, rng),
            digits=digits_n3,
            cells=cells_n3,
            boxes=places_n34,
            masks=masks_nHW,
        )


def _coloured(ink_nHW: np.ndarray, rng: np.random.Generator) -> np.ndarray:
    """Bright ink of a colour of its own in each picture, on dark clouds with grain."""
    n = len(ink_nHW)
    knots = np.linspace(0, IMAGE_PIXELS - 1, CLOUDS)
    between_HK = np.stack([np.interp(range(IMAGE_PIXELS), knots, one) for one in np.eye(CLOUDS)], 1)
    between_HK = between_HK.astype(np.float32)
    clouds_n3KK = rng.uniform(15, 90, (n, 3, CLOUDS, CLOUDS)).astype(np.float32)
    pictures_n3HW = between_HK @ clouds_n3KK @ between_HK.T
    pictures_n3HW += rng.integers(-12, 13, (n, 1, IMAGE_PIXELS, IMAGE_PIXELS), np.int8)
    colour_n311 = rng.uniform(170, 255, (n, 3, 1, 1)).astype(np.float32)
    pictures_n3HW += ink_nHW[:, None] * (colour_n311 - pictures_n3HW)
    return np.ascontiguousarray(pictures_n3HW.astype(np.uint8).transpose(0, 2, 3, 1))


@dataclass(frozen=True)
class DigitImageSource:
    """Each sample's json holds boxes, labels (the digits) and cells, one of each a digit, in
    reading order; and prompt, answer and phrase: the digit that is asked about, another place in
    the order from picture to picture."""

    pictures: DigitImages

    def entries(self) -> Iterator[Entry]:
        """In order."""
        shown = self.pictures
        for index, digits_3 in enumerate(shown.digits):
            digits = [int(digit) for digit in digits_3 if digit >= 0]
            there = slice(len(digits))
            words = [DIGIT_NAMES[digit] for digit in digits]
            yield Entry(
                key=format_sample_key(index),
                image=encode_png(shown.images[index]),
                extension="png",
                boxes=tuple(tuple(box) for box in shown.boxes[index, there].tolist()),
                details={
                    "labels": digits,
                    "digits": digits,
                    "cells": shown.cells[index, there].tolist(),
                    "prompt": PROMPT,
                    "answer": " ".join(words),
                    "phrase": words[index % len(words)],
                },
                members={MASK_MEMBER: encode_png(shown.masks[index])},
            )

    def class_names(self) -> list[str]:
        """Of the boxes."""
        return list(DIGIT_NAMES)
