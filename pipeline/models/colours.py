"""The values that a model's input has for the colours of an image.

Usually the mean and the std of the preprocessing decide them. If a run reads the results of a
user's transform, these two only restore the stored files. The setting `COLOURS_KEY` then holds what
the transform has made of real colours. The suffix P counts the primary colours.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import torch
from torch import Tensor

from ..errors import UsageError
from .preprocessing import CHANNELS_KEY

COLOURS_KEY = "colours"
Palette = Sequence[Sequence[float]]
"""The input's channels for black, and then for each primary: red, green and blue, or only white.

It holds only black if the transform is not linear, and nothing if black has no known value.
"""
TOLERANCE = 1e-3
"""Two colours are equal within this share of the range of values, which is a quarter of a level."""


@dataclass(frozen=True)
class Colours:
    """Converts between pixels from 0 to 1 and the input of a model. All tensors are on the host."""

    preprocessing: Mapping[str, Any]
    palette: Palette | None = None

    def __post_init__(self) -> None:
        if self.palette is None:
            return
        n_channels = self.preprocessing["input_size"][0]
        try:
            shape = torch.tensor(self.palette, dtype=torch.float32).shape
        except TypeError, ValueError:
            shape = None
        if shape not in [(0,), *((n_colours, n_channels) for n_colours in (1, 2, 4))]:
            raise UsageError(
                f"model.preprocessing.{COLOURS_KEY}={self.palette}: Give a list of {n_channels} "
                "values for black, optionally followed by lists for red, green and blue."
            )

    @cached_property
    def limits(self) -> tuple[Tensor, Tensor]:
        """The lowest and the highest value (C, 1, 1) that an image file can give."""
        mean_C, std_C = (
            torch.tensor(self.preprocessing[key]).expand(self.preprocessing["input_size"][0])
            for key in ("mean", "std")
        )
        low_C, high_C = ((level - mean_C) / std_C for level in (0.0, 1.0))
        return low_C[:, None, None], high_C[:, None, None]

    @property
    def black_C11(self) -> Tensor:
        """The input for black. `UsageError` is raised if it is unknown."""
        if self.palette is None:
            return self.limits[0].clone()
        if not self.palette:
            raise UsageError(
                "It needs real colours, but it is unknown which values are black in your inputs. "
                "Use masking=zero, mean or blur, and methods and metrics that hide pixels in that "
                "way. If your data set returns tensors with one fixed normalisation, you can state "
                "it as model.preprocessing.mean and model.preprocessing.std instead. For explain, "
                "pass the transform that has made the tensors."
            )
        return torch.tensor(self.palette[0], dtype=torch.float32)[:, None, None]

    @cached_property
    def primaries_CP(self) -> Tensor:
        """What each primary adds to black. `UsageError` is raised if colours do not add up."""
        if self.palette is None:
            order = self.preprocessing.get(CHANNELS_KEY)
            return self._spans_CC[:, list(order)] if order else self._spans_CC
        black_C1 = self.black_C11[:, 0]
        if len(self.palette) == 1:
            raise UsageError(
                "It edits the colours of an image, but these cannot be recovered from the results "
                "of your transform. Use masking=zero, black, mean or blur, or move the steps that "
                "are not linear into the model."
            )
        return torch.tensor(self.palette[1:], dtype=torch.float32).T - black_C1

    @cached_property
    def noise_CP(self) -> Tensor:
        """What noise of the size 1 adds to the input. Without primaries, it spans `limits`."""
        if self.palette is None or len(self.palette) < 2:
            return self._spans_CC
        if self.keeps_primaries_apart:  # Noise does not depend on their order or their sign.
            return self.primaries_CP.abs().amax(1).diag()
        return self.primaries_CP

    @property
    def keeps_primaries_apart(self) -> bool:
        """Whether each primary has one channel of its own."""
        sizes_CP = self.primaries_CP.abs()
        is_used_CP = sizes_CP > TOLERANCE * sizes_CP.max()
        return all(bool((is_used_CP.sum(axis) == 1).all()) for axis in (0, 1))

    def encode(self, pixels_PHW: Tensor) -> Tensor:
        """Return the input (C, H, W) for pixels."""
        return self.black_C11 + mix_channels(self.primaries_CP, pixels_PHW)

    def decode(self, image_CHW: Tensor) -> Tensor:
        """Return the pixels (P, H, W) of an input."""
        return mix_channels(self.primaries_CP.pinverse(), image_CHW - self.black_C11)

    def list_surprises(self) -> set[str]:
        """Name what differs from the mean and std alone, in the words of `colour_needs`."""
        tolerance = TOLERANCE * float(self._spans_CC.max())

        def differ(first: Tensor, second: Tensor) -> bool:
            return first.shape != second.shape or bool((first - second).abs().max() > tolerance)

        n_colours = 2 if self.palette is None else len(self.palette)
        surprises = {
            "black": n_colours < 1 or differ(self.black_C11, self.limits[0]),
            "primaries": n_colours < 2 or differ(self.primaries_CP, self._spans_CC),
            "noise": differ(self.noise_CP, self._spans_CC),
        }
        # A grey level that is unknown raises an error, so it has no value that could differ.
        surprises["grey"] = n_colours > 0 and (surprises["black"] or surprises["noise"])
        return {name for name, is_surprising in surprises.items() if is_surprising}

    @property
    def _spans_CC(self) -> Tensor:
        low_C11, high_C11 = self.limits
        return (high_C11 - low_C11).flatten().diag()


def mix_channels(matrix_OI: Tensor, images_IHW: Tensor) -> Tensor:
    """Multiply each pixel of an image or a batch by a matrix."""
    return torch.einsum("oi,...ihw->...ohw", matrix_OI, images_IHW)
