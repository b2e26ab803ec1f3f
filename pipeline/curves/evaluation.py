"""Read the settings of the main job once, into the typed values from which its work is built.

`metrics=` and `curve_maskings=` spell a list of scorings, each of which is one metric under one
masking. This module does not import PyTorch.
"""

from collections.abc import Container, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ..core.components import build_component
from ..core.components.options import Settings, read_options
from ..errors import UsageError
from ..runtime.run.settings import ModelOptions, UntilOptions

if TYPE_CHECKING:
    from ..attribution.metrics import Metric


@dataclass(frozen=True, kw_only=True)
class Evaluation(ModelOptions):
    """What a run asks for. conf/run.yaml explains the fields, which stored settings may lack.

    Attributes:
        curve_masking: The first masking under which the orders are scored. It is `masking`, except
            in `recommend` and in the stored settings of a further masking's rows.
    """

    methods: Mapping[str, Settings] = field(default_factory=dict)
    metrics: Mapping[str, Settings] = field(default_factory=dict)
    dataset: Settings = field(default_factory=dict)
    target: str = "prediction"
    answer: Settings | None = None
    players: Settings = field(default_factory=dict)
    masking: Settings | None = None
    curve_masking: Settings = field(default_factory=dict)
    curve_maskings: Mapping[str, Settings] = field(default_factory=dict)
    curve_points: int | None = None
    orders: Settings | str | None = None
    until: UntilOptions = field(default_factory=UntilOptions)
    published: Settings | None = None
    table: Settings | None = None

    @classmethod
    def read(cls, settings: Settings) -> Evaluation:
        """Read the settings of a command, or those that a Parquet file stores."""
        return read_options(cls, {"curve_masking": settings.get("masking"), **settings})

    def build_metrics(self) -> dict[str, Metric]:
        """Build each metric."""
        return {
            name: build_component(node, f"metrics.{name}", self.plugins)
            for name, node in self.metrics.items()
        }

    def iter_scorings(self, with_curve_masking: Container[str]) -> Iterator[tuple[str, Settings]]:
        """Pair all metrics with the first masking, then the named ones with each further one."""
        masked = [x for x in self.metrics if x in with_curve_masking]
        if self.curve_maskings and not masked:
            raise UsageError(
                "curve_maskings: None of the metrics has a curve whose masking can be chosen. Add "
                "regions to metrics, or remove curve_maskings."
            )
        yield from ((metric, self.curve_masking) for metric in self.metrics)
        for masking in self.curve_maskings.values():
            yield from ((metric, masking) for metric in masked)
