"""The evidence step: find the players of each image that are enough for its prediction."""

from collections.abc import Container
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any, ClassVar

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import normalize

from ..engine import Task
from ..evaluation.rows import CURVES
from ..evaluation.work import CurvesWork, PreparedImage
from ..game import Coalitions, Objective
from ..game.session import EngineCoroutine, ImageSession
from ..methods import Attribution
from ..metrics.boxes import Boxes
from ..metrics.regions import Regions
from ..players.bounding_boxes import rasterise_boxes, read_sample_boxes
from ..storage import RowKind
from ..studies.work import KnownRows, RequestedRows, Row
from .cells import pool_to_cells
from .rows import EVIDENCE

PROJECTED_FEATURE_SIZE = 64
"""Features are stored as their projection onto this many random directions, which almost preserves
their distances (Johnson and Lindenstrauss)."""
PROJECTION_SEED = 0


@dataclass(frozen=True, kw_only=True)
class EvidenceWork(CurvesWork):
    """The work that reads each image's stored insertion order and describes its evidence.

    The evidence is the first players of the order that are enough for the model's prediction. A row
    holds these players, and the model's features of the evidence alone and of the whole image. If
    `judge` is the metric `Boxes`, the row also holds the fraction of the evidence that lies outside
    the object's boxes.

    The other steps that work image by image are subclasses that override `_compute_columns`.
    """

    kind: ClassVar[RowKind] = EVIDENCE
    source_kind: ClassVar[RowKind] = CURVES

    @cached_property
    def expected_rows(self) -> list[tuple[str, Objective]]:
        """One row for the insertion order of each method."""
        return [(name, "insertion") for name in self.methods]

    def check_settings(self) -> None:
        """Do nothing, because the run that computed the orders has checked these settings."""

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Return the expected number of forward passes, which is two for each requested row.

        One pass shows only the players that are enough for the prediction, and one the whole image.
        """
        return 2 * len(requested)

    def build_row(self, shard: str, key: str, method_name: str, facet: Objective) -> Row:
        """Return a new row with the columns that identify the image, the model and the method."""
        row = super().build_row(shard, key, method_name, facet)
        # Trials depend on this row in the way that a curve depends on its order.
        row["order_fingerprint"] = self.fingerprints[method_name]
        return {column: value for column, value in row.items() if column in EVIDENCE.schema.names}

    def compute_rows(
        self, image: PreparedImage, requested: RequestedRows, known: KnownRows
    ) -> Task:
        """Compute this step's row from each stored order. A missing order gives a failed row.

        Any exception while a row is computed also gives a failed row, and is not raised.
        """
        sample = image.sample
        rows: list[Row] = []
        for row_id in requested:
            columns: Row = {"label": sample.label, "content": sample.content}
            try:
                order_row = known.get(row_id)
                if order_row is None:
                    raise ValueError(
                        "This image has no stored order. Run `pixel-quorum evaluate` first."
                    )
                columns |= {name: order_row[name] for name in ("label", "prediction", "target")}
                results = yield from self._compute_columns(image, order_row)
                row = self.build_row(sample.shard, sample.key, *row_id)
                rows.append(row | columns | results | {"status": "ok"})
            except Exception as error:
                rows += self.build_failed_rows(sample.shard, sample.key, [row_id], error, **columns)
        return rows

    def _compute_columns(self, image: PreparedImage, order_row: Row) -> EngineCoroutine[Row]:
        """Return the columns of this step for one image, given the stored row with its order."""
        session = yield from self._open_target_session(image, order_row)
        evidence = yield from self._find_evidence(image, order_row)
        n_players = len(session.share_N)
        coalitions_2N = torch.zeros(2, n_players, dtype=torch.bool)
        coalitions_2N[0, evidence] = True
        coalitions_2N[1] = True
        context = session.get_context(self.masking)
        outputs, seconds, *_ = yield context.request(Coalitions(coalitions_2N, features=True))
        features_2D = outputs.features_CD.flatten(1).float()
        features_2D = normalize(features_2D @ _get_random_projection(features_2D.shape[1]))
        heat_N = torch.zeros(n_players)
        heat_N[order_row["order"]] = 1 - torch.arange(len(order_row["order"])) / n_players
        return self._describe_region(image, build_player_mask(image, evidence)) | {
            "n_players": n_players,
            "evidence": np.array(evidence, np.uint16),
            "heat": pool_to_cells(heat_N[session.regions_HW]),
            "probability": float(outputs.probability_C[0]),
            "features": features_2D.flatten().half().numpy(),
            "evaluations": 2,
            "seconds": seconds,
        }

    def _find_evidence(self, image: PreparedImage, order_row: Row) -> EngineCoroutine[list[int]]:
        """Return the first players of the order that are enough for the prediction, possibly none.

        They are read from the order's insertion curve. The curve is computed again if the stored
        curve comes from another metric or masking.
        """
        if order_row["judge"] == "regions" and order_row["curve_masking"] == order_row["masking"]:
            return select_evidence_players(order_row)
        session = yield from self._open_target_session(image, order_row)
        yield from session.evaluate_full_image(self.masking, order_row["target"])
        game = yield from session.open_game(self.masking)
        attribution = Attribution(order=list(order_row["order"]), evaluations=0)
        curve, _ = yield from session.play(
            Regions().judge(attribution, "insertion", game), self.masking
        )
        new_curve = {"flip": curve["flip"], "log_odds": list(curve["log_odds"])}
        return select_evidence_players(order_row | new_curve)

    def _describe_region(self, image: PreparedImage, region_HW: Tensor) -> Row:
        """Return the columns `cells`, `share` and `outside` for a region of the image.

        They hold the region pooled to a coarse grid, its fraction of the image, and the result of
        `_measure_outside_boxes`.
        """
        return {
            "cells": pool_to_cells(region_HW),
            "share": float(region_HW.float().mean()),
            "outside": self._measure_outside_boxes(image, region_HW),
        }

    def _measure_outside_boxes(self, image: PreparedImage, region_HW: Tensor) -> float | None:
        """Return the fraction of a region that lies outside the object's labelled boxes.

        The result is None if the region is empty, or if no boxes are configured or readable.
        """
        if not isinstance(self.judge, Boxes) or not region_HW.any():
            return None
        try:
            boxes = read_sample_boxes(image.sample, self.judge.field)
            inside_HW = rasterise_boxes(
                boxes, self.judge.form, image.sample, self.model.preprocessing
            )
        except ValueError:
            return None
        return float((region_HW & ~inside_HW).sum() / region_HW.sum())

    def _open_target_session(
        self, image: PreparedImage, order_row: Row
    ) -> EngineCoroutine[ImageSession]:
        """Return a session that is prepared for the masking and reads the order's target class."""
        # Even regions that depend on a heatmap are known here, because the order's row stores them.
        assert image.regions_HW is not None
        session = ImageSession(
            self.model, image.view, image.regions_HW, image.sample.key, image.masking_states
        )
        session.classes = (order_row["target"],)
        yield from session.prepare(self.masking)
        return session


