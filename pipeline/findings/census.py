"""The census step: check every image with a finding's prediction for the finding's cue."""

from collections.abc import Sequence
from dataclasses import dataclass, field

import torch

from ..evaluation.work import PreparedImage
from ..game.session import EngineCoroutine
from ..studies.work import Row
from .cells import pool_to_cells
from .class_probe import ClassProbe
from .cues import ImageBatch
from .evidence import EvidenceWork, build_player_mask
from .rows import Group, decode_cells
from .trial_images import CueDetector, TrialImageLoader


@dataclass(frozen=True, kw_only=True)
class CensusWork(EvidenceWork):
    """The work that assigns each image to the strongest finding whose cue it has, if any.

    Attributes:
        groups: The groups of the findings, the strongest first. Each has the key `cue`.
        image_loader: The reader of the images to which the cues are fitted.
    """

    groups: Sequence[Group]
    image_loader: TrialImageLoader
    _detectors: dict[str, CueDetector | None] = field(default_factory=dict)

    def _compute_columns(self, image: PreparedImage, order_row: Row) -> EngineCoroutine[Row]:
        """Return the image's finding, the region of its cue, and the prediction without the cue.

        If the image has the cue of no finding, the only column is `evaluations`.

        Only findings for the image's predicted class are tried, and the first match is used.
        """
        evidence = yield from self._find_evidence(image, order_row)
        evidence_cc = torch.tensor(decode_cells(pool_to_cells(build_player_mask(image, evidence))))
        batch = ImageBatch(image.view.image_CHW[None], evidence_cc[None])
        for group in self.groups:
            if group["predicted"] != order_row["prediction"]:
                continue
            detector = self._get_detector(group)
            if detector is not None and detector.cue.measure_presence(batch) >= detector.threshold:
                probe = ClassProbe(self.model, group["predicted"])
                logits_1K = yield from probe.run_model(detector.cue.remove_from(batch))
                return {
                    "finding": group["name"],
                    "without": int(logits_1K.argmax()),
                    **self._describe_region(image, detector.cue.locate(batch)[0]),
                    **probe.cost,
                }
        return {"evaluations": 0}

    def _get_detector(self, group: Group) -> CueDetector | None:
        """Return the detector of a group's cue, fitted on first use, or None if no cue fits."""
        if group["name"] not in self._detectors:
            images = self.image_loader.load(group)
            cue = images.fit_cue(group["cue"])
            self._detectors[group["name"]] = images.fit_detector(cue) if cue else None
        return self._detectors[group["name"]]
