"""Show a run's progress: as a bar or as lines, and in `<out>/progress.json` for dashboards."""

import json
import logging
import math
import re
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any, NamedTuple, Self, TextIO

from ...core.storage import Storage
from ...core.system.counts import format_count
from ...core.system.credentials import redact_secrets
from ...core.system.failures import format_failure_reasons, group_failure_reasons
from ...core.system.progress_bars import open_progress_bar
from ...errors import UsageError
from .errors import RunStoppedError
from .progress_marker import mark_progress
from .rate import RateEstimator
from .status import Status

logger = logging.getLogger(__name__)

PROGRESS_FILE = "progress.json"
LINE_INTERVAL_S = 30.0
FILE_INTERVAL_S = 10.0
BAR_FORMAT = "{desc} |{bar}| {n} %{postfix}"
LINE_PATTERN = re.compile(
    r"^(?P<count>[A-Z][\w ]*: (?P<done>\d+)/(?P<total>\d+(?: or more)?) [a-z ]+)(?=,|$)"
    r"(?:.*?, (?P<remaining>[\d to]+ (?:s|min|h) to go))?",
    re.MULTILINE,
)
"""Matches the lines that `Progress` writes to a log."""
SLOW_IMAGE_S = 30.0
"""An image is reported as slow after this time, if that is also three times the typical time."""


@dataclass(eq=False)
class Progress(AbstractContextManager["Progress"]):
    """Displays progress. Call it with a `Status` at least every few seconds.

    A terminal gets a bar. Any other stream gets a line at the start, at the first failure and at
    the end, and otherwise twice a minute. Leaving the context records how the run ended.

    Attributes:
        out: The run directory that gets progress.json, or None to write no file.
        unit: What the status counts, in the plural. In some steps, an image stands for its class.
        started: The time at which the run started, according to `clock`.
        stage: The name of the work, with which the bar and each line begin.
        is_step: Whether it is one of a command's many steps, whose ends are not printed.
    """

    out: str | None = None
    unit: str = "images"
    started: float = field(default_factory=time.monotonic)
    clock: Callable[[], float] = time.monotonic
    stream: TextIO = field(default_factory=lambda: sys.stderr)
    stage: str = ""
    is_step: bool = False
    printed_at: float = -math.inf
    _written_at: float = -math.inf
    _last_line: str = ""
    _milestones: tuple[bool, ...] = ()
    _has_printed_completion: bool = False
    _estimator: RateEstimator = field(default_factory=RateEstimator)
    _status: Status = field(default_factory=partial(Status, images=0))
    _bar: Any = None

    def __call__(self, status: Status) -> None:
        """Show the current progress, if an update is due."""
        now = self.clock()
        milestones = _list_milestones(status)
        is_milestone = milestones != self._milestones
        is_first_failure = bool(status.failures) and not self._status.failures
        self._milestones = milestones
        self._status = status
        self._estimator.update(now, status)
        is_last = is_milestone and status.is_complete and status.images > 0 and not self.is_step
        if self.stream.isatty():
            self._draw_bar()
        elif is_first_failure or is_last or now - self.printed_at >= LINE_INTERVAL_S:
            self._print_line(now)
        if is_milestone or now - self._written_at >= FILE_INTERVAL_S:
            self._write_file(now, "running")

    def __exit__(self, error_type: object, error: BaseException | None, traceback: object) -> None:
        now = self.clock()
        if self.stream.isatty():
            if self._bar is not None:
                self._bar.close()
        elif self._milestones and not self._has_printed_completion and (error or not self.is_step):
            self._print_line(now)
        self._write_file(now, _classify_end(self._status, error))
        if self._status.done:
            mark_progress()

    def _print_line(self, now: float) -> None:
        """Print the latest status as one line, unless it equals the previous line."""
        status = self._status
        self.printed_at = now
        self._has_printed_completion = status.is_complete
        has_started = status.counters.forwards > 0
        if has_started or status.total_is_known:
            percent = [f"{_compute_percent(status)} %"] if status.done else []
            phrases = [_format_count(status, self.unit), *percent]
            phrases += _list_remarks(status, self._estimator, self.unit)
        else:
            phrases = [f"indexing shards: {status.images} images found"]
        has_estimate = status.done and self._estimator.remaining_s and self.unit == "images"
        if not status.is_complete and not has_estimate:
            phrases.append(f"{now - self.started:.0f} s so far")
        line = self._prepend_stage(", ".join(phrases))
        if line != self._last_line:
            self._last_line = line
            print(line, file=self.stream, flush=True)

    def _draw_bar(self) -> None:
        """Redraw the progress bar with the latest status."""
        status = self._status
        if self._bar is None:
            self._bar = open_progress_bar(total=100, file=self.stream, bar_format=BAR_FORMAT)
        self._bar.n = _compute_percent(status)
        description = self._prepend_stage(_format_count(status, self.unit))
        self._bar.set_description_str(description, refresh=False)
        remarks = _list_remarks(status, self._estimator, self.unit)
        self._bar.set_postfix_str(", ".join(remarks), refresh=False)
        self._bar.refresh()

    def _prepend_stage(self, text: str) -> str:
        """Begin a text with the name of the stage, if there is one."""
        return f"{self.stage}: {text}" if self.stage else text

    def _write_file(self, now: float, state: str) -> None:
        """Write the latest status to progress.json. A failure to do so never fails the run."""
        if self.out is None:
            return
        self._written_at = now
        record = build_progress_record(self._status, self._estimator, state)
        record["seconds"] = round(now - self.started, 1)
        try:
            storage = Storage(self.out)
            content = json.dumps(redact_secrets(record), indent=1).encode()
            storage.write(storage.path(PROGRESS_FILE), content)
        except Exception as error:
            logger.debug("%s could not be written: %s", PROGRESS_FILE, error)


