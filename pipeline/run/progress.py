"""What a run tells while it works: a bar or lines for people, <out>/progress.json for dashboards.

Forwards measure progress, those of images under way too; images count what is safe. The time to go
is a span, as wide as the recent rates of the run differ.
"""

import json
import logging
import statistics
import sys
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from itertools import pairwise
from typing import Any, TextIO

from tqdm import tqdm

from pipeline.counters import Counters
from pipeline.errors import UsageError
from pipeline.storage import Storage
from pipeline.system.credentials import redact_secrets
from pipeline.system.failures import format_failure_reasons, group_failure_reasons

logger = logging.getLogger(__name__)

LINE_INTERVAL_S = 10.0
AT_FIRST = 4.0
"""Seconds a line in the first minute, when one does not know yet whether it works."""
SURE_S = 10.0
"""Seconds of work from which on a rate says something."""
RATES = 60
"""Spans of SECONDS_PER_LINE / 2 from which rate and spread are taken."""
BAR = "{desc} |{bar}| {percentage:.0f} %{postfix}"
SLOW = 30.0
"""Seconds in flight from which an image is worth a word, if most take a third of that or less."""


@dataclass(frozen=True, kw_only=True)
class ActorStatus:
    """One worker. `images`: done; `busy`: engine seconds over wall seconds, 0 to 1; `state`:
    starting, working, draining or silent."""

    name: str
    node: str = ""
    images: int = 0
    in_flight: int = 0
    images_per_s: float = 0.0
    busy: float = 0.0
    state: str = "working"


@dataclass(frozen=True, kw_only=True)
class CellStatus:
    """One combination of a sweep: the rows that are computed for it, those that are safe and those
    of them that failed."""

    name: str
    rows: int = 0
    done: int = 0
    failed: int = 0


@dataclass(frozen=True, kw_only=True)
class Status:
    """Where a run is. `images` and their `rows`: to compute, so far as is `known`; `failures`:
    rows by reason; `forwards`: expected in all; `slowest`: shard/key and its seconds in flight;
    `cells`: of a sweep, as far as they have begun, and how many are `coming`."""

    images: int
    total_is_known: bool = True
    done: int = 0
    rows: int = 0
    rows_done: int = 0
    failures: Mapping[str, int] = field(default_factory=dict)
    in_flight: int = 0
    forwards: int = 0
    counters: Counters = field(default_factory=Counters)
    actors: Sequence[ActorStatus] = ()
    slowest: tuple[str, float] | None = None
    cells: Sequence[CellStatus] = ()
    pending_cells: int = 0

    def add_previous(self, before: "Status", name: str, *, pending_cells: int) -> "Status":
        """This and what was done before it; with a `name` it is a cell of a sweep, of which so many
        more are coming."""
        failed = sum(self.failures.values())
        cell = CellStatus(name=name, rows=self.rows, done=self.rows_done, failed=failed)
        spent = zip(vars(before.counters).values(), vars(self.counters).values(), strict=True)
        return replace(
            self,
            images=before.images + self.images,
            total_is_known=self.total_is_known and not pending_cells,
            done=before.done + self.done,
            rows=before.rows + self.rows,
            rows_done=before.rows_done + self.rows_done,
            failures=Counter(before.failures) + Counter(self.failures),
            forwards=before.forwards + self.forwards,
            counters=Counters(*(one + other for one, other in spent)),
            actors=self.actors or before.actors,
            cells=[*before.cells, cell] if name else (),
            pending_cells=pending_cells,
        )

    def scale_to(self, images: int) -> "Status":
        """The same of more images, each of which takes as many forwards."""
        if not 0 < self.images < images:
            return self
        forwards = round(self.forwards * images / self.images)
        return replace(self, images=images, forwards=forwards)


@dataclass
class RateEstimator:
    """How fast a run is: by marks from the first forward on, less that before the first batches,
    which are slow.

    `rate`: forwards a second over the last five minutes. `percent`: a hundred only when every image
    is done. `to_go`: seconds at the least and at the most, by the rate plus and minus two of its
    standard errors, at least 5 %; None while there is no telling.
    """

    rate: float = 0.0
    percent: float = 0.0
    remaining_s: tuple[float, float] | None = None
    _marks: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=RATES))
    _warm: bool = False

    def update(self, now: float, status: Status) -> None:
        """So far it is."""
        forwards, marks = status.counters.forwards, self._marks
        whole = status.total_is_known and status.done >= status.images
        self.percent = 100.0 if whole else min(99.0, 100 * forwards / max(1, status.forwards))
        if not marks or now - marks[-1][0] >= LINE_INTERVAL_S / 2:
            if not forwards:
                marks.clear()
            marks.append((now, forwards))
            if len(marks) == 3 and not self._warm:
                marks.popleft()
                self._warm = True
        (began, before), spread, self.remaining_s = marks[0], 0.5, None
        self.rate = max(0, forwards - before) / (now - began) if now > began else 0.0
        if self.rate and now - began >= SURE_S:
            rates = [(n1 - n0) / (t1 - t0) for (t0, n0), (t1, n1) in pairwise(marks)]
            if len(rates) > 2:
                error = statistics.stdev(rates) / len(rates) ** 0.5
                spread = min(0.5, max(0.05, 2 * error / self.rate))
            seconds = max(0, status.forwards - forwards) / self.rate
            self.remaining_s = seconds / (1 + spread), seconds / (1 - spread)


