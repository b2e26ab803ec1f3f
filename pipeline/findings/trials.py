"""One group: what its cues do to other photographs. One image: whether it has a cue that does."""

import logging
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pipeline.data import Sample, SampleRef
from pipeline.engine import ForwardCounter, ObjectRows, Request, Task
from pipeline.engine.device import to_device, to_host
from pipeline.evaluation.work import PreparedImage
from pipeline.findings.cues import CUE_TYPES, Cue, ImageBatch, compute_background_colour
from pipeline.findings.evidence import EvidenceWork, build_player_mask, pool_to_cells
from pipeline.findings.rows import EVIDENCE, ImageRecord, decode_cells
from pipeline.game.session import EngineCoroutine
from pipeline.masking import WholeImageProgram, count_image_tokens
from pipeline.models import Model
from pipeline.players import View
from pipeline.report.encoding import encode_rgb_image
from pipeline.storage import RowKind
from pipeline.studies.work import KnownRows, RequestedRows, Row, Work

logger = logging.getLogger(__name__)

FIRST = 16
"""Photographs that every cue is put on."""
PROMISING = 0.25
"""The `way` that they have to go for the trial to go on."""
SHOWN = 4
"""Composed pictures that a row keeps."""


class CueDetector(NamedTuple):
    """A group's cue. Pictures have it from a likeness of `least` on; `distinct`: by how many
    standard deviations of others' likeness the group's is greater."""

    cue: Cue
    least: float
    distinct: float


class TrialImages(NamedTuple):
    """The pictures of a group; `others` of other predictions, `said_O`; and further ones, of which
    controls are made."""

    group: ImageBatch
    others: ImageBatch
    said_O: Tensor
    unrelated: ImageBatch

    def cue(self, kind: str) -> Cue | None:
        """None where they have nothing of this kind in common."""
        enough = len(self.group) >= CUE_TYPES[kind].min_images
        return CUE_TYPES[kind].fit(self.group, self.others) if enough else None

    def learnt(self, cue: Cue) -> CueDetector:
        own, others_O = cue.measure_presence(self.group).median(), cue.measure_presence(self.others)
        usual = others_O.median()  # some of the others may have it too
        deviation = 1.4826 * (others_O - usual).abs().median() + 1e-6
        return CueDetector(cue, float(own + usual) / 2, float((own - usual) / deviation))


