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
from pipeline.engine import ObjectRows, Request, Spent, Task
from pipeline.engine.device import to_device, to_host
from pipeline.evaluation.work import Ready
from pipeline.findings.cues import CUES, Cue, Pictures, ground
from pipeline.findings.image import EvidenceWork, cells_of, pixels_of
from pipeline.findings.rows import EVIDENCE, Noted, cells_from
from pipeline.game.session import Turn
from pipeline.masking import OfImages, image_tokens
from pipeline.models import Model
from pipeline.players import View
from pipeline.report.coded import photograph
from pipeline.storage import RowKind
from pipeline.studies.work import Known, Row, Wanted, Work

logger = logging.getLogger(__name__)

FIRST = 16
"""Photographs that every cue is put on."""
PROMISING = 0.25
"""The `way` that they have to go for the trial to go on."""
SHOWN = 4
"""Composed pictures that a row keeps."""


class Learnt(NamedTuple):
    """A group's cue. Pictures have it from a likeness of `least` on; `distinct`: by how many
    standard deviations of others' likeness the group's is greater."""

    cue: Cue
    least: float
    distinct: float


class Sides(NamedTuple):
    """The pictures of a group; `others` of other predictions, `said_O`; and further ones, of which
    controls are made."""

    group: Pictures
    others: Pictures
    said_O: Tensor
    unrelated: Pictures

    def cue(self, kind: str) -> Cue | None:
        """None where they have nothing of this kind in common."""
        enough = len(self.group) >= CUES[kind].fewest
        return CUES[kind].of(self.group, self.others) if enough else None

    def learnt(self, cue: Cue) -> Learnt:
        own, others_O = cue.likeness(self.group).median(), cue.likeness(self.others)
        usual = others_O.median()  # some of the others may have it too
        deviation = 1.4826 * (others_O - usual).abs().median() + 1e-6
        return Learnt(cue, float(own + usual) / 2, float((own - usual) / deviation))


