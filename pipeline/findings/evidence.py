"""One image: what its decision rests on, and what stands in its label's way."""

from collections.abc import Container, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d, interpolate, normalize

from pipeline.engine import Task
from pipeline.evaluation.rows import CURVES
from pipeline.evaluation.work import CurvesWork, PreparedImage
from pipeline.findings.rows import CELLS_PER_SIDE, EVIDENCE
from pipeline.game import Coalitions, Objective
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.methods import Attribution
from pipeline.methods.subset import Subset
from pipeline.metrics.boxes import Boxes
from pipeline.metrics.regions import Regions
from pipeline.players.label_maps import rasterise_boxes, read_sample_boxes
from pipeline.scores.target import Target
from pipeline.searches.greedy import Greedy
from pipeline.storage import RowKind
from pipeline.studies.work import KnownRows, RequestedRows, Row

FEATURES = 64
"""Numbers that are kept of a model's features: distances are next to the same in so many random
directions (Johnson and Lindenstrauss)."""
CURE = Subset(score=Target(visible="others"), search=Greedy(), stop="flip", gain=True, area=0.25)
"""Hides whatever stands most in a label's way, until the model gives it or a quarter is hidden."""
SEED = 0


@dataclass(frozen=True, kw_only=True)
class EvidenceWork(CurvesWork):
    """The front of each stored order up to the flip, and the model's features of it alone and of
    the whole image; where `judge` knows of boxes, how much lies outside them."""

    kind: ClassVar[RowKind] = EVIDENCE
    source_kind: ClassVar[RowKind] = CURVES

    @cached_property
    def expected_rows(self) -> list[tuple[str, Objective]]:
        return [(name, "insertion") for name in self.methods]

    def check_settings(self) -> None:
        """Whoever found the orders has tried these settings."""

    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        return 2 * len(wanted)

    def build_row(self, shard: str, key: str, name: str, facet: Objective) -> Row:
        row = super().build_row(shard, key, name, facet)
        row["order_fingerprint"] = self.fingerprints[name]  # trials stand on it
        return {column: row[column] for column in row if column in EVIDENCE.schema.names}

    def compute_rows(self, ready: PreparedImage, wanted: RequestedRows, known: KnownRows) -> Task:
        sample, rows = ready.sample, list[Row]()
        for place in wanted:
            where = (sample.shard, sample.key)
            said: Row = {"label": sample.label, "content": sample.content}
            try:
                if (held := known.get(place)) is None:
                    raise ValueError("no order is there that says what its decision rests on")
                said |= {name: held[name] for name in ("label", "prediction", "target")}
                columns = yield from self._columns(ready, held)
                rows.append(self.build_row(*where, *place) | said | columns | {"status": "ok"})
            except Exception as error:
                rows += self.build_failed_rows(*where, [place], error, **said)
        return rows

    def _columns(self, ready: PreparedImage, held: Row) -> EngineCoroutine[Row]:
        session = yield from self._begun(ready, held)
        front, n_players = (yield from self._front(ready, held)), len(session.share_N)
        shown_2N, heat_N = torch.zeros(2, n_players, dtype=torch.bool), torch.zeros(n_players)
        shown_2N[0, front] = shown_2N[1] = True
        heat_N[held["order"]] = 1 - torch.arange(len(held["order"])) / n_players
        request = session.get_context(self.masking).request(Coalitions(shown_2N, features=True))
        seen, seconds, *_ = yield request
        features_2D = seen.features_CD.flatten(1).float()
        features_2D = normalize(features_2D @ _directions(features_2D.shape[1]))
        return self._of_region(ready, build_player_mask(ready, front)) | {
            "n_players": n_players,
            "evidence": np.array(front, np.uint16),
            "heat": pool_to_cells(heat_N[session.regions_HW]),
            "probability": float(seen.probability_C[0]),
            "features": features_2D.flatten().half().numpy(),
            "evaluations": 2,
            "seconds": seconds,
        }

    def _front(self, ready: PreparedImage, held: Row) -> EngineCoroutine[list[int]]:
        """By the row's curve, or by a new one where another judge or masking has made that."""
        if held["judge"] != "regions" or held["curve_masking"] != held["masking"]:
            session = yield from self._begun(ready, held)
            yield from session.evaluate_full_image(self.masking, held["target"])
            game = yield from session.open_game(self.masking)
            order = Attribution(order=list(held["order"]), evaluations=0)
            curve, _ = yield from session.play(
                Regions().judge(order, "insertion", game), self.masking
            )
            held = held | {"flip": curve["flip"], "log_odds": list(curve["log_odds"])}
        return select_evidence_players(held)

    def _of_region(self, ready: PreparedImage, region_HW: Tensor) -> Row:
        size = {"cells": pool_to_cells(region_HW), "share": float(region_HW.float().mean())}
        return size | {"outside": self._outside(ready, region_HW)}

    def _outside(self, ready: PreparedImage, region_HW: Tensor) -> float | None:
        """Which share of a region lies outside the object's boxes, None where nobody knows."""
        if not isinstance(self.judge, Boxes) or not region_HW.any():
            return None
        try:
            boxes = read_sample_boxes(ready.sample, self.judge.field)
            inside_HW = rasterise_boxes(
                boxes, self.judge.form, ready.sample, self.model.preprocessing
            )
        except ValueError:
            return None
        return float((region_HW & ~inside_HW).sum() / region_HW.sum())

    def _begun(self, ready: PreparedImage, held: Row) -> EngineCoroutine[ImageSession]:
        assert ready.regions_HW is not None  # what heat has cut is kept beside the order
        session = ImageSession(
            self.model, ready.view, ready.regions_HW, ready.sample.key, ready.masking_states
        )
        session.classes = (held["target"],)
        yield from session.prepare(self.masking)
        return session


