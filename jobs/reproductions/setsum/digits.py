"""The data of Visual Set-Sum (MoXI, Sec. 4.1): 2 x 2 composites of handwritten digits.

The label is the sum of the distinct visible digits. For example, (2, 2, 1, 0) has the label 3. The
labels range from 0 to 30. The digits are scikit-learn's 1,797 images of 8 x 8 pixels, and no digit
image appears in both the training composites and the test composites.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from pixel_quorum.data.encoding import encode_png
from pixel_quorum.data.packers import Entry

TILE_PIXELS = 8
N_TILES = 4
N_CLASSES = 31


@dataclass(frozen=True, kw_only=True)
class Digits:
    """A set of M handwritten digits, as uint8 images of 8 x 8 pixels with int64 labels."""

    tiles_MHW: np.ndarray
    digit_M: np.ndarray

    def __len__(self) -> int:
        return len(self.digit_M)

    def draw_composites(self, n: int, rng: np.random.Generator) -> tuple[np.ndarray, np.ndarray]:
        """Assemble composites of four tiles that are drawn with replacement.

        Returns:
            The images, uint8 (n, 16, 16), and their digits (n, 4). Tiles are numbered row by row,
            like the players of `PatchGrid(grid=2)`.
        """
        indices_n4 = rng.integers(len(self), size=(n, N_TILES))
        tiles_n22HW = self.tiles_MHW[indices_n4].reshape(n, 2, 2, TILE_PIXELS, TILE_PIXELS)
        images_nHW = tiles_n22HW.swapaxes(2, 3).reshape(n, 2 * TILE_PIXELS, 2 * TILE_PIXELS)
        return images_nHW, self.digit_M[indices_n4]


def load_digit_splits(*, test_share: float, seed: int) -> tuple[Digits, Digits]:
    """Load scikit-learn's digits, and split them at random into training and test digits."""
    from sklearn.datasets import load_digits

    dataset = load_digits()
    tiles_MHW = (dataset.images * 255 / 16).round().astype(np.uint8)  # The originals are 0 to 16.  # pyright: ignore[reportAttributeAccessIssue]
    shuffled_M = np.random.default_rng([seed, 0]).permutation(len(tiles_MHW))
    n_test = round(len(tiles_MHW) * test_share)
    train, test = (
        Digits(tiles_MHW=tiles_MHW[indices], digit_M=dataset.target[indices].astype(np.int64))  # pyright: ignore[reportAttributeAccessIssue]
        for indices in (shuffled_M[n_test:], shuffled_M[:n_test])
    )
    return train, test


def compute_set_sum(digits_n4: np.ndarray, visible_n4: np.ndarray | None = None) -> np.ndarray:
    """Sum the distinct visible digits of each composite. By default, all tiles are visible."""
    if visible_n4 is None:
        visible_n4 = np.ones_like(digits_n4, dtype=bool)
    has_digit_n10 = ((digits_n4[..., None] == np.arange(10)) & visible_n4[..., None]).any(-2)
    return has_digit_n10 @ np.arange(10)


@dataclass(frozen=True)
class DigitComposites:
    """A source for packing grey uint8 composites into shards."""

    images_nHW: np.ndarray
    digits_n4: np.ndarray

    def entries(self) -> Iterator[Entry]:
        """Yield each composite as a PNG, with its set-sum as the label and its digits as JSON."""
        labels_n = compute_set_sum(self.digits_n4)
        for index, image_HW in enumerate(self.images_nHW):
            yield Entry(
                key=format_sample_key(index),
                image=encode_png(image_HW),
                extension="png",
                label=int(labels_n[index]),
                details={"digits": self.digits_n4[index].tolist()},
            )

    def class_names(self) -> list[str]:
        """Return the possible sums as text."""
        return [str(total) for total in range(N_CLASSES)]


def format_sample_key(index: int) -> str:
    """Return the key of a generated image, from which `int(key)` gives its index back."""
    return f"{index:06d}"
