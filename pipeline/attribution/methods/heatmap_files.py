"""Decode a heatmap in the forms in which programs save one, and refuse a colour rendering."""

import io
import math
import zipfile
from collections.abc import Sequence
from functools import cache
from typing import NamedTuple

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...core.system.error_messages import end_sentence, format_one_line
from ...data.decoding.image_limits import check_image_size
from ...inference.players.label_maps import MAX_UNPACKED_BYTES
from ...models import Model

PICTURE_FORMATS = ("PNG", "JPEG", "TIFF", "BMP", "WEBP")
GREY_MODES = ("1", "L", "I", "I;16", "I;16B", "F")
COLOUR_MAPS = (
    *("jet", "turbo", "rainbow", "hot", "viridis", "plasma", "inferno", "magma", "cividis"),
    *("coolwarm", "bwr", "seismic", "RdBu", "RdYlGn", "Spectral", "Reds", "Blues", "YlOrRd"),
)
N_MAP_COLOURS = 256
MIN_PICTURE_BRIGHTNESS = 64
"""Channels whose values all lie below this level of 255 are not taken for a picture."""


class Heatmap(NamedTuple):
    """The values of a stored heatmap.

    `is_read_as_before` says that all releases have got these values from the file. `had_blocks`
    says that earlier releases have enlarged them into flat blocks.
    """

    heat_HW: Tensor
    is_read_as_before: bool
    had_blocks: bool = False