@dataclass(eq=False)
class Progress(AbstractContextManager["Progress"]):
    """A bar on a terminal, else lines: at once when something first happens, then every ten
    seconds, none twice. Tell it a Status at least every few seconds; it never waits.

    `out`: the run directory that gets progress.json; `started`: when the run has, by the clock.
    """

    out: str | None = None
    started: float = field(default_factory=time.monotonic)
    clock: Callable[[], float] = time.monotonic
    stream: TextIO = field(default_factory=lambda: sys.stderr)
    _told: float = -LINE_INTERVAL_S
    _written: float = -LINE_INTERVAL_S
    _line: str = ""
    _stage: tuple[bool, ...] = ()
    _over: bool = False
    _pace: RateEstimator = field(default_factory=RateEstimator)
    _status: Status = field(default_factory=partial(Status, images=0))
    _bar: Any = None

    def __call__(self, status: Status, state: str = "running") -> None:
        """Tell how far the run is, or in which `state` it has ended."""
        now, worked, ended = self.clock(), status.counters.forwards, state != "running"
        over = status.total_is_known and status.done >= status.images > 0
        begun = status.in_flight > 0 or status.done > 0
        stage = (
            status.total_is_known,
            begun,
            worked > 0,
            status.done > 0,
            bool(status.failures),
            over,
        )
        pause_s = AT_FIRST if now - self.started < 60 else LINE_INTERVAL_S
        if ended:
            first, due = True, bool(self._stage) and not self._over
        else:
            first, self._stage, self._status = stage != self._stage, stage, status
            due = first or now - self._told >= pause_s
            self._pace.update(now, status)

        if self.stream.isatty():
            self._draw(status, ended)
        elif due:
            self._told, self._over = now, status.total_is_known and status.done >= status.images
            images, *remarks = _remarks(status, self._pace)
            share = [f"{self._pace.percent:.0f} %"] if self._pace.rate else []
            line = ", ".join([images, *share, *remarks])
            if not worked:
                line = (
                    line
                    if status.total_is_known
                    else f"indexing shards: {status.images} images found"
                )
                line += f", {now - self.started:.0f} s so far"
            if line != self._line:
                self._line = line
                print(line, file=self.stream, flush=True)

        if self.out is not None and (first or now - self._written >= LINE_INTERVAL_S):
            self._written = now
            said = build_progress_record(status, self._pace, state) | {
                "seconds": round(now - self.started, 1)
            }
            try:
                place = Storage(self.out)
                place.write(
                    place.path("progress.json"), json.dumps(redact_secrets(said), indent=1).encode()
                )
            except Exception as error:  # which never fails a run
                logger.debug("progress.json: %s", error)

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        done = self._status.done >= self._status.images
        # somebody, not a fault, ended it; one that nothing ended lacks images only
        asked = error is None or isinstance(error, KeyboardInterrupt | SystemExit | UsageError)
        ended = "finished" if done and error is None else "stopped" if asked else "failed"
        self(self._status, ended)

    def _draw(self, status: Status, ended: bool) -> None:
        if ended:
            if self._bar is not None:
                self._bar.close()
            return
        if self._bar is None:
            self._bar = tqdm(file=self.stream, dynamic_ncols=True, bar_format=BAR)
        self._bar.total = max(status.forwards, 1)
        self._bar.n = min(status.counters.forwards, self._bar.total)
        images, *remarks = _remarks(status, self._pace)
        self._bar.set_description_str(images, refresh=False)
        self._bar.set_postfix_str(", ".join(remarks), refresh=False)
        self._bar.refresh()


def build_progress_record(status: Status, pace: RateEstimator, state: str) -> dict[str, Any]:
    """What progress.json holds; docs/running.md explains the keys."""
    span = pace.remaining_s if state == "running" else None
    return {
        "state": state,
        "images": status.images,
        "known": status.total_is_known,
        "done": status.done,
        "in_flight": status.in_flight,
        "failed_rows": sum(status.failures.values()),
        "failures": {
            common: alike.total() for common, alike in group_failure_reasons(status.failures)
        },
        "forwards": status.forwards,
        "share": round(pace.percent / 100, 4),
        "forwards_per_s": round(pace.rate, 2),
        "to_go_s": None if span is None else [round(seconds, 1) for seconds in span],
        "spent": asdict(status.counters),
        "slowest": None if status.slowest is None else list(status.slowest),
        "actors": [asdict(actor) for actor in status.actors],
        **({"cells": [asdict(cell) for cell in status.cells]} if status.cells else {}),
    }


def format_duration_range(low_s: float, high_s: float) -> str:
    """A span of time as one would say it: "3 to 4 min"."""
    unit, name = next(((u, n) for u, n in ((3600, "h"), (60, "min")) if high_s >= 2 * u), (1, "s"))
    low, high = round(low_s / unit), max(1, round(high_s / unit))
    return f"{high} {name}" if low == high else f"{low} to {high} {name}"


def _remarks(status: Status, pace: RateEstimator) -> list[str]:
    """Images that are done, the time to go, and what is out of the ordinary."""
    said = [f"{status.done}/{status.images}{'' if status.total_is_known else ' or more'} images"]
    if status.total_is_known and status.done < status.images:
        if span := pace.remaining_s:
            said.append(f"{format_duration_range(*span)} to go")
        elif not pace.rate:
            said.append("starting")
    if status.cells:
        done = sum(cell.done >= cell.rows for cell in status.cells)
        said.append(f"{done}/{len(status.cells) + status.pending_cells} cells")
    if status.failures:
        said.append(
            f"{sum(status.failures.values())} rows failed: {format_failure_reasons(status.failures)}"
        )
    if silent := sum(actor.state == "silent" for actor in status.actors):
        said.append(f"{silent} of {len(status.actors)} workers silent")
    if status.slowest and pace.rate:
        # images are in flight as long as the forwards of all that are take
        usual = status.in_flight * status.forwards / max(1, status.images) / pace.rate
        if status.slowest[1] > max(SLOW, 3 * usual):
            said.append(f"{status.slowest[0]} takes {status.slowest[1]:.0f} s so far")
    return said
