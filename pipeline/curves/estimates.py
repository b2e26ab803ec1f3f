"""Suggest `curve_points` before a run."""

from dataclasses import replace
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ..studies.base.work import RequestedRows

SUGGESTED_POINTS = 8
MIN_SUGGESTED_SAVING = 0.1


def describe_saving(work: Any, requested: "RequestedRows", known: "RequestedRows") -> str:
    """Say how many forward passes `curve_points` would save, or return "" for a small saving."""
    from ..attribution.metrics.estimated import apply_curve_points
    from .joint_work import JointWork

    def estimate(part: Any) -> Any:
        return replace(part, judge=apply_curve_points(part.judge, SUGGESTED_POINTS))

    if isinstance(work, JointWork):
        parts = {name: estimate(part) for name, part in work.by_metric.items()}
        cheaper = replace(work, by_metric=parts)
    else:
        cheaper = estimate(work)
    whole_forwards = work.estimate_forwards(requested, known)
    saving = 1 - cheaper.estimate_forwards(requested, known) / whole_forwards
    if saving < MIN_SUGGESTED_SAVING:
        return ""
    return (
        f"curve_points={SUGGESTED_POINTS} would estimate the mean AUCs without bias, with about "
        f"{saving:.0%} fewer forward passes."
    )
