"""Score heatmaps that another program has computed and stored."""

import io
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ...core.components import compute_fingerprint
from ...core.system.error_messages import end_sentence, format_one_line
from ...data import Sample
from ...data.content import HEATMAP_INPUT_PREFIX
from ...data.decoding.image_limits import check_image_size
from ...data.keyed_files import KeyedFiles
from ...errors import UsageError
from ...inference.game import Game
from ...inference.players import View
from ...inference.players.label_maps import align_class_map
from .base import MethodCoroutine, ScoringMethod, use_for_all_objectives
from .heatmaps import rank_players_by_heatmap

CHANNEL_COUNTS = (1, 3)


@dataclass(frozen=True, kw_only=True)
class StoredHeatmaps(ScoringMethod):
    """Ranks the players by the mean of a stored heatmap, which must explain the run's target.

    A heatmap is a NumPy array (H, W), (C, H, W), (H, W, C) or (1, C, H, W), whose channels are
    summed. With `extension`, it can also be a PyTorch tensor or a grey PNG. A heatmap of the
    model's input size is used as it is. One of the image's own size is resized and cropped like
    the image, with nearest-neighbour interpolation. Any other size gives a failed row.

    A heatmap is part of its rows' `content`, so only these rows are computed again if it changes.
    """

    component_id: ClassVar[str] = "pipeline.methods.stored_heatmaps.StoredHeatmaps"

    forwards = 0
    is_stored = True
    # A folder with a file <key>.npy for each image, or WebDataset tars with such members.
    path: str
    # What follows the key in a file's name, such as pt, png or saliency.npy.
    extension: str = "npy"

    @property
    def input_name(self) -> str:
        """The name of the heatmap among the members of a sample, and in the column `content`."""
        return HEATMAP_INPUT_PREFIX + compute_fingerprint([self.path, self.extension])[:8]

    @cached_property
    def files(self) -> KeyedFiles:
        """The stored heatmaps."""
        return KeyedFiles("path", self.path, [self.extension.lstrip(".")])

    def read_external_file(self, sample: Sample) -> bytes:
        """Read a sample's heatmap. It is empty if there is none, for which `explain` fails."""
        try:
            return self.files.read(sample.shard, sample.key)[1]
        except ValueError:
            return b""

    def explain(self, game: Game) -> MethodCoroutine:
        """Derive one order that serves both objectives, without running the model."""
        yield from ()
        assert game.view is not None and game.regions_HW is not None
        attribution = rank_players_by_heatmap(self._load_heatmap(game.view), game.regions_HW, 0)
        return use_for_all_objectives(attribution, self.objectives)

    def _load_heatmap(self, view: View) -> Tensor:
        """Return an image's heatmap at the input size. For a blank view, only `path` is checked."""
        if view.blank:
            self.files.check()
            return torch.arange(view.image_CHW[0].numel()).view_as(view.image_CHW[0]).float()
        if view.sample is None:
            raise UsageError(
                "Stored heatmaps exist only for the samples of a dataset. In Python, pass your "
                "heatmaps to pixel_quorum.judge."
            )
        sample = view.sample
        content = sample.members.get(self.input_name)
        # Without content, reading again raises the cause.
        content = content or self.files.read(sample.shard, sample.key)[1]
        name = f"The heatmap '{sample.key}.{self.extension}'"
        heat_HW = _sum_channels(name, _decode_array(name, content), len(view.image_CHW))
        if heat_HW.shape == view.image_CHW.shape[1:]:
            return heat_HW
        index_HW = align_class_map(name, torch.arange(heat_HW.numel()).view_as(heat_HW), view)
        return torch.where(index_HW < 0, heat_HW.min(), heat_HW.flatten()[index_HW])


def _decode_array(name: str, content: bytes) -> Tensor:
    """Read the numbers in a file of NumPy, of PyTorch or in a PNG, without running its code."""
    try:
        if content.startswith(b"\x89PNG"):
            with Image.open(io.BytesIO(content), formats=["PNG"]) as image:
                check_image_size(*image.size)
                if image.mode not in ("1", "L", "I", "I;16"):
                    raise ValueError("Its colours do not give an order. Save it as a grey image.")
                array = np.asarray(image)
        elif content.startswith(b"PK"):
            tensor = torch.load(io.BytesIO(content), map_location="cpu", weights_only=True)
            array = tensor.detach().float().numpy()
        else:
            array = np.load(io.BytesIO(content), allow_pickle=False)
        return torch.from_numpy(array.astype(np.float32, casting="same_kind"))
    except Exception as error:  # Damaged files raise errors of every type.
        raise ValueError(
            f"{name} is no array from numpy.save, tensor from torch.save or grey PNG: "
            f"{end_sentence(format_one_line(error))}"
        ) from None


def _sum_channels(name: str, values: Tensor, n_input_channels: int) -> Tensor:
    """Reduce an attribution to (H, W), or raise ValueError if it is not that of one image."""
    shape = tuple(values.shape)
    if values.ndim == 4 and len(values) == 1:
        values = values[0]
    if values.ndim == 3:
        for axis in (0, 2):
            if values.shape[axis] in (*CHANNEL_COUNTS, n_input_channels):
                values = values.sum(axis)
                break
    if values.ndim != 2:
        raise ValueError(f"{name} has the shape {shape}. Save it as (H, W) or (C, H, W).")
    return values
