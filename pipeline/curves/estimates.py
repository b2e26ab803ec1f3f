"""Suggest `curve_points` before a run, and delete estimates that whole curves have replaced."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..core.storage import RowScope, RunDir, rewrite
from ..runtime.run.lock import Lock
from .rows import CURVES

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


def drop_completed_estimates(settings: Mapping[str, Any], scope: RowScope) -> None:
    """Delete the rows with estimated AUCs that this command has replaced with whole curves.

    If any image of a method still lacks its whole curve, all estimates of that method are kept.
    """
    if settings.get("curve_points"):
        return
    run = RunDir(settings["out"], CURVES)
    requested = {
        fingerprint
        for entry in scope.entries
        for fingerprint in entry.provenance["fingerprints"].values()
    }
    estimates_by_whole: dict[str, set[str]] = {}
    for metadata in run.read_all_metadata():
        for estimate, whole in metadata.get("whole_fingerprints", {}).items():
            if whole in requested:
                estimates_by_whole.setdefault(whole, set()).add(estimate)
    if not estimates_by_whole:
        return
    with Lock(run, wait_s=settings["lock"]["wait_s"], log=partial(print, flush=True)):
        columns = ["shard", "key", "objective"]
        rows = run.read([*columns, "fingerprint"], status="ok")

        def select(fingerprint: str) -> pa.Table:
            return rows.filter(pc.equal(rows["fingerprint"], fingerprint)).select(columns)

        completed = [
            estimate
            for whole, estimates in estimates_by_whole.items()
            for estimate in estimates
            if not len(select(estimate).join(select(whole), columns, join_type="left anti"))
        ]
        dropped = pa.array(completed, pa.string())
        n_rows = rewrite.discard_rows(
            run, lambda table: np.asarray(pc.is_in(table["fingerprint"], value_set=dropped))
        )
    if n_rows:
        print(f"{run.out}: Whole curves have replaced {n_rows:,} estimates.", flush=True)
