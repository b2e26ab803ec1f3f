"""Choose the metric by which early stopping and Optuna decide.

It is the first metric that no search among the compared methods has optimised. If there is none,
the user has asked only for optimised curves, and the first metric decides.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from ...attribution.methods.base import list_searched_maskings
from ...attribution.metrics.direction import (
    get_declared_directions,
    get_measure_name,
    is_most_important_first,
)
from ...attribution.metrics.protocol import MetricTraits
from ...core.components import build_component, get_component_name
from ...studies.base.work import build_methods

Settings = Mapping[str, Any]


class DecidingMetric(NamedTuple):
    """A name in `metrics`, and one in `curve_maskings` or else an empty string."""

    name: str
    masking: str = ""

    def __str__(self) -> str:
        return self.name + f" under {self.masking}" * bool(self.masking)

    def get_curve_masking(self, settings: Settings) -> Settings:
        """Return the settings of the masking under which a run scores this metric."""
        further = (settings.get("curve_maskings") or {}).get(self.masking)
        return further or settings.get("curve_masking") or settings["masking"]

    def select_settings(self, settings: Settings) -> Settings:
        """Return a run's settings with this metric and this masking first."""
        metrics = {self.name: None, **settings["metrics"]}
        masking = {"curve_masking": self.get_curve_masking(settings)} if self.masking else {}
        return {**settings, "metrics": metrics, **masking}

    def find(self, settings: Settings, parts: Sequence[Settings]) -> int:
        """Return its index among the settings of a run's scorings, or 0 if it has no rows."""
        wanted = [self.name], self.get_curve_masking(settings)
        found = [(list(part["metrics"]), part.get("curve_masking")) for part in parts]
        return found.index(wanted) if wanted in found else 0


def choose_deciding_metric(
    runs: Sequence[Settings], methods: Collection[str], objective: str | None, *, needs_curve: bool
) -> DecidingMetric:
    """Choose one metric for all runs. No `methods` and no `objective` stand for all of them."""
    candidates = [DecidingMetric(name) for name in runs[0]["metrics"]]
    candidates += [
        DecidingMetric(name, masking)
        for masking in runs[0].get("curve_maskings") or ()
        for name in runs[0]["metrics"]
    ]
    scores = {
        x: [score for run in runs for score in _iter_scores(x, run, methods)] for x in candidates
    }
    if not any(score.is_optimised for score in scores[candidates[0]]):
        return candidates[0]
    for candidate, own in scores.items():
        usable = (x for x in own if objective in (None, x.objective) and x.has_curve >= needs_curve)
        if any(usable) and not any(score.is_optimised for score in own):
            return candidate
    return candidates[0]


class _Score(NamedTuple):
    objective: str
    has_curve: bool
    is_optimised: bool


def _iter_scores(
    candidate: DecidingMetric, settings: Settings, methods: Collection[str]
) -> Iterator[_Score]:
    """Describe each kind of row that a metric gives some methods of a run."""
    if candidate.name not in settings["metrics"]:
        return
    build: Any = partial(build_component, allowed=settings.get("plugins", ()))
    metric = build(settings["metrics"][candidate.name], f"metrics.{candidate.name}")
    traits, directions = MetricTraits(metric), get_declared_directions(metric)
    if candidate.masking and not traits.uses_curve_masking:
        return
    masking = build(settings["masking"], "masking")
    curve_masking = build(candidate.get_curve_masking(settings), "curve_masking")
    for name, method in build_methods(settings).items():
        searched = [] if settings.get("orders") else list_searched_maskings(method, masking)
        for objective in traits.select_objectives(method) if name in (methods or [name]) else ():
            own = traits.insertion_masking if objective == "insertion" else traits.deletion_masking
            is_searched = get_component_name(traits.masking or own or curve_masking) in searched
            is_forward = is_most_important_first(get_measure_name(metric), objective, directions)
            yield _Score(
                objective, traits.has_curve, traits.has_curve and is_searched and is_forward
            )