@dataclass(frozen=True)
class TrialImageLoader:
    """The images of trials as `work` reads them; `refs`: by shard and key."""

    work: Work
    refs: Mapping[tuple[str, str], SampleRef]
    others: Sequence[ImageRecord]

    def sides(self, group: Mapping[str, Any]) -> TrialImages:
        """Raises ValueError where too few images can be read."""
        pictures, said_B = self._others
        strange_S = (said_B != group["predicted"]).nonzero()[:, 0]
        if len(strange_S) < 4:
            raise ValueError("too few images of other predictions can be read")
        aside = max(2, len(strange_S) // 5)
        unrelated_U, others_O = strange_S[:aside], strange_S[aside:]
        own, _ = self._read(group["tried"])
        return TrialImages(own, pictures[others_O], said_B[others_O], pictures[unrelated_U])

    @cached_property
    def _others(self) -> tuple[ImageBatch, Tensor]:
        return self._read(self.others)

    def _read(self, images: Iterable[ImageRecord]) -> tuple[ImageBatch, Tensor]:
        read = list[tuple[Tensor, Tensor, Tensor]]()
        for shard, key, _, prediction, cells in images:
            try:
                _, image_CHW = self.work.load_image(self.refs[shard, key])
            except (KeyError, ValueError):
                logger.warning("%s/%s cannot be read any more: trials do without it", shard, key)
                continue
            read.append((image_CHW, torch.tensor(decode_cells(cells)), torch.tensor(prediction)))
        if not read:
            raise ValueError("none of the images to be tried can be read")
        pixels_BCHW, cells_Bcc, said_B = map(torch.stack, zip(*read, strict=True))
        return ImageBatch(pixels_BCHW, cells_Bcc), said_B


@dataclass(frozen=True)
class ForwardProgram(WholeImageProgram):
    """What the model makes of each picture (C, H, W): its logits, or its `features`."""

    features: bool = False

    def launch(self, model: Model, pieces: list[ObjectRows], spent: ForwardCounter) -> Tensor:
        pictures = torch.stack([picture_CHW for piece in pieces for picture_CHW in piece])
        with torch.inference_mode():
            shown_BCHW = to_device(pictures, model.device).to(model.dtype)
            said_BD = (model.encode if self.features else model.logits)(shown_BCHW)
        spent(len(pictures))
        return to_host(said_BD.flatten(1).float())


@dataclass
class ClassProbe:
    """Asks a model about one class in composed pictures, and counts what that costs."""

    model: Model
    predicted: int
    cost: Row = field(default_factory=lambda: {"evaluations": 0, "seconds": 0.0})

    def answers(self, pixels_BCHW: Tensor, *, features: bool = False) -> EngineCoroutine[Tensor]:
        pictures = ObjectRows(list(self._possible(pixels_BCHW)))
        said, seconds, *_ = yield Request(ForwardProgram(features), pictures)
        self.cost["evaluations"] += len(pixels_BCHW)
        self.cost["seconds"] += seconds
        return torch.stack(list(said))

    def ask(self, pixels_BCHW: Tensor) -> EngineCoroutine[tuple[list[bool], Tensor]]:
        """Whether the class is the answer, and its log-odds."""
        logits_BK = yield from self.answers(pixels_BCHW)
        sure_B = self.model.probabilities(logits_BK.double())[:, self.predicted]
        return (logits_BK.argmax(1) == self.predicted).tolist(), torch.logit(sure_B, 1e-6)

    def sees(self, pixels_BCHW: Tensor) -> EngineCoroutine[float]:
        """How far features lie from those of the bare ground: the median."""
        both_BCHW = torch.cat(
            [pixels_BCHW, compute_background_colour(pixels_BCHW).expand_as(pixels_BCHW)]
        )
        seen_BD, bare_BD = (yield from self.answers(both_BCHW, features=True)).chunk(2)
        return float((seen_BD - bare_BD).norm(dim=1).median())

    def photographs(self, pixels_BCHW: Tensor) -> list[str]:
        views = (View(one, self.model.preprocessing) for one in self._possible(pixels_BCHW))
        return [encode_rgb_image(view.pixels_HWC / 255) for view in views]

    def _possible(self, pixels_BCHW: Tensor) -> Tensor:
        return pixels_BCHW.clamp(self.model.normalise(0), self.model.normalise(1))


def run_trial(
    asker: ClassProbe, sides: TrialImages, cue: Cue, own: float, plain: float
) -> EngineCoroutine[Row]:
    """Columns of a cue, as `rows` describes them; `own` and `plain`: mean log-odds of the group's
    pictures and of the first others."""
    _, first_B = yield from asker.ask(cue.add_to(sides.others[:FIRST]))
    row: Row = {"way": _way(first_B, plain, own)}
    if row["way"] < PROMISING:
        return row
    learnt, group = sides.learnt(cue), sides.group
    lacking_O = cue.measure_presence(sides.others) < learnt.least
    if not lacking_O.any():
        return row
    others, control = (
        sides.others[lacking_O],
        cue.build_control(group, sides.unrelated, sides.others),
    )
    put_BCHW, moved = cue.add_to(others), cue.build_displaced_cue()
    plain = float((yield from asker.ask(others.pixels_BCHW))[1].mean())
    row["put"], put_B = yield from asker.ask(put_BCHW)
    row["way"] = _way(put_B, plain, own)
    if not any(row["put"]):
        return row
    row["put_control"], control_B = yield from asker.ask(control.add_to(others))
    row["covered"], _ = yield from asker.ask(cue.remove_from(group))
    row["covered_control"], _ = yield from asker.ask(cue.remove_control_from(group, control))
    if moved is not None:
        row["moved"], _ = yield from asker.ask(moved.add_to(others))
    if (beside_ICHW := cue.erase_with_margin(group)) is not None:
        usual = yield from asker.sees(others.pixels_BCHW[:FIRST])
        row["beside"] = ((yield from asker.sees(beside_ICHW)) + 1e-9) / (usual + 1e-9)
    turned, region_HW = np.flatnonzero(row["put"])[:SHOWN], cue.locate(group[:1])[0]
    return row | {
        "way_control": _way(control_B, plain, own),
        "distinct": learnt.distinct,
        "alone": asker.photographs(cue.render_alone(group))[0],
        "raised": int((put_B > control_B + 1e-4).sum()),
        "shown": asker.photographs(put_BCHW[turned]),
        "shown_before": asker.photographs(others.pixels_BCHW[turned]),
        "said_before": sides.said_O[lacking_O][turned].tolist(),
        "cells": pool_to_cells(region_HW),
        "share": float(region_HW.float().mean()),
    }


def _way(log_odds_B: Tensor, plain: float, own: float) -> float:
    return (float(log_odds_B.mean()) - plain) / max(own - plain, 1e-3)


Read = tuple[Sample, TrialImages, dict[str, Cue | None]]


@dataclass(frozen=True, kw_only=True)
class TrialWork(Work):
    """A row for each group and kind of cue, at the first of the group's images.

    `groups`: by that image's shard and key; `names`: columns that are the same in all rows.
    """

    kind: ClassVar[RowKind] = EVIDENCE
    groups: Mapping[tuple[str, str], Mapping[str, Any]]
    image_loader: TrialImageLoader
    constant_columns: Mapping[str, Any]

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        return [(name, kind) for name in self.fingerprints for kind in CUE_TYPES]

    def check_settings(self) -> None:
        """The model has been asked about these images before."""

    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        """Those without which nobody knows whether there is more to ask."""
        return FIRST * (2 + len(wanted))

    def measure_smallest_request(self) -> tuple[int, int]:
        """As if all pictures were asked for at once: each group under way holds them in memory."""
        return len(self.image_loader.others), count_image_tokens(self.model)

    def build_row(self, shard: str, key: str, name: str, facet: str) -> Row:
        group = self.groups[shard, key]
        said = {"prediction": group["predicted"], "finding": group["name"], "method": name}
        place = {"dataset": self.data.name, "shard": shard, "key": key, "objective": facet}
        return place | said | {**self.constant_columns, "fingerprint": self.fingerprints[name]}

    def prepare_image(self, ref: SampleRef, wanted: RequestedRows, known: KnownRows) -> Read:
        sides = self.image_loader.sides(self.groups[ref.shard, ref.key])
        return self.read_sample(ref), sides, {kind: sides.cue(kind) for _, kind in wanted}

    def read_sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        return self.image_loader.work.read_sample(ref)

    def compute_rows(self, ready: Read, wanted: RequestedRows, known: KnownRows) -> Task:
        sample, sides, cues = ready
        where, rows = (sample.shard, sample.key), list[Row]()
        asker = ClassProbe(self.model, self.groups[where]["predicted"])
        try:
            own = float((yield from asker.ask(sides.group.pixels_BCHW))[1].mean())
            plain = float((yield from asker.ask(sides.others.pixels_BCHW[:FIRST]))[1].mean())
            for name, kind in wanted:
                row = self.build_row(*where, name, kind) | {"content": sample.content, "way": 0.0}
                if (cue := cues[kind]) is not None:
                    row |= yield from run_trial(asker, sides, cue, own, plain)
                rows.append(row | asker.cost | {"status": "ok"})
                asker = ClassProbe(self.model, asker.predicted)
        except Exception as error:
            return self.build_failed_rows(*where, wanted, error, content=sample.content)
        return rows


@dataclass(frozen=True, kw_only=True)
class CensusWork(EvidenceWork):
    """Of `groups`, each with the kind of its `cue`, the first that is of an image's prediction and
    whose cue it has; where that lies, and what the model says `without` it."""

    groups: Sequence[Mapping[str, Any]]
    image_loader: TrialImageLoader
    _learnt: dict[str, CueDetector | None] = field(default_factory=dict)

    def _columns(self, ready: PreparedImage, held: Row) -> EngineCoroutine[Row]:
        evidence_HW = build_player_mask(ready, (yield from self._front(ready, held)))
        cells_cc = torch.tensor(decode_cells(pool_to_cells(evidence_HW)))
        picture = ImageBatch(ready.view.image_CHW[None], cells_cc[None])
        for group in self.groups:
            if group["predicted"] != held["prediction"]:
                continue
            if group["name"] not in self._learnt:
                sides = self.image_loader.sides(group)
                cue = sides.cue(group["cue"])
                self._learnt[group["name"]] = sides.learnt(cue) if cue else None
            learnt = self._learnt[group["name"]]
            if learnt is not None and learnt.cue.measure_presence(picture) >= learnt.least:
                asker = ClassProbe(self.model, group["predicted"])
                logits_1K = yield from asker.answers(learnt.cue.remove_from(picture))
                said = {"finding": group["name"], "without": int(logits_1K.argmax())}
                return said | self._of_region(ready, learnt.cue.locate(picture)[0]) | asker.cost
        return {"evaluations": 0}
