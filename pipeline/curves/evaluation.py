"""Read the settings of the main job once, into the typed request from which its work is built.

`judge=`, `metrics=` and `curve_maskings=` end here. They only spell the list of scorings, each of
which is one metric under one masking. This module does not import PyTorch.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from ..core.components import build_component
from ..core.components.metric_settings import MetricChoice, read_metrics
from ..core.components.options import Settings, read_options
from ..errors import UsageError
from ..runtime.run.settings import ModelOptions, UntilOptions

if TYPE_CHECKING:
    from ..attribution.metrics import Metric


class Scoring(NamedTuple):
    """A metric, and the settings of the masking under which it scores the orders."""

    metric: MetricChoice
    curve_masking: Settings


@dataclass(frozen=True, kw_only=True)
class Evaluation(ModelOptions):
    """What a run asks for. conf/evaluate.yaml explains the fields, which stored settings may lack.

    Attributes:
        metrics: The entries of the setting `metrics`, or else the metric of `judge=`.
        curve_maskings: The settings of the further maskings. A command gives their names.
    """

    methods: Mapping[str, Settings] = field(default_factory=dict)
    metrics: Sequence[MetricChoice] = ()
    dataset: Settings = field(default_factory=dict)
    target: str = "prediction"
    answer: Settings | None = None
    players: Settings = field(default_factory=dict)
    curve_masking: Settings = field(default_factory=dict)
    curve_maskings: Sequence[Settings] = ()
    curve_points: int | None = None
    orders: Settings | str | None = None
    until: UntilOptions = field(default_factory=UntilOptions)
    published: Settings | None = None
    table: Settings | None = None

    @classmethod
    def read(cls, settings: Settings) -> "Evaluation":
        """Read the settings of a command, or those that a Parquet file stores."""
        return read_options(cls, {**settings, "metrics": read_metrics(settings)})

    def build_metrics(self) -> "dict[MetricChoice, Metric]":
        """Build each metric."""
        return {x: build_component(x.node, x.setting, self.plugins) for x in self.metrics}

    def iter_scorings(self, with_curve_masking: Container[MetricChoice]) -> Iterator[Scoring]:
        """Yield all metrics, and then those whose masking can be chosen under each further one."""
        masked = [x for x in self.metrics if x in with_curve_masking or not x.is_in_table]
        if self.curve_maskings and not masked:
            raise UsageError(
                "curve_maskings: None of the metrics has a curve whose masking can be chosen. Add "
                "regions to metrics, or remove curve_maskings."
            )
        yield from (Scoring(metric, self.curve_masking) for metric in self.metrics)
        yield from (Scoring(x, masking) for masking in self.curve_maskings for x in masked)
