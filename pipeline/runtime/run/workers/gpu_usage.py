"""Tell the user at the end of a run how busy the GPUs were, and what would make it faster."""

import math
import threading
from collections.abc import Callable, Sequence
from statistics import fmean

from ..schedule import ActorReport
from .workload import MIN_IMAGES_PER_GPU_WORKER

BUSY_FRACTION = 0.8
SAMPLE_INTERVAL_S = 0.5
"""NVIDIA's counter covers between a sixth of a second and a second."""


class BusyMeter:
    """Averages a GPU's counter in the background. `read` returns None if there is no counter."""

    def __init__(self, read: Callable[[], float | None]):
        self._read = read
        self._total = 0.0
        self._n_samples = 0
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._sample, name="gpu", daemon=True)
        self._thread.start()

    def stop(self) -> float | None:
        """Return the busy share since the construction, or None without any sample."""
        self._stopped.set()
        self._thread.join(SAMPLE_INTERVAL_S)
        return self._total / self._n_samples if self._n_samples else None

    def _sample(self) -> None:
        while not self._stopped.wait(SAMPLE_INTERVAL_S):
            if (fraction := self._read()) is not None:
                self._total += fraction
                self._n_samples += 1


def describe_gpu_usage(reports: Sequence[ActorReport], fitting_workers_per_gpu: int) -> str:
    """Summarise the last report of each worker. The result is empty if none had a GPU.

    The duration of a batch includes the host's pauses, so only a GPU's counter gives a busy share.
    """
    reports = [report for report in reports if report.gpu and report.counters.batches]
    if not reports:
        return ""
    # The worker that has run longest speaks for its GPU.
    by_duration = sorted(reports, key=lambda report: report.seconds)
    busy_by_gpu = {report.gpu: report.gpu_busy for report in by_duration}
    shares = [share for share in busy_by_gpu.values() if share is not None]
    n_gpus = len(busy_by_gpu)
    gpus = "GPU" if n_gpus == 1 else f"{n_gpus} GPUs"
    n_passes = fmean(report.counters.forwards / report.counters.batches for report in reports)
    calls = f"with {n_passes:.0f} passes in a call"
    if len(shares) == n_gpus:
        advice = _choose_advice(reports, fmean(shares), n_gpus, fitting_workers_per_gpu)
        text = f"The {gpus} had work for {fmean(shares):.0%} of the time, {calls}. {advice}"
    else:
        waiting = fmean(report.counters.waited_seconds / report.seconds for report in reports)
        text = f"The workers waited for the {gpus} for {waiting:.0%} of their time, {calls}."
    if any(report.counters.shrunk_batches for report in reports):
        text += " GPU memory was short, so the batches were made smaller."
    if problems := [report.step_problem for report in reports if report.step_problem]:
        text += f" {len(problems)} of {len(reports)} workers had no compiled step. {problems[0]}"
    return text


def _choose_advice(reports: Sequence[ActorReport], busy: float, n_gpus: int, n_fitting: int) -> str:
    """Say what has limited a run. No more than `n_fitting` workers are advised for a GPU."""
    if busy >= BUSY_FRACTION:
        return "More GPUs would make the run faster."
    if fmean(report.counters.images for report in reports) < MIN_IMAGES_PER_GPU_WORKER:
        return "A run with more images would fill the batches better."
    n_advised = min(n_fitting, 2 * len(reports) // n_gpus)
    if n_advised * n_gpus <= len(reports):
        return "The host was the limit: its cores, or the reading of the images."
    return (
        "The host was the limit. There are cores and memory for more workers, with "
        f"cluster.gpus_per_actor={math.floor(1000 / n_advised) / 1000:g}."
    )