def build_progress_record(status: Status, estimator: RateEstimator, state: str) -> dict[str, Any]:
    """Build the content of progress.json, whose keys docs/files.md explains.

    `state` is `running`, `finished`, `stopped` or `failed`.
    """
    remaining_s = estimator.remaining_s if state == "running" else None
    failure_groups = group_failure_reasons(status.failures)
    record = {
        "state": state,
        "images": status.images,
        "known": status.total_is_known,
        "done": status.done,
        "in_flight": status.in_flight,
        "failed_rows": sum(status.failures.values()),
        "failures": {pattern: counts.total() for pattern, counts in failure_groups},
        "forwards": status.forwards,
        "share": round(estimator.percent / 100, 4),
        "forwards_per_s": round(estimator.rate, 2),
        "to_go_s": None if remaining_s is None else [round(bound, 1) for bound in remaining_s],
        "spent": asdict(status.counters),
        "slowest": None if status.slowest is None else list(status.slowest),
        "actors": [asdict(actor) for actor in status.actors],
    }
    if status.cells:
        record["cells"] = [asdict(cell) for cell in status.cells]
    return record


class LoggedProgress(NamedTuple):
    """The finished images and the remaining time, as parsed from a job's log.

    Attributes:
        count_text: Text such as "Evaluation: 3/8 images".
        remaining: Text such as "3 to 4 min to go". It is empty until there is an estimate.
    """

    count_text: str
    remaining: str
    is_complete: bool

    @classmethod
    def find_latest(cls, log: str) -> Self | None:
        """Return the last line that `Progress` has written to a log, if there is one."""
        for count, done, total, remaining in LINE_PATTERN.findall(log)[-1:]:
            return cls(count, remaining, is_complete=done == total)
        return None


def format_duration_range(low_s: float, high_s: float) -> str:
    """Format a range of durations in hours, minutes or seconds.

    Returns:
        Text such as "3 to 4 min", or "4 min" if both ends round to the same number.
    """
    if high_s >= 2 * 3600:
        unit_s, unit = 3600, "h"
    elif high_s >= 2 * 60:
        unit_s, unit = 60, "min"
    else:
        unit_s, unit = 1, "s"
    low = round(low_s / unit_s)
    high = max(1, round(high_s / unit_s))
    return f"{high} {unit}" if low == high else f"{low} to {high} {unit}"


def _list_milestones(status: Status) -> tuple[bool, ...]:
    """Return a flag for each milestone of a run, such as its first finished image.

    progress.json is written without delay whenever a flag changes.
    """
    return (
        status.total_is_known,
        status.in_flight > 0 or status.done > 0,
        status.counters.forwards > 0,
        status.done > 0,
        bool(status.failures),
        status.is_complete and status.images > 0,
    )


def _classify_end(status: Status, error: BaseException | None) -> str:
    """Return the final state for progress.json: `finished`, `stopped` or `failed`.

    A run is `stopped` if images are left without an error, or after a signal, the time limit,
    an exit or a `UsageError`. Any other exception makes it `failed`.
    """
    if error is None:
        return "finished" if status.done >= status.images else "stopped"
    is_stop = isinstance(error, KeyboardInterrupt | SystemExit | RunStoppedError | UsageError)
    return "stopped" if is_stop else "failed"


def _compute_percent(status: Status) -> int:
    """Return the percentage that agrees with the displayed count. It is 100 only at the end."""
    return 100 if status.is_complete else min(99, 100 * status.done // max(1, status.images))


def _format_count(status: Status, unit: str) -> str:
    """Return text such as "3/8 images"."""
    return f"{status.done}/{status.images}{'' if status.total_is_known else ' or more'} {unit}"


def _list_remarks(status: Status, estimator: RateEstimator, unit: str) -> list[str]:
    """Return phrases on the remaining time, the finished runs of a sweep, and anything unusual.

    Phrases that do not apply are left out, so the list may be empty.
    """
    remarks = []
    if status.total_is_known and status.done < status.images:
        if status.in_flight and estimator.rate:
            remarks.append(f"{status.in_flight} in progress")
        # The passes of a class or a group are only a guess, because its tests can end early.
        if estimator.remaining_s and unit == "images":
            remarks.append(f"{format_duration_range(*estimator.remaining_s)} to go")
        elif not status.counters.forwards and not status.done:
            remarks.append("starting")
        elif not status.done or unit != "images":
            spent = status.counters.forwards
            remarks.append(f"forward passes: {spent:,}")
            if unit == "images" and spent < status.forwards:
                remarks[-1] += f" (about {100 * spent // status.forwards} % of all)"
    if status.cells:
        n_done = sum(cell.done >= cell.rows for cell in status.cells)
        remarks.append(f"{n_done}/{len(status.cells) + status.pending_cells} cells")
    if status.failures:
        n_failed = sum(status.failures.values())
        rows = format_count(n_failed, "rows")
        remarks.append(f"{rows} failed: {format_failure_reasons(status.failures)}")
    if n_silent := sum(actor.state == "silent" for actor in status.actors):
        remarks.append(f"{n_silent} of {len(status.actors)} workers not responding")
    if status.slowest and estimator.rate:
        name, seconds = status.slowest
        # Images share the engine, so each takes as long as the forward passes of all in flight.
        typical_s = status.in_flight * status.forwards / max(1, status.images) / estimator.rate
        if seconds > max(SLOW_IMAGE_S, 3 * typical_s):
            subject = name if unit == "images" else f"one of the {unit}"
            remarks.append(f"{subject} has been running for {seconds:.0f} s")
    return remarks
