"""Score heatmaps that another program has computed and stored."""

import io
from collections.abc import Mapping
from dataclasses import dataclass, fields, is_dataclass, replace
from functools import cached_property
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor

from ...core.components import compute_fingerprint
from ...core.components.limits import setting
from ...data import Sample
from ...data.content import HEATMAP_INPUT_PREFIX, add_inputs
from ...data.file_matching import FileMatcher
from ...data.keyed_files import KeyedFiles
from ...errors import UsageError
from ...inference.game import Game
from ...inference.players import View, build_blank_view
from .base import MethodCoroutine, ScoringMethod, use_for_all_objectives
from .heatmap_alignment import Coverage, align_heatmap
from .heatmap_files import Heatmap, InputLayout, decode_heatmap_file
from .heatmaps import check_is_finite, rank_players_by_heatmap

REREAD_SUFFIX = ".2"
"""It follows the hash of a heatmap that earlier releases have read differently, or not at all."""
ENLARGED_SUFFIX = ".3"
"""It follows that of a coarse heatmap, which earlier releases have enlarged into flat blocks."""


@dataclass(frozen=True, kw_only=True)
class StoredHeatmaps(ScoringMethod):
    """Ranks the players by the mean of a stored heatmap, which must explain the run's target.

    A heatmap is an array (H, W), (C, H, W) or (H, W, C), or the cells of a square grid row by row.
    Channels are summed, and axes of size one are ignored. With `extension`, it can also be an .npz
    file with one array, a PyTorch tensor or a grey picture. A large map is averaged, and a coarse
    map is enlarged bilinearly.

    A heatmap is part of its rows' `content`, so only these rows are computed again if it changes.
    """

    component_id: ClassVar[str] = "pipeline.methods.stored_heatmaps.StoredHeatmaps"

    forwards = 0
    has_pooled_heatmap = True
    is_stored = True
    # A folder with a file <key>.npy for each image, WebDataset tars with such members, or one .npz
    # file with an array for each key.
    path: str
    # What follows the key in a file's name, such as npz, pt, png or saliency.npy.
    extension: str = "npy"
    # What a map shows: input (the model's crop) | image (all of it, even if squashed) | auto (image
    # for a map of the image's size). If the model crops or pads, a run asks about any other map.
    covers: Coverage = setting("auto", later=True)
    # The masking with which your method has hidden pixels, such as zero or blur. A comparison under
    # several maskings does not count it as unseen.
    fill: str | None = setting(None, later=True)

    @property
    def other_maskings(self) -> tuple[str, ...]:
        """The name of the declared masking."""
        return (self.fill,) if self.fill else ()

    @property
    def input_name(self) -> str:
        """The name of the heatmap among the members of a sample, and in the column `content`."""
        covers = [] if self.covers == "auto" else [self.covers]
        return HEATMAP_INPUT_PREFIX + compute_fingerprint([self.path, self.extension, *covers])[:8]

    @cached_property
    def files(self) -> KeyedFiles:
        """The stored heatmaps."""
        return KeyedFiles("path", self.path, self.extension.lstrip("."))

    def attach_heatmap(
        self,
        sample: Sample,
        matcher: FileMatcher,
        preprocessing: Mapping[str, Any],
        layout: InputLayout | None = None,
    ) -> Sample:
        """Add the aligned heatmap, or the error for `explain`, to a sample and its content."""
        content = b""
        try:
            content = matcher.read(sample.shard, sample.key)
            aligned = self.read_heatmap(content, sample, preprocessing, layout)
            np.save(buffer := io.BytesIO(), aligned.heat_HW.numpy())
            members = {self.input_name: buffer.getvalue()}
            suffix = "" if aligned.is_read_as_before else REREAD_SUFFIX
            suffix = ENLARGED_SUFFIX if aligned.had_blocks else suffix
        except ValueError as error:
            members = {f"{self.input_name}.error": str(error).encode()}
            suffix = REREAD_SUFFIX if content else ""
        sample = add_inputs(sample, {self.input_name: content}, suffix)
        return replace(sample, members={**sample.members, **members})

    def read_heatmap(
        self,
        content: bytes,
        sample: Sample,
        preprocessing: Mapping[str, Any],
        layout: InputLayout | None,
    ) -> Heatmap:
        """Decode the file of a sample, and lay it over the model's input, or raise ValueError."""
        name = f"The heatmap of '{sample.key}'"
        view = replace(build_blank_view(preprocessing), sample=sample)
        own_layout = None if self.covers == "image" else layout
        decoded = decode_heatmap_file(name, content, len(view.image_CHW), own_layout)
        aligned = align_heatmap(name, decoded.heat_HW, view, self.covers)
        return aligned if decoded.is_read_as_before else aligned._replace(is_read_as_before=False)

    def raise_stored_error(self, sample: Sample) -> None:
        """Raise ValueError if `attach_heatmap` has found no usable heatmap for a sample."""
        if error := sample.members.get(f"{self.input_name}.error"):
            raise ValueError(error.decode())

    def explain(self, game: Game) -> MethodCoroutine:
        """Derive one order that serves both objectives, without running the model."""
        yield from ()
        assert game.view is not None and game.regions_HW is not None
        heat_hw = self._load_heatmap(game.view)
        check_is_finite(heat_hw, "The stored heatmap", "Correct the program that has saved it.")
        attribution = rank_players_by_heatmap(heat_hw, game.regions_HW, 0)
        return use_for_all_objectives(attribution, self.objectives)

    def _load_heatmap(self, view: View) -> Tensor:
        """Return the attached heatmap. A blank view checks `path`."""
        if view.blank:
            self.files.check()
            return torch.arange(view.image_CHW[0].numel()).view_as(view.image_CHW[0]).float()
        if view.sample is None:
            raise UsageError(
                "Stored heatmaps exist only for the samples of a dataset. In Python, pass your "
                "heatmaps to pixel_quorum.evaluate_heatmaps."
            )
        self.raise_stored_error(view.sample)
        return torch.from_numpy(np.load(io.BytesIO(view.sample.members[self.input_name])))


def find_stored_heatmaps(component: Any) -> list[StoredHeatmaps]:
    """Return the stored heatmaps that a method is, or that it has among its nested settings."""
    if isinstance(component, StoredHeatmaps):
        return [component]
    parts = component if isinstance(component, list | tuple) else ()
    if is_dataclass(component):
        parts = [getattr(component, field.name, None) for field in fields(component)]
    return [stored for part in parts for stored in find_stored_heatmaps(part)]
