"""Tell the user at the end of a run how busy the GPUs were, and what would make it faster."""

import math
from collections import defaultdict
from collections.abc import Sequence
from statistics import fmean

from .schedule import ActorReport
from .workload import MIN_IMAGES_PER_GPU_WORKER

BUSY_FRACTION = 0.8
MIN_WAITING_FRACTION = 0.05
"""A host that waits less than this is the limit, even if its launches leave no visible pause."""


def describe_gpu_usage(reports: Sequence[ActorReport], precision: str) -> str:
    """Summarise the last report of each worker. The result is empty if none had a GPU.

    A worker knows only for how long its own batches were on the card. The workers of one card are
    assumed to pause independently.
    """
    reports = [report for report in reports if report.gpu and report.counters.batches]
    if not reports:
        return ""
    idle_by_gpu = defaultdict(list)
    for report in reports:
        idle_by_gpu[report.gpu].append(max(0.0, 1 - report.counters.seconds / report.seconds))
    busy = fmean(1 - math.prod(idle) for idle in idle_by_gpu.values())
    waiting = fmean(report.counters.waited_seconds / report.seconds for report in reports)
    n_rows = fmean(report.counters.forwards / report.counters.batches for report in reports)
    if busy >= BUSY_FRACTION and waiting >= MIN_WAITING_FRACTION:
        faster_arithmetic = " or engine.precision=tf32" if precision == "fp32" else ""
        advice = f"More GPUs{faster_arithmetic} would make the run faster."
    elif fmean(report.counters.images for report in reports) < MIN_IMAGES_PER_GPU_WORKER / 2:
        advice = "A run with more images would fill the batches better."
    else:
        gpus_per_actor = math.floor(500 * len(idle_by_gpu) / len(reports)) / 1000
        advice = (
            "The host was the limit. More workers would help if each gets a CPU core, as with "
            f"cluster.gpus_per_actor={gpus_per_actor:g}, and so would a local copy of remote data."
        )
    cards = "The GPU" if len(idle_by_gpu) == 1 else f"The {len(idle_by_gpu)} GPUs"
    return (
        f"{cards} had work for about {busy:.0%} of the time, with {n_rows:.0f} passes in a call. "
        f"{advice}"
    )
