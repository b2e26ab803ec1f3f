"""Supply the heatmaps of version 0.3 for results that have players instead of a heatmap.

That version read a search by its ranks or scores, and its pointing game took a corner of the first
player. These are the `released` maps. The `revised` maps are a search's gains and the middle of the
player. A night keeps the maps of its baseline, and lists the methods in the setting
`released_maps`, which no command offers.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, ClassVar

from ...attribution.methods import Attribution, Method
from ...attribution.methods.base import MethodTraits
from ...attribution.metrics import Metric, MetricTask
from ...attribution.metrics.importance import compute_pixel_importance
from ...attribution.metrics.player_maps import reads_gain_map
from ...attribution.metrics.protocol import MetricTraits
from ...inference.game import Game, Objective

RELEASED_MAPS_SETTING = "released_maps"
RELEASED_RULES = "the heatmap rules of version 0.3"


@dataclass(frozen=True)
class ReleasedMapMetric:
    """Wraps a metric, so that it reads a method's players as version 0.3 did."""

    metric: Metric
    reads_magnitudes: ClassVar[bool] = False  # A search then keeps its ranks or scores.

    def __getattr__(self, name: str) -> Any:
        # `self.metric` would come back here while a copy is still empty.
        return getattr(object.__getattribute__(self, "metric"), name)

    def forwards(self, n_players: int) -> int:
        """Return the cost of the wrapped metric."""
        return self.metric.forwards(n_players)

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Score an order. The peak of a heatmap of flat players is the corner of the first one."""
        if MetricTraits(self.metric).reads_peak:
            heat_HW = compute_pixel_importance(attribution, game)
            attribution = replace(attribution, full_heat_HW=heat_HW)
        return self.metric.judge(attribution, objective, game)


def request_rules_of_rows(method_names: Iterable[str]) -> dict[str, list[str]]:
    """Return the settings under which some methods are scored as their outdated rows were."""
    return {RELEASED_MAPS_SETTING: list(method_names)}


def wrap_metric(
    metric: Metric, methods: Mapping[str, Method], settings: Mapping[str, Any]
) -> dict[str, Metric]:
    """Return the wrapped metric for each method whose released map the settings ask for."""
    return {
        name: ReleasedMapMetric(metric)
        for name, method in methods.items()
        if name in settings.get(RELEASED_MAPS_SETTING, ())
        if differs_from_released_map(metric, method)
    }


def differs_from_released_map(metric: Any, method: Any) -> bool:
    """Check whether a metric may score a method differently from version 0.3."""
    traits = MethodTraits(method)
    may_lack_heatmap = traits.may_lack_heatmap or not traits.has_pooled_heatmap
    return reads_gain_map(metric, method) or (MetricTraits(metric).reads_peak and may_lack_heatmap)


def name_changed_rules(metric: Any, method: Any) -> str:
    """Name the rules of a method's outdated rows, or return "" if today's give the same values."""
    return RELEASED_RULES if differs_from_released_map(metric, method) else ""


def name_player_map(metric: Any, method: Any) -> str | None:
    """Return the map by which a metric or its wrapper scores a method, or None if both agree."""
    if isinstance(metric, ReleasedMapMetric):
        return "released"
    return "revised" if differs_from_released_map(metric, method) else None
