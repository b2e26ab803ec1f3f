"""Forecast a run of the main job: its passes under each masking, and what would save passes."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from ..attribution.methods import HeatMap
from ..attribution.methods.base import count_usual_forwards
from ..attribution.metrics.curve_metric import CurveMetric
from ..attribution.metrics.estimated import Estimated, apply_curve_points
from ..attribution.metrics.protocol import MetricTraits
from ..data import SampleRef
from ..inference.game import Objective
from ..inference.game.pass_sample import PassSample
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..studies.base.work import RequestedRows
from .joint_work import JointWork
from .work import END_POINT_FORWARDS, CurvesWork

SUGGESTED_POINTS = 8
MIN_SUGGESTED_SAVING = 0.1


@dataclass(frozen=True)
class CurvesForecast:
    """The `Forecast` for an image that lacks the `requested` rows, and has the `known` orders."""

    work: CurvesWork | JointWork
    requested: RequestedRows
    known: RequestedRows

    def describe_saving(self) -> str:
        """Say how many passes `curve_points` would save, or return "" for a small saving."""
        work = self.work
        subworks = [
            replace(x, metric=apply_curve_points(x.metric, SUGGESTED_POINTS)) for x in work.subworks
        ]
        cheaper = replace(work, scoring=subworks) if isinstance(work, JointWork) else subworks[0]
        whole_forwards = work.estimate_forwards(self.requested, self.known)
        saving = 1 - cheaper.estimate_forwards(self.requested, self.known) / whole_forwards
        if saving < MIN_SUGGESTED_SAVING:
            return ""
        return (
            f"curve_points={SUGGESTED_POINTS} would estimate the mean AUCs without bias, with "
            f"about {saving:.0%} fewer forward passes."
        )

    def sample_passes(self, refs: Sequence[SampleRef]) -> PassSample | None:
        """Prepare the readable images for timing. Only the passes of a classifier are timed."""
        work = self._explaining
        if work.answer is not None:
            return None
        views = []
        for ref in refs:
            with suppress(ValueError):  # The image will get failed rows.
                views.append(work.read_view(ref))
        if not views:
            return None
        return PassSample(work.model, views, work.blank_regions_HW, self.divide_forwards())

    def divide_forwards(self) -> dict[Masking, float]:
        """Divide the image's estimated forward passes among the maskings that they run under."""
        forwards: defaultdict[Masking, float] = defaultdict(float)
        methods = {}
        for subwork in self.work.subworks:
            rows = self._select_rows(subwork, self.requested)
            known = self._select_rows(subwork, self.known)
            is_repeating = MetricTraits(subwork.metric).explains_again
            methods |= {x[0]: subwork.methods[x[0]] for x in rows if x not in known or is_repeating}
            for name, objective in () if is_repeating else rows:
                row = [(name, objective)]
                n_scoring = subwork.estimate_forwards(row, row) - END_POINT_FORWARDS
                is_reused = subwork.uses_one_masking and subwork.methods[name].searches
                if not is_reused or (name, objective) in known:
                    forwards[get_scoring_masking(subwork, objective)] += n_scoring

        work = self._explaining
        n_explaining = self.work.estimate_forwards(self.requested, self.known)
        n_explaining = max(END_POINT_FORWARDS, n_explaining - sum(forwards.values()))
        costs = {name: count_usual_forwards(x, work.n_players) for name, x in methods.items()}
        n_unmasked = sum(costs[name] for name, x in methods.items() if isinstance(x, HeatMap))
        # A heatmap method runs the plain model, which costs as much as the cheapest masking.
        forwards[Zero()] += n_explaining * n_unmasked / (1 + sum(costs.values()))
        forwards[work.masking] += n_explaining * (1 - n_unmasked / (1 + sum(costs.values())))
        return {masking: n_forwards for masking, n_forwards in forwards.items() if n_forwards > 0}

    @property
    def _explaining(self) -> CurvesWork:
        return self.work.explaining if isinstance(self.work, JointWork) else self.work

    def _select_rows(self, subwork: CurvesWork, rows: RequestedRows) -> list[tuple[str, Objective]]:
        """Return those rows of the whole work that belong to a subwork, by their methods' names."""
        is_joint = isinstance(self.work, JointWork)
        return [
            (name, objective)
            for name, objective in subwork.expected_rows
            if (subwork.fingerprints[name] if is_joint else name, objective) in rows
        ]


def get_scoring_masking(work: CurvesWork, objective: Objective) -> Masking:
    """Return the masking under which a work's metric runs the model."""
    metric = work.metric.metric if isinstance(work.metric, Estimated) else work.metric
    own = metric.get_masking(objective) if isinstance(metric, CurveMetric) else None
    return own or MetricTraits(metric).masking or work.curve_masking
