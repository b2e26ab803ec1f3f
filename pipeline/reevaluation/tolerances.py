"""The default tolerances. `python -m benchmarks.night_panel` tries them on real checkpoints."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from ..errors import UsageError
from ..runtime.config.job_schemas import AUTO, ToleranceConfig
from .series import Series

AUTO_TOLERANCES = {"auc": 0.1, "orders": 0.9, "flips": 0.05, "moved": 0.05}
"""The value of `auto` for each setting. That of `orders` is a share of a random order's change."""
SINGLE_CURVE_TOLERANCE = 0.05


def resolve_tolerances(given: ToleranceConfig) -> tuple[dict[str, float | None], list[str]]:
    """Return the tolerance of each kind, and the kinds that are `auto` and so have own rules."""
    values = {kind: value for kind, value in vars(given).items() if kind != "metrics"}
    defaults = [kind for kind, value in values.items() if value == AUTO]
    return values | {kind: AUTO_TOLERANCES[kind] for kind in defaults}, defaults


def measure_scale(series: Series, baseline_n: np.ndarray) -> float:
    """Return the scale that a metric declares, 1 for a binary metric, or else its mean size."""
    if scale := series.declaration.fixed_scale:
        return scale
    value_n = baseline_n[np.isfinite(baseline_n)]
    is_unit = series.is_bounded_area or ((value_n == 0) | (value_n == 1)).all()
    return 1.0 if is_unit else float(f"{np.abs(value_n).mean():.2g}")


def check_metric_tolerances(tolerances: Mapping[str, Any], metrics: Sequence[str]) -> None:
    """Raise UsageError unless `tolerance.metrics` gives numbers to metrics of the baseline."""
    for name, value in tolerances.items():
        if name not in metrics:
            fix = f"Use one of {', '.join(metrics)}." if metrics else "Set tolerance.auc instead."
            raise UsageError(f"tolerance.metrics.{name}: The baseline lists no such metric. {fix}")
        if value is not None and not (isinstance(value, int | float) and value > 0):
            raise UsageError(f"tolerance.metrics.{name}={value}: Give a number above 0, or null.")
