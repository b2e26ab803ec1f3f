"""One metric under one masking, with the names that its rows record."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from ..attribution.methods import Method
from ..attribution.metrics.curve_metric import CurveMetric
from ..attribution.metrics.direction import get_measure_name
from ..attribution.metrics.estimated import Estimated
from ..attribution.metrics.measures import get_own_measures
from ..attribution.metrics.protocol import MetricTraits
from ..core.components.metric_settings import DEFAULT_METRIC, join_row_name
from ..core.components.options import Settings
from ..core.components.user_code import UserFunction
from ..inference.game import Objective
from ..inference.masking import Masking
from ..studies.base.work.corrections import record_corrections
from ..studies.base.work.draws import Draw
from .explainer import Explainer


class MetricList(NamedTuple):
    """The place of a metric in the setting `metrics`.

    Attributes:
        name: The name of this metric.
        names: The names of all metrics.
        inapplicable: Why a metric cannot score a method, by the names of both.
    """

    name: str
    names: list[str]
    inapplicable: Mapping[str, Mapping[str, str]]

    def describe_gaps(self) -> list[str]:
        """Return a line for each method that a metric cannot score."""
        return [
            f"{metric} does not apply to {method}. {reason}"
            for metric, reasons in self.inapplicable.items()
            for method, reason in reasons.items()
        ]


@dataclass(frozen=True, kw_only=True)
class Scoring(Explainer):
    """Scores the orders of a run's methods with one metric under one masking.

    Attributes:
        methods: The methods to which the metric applies.
        columns: The values that are the same in all of its rows, such as the metric's name.
        draws: The other images that its rows show, by their names in the column `content`.
        own_settings: The settings in which a run with this scoring alone differs from its run.
        whole_fingerprints: For each fingerprint of estimates, that of the rows with whole curves.
    """

    counts_needed_players: ClassVar[bool] = True
    methods: Mapping[str, Method]
    metric_list: MetricList = field(default=MetricList(DEFAULT_METRIC, [DEFAULT_METRIC], {}))
    columns: Mapping[str, str] = field(default_factory=dict)
    draws: Mapping[str, Draw] = field(default_factory=dict)
    own_settings: Settings = field(default_factory=dict)
    whole_fingerprints: Mapping[str, str] = field(default_factory=dict)

    @property
    def setting(self) -> str:
        """The key of the metric's settings, for error messages."""
        return f"metrics.{self.metric_list.name}"

    def name_rows(self, method_name: str) -> str:
        """Name a method's rows for messages. Only the default metric is left out of the name."""
        is_default = self.metric_list.names == [DEFAULT_METRIC]
        return join_row_name("" if is_default else self.metric_list.name, method_name)

    def get_masking(self, objective: Objective) -> Masking:
        """Return the masking under which the metric runs the model, which may be its own."""
        metric = self.metric.metric if isinstance(self.metric, Estimated) else self.metric
        own = metric.get_masking(objective) if isinstance(metric, CurveMetric) else None
        return own or MetricTraits(metric).masking or self.curve_masking

    def describe(self) -> dict[str, object]:
        """Return what a table must know about the metric, so that reading rows needs no plugin."""
        traits = MetricTraits(self.metric)
        # No fingerprint depends on the name of a function, so its stored rows may have another.
        names = {}
        if isinstance(self.metric, UserFunction):
            names = {"judge": self.metric.name, "measure": get_measure_name(self.metric)}
        return {
            "metric_names": names,
            **record_corrections(self.metric, self.methods),
            "measures": {name: vars(x) for name, x in get_own_measures(self.metric).items()},
            "metric_traits": {
                "has_curve": traits.has_curve,
                "is_over_players": traits.is_over_players,
                "smooths_heatmaps": bool(traits.reads_pixels),
                "reads_magnitudes": traits.depends_on_magnitudes,
            },
            "metric_list": self.metric_list._asdict(),
            "whole_fingerprints": self.whole_fingerprints,
        }


class ScoredMethod(NamedTuple):
    """An attribution method's name, with the metric and the masking that evaluate it."""

    method: str
    scoring: Scoring
