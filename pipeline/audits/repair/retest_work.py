"""The work that repeats the stored tests of findings on a checkpoint."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar

from ...core.storage import RowKind
from ...inference.game.session import EngineCoroutine
from ...inference.players import View
from ...models.outputs import describe_non_finite_logits
from ...models.prediction_table import TableModel
from ...studies.base.work import Row
from ..findings.base.work import StepWork
from ..findings.editing.class_probe import ClassProbe
from ..findings.first_pass.class_scores import describe_scores
from ..findings.first_pass.table_work import look_up_prediction
from ..findings.replay import FindingReplay
from ..findings.rows import METHOD
from .rows import REPAIR


@dataclass(frozen=True, kw_only=True)
class RetestWork(StepWork):
    """The work that computes one row for a finding, and stores it under its first image."""

    kind: ClassVar[RowKind] = REPAIR
    forwards_per_row: ClassVar[int] = 128
    has_heavy_host_steps: ClassVar[bool] = False  # Opening a replay runs the model.
    finding_id: str
    open_replay: Callable[[str], FindingReplay]

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """One row, which is named after the finding."""
        return [(METHOD, self.finding_id)]

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Record for each pair of each test whether its two images get the finding's class."""
        measured = yield from self.open_replay(self.finding_id).measure_pairs()
        outcomes = {
            test: [[pair["hit"], pair["hit_control"]] for pair in pairs]
            for test, pairs in measured.items()
        }
        n_forwards = 2 * sum(map(len, measured.values()))
        return [{"outcomes": json.dumps(outcomes), "evaluations": n_forwards, "seconds": 0.0}]


@dataclass(frozen=True, kw_only=True)
class PredictionWork(StepWork):
    """The work that classifies each image."""

    kind: ClassVar[RowKind] = REPAIR

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Record the top class, and the scores of all classes."""
        if isinstance(self.model, TableModel):
            return [look_up_prediction(self, image)]
        probe = ClassProbe(self.model, 0)
        logits_1K = yield from probe.run_model(image.image_CHW[None])
        if not logits_1K.isfinite().all():
            raise ValueError(describe_non_finite_logits(logits_1K))
        scores = describe_scores(self, image, logits_1K[0])
        return [{"prediction": int(logits_1K.argmax()), **scores, **probe.cost}]
