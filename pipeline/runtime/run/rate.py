"""Estimate a run's speed and its remaining time.

Progress is measured in forward passes, which include the work on unfinished images. The remaining
time is a range, whose width reflects how much the recent speed has varied, and how uncertain the
cost of the unfinished images is.
"""

import statistics
from collections import deque
from dataclasses import dataclass, field
from itertools import pairwise

from .status import Status

SAMPLE_INTERVAL_S = 5.0
MAX_SAMPLES = 60
"""The number of recent samples that the estimates are based on, which cover five minutes."""
MIN_MEASURED_S = 10.0
"""The time that must be measured before a remaining time is estimated."""
MIN_RELATIVE_ERROR = 0.05
MAX_RELATIVE_ERROR = 0.5
MAX_WORK_RATIO = 4.0
"""No time is estimated while the two estimates of the remaining work differ by a larger factor."""


@dataclass
class RateEstimator:
    """Tracks the speed of a run from its first forward pass, without the slow first batches.

    Attributes:
        rate: The forward passes per second over the last five minutes.
        percent: The finished percentage. It reaches 100 only when every image is done.
        remaining_s: The lowest and the highest estimate of the remaining time, or None if it is not
            known. They come from the rate plus and minus two standard errors, but at least 5%.
    """

    rate: float = 0.0
    percent: float = 0.0
    remaining_s: tuple[float, float] | None = None
    # Pairs of a time and the number of forward passes up to that time.
    _samples: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=MAX_SAMPLES))
    _is_warmed_up: bool = False

    def update(self, now: float, status: Status) -> None:
        """Update all estimates."""
        forwards = status.counters.forwards
        if status.is_complete:
            self.percent = 100.0
        else:
            self.percent = min(99.0, 100 * forwards / max(1, status.forwards))
        if not self._samples or now - self._samples[-1][0] >= SAMPLE_INTERVAL_S:
            self._add_sample(now, forwards)
        first_time, first_forwards = self._samples[0]
        measured_s = now - first_time
        self.rate = max(0, forwards - first_forwards) / measured_s if measured_s > 0 else 0.0
        self.remaining_s = None
        remaining_forwards = _estimate_remaining_forwards(status)
        if self.rate and measured_s >= MIN_MEASURED_S and remaining_forwards:
            fewest, most = remaining_forwards
            error = self._estimate_relative_error()
            self.remaining_s = (fewest / self.rate / (1 + error), most / self.rate / (1 - error))

    def _add_sample(self, now: float, forwards: int) -> None:
        """Store a sample, dropping the wait before work starts and the first interval of work."""
        if not forwards:
            self._samples.clear()
        self._samples.append((now, forwards))
        if len(self._samples) == 3 and not self._is_warmed_up:
            self._samples.popleft()
            self._is_warmed_up = True

    def _estimate_relative_error(self) -> float:
        """Return two standard errors of the rate as a fraction of it, within the fixed limits."""
        rates = [
            (end_forwards - start_forwards) / (end - start)
            for (start, start_forwards), (end, end_forwards) in pairwise(self._samples)
        ]
        if len(rates) <= 2:
            return MAX_RELATIVE_ERROR
        standard_error = statistics.stdev(rates) / len(rates) ** 0.5
        return min(MAX_RELATIVE_ERROR, max(MIN_RELATIVE_ERROR, 2 * standard_error / self.rate))


def _estimate_remaining_forwards(status: Status) -> tuple[float, float] | None:
    """Return the fewest and the most forward passes that remain, or None if that is not known.

    Cheap images finish first, so the run's own estimate can be far too low. The upper estimate
    therefore assumes that each further image needs as many passes as have so far been spent for
    each finished one, including those on the images in flight.
    """
    spent = status.counters.forwards
    # The cost of an image is a guess until one is finished, and work that has outlasted its
    # estimate has no known end.
    if not status.done or spent >= status.forwards:
        return None
    fewest = status.forwards - spent
    most = max(fewest, spent * (status.images - status.done) / status.done)
    return (fewest, most) if most <= MAX_WORK_RATIO * fewest else None
