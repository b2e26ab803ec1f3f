"""Describe the results of the main job: each method under each metric and masking."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from ..attribution.methods import Method
from ..attribution.metrics import Metric
from ..attribution.metrics.direction import get_declared_directions
from ..attribution.metrics.masks import MaskReader
from ..data.annotations.box_settings import BOX_READER_VERSION
from ..studies.base.result import Result
from ..studies.base.work.identity import WorkIdentity
from .scoring import ScoredMethod, Scoring
from .trial_subjects import list_gradient_baselines


@dataclass(frozen=True, kw_only=True)
class CurvesIdentity(WorkIdentity):
    """The part of a `CurvesWork` that identifies its rows. That class explains the fields."""

    methods: Mapping[str, Method]
    metrics: Mapping[str, Metric]
    scorings: Sequence[Scoring]
    results: Mapping[str, ScoredMethod]
    heatmap_fingerprints: Mapping[str, str]

    def list_results(self) -> list[Result]:
        """Describe each method under each metric and masking that applies to it."""
        gradient_baselines = list_gradient_baselines(self.methods)
        descriptions = {id(scoring): scoring.describe() for scoring in self.scorings}
        results = []
        for result in super().list_results():
            name, scoring = self.results[result.key]
            stamps = self._annotation_stamps[scoring.metric_list.name]
            results.append(
                replace(
                    result,
                    name=scoring.name_rows(name),
                    method=name,
                    heatmap_fingerprint=self.heatmap_fingerprints.get(name, ""),
                    metric=scoring.metric_list.name,
                    masking=scoring.columns.get("curve_masking", ""),
                    reading_stamp=self._stamp_reading(*stamps, has_draws=bool(scoring.draws)),
                    draws=tuple(scoring.draws),
                    uses_gradients=name in gradient_baselines,
                    own_settings=scoring.own_settings,
                    directions=get_declared_directions(scoring.metric),
                    metadata=descriptions[id(scoring)],
                )
            )
        return results

    @cached_property
    def _annotation_stamps(self) -> dict[str, list[object]]:
        """For each metric, the values that change with the masks and boxes that it reads."""
        return {
            name: [
                *(metric.stamp_masks() if isinstance(metric, MaskReader) else []),
                *([BOX_READER_VERSION] if hasattr(metric, "field") else []),
            ]
            for name, metric in self.metrics.items()
        }
