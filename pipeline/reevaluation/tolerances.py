"""The default tolerances. `python -m benchmarks.night_panel` tries them on real checkpoints."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from ..analysis.statistics.intervals import UNBOUNDED
from ..analysis.statistics.value_ranges import get_value_range
from ..errors import UsageError

AUTO_TOLERANCES = {"auc": 0.1, "orders": 0.9, "flips": 0.05, "moved": 0.05}
"""The value of `auto` for each setting. That of `orders` is a share of a random order's change."""
SINGLE_CURVE_TOLERANCE = 0.05
MEASURE_TOLERANCES = {
    **dict.fromkeys(("mask_iou", "mask_accuracy", "pooled_mask_iou", "pooled_mask_accuracy"), 0.02),
    **dict.fromkeys(("energy", "mask_energy", "mask_ap"), 0.05),
    "sparseness": 0.2,  # A better model often uses more of the object.
}
"""The measures whose default differs from that of `auc`."""
SIGNED_UNIT_MEASURES = ("sanity", "mu_fidelity", "srg")
"""Correlations and differences of AUCs, which have the scale of an AUC."""


def measure_scale(measure: str, baseline_n: np.ndarray) -> float:
    """Return 1 for a binary metric or one with a fixed range, or else its mean absolute value."""
    value_n = baseline_n[np.isfinite(baseline_n)]
    has_range = get_value_range(measure) != UNBOUNDED or measure in SIGNED_UNIT_MEASURES
    is_binary = ((value_n == 0) | (value_n == 1)).all()
    return 1.0 if has_range or is_binary else float(f"{np.abs(value_n).mean():.2g}")


def check_metric_tolerances(tolerances: Mapping[str, Any], metrics: Sequence[str]) -> None:
    """Raise UsageError unless `tolerance.metrics` gives numbers to metrics of the baseline."""
    for name, value in tolerances.items():
        if name not in metrics:
            fix = f"Use one of {', '.join(metrics)}." if metrics else "Set tolerance.auc instead."
            raise UsageError(f"tolerance.metrics.{name}: The baseline lists no such metric. {fix}")
        if value is not None and not (isinstance(value, int | float) and value > 0):
            raise UsageError(f"tolerance.metrics.{name}={value}: Give a number above 0, or null.")