class InputLayout(NamedTuple):
    """What decides the shape of a flat list of values.

    `input_hw` is None if the values need not cover the input. `token_grid_hw` holds the rows and
    columns of a Vision Transformer's patches.
    """

    input_hw: Sequence[int] | None = None
    token_grid_hw: Sequence[int] | None = None

    @classmethod
    def of_model(cls, model: Model) -> InputLayout:
        """Describe a model's input. The tokens of a square input need no examination."""
        height, width = model.input_hw
        transformer = None if height == width else model.transformer
        return cls(model.input_hw, transformer.grid_hw if transformer else None)

    def list_grids(self, n_values: int) -> list[tuple[int, int]]:
        """Return the shapes that a flat list can have: the tokens, square cells, or a square."""
        if self.token_grid_hw and math.prod(self.token_grid_hw) == n_values:
            return [(self.token_grid_hw[0], self.token_grid_hw[1])]
        height, width = self.input_hw or (0, 0)
        grids = {(height // side, width // side) for side in range(1, min(height, width) + 1)}
        grids.add((math.isqrt(n_values), math.isqrt(n_values)))
        return sorted(grid for grid in grids if math.prod(grid) == n_values)


def decode_heatmap_file(
    name: str, content: bytes, n_input_channels: int, layout: InputLayout | None = None
) -> Heatmap:
    """Read a file without running its code, and sum its channels. Errors start with `name`."""
    try:
        array, file_format = _decode_array(content)
        values = torch.from_numpy(array.astype(np.float32, casting="same_kind")).squeeze()
    except Exception as error:  # Damaged files raise errors of every type.
        raise ValueError(
            f"{name} is no array of NumPy, tensor from torch.save or grey picture: "
            f"{end_sentence(format_one_line(error))}"
        ) from None
    is_read_as_before = file_format in ("npy", "pt", "grey") and array.ndim <= 4
    if values.ndim == 1 and (grids := (layout or InputLayout()).list_grids(len(values))):
        if len(grids) > 1:
            shapes = " or ".join(f"{rows} x {columns}" for rows, columns in grids)
            raise ValueError(
                f"{name} has {len(values)} values, which may be {shapes} cells of an input that is "
                "not square. Save them in their shape (rows, columns)."
            )
        values = values.view(grids[0])
        is_read_as_before &= values.shape[0] == values.shape[1]
    elif file_format == "RGBA":
        values = _sum_channels(name, values.movedim(-1, 0), is_picture=True)
    elif values.ndim == 3:
        counts = (3, n_input_channels, 4)
        axis = next((axis for n in counts for axis in (0, 2) if values.shape[axis] == n), None)
        if axis is not None:
            has_alpha = values.shape[axis] == 4 != n_input_channels
            is_read_as_before &= not has_alpha
            values = _sum_channels(name, values.movedim(axis, 0), is_picture=has_alpha)
    if values.ndim != 2 or not values.numel():
        raise ValueError(
            f"{name} has the shape {array.shape}. Save the map of one image and one class, as "
            "(H, W) or (C, H, W), and leave out a class token."
        )
    return Heatmap(values, is_read_as_before)


def _decode_array(content: bytes) -> tuple[np.ndarray, str]:
    """Return the numbers in a file, and its format: npy, npz, pt, grey or RGBA."""
    if content.startswith(b"\x93NUMPY"):
        return np.load(io.BytesIO(content), allow_pickle=False), "npy"
    if not content.startswith(b"PK"):
        with Image.open(io.BytesIO(content), formats=PICTURE_FORMATS) as image:
            check_image_size(*image.size)
            if image.mode in GREY_MODES:
                return np.asarray(image), "grey"
            return np.asarray(image.convert("RGBA")), "RGBA"
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        names = archive.namelist()
        if sum(entry.file_size for entry in archive.infolist()) > MAX_UNPACKED_BYTES:
            raise ValueError(f"It unpacks to more than {MAX_UNPACKED_BYTES:,} bytes.")
        if all(name.endswith(".npy") for name in names):
            if len(names) != 1:
                raise ValueError(f"It holds {len(names)} arrays. Save only the heatmap.")
            return np.load(io.BytesIO(archive.read(names[0])), allow_pickle=False), "npz"
    tensor = torch.load(io.BytesIO(content), map_location="cpu", weights_only=True)
    return tensor.detach().float().numpy(), "pt"


def _sum_channels(name: str, values_CHW: Tensor, *, is_picture: bool) -> Tensor:
    """Sum the channels of an attribution, or return the grey level of an RGBA picture."""
    if is_picture:
        is_opaque = bool((values_CHW[3] == values_CHW[3].max()).all())
        if is_opaque and _is_grey(values_CHW[:3]):
            return values_CHW[0]
    elif len(values_CHW) != 3 or _is_grey(values_CHW) or not _is_rendering(values_CHW):
        return values_CHW.sum(0)
    raise ValueError(
        f"{name} seems to be a picture with colours or transparency, which give no order. Save one "
        "value for each pixel, as an array (H, W) or a grey picture, without a colour map."
    )


def _is_grey(values_CHW: Tensor) -> bool:
    return bool((values_CHW == values_CHW[0]).all())


def _is_rendering(values_3HW: Tensor) -> bool:
    """Return whether three channels hold 8-bit colours, or the colours of a usual colour map."""
    levels_P3 = values_3HW.flatten(1).T * (255 if values_3HW.max() <= 1 else 1)
    if not (levels_P3.min() >= 0 and MIN_PICTURE_BRIGHTNESS <= levels_P3.max() <= 255):
        return False
    if torch.allclose(levels_P3, levels_P3.round(), atol=1e-3):
        return len(levels_P3.unique()) > 2  # Two values are a mask for each channel.
    if len(levels_P3[:, 0].unique()) > N_MAP_COLOURS:
        return False
    colours_K3 = levels_P3.unique(dim=0)
    return len(colours_K3) <= N_MAP_COLOURS and any(
        torch.cdist(colours_K3, palette_N3).amin(1).max() < 2 for palette_N3 in _load_palettes()
    )


@cache
def _load_palettes() -> list[Tensor]:
    """Return the colours (N, 3) of each of `COLOUR_MAPS`, from 0 to 255."""
    from matplotlib import colormaps

    steps_N = np.arange(N_MAP_COLOURS)
    return [255 * torch.tensor(colormaps[name](steps_N))[:, :3].float() for name in COLOUR_MAPS]
