"""Localisation metrics against the mask of an image's object."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar, Literal, get_args

import torch
from torch import Tensor

from ...core.components import format_with_changed_settings
from ...core.components.limits import Component, at_least, setting
from ...data.mask_files import MaskFolder
from ...data.shards import Shards
from ...errors import UsageError
from ...inference.game import Game, Objective
from ...inference.players import View
from ...inference.players.object_masks import read_object_mask
from ..methods import Attribution
from .importance import compute_pixel_importance
from .localisation import compute_average_precision, compute_energy, compute_iou, compute_pointing
from .protocol import Verdict
from .replay_cache import compute_once

MaskMeasure = Literal["mask_pointing", "mask_energy", "mask_ap", "mask_iou"]


class MaskReader:
    """The base class of metrics with the settings `folder` and `member`, which locate masks."""

    folder: str | None
    member: str | None

    @property
    def reads_masks(self) -> bool:
        """Whether the value depends on the masks."""
        return True

    @cached_property
    def mask_folder(self) -> MaskFolder | None:
        """The directory from which this metric reads masks, if any."""
        return MaskFolder("masks.folder", self.folder) if self.folder and self.reads_masks else None

    @property
    def members(self) -> tuple[str, ...]:
        """The extension of the mask, if it is read from the sample."""
        return (self.member.lower(),) if self.member and self.reads_masks else ()

    def check_external_files(self, data: Shards) -> None:
        """Raise UsageError if the directory fits no image, or a mask fits several images."""
        if self.mask_folder:
            self.mask_folder.check_matches(data)

    def read_object(self, view: View) -> Tensor:
        """Return the object's pixels (H, W). A missing or empty mask raises ValueError."""
        if view.sample is None and not view.blank:
            raise UsageError(
                "judge: This metric needs the masks of a dataset's samples, but the image was "
                "passed without a sample. Use compare_methods, or choose another metric."
            )
        source = self.mask_folder or self.member
        if not source or (self.folder and self.member):
            raise UsageError(
                "judge: This metric needs masks from one source. Set either masks.folder to their "
                "directory, or masks.member to their extension in the samples, such as seg.png."
            )
        if view.sample is None:  # The image of the dry run has no mask.
            return torch.ones(view.image_CHW.shape[1:], dtype=torch.bool).tril()
        object_HW = compute_once(
            view, (self.folder, self.member), lambda: read_object_mask(source, view)
        )
        if not object_HW.any():
            raise ValueError(
                f"{view.sample.key}: The mask marks no pixel of the model's input as the object. "
                "Correct the mask, or leave out the image."
            )
        return object_HW


@dataclass(frozen=True, kw_only=True)
class Masks(MaskReader, Component, place="judge"):
    """Score how well a heatmap localises the object, whose mask is cropped like the image."""

    component_id: ClassVar[str] = "pipeline.judges.masks.Masks"

    # mask_pointing | mask_energy | mask_ap | mask_iou
    measure: MaskMeasure = "mask_pointing"
    folder: str | None = None  # The directory of the masks.
    member: str | None = None  # The extension of the mask in a sample, instead of a directory.
    # For mask_pointing: the allowed distance from the object, in pixels of the model's input.
    tolerance: int = setting(15, at_least(0))
    # For mask_ap and mask_iou: count the background as a second class, as Chefer et al. do.
    background: bool = False

    more_is_better: ClassVar[Mapping[str, bool]] = dict.fromkeys(get_args(MaskMeasure), True)
    has_curve: ClassVar[bool] = False
    reads_pixels: ClassVar[bool] = True

    def __str__(self) -> str:
        return format_with_changed_settings(self, self.measure, omit=("measure", "folder"))

    def forwards(self, n_players: int) -> int:
        """Return 0 forward passes, because this metric does not run the model."""
        return 0

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> Verdict:
        """Return the measure as `value`, for any objective."""
        yield from ()
        heatmap_HW = compute_pixel_importance(attribution, game)
        assert game.view is not None
        object_HW = self.read_object(game.view)
        match self.measure:
            case "mask_pointing":
                value = compute_pointing(heatmap_HW, object_HW, self.tolerance)
            case "mask_energy":
                value = compute_energy(heatmap_HW, object_HW)
            case "mask_ap":
                value = compute_average_precision(heatmap_HW, object_HW, self.background)
            case "mask_iou":
                value = compute_iou(heatmap_HW, object_HW, self.background)
        return {"measure": self.measure, "value": value}