def select_evidence_players(order_row: Row) -> list[int]:
    """Take the shortest prefix of an insertion order that is enough for the prediction.

    The prefix must make the target the top class. A model may also predict the target for a blank
    image, so the log-odds must in addition be halfway from the blank image to the whole image.

    Args:
        order_row: A row with the columns `order`, `flip` and `log_odds`. The second condition only
            applies if the curve has a point for every player of the order.

    Returns:
        The players of the prefix, the most important first. The list may be empty.
    """
    order = list(order_row["order"])
    log_odds_G = np.asarray(order_row["log_odds"] or [], float)
    n_needed = max(0, order_row["flip"] or 0)
    if len(log_odds_G) == len(order) + 1:
        halfway = (log_odds_G[0] + log_odds_G[-1]) / 2
        n_needed = max(n_needed, int((log_odds_G >= halfway).argmax()))
    return order[:n_needed]


def build_player_mask(image: PreparedImage, players: list[int]) -> Tensor:
    """Mark the pixels that belong to any of the given players.

    Args:
        image: An image that has been cut into players.
        players: The indices of the players.

    Returns:
        A boolean mask (H, W).
    """
    assert image.regions_HW is not None
    return torch.isin(image.regions_HW, torch.tensor(players, dtype=torch.long))


@lru_cache(maxsize=4)
def _get_random_projection(n_features: int) -> Tensor:
    """Return a Gaussian matrix (n_features, PROJECTED_FEATURE_SIZE), the same in every process.

    The matrix is cached, so do not write to it.
    """
    generator = torch.Generator().manual_seed(PROJECTION_SEED)
    return torch.randn(n_features, PROJECTED_FEATURE_SIZE, generator=generator)
