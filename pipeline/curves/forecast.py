"""Forecast the passes and the time of a request, for `plan` and for the start of a run."""

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property

from ..attribution.metrics.estimated import apply_curve_points
from ..data import SampleRef
from ..inference.game.pass_sample import PassSample
from ..inference.masking import Masking
from ..inference.players import View
from ..models.questions import Question
from ..studies.base.work import RequestedRows
from .forward_counts import Passes, count_forwards
from .work import CurvesWork

SUGGESTED_POINTS = 8
MIN_SUGGESTED_SAVING = 0.1


@dataclass(frozen=True)
class CurvesForecast:
    """The `Forecast` for an image that lacks the `requested` rows, and has the `known` orders."""

    work: CurvesWork
    requested: RequestedRows
    known: RequestedRows

    @cached_property
    def forwards(self) -> Counter[Passes]:
        """The image's forward passes, by their method and their masking."""
        return count_forwards(self.work.results, self.work.n_players, self.requested, self.known)

    def divide_forwards(self, method: str | None = None) -> Counter[Masking]:
        """Divide the passes of one method, or else all passes, among their maskings."""
        divided = Counter[Masking]()
        for passes, n_forwards in self.forwards.items():
            if method in (None, passes.method):
                divided[passes.masking] += n_forwards
        return divided

    def with_curve_points(self, points: int | None) -> CurvesForecast:
        """Return the forecast if the setting `curve_points` sampled all curves that are whole."""
        results = {}
        for key, result in self.work.results.items():
            metric = apply_curve_points(result.scoring.metric, points)
            results[key] = result._replace(scoring=replace(result.scoring, metric=metric))
        return replace(self, work=replace(self.work, results=results))

    def describe_saving(self) -> str:
        """Say how many passes `curve_points` would save, or return "" for a small saving."""
        cheaper = self.with_curve_points(SUGGESTED_POINTS).forwards
        saving = 1 - cheaper.total() / self.forwards.total()
        if saving < MIN_SUGGESTED_SAVING:
            return ""
        return (
            f"curve_points={SUGGESTED_POINTS} would estimate the mean AUCs without bias, with "
            f"about {saving:.0%} fewer forward passes."
        )

    def sample_passes(self, refs: Sequence[SampleRef]) -> PassSample | None:
        """Prepare the readable images for timing. Only the passes of a classifier are timed."""
        views = []
        for ref in refs if self.work.answer is None else ():
            with suppress(ValueError):  # The image will get failed rows.
                views.append(self.work.read_view(ref))
        return self.sample_views(views) if views else None

    def sample_views(self, views: Sequence[View], question: Question | None = None) -> PassSample:
        """Prepare decoded images for timing. A work with an `answer` needs their `question`."""
        work = self.work
        return PassSample(
            work.model, views, work.blank_regions_HW, self.divide_forwards(), question
        )

    def estimate_seconds(
        self, seconds_per_forward: Mapping[Masking, float], method: str | None = None
    ) -> float:
        """Return the time of the image's passes, given a result of `time_maskings`."""
        forwards = self.divide_forwards(method)
        return sum(n * seconds_per_forward[masking] for masking, n in forwards.items())


def time_maskings(sample: PassSample, max_rows: int, budget_s: float) -> dict[Masking, float]:
    """Return the seconds of a pass under each masking, from batches that grow while time remains.

    The fastest batch counts, because the first is slow and other programs may slow down any.
    """
    deadline = time.monotonic() + budget_s
    rounds = [sample.time_passes(1).seconds_by_masking]
    for n_rows in (2, min(8, max_rows), max_rows, max_rows):
        rounds.append(sample.time_passes(n_rows).seconds_by_masking)
        if time.monotonic() > deadline:
            break
    return {masking: min(seconds[masking] for seconds in rounds) for masking in rounds[0]}