@dataclass(frozen=True, kw_only=True)
class CureWork(EvidenceWork):
    """Cells of the least that has to be hidden of an image for the model to give its label, none
    where nothing helps."""

    def _columns(self, ready: PreparedImage, held: Row) -> EngineCoroutine[Row]:
        session, label = (yield from self._begun(ready, held)), held["label"]
        _, n_classes = yield from session.evaluate_full_image(self.masking, max(label, 0))
        if not 0 <= label < n_classes:
            return {"cure": [], "evaluations": 1}
        game = yield from session.open_game(self.masking)
        explained, cost = yield from session.play(CURE.explain(game), self.masking)
        (found,) = explained.values()
        cure = list[float]()
        if found.path is not None and len(found.path) and found.path.top1_C[-1]:
            hidden_HW = torch.isin(session.regions_HW, torch.tensor(found.order))
            cure = pool_to_cells(hidden_HW).tolist()
        return {"cure": cure, "evaluations": 2 + found.evaluations, "seconds": cost.seconds}


def select_evidence_players(held: Row) -> list[int]:
    """The players that an order has shown when the target is the prediction and, as a model may say
    so of a blank image too, half of what lies between that and the whole image is reached."""
    order, log_odds = list(held["order"]), np.asarray(held["log_odds"] or [], float)
    shown = max(0, held["flip"] or 0)
    if len(log_odds) == len(order) + 1:
        half = (log_odds[0] + log_odds[-1]) / 2
        shown = max(shown, int((log_odds >= half).argmax()))
    return order[:shown]


def build_player_mask(ready: PreparedImage, players: list[int]) -> Tensor:
    """Bool (H, W)."""
    assert ready.regions_HW is not None
    return torch.isin(ready.regions_HW, torch.tensor(players, dtype=torch.long))


def pool_to_cells(region_HW: Tensor) -> np.ndarray:
    """The share of each of CELLS x CELLS cells that a region covers, as rows hold it."""
    return (
        adaptive_avg_pool2d(region_HW[None].float(), (CELLS_PER_SIDE, CELLS_PER_SIDE))
        .flatten()
        .half()
        .numpy()
    )


def upsample_cells(cells_P: Any, size: Sequence[int]) -> np.ndarray:
    """Such cells at each pixel, (H, W)."""
    cells_11cc = torch.tensor(np.asarray(cells_P, np.float32)).view(
        1, 1, CELLS_PER_SIDE, CELLS_PER_SIDE
    )
    return interpolate(cells_11cc, tuple(size), mode="nearest-exact")[0, 0].numpy()


def upsample_cells_to_mask(cells_P: Any, size: Sequence[int]) -> np.ndarray:
    """The pixels of cells that a region has more than a corner of, bool (H, W)."""
    share_HW = upsample_cells(cells_P, size)
    return share_HW > share_HW.max() / 4


@lru_cache(maxsize=4)
def _directions(n: int) -> Tensor:
    """Random directions (n, FEATURES), the same everywhere."""
    return torch.randn(n, FEATURES, generator=torch.Generator().manual_seed(SEED))
