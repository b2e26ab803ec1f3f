"""Suggest `curve_points` before a run."""

from dataclasses import replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ..studies.base.work import RequestedRows
    from .joint_work import JointWork
    from .work import CurvesWork

SUGGESTED_POINTS = 8
MIN_SUGGESTED_SAVING = 0.1


def describe_saving(
    work: "CurvesWork | JointWork", requested: "RequestedRows", known: "RequestedRows"
) -> str:
    """Say how many forward passes `curve_points` would save, or return "" for a small saving."""
    from ..attribution.metrics.estimated import apply_curve_points
    from .joint_work import JointWork

    subworks = [
        replace(x, metric=apply_curve_points(x.metric, SUGGESTED_POINTS)) for x in work.subworks
    ]
    cheaper = replace(work, scoring=subworks) if isinstance(work, JointWork) else subworks[0]
    whole_forwards = work.estimate_forwards(requested, known)
    saving = 1 - cheaper.estimate_forwards(requested, known) / whole_forwards
    if saving < MIN_SUGGESTED_SAVING:
        return ""
    return (
        f"curve_points={SUGGESTED_POINTS} would estimate the mean AUCs without bias, with about "
        f"{saving:.0%} fewer forward passes."
    )
