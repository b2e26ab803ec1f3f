"""The census step: check every image with a finding's prediction for the finding's cue."""

import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

import torch

from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....studies.base.work import Row
from ..base.work import StepWork
from ..editing.class_probe import ClassProbe
from ..row_views import CensusRow
from ..rows import Group, decode_cells
from .editor import build_batch
from .kinds import ImageBatch
from .trial_images import FittedCue, TrialImageLoader


@dataclass(frozen=True, kw_only=True)
class CensusWork(StepWork):
    """The work that assigns each image to the strongest finding whose cue it has, if any.

    It also removes the cue from every image that has it. The images that a cue was fitted to would
    not do for that test, because they resemble each other more than a random sample does.

    Attributes:
        groups: The groups of the findings, the strongest first. Each has the key `cue`.
        image_loader: The reader of the images to which the cues are fitted.
        first_pass: The prediction and the encoded cells of each image, by shard and key.
    """

    forwards_per_row: ClassVar[int] = 2
    groups: Sequence[Group]
    image_loader: TrialImageLoader
    first_pass: Mapping[tuple[str, str], tuple[int, str]]
    _fitted_cues: dict[str, FittedCue | None] = field(default_factory=dict)
    _fitting_lock: threading.Lock = field(default_factory=threading.Lock)

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Look for a known shortcut in an image, and classify the image with the shortcut erased.

        A control edit is classified too, and the result is a `CensusRow`. Only the shortcuts of the
        image's predicted class are tried, and the first match is used. An image without a match
        only gets its prediction and the cost.
        """
        assert image.sample is not None
        prediction, cells = self.first_pass[image.sample.shard, image.sample.key]
        batch = ImageBatch(image.image_CHW[None], torch.tensor(decode_cells(cells))[None])
        probe = ClassProbe(self.model, prediction)
        for group in self.groups:
            fitted = self._get_fitted_cue(group) if group["predicted"] == prediction else None
            if fitted is None or not fitted.detector.detect(batch):
                continue
            cue = fitted.detector.cue
            edits = [cue.remove_from(batch), cue.remove_control_from(batch, fitted.control)]
            logits_2K = yield from probe.run_model(torch.cat(edits))
            without_cue, control = logits_2K.argmax(1).tolist()
            census = CensusRow(
                group_name=group["name"],
                target=prediction,
                prediction_without_cue=without_cue,
                control_prediction=control,
            )
            region = self.describe_region(image, cue.locate(batch)[0], prediction)
            return [census.to_columns() | region | probe.cost]
        return [CensusRow(target=prediction).to_columns() | probe.cost]

    def _get_fitted_cue(self, group: Group) -> FittedCue | None:
        """Return the detector and the control edit of the shortcut that a group of images shares.

        They are fitted on first use. The result is None if the images share no such shortcut.
        """
        with self._fitting_lock:
            if group["name"] not in self._fitted_cues:
                images = self.image_loader.load(group)
                self._fitted_cues[group["name"]] = images.fit_cue_with_control(group["cue"])
        return self._fitted_cues[group["name"]]


@dataclass(frozen=True, kw_only=True)
class PresenceWork(CensusWork):
    """The work that looks for all cues in an image, whatever the model makes of the image."""

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """List the known shortcuts, such as marks, in an image without running the model."""
        yield from ()
        batch = build_batch(image.image_CHW)
        cues = {group["name"]: self._get_fitted_cue(group) for group in self.groups}
        names = [name for name, cue in cues.items() if cue and cue.detector.detect(batch)]
        return [{"cues": names, "evaluations": 0, "seconds": 0.0}]
