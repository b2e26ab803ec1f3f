"""Read the drift's arrays of scores as one series for each method, metric and objective."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa

from ..analysis.statistics.intervals import UNBOUNDED
from ..analysis.statistics.value_ranges import get_value_range
from ..attribution.methods.base import MethodTraits
from ..attribution.metrics.direction import ESTIMATE_PREFIX, get_direction_sign
from ..attribution.metrics.function import FunctionMetric
from ..attribution.metrics.measures import Measure
from ..core.storage.parts import find_distinct_rows, to_float_array
from ..curves.analysis.row_settings import RowSettings, StoredMetric
from ..curves.comparison.drift import DriftScores
from ..curves.comparison.matching import RowType
from ..curves.report.column_titles import CURVE_MEASURE

TYPE_COLUMNS = ("method", "objective", "against_fingerprint")
"""The columns of the drift that hold the `RowType` of the baseline's row."""


@dataclass(frozen=True, kw_only=True, eq=False)
class Series:
    """The pairs of one type. `series[column]` has a value or NaN for each of all N images.

    Attributes:
        metric: The metric, as the baseline names it. A single metric has an empty name.
        settings: What has produced the baseline's rows, if that is known.
        n_missing: The number of the baseline's rows without a pair.
        top1_area: The baseline's mean area under the top-1 curve, or NaN.
    """

    key: RowType
    scores: DriftScores
    metric: str
    settings: RowSettings | None
    n_missing: int
    top1_area: float

    def __getitem__(self, column: str) -> np.ndarray:
        return self.scores[column][self.key]

    def __len__(self) -> int:
        return len(self.scores.pairs[self.key])

    @cached_property
    def stored_measure(self) -> str:
        """The content of the column `measure`."""
        return next(filter(None, self._list_values("measure")), "auc_probability")

    @property
    def measure(self) -> str:
        """The measured quantity, whether it is exact or estimated."""
        return self.stored_measure.removeprefix(ESTIMATE_PREFIX)

    @property
    def stored_metric(self) -> StoredMetric:
        """The baseline's metric with all its settings."""
        return self.settings.metric if self.settings else StoredMetric()

    @property
    def declaration(self) -> Measure:
        """What the metric declares about the measured quantity."""
        return self.stored_metric.find_measure(self.measure)

    @property
    def sign(self) -> int:
        """+1 if a higher value is better, -1 if a lower value is, and 0 if that is not declared."""
        return get_direction_sign(self.measure, self.key.objective, self.stored_metric.directions)

    @property
    def is_control(self) -> bool:
        """Whether the method ignores the model."""
        return self.settings is not None and MethodTraits(self.settings.method).is_control

    @property
    def is_own_metric(self) -> bool:
        """Whether the metric is the user's function or class."""
        metric = self.settings and self.settings.metric
        return metric is not None and (not metric.own_class or metric.has_class(FunctionMetric))

    @property
    def is_area(self) -> bool:
        """Whether the value is the area under a curve of the model's output."""
        return CURVE_MEASURE.match(self.measure) is not None

    @property
    def is_bounded_area(self) -> bool:
        """Whether that output lies between 0 and 1."""
        return self.is_area and get_value_range(self.measure) != UNBOUNDED

    @property
    def has_same_rows(self) -> bool:
        """Whether the rows of both runs have the same fingerprint."""
        return self._list_values("fingerprint") == [self.key.fingerprint]

    def _list_values(self, column: str) -> list[str | None]:
        return self.scores.drift[column].take(self.scores.pairs[self.key]).unique().to_pylist()


def average_top1_areas(rows: pa.Table) -> dict[RowType, float]:
    """Return the mean area under the top-1 curve for each type of a run's rows."""
    types, type_R = find_distinct_rows(rows, RowType._fields)
    area_R = to_float_array(rows["auc_top1"])
    return {RowType(*x): compute_mean(area_R[type_R == index]) for index, x in enumerate(types)}


def average_series(series: Sequence[Series], column: str) -> np.ndarray:
    """Return each image's mean over some series, or 0 where none of them has a value."""
    scores = series[0].scores[column].select(entry.key for entry in series)
    return np.nan_to_num(scores.average(lambda _: column)[column])


def compute_mean(value_N: np.ndarray) -> float:
    """Return the mean of the known values, or NaN if there are none."""
    value_n = value_N[np.isfinite(value_N)]
    return float(value_n.mean()) if len(value_n) else np.nan
