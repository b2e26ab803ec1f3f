"""The form that a metric takes under the setting `curve_points`."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

from ...core.components import get_component_name
from ...inference.game import Game, Objective
from ..methods import Attribution
from .curve_sampling import choose_stride
from .direction import ESTIMATE_PREFIX
from .measures import Measures, get_declared_measures
from .pixel_steps import PixelSteps
from .protocol import Metric, MetricTask, MetricTraits
from .regions import Regions
from .srg import Srg


@dataclass(frozen=True, kw_only=True)
class Estimated:
    """Wraps an AUC metric, and estimates its value from about `points` points of each curve."""

    component_id: ClassVar[str] = "pipeline.judges.estimated.Estimated"

    reads_magnitudes: ClassVar[bool] = False

    metric: Regions | PixelSteps | Srg
    points: int

    def __str__(self) -> str:
        return f"{get_component_name(self.metric)} at {self.points} points"

    @property
    def reads_pixels(self) -> bool:
        """Whether the wrapped metric scores pixels instead of patches."""
        return self.metric.reads_pixels

    @property
    def ranks_pixels(self) -> bool:
        """Whether the wrapped metric orders the players by the ranks of their pixels."""
        return MetricTraits(self.metric).ranks_pixels

    @property
    def measures(self) -> Measures:
        """The declarations of the wrapped metric."""
        return get_declared_measures(self.metric)

    @property
    def scored_objectives(self) -> Sequence[Objective]:
        """The curves of the wrapped metric."""
        return MetricTraits(self.metric).scored_objectives

    @property
    def reads_labels(self) -> bool:
        """Whether the wrapped metric needs the true classes."""
        return MetricTraits(self.metric).reads_labels

    def follows_order(self, objective: Objective) -> bool:
        """Return False, because a step of the curve may take several players."""
        return False

    def forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes for one order."""
        n_curves = 2 if isinstance(self.metric, Srg) else 1
        n_inner_points = self.metric.forwards(n_players) // n_curves
        return n_curves * math.ceil(n_inner_points / choose_stride(n_inner_points, self.points))

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Score an order. The name of the measure says that its value is an estimate."""
        columns = yield from self.metric.judge(attribution, objective, game, self.points)
        return columns | {"measure": ESTIMATE_PREFIX + columns["measure"]}


def apply_curve_points(metric: Any, points: int | None) -> Metric:
    """Wrap an AUC metric so that it samples `points` points. Other metrics stay unchanged."""
    is_area = type(metric) in (Regions, PixelSteps, Srg)  # A subclass may need whole curves.
    return Estimated(metric=metric, points=points) if points and is_area else metric