@dataclass(frozen=True)
class Album:
    """The images of trials as `work` reads them; `refs`: by shard and key."""

    work: Work
    refs: Mapping[tuple[str, str], SampleRef]
    others: Sequence[Noted]

    def sides(self, group: Mapping[str, Any]) -> Sides:
        """Raises ValueError where too few images can be read."""
        pictures, said_B = self._others
        strange_S = (said_B != group["predicted"]).nonzero()[:, 0]
        if len(strange_S) < 4:
            raise ValueError("too few images of other predictions can be read")
        aside = max(2, len(strange_S) // 5)
        unrelated_U, others_O = strange_S[:aside], strange_S[aside:]
        own, _ = self._read(group["tried"])
        return Sides(own, pictures[others_O], said_B[others_O], pictures[unrelated_U])

    @cached_property
    def _others(self) -> tuple[Pictures, Tensor]:
        return self._read(self.others)

    def _read(self, images: Iterable[Noted]) -> tuple[Pictures, Tensor]:
        read = list[tuple[Tensor, Tensor, Tensor]]()
        for shard, key, _, prediction, cells in images:
            try:
                _, image_CHW = self.work.image(self.refs[shard, key])
            except (KeyError, ValueError):
                logger.warning("%s/%s cannot be read any more: trials do without it", shard, key)
                continue
            read.append((image_CHW, torch.tensor(cells_from(cells)), torch.tensor(prediction)))
        if not read:
            raise ValueError("none of the images to be tried can be read")
        pixels_BCHW, cells_Bcc, said_B = map(torch.stack, zip(*read, strict=True))
        return Pictures(pixels_BCHW, cells_Bcc), said_B


@dataclass(frozen=True)
class Answers(OfImages):
    """What the model makes of each picture (C, H, W): its logits, or its `features`."""

    features: bool = False

    def launch(self, model: Model, pieces: list[ObjectRows], spent: Spent) -> Tensor:
        pictures = torch.stack([picture_CHW for piece in pieces for picture_CHW in piece])
        with torch.inference_mode():
            shown_BCHW = to_device(pictures, model.device).to(model.dtype)
            said_BD = (model.encode if self.features else model.logits)(shown_BCHW)
        spent(len(pictures))
        return to_host(said_BD.flatten(1).float())


@dataclass
class Asker:
    """Asks a model about one class in composed pictures, and counts what that costs."""

    model: Model
    predicted: int
    cost: Row = field(default_factory=lambda: {"evaluations": 0, "seconds": 0.0})

    def answers(self, pixels_BCHW: Tensor, *, features: bool = False) -> Turn[Tensor]:
        pictures = ObjectRows(list(self._possible(pixels_BCHW)))
        said, seconds, *_ = yield Request(Answers(features), pictures)
        self.cost["evaluations"] += len(pixels_BCHW)
        self.cost["seconds"] += seconds
        return torch.stack(list(said))

    def ask(self, pixels_BCHW: Tensor) -> Turn[tuple[list[bool], Tensor]]:
        """Whether the class is the answer, and its log-odds."""
        logits_BK = yield from self.answers(pixels_BCHW)
        sure_B = self.model.probabilities(logits_BK.double())[:, self.predicted]
        return (logits_BK.argmax(1) == self.predicted).tolist(), torch.logit(sure_B, 1e-6)

    def sees(self, pixels_BCHW: Tensor) -> Turn[float]:
        """How far features lie from those of the bare ground: the median."""
        both_BCHW = torch.cat([pixels_BCHW, ground(pixels_BCHW).expand_as(pixels_BCHW)])
        seen_BD, bare_BD = (yield from self.answers(both_BCHW, features=True)).chunk(2)
        return float((seen_BD - bare_BD).norm(dim=1).median())

    def photographs(self, pixels_BCHW: Tensor) -> list[str]:
        views = (View(one, self.model.preprocessing) for one in self._possible(pixels_BCHW))
        return [photograph(view.pixels_HWC / 255) for view in views]

    def _possible(self, pixels_BCHW: Tensor) -> Tensor:
        return pixels_BCHW.clamp(self.model.normalise(0), self.model.normalise(1))


def trial(asker: Asker, sides: Sides, cue: Cue, own: float, plain: float) -> Turn[Row]:
    """Columns of a cue, as `rows` describes them; `own` and `plain`: mean log-odds of the group's
    pictures and of the first others."""
    _, first_B = yield from asker.ask(cue.on(sides.others[:FIRST]))
    row: Row = {"way": _way(first_B, plain, own)}
    if row["way"] < PROMISING:
        return row
    learnt, group = sides.learnt(cue), sides.group
    lacking_O = cue.likeness(sides.others) < learnt.least
    if not lacking_O.any():
        return row
    others, control = sides.others[lacking_O], cue.control(group, sides.unrelated, sides.others)
    put_BCHW, moved = cue.on(others), cue.elsewhere()
    plain = float((yield from asker.ask(others.pixels_BCHW))[1].mean())
    row["put"], put_B = yield from asker.ask(put_BCHW)
    row["way"] = _way(put_B, plain, own)
    if not any(row["put"]):
        return row
    row["put_control"], control_B = yield from asker.ask(control.on(others))
    row["covered"], _ = yield from asker.ask(cue.off(group))
    row["covered_control"], _ = yield from asker.ask(cue.off_control(group, control))
    if moved is not None:
        row["moved"], _ = yield from asker.ask(moved.on(others))
    if (beside_ICHW := cue.beside(group)) is not None:
        usual = yield from asker.sees(others.pixels_BCHW[:FIRST])
        row["beside"] = ((yield from asker.sees(beside_ICHW)) + 1e-9) / (usual + 1e-9)
    turned, region_HW = np.flatnonzero(row["put"])[:SHOWN], cue.region(group[:1])[0]
    return row | {
        "way_control": _way(control_B, plain, own),
        "distinct": learnt.distinct,
        "alone": asker.photographs(cue.alone(group))[0],
        "raised": int((put_B > control_B + 1e-4).sum()),
        "shown": asker.photographs(put_BCHW[turned]),
        "shown_before": asker.photographs(others.pixels_BCHW[turned]),
        "said_before": sides.said_O[lacking_O][turned].tolist(),
        "cells": cells_of(region_HW),
        "share": float(region_HW.float().mean()),
    }


def _way(log_odds_B: Tensor, plain: float, own: float) -> float:
    return (float(log_odds_B.mean()) - plain) / max(own - plain, 1e-3)


Read = tuple[Sample, Sides, dict[str, Cue | None]]


@dataclass(frozen=True, kw_only=True)
class Trials(Work):
    """A row for each group and kind of cue, at the first of the group's images.

    `groups`: by that image's shard and key; `names`: columns that are the same in all rows.
    """

    kind: ClassVar[RowKind] = EVIDENCE
    groups: Mapping[tuple[str, str], Mapping[str, Any]]
    album: Album
    names: Mapping[str, Any]

    @cached_property
    def wanted(self) -> list[tuple[str, str]]:
        return [(name, kind) for name in self.fingerprints for kind in CUES]

    def check(self) -> None:
        """The model has been asked about these images before."""

    def forwards(self, wanted: Wanted, known: Container[Any]) -> int:
        """Those without which nobody knows whether there is more to ask."""
        return FIRST * (2 + len(wanted))

    def first_request(self) -> tuple[int, int]:
        """As if all pictures were asked for at once: each group under way holds them in memory."""
        return len(self.album.others), image_tokens(self.model)

    def row(self, shard: str, key: str, name: str, facet: str) -> Row:
        group = self.groups[shard, key]
        said = {"prediction": group["predicted"], "finding": group["name"], "method": name}
        place = {"dataset": self.data.name, "shard": shard, "key": key, "objective": facet}
        return place | said | {**self.names, "fingerprint": self.fingerprints[name]}

    def read(self, ref: SampleRef, wanted: Wanted, known: Known) -> Read:
        sides = self.album.sides(self.groups[ref.shard, ref.key])
        return self.sample(ref), sides, {kind: sides.cue(kind) for _, kind in wanted}

    def sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        return self.album.work.sample(ref)

    def explain(self, ready: Read, wanted: Wanted, known: Known) -> Task:
        sample, sides, cues = ready
        where, rows = (sample.shard, sample.key), list[Row]()
        asker = Asker(self.model, self.groups[where]["predicted"])
        try:
            own = float((yield from asker.ask(sides.group.pixels_BCHW))[1].mean())
            plain = float((yield from asker.ask(sides.others.pixels_BCHW[:FIRST]))[1].mean())
            for name, kind in wanted:
                row = self.row(*where, name, kind) | {"content": sample.content, "way": 0.0}
                if (cue := cues[kind]) is not None:
                    row |= yield from trial(asker, sides, cue, own, plain)
                rows.append(row | asker.cost | {"status": "ok"})
                asker = Asker(self.model, asker.predicted)
        except Exception as error:
            return self.failures(*where, wanted, error, content=sample.content)
        return rows


@dataclass(frozen=True, kw_only=True)
class Census(EvidenceWork):
    """Of `groups`, each with the kind of its `cue`, the first that is of an image's prediction and
    whose cue it has; where that lies, and what the model says `without` it."""

    groups: Sequence[Mapping[str, Any]]
    album: Album
    _learnt: dict[str, Learnt | None] = field(default_factory=dict)

    def _columns(self, ready: Ready, held: Row) -> Turn[Row]:
        evidence_HW = pixels_of(ready, (yield from self._front(ready, held)))
        cells_cc = torch.tensor(cells_from(cells_of(evidence_HW)))
        picture = Pictures(ready.view.image_CHW[None], cells_cc[None])
        for group in self.groups:
            if group["predicted"] != held["prediction"]:
                continue
            if group["name"] not in self._learnt:
                sides = self.album.sides(group)
                cue = sides.cue(group["cue"])
                self._learnt[group["name"]] = sides.learnt(cue) if cue else None
            learnt = self._learnt[group["name"]]
            if learnt is not None and learnt.cue.likeness(picture) >= learnt.least:
                asker = Asker(self.model, group["predicted"])
                logits_1K = yield from asker.answers(learnt.cue.off(picture))
                said = {"finding": group["name"], "without": int(logits_1K.argmax())}
                return said | self._of_region(ready, learnt.cue.region(picture)[0]) | asker.cost
        return {"evaluations": 0}
