"""Run a sweep and print its table."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pipeline.components import component
from pipeline.errors import RunError, UsageError
from pipeline.report.tables import ruled
from pipeline.run.lock import LostError, stop_of
from pipeline.run.outcome import Outcome
from pipeline.run.session import Record, RunSession, model_settings
from pipeline.storage import RowKind, RunDir, Storage
from pipeline.studies import study_called
from pipeline.sweep import CellRecord, Combination, Sweep, named, remember
from pipeline.sweep.adaptive import Adaptive
from pipeline.sweep.grid import combinations
from pipeline.system.failures import one_line

Prepare = Callable[[Mapping[str, Any]], dict[str, Any]]
"""Looks up what settings refer to; raises UsageError where it is not there."""
LONGEST = 100


@dataclass(frozen=True, kw_only=True)
class Ended:
    """A cell and what became of it; no outcome where the sweep ended before."""

    cell: Combination
    outcome: Outcome | None = None

    @property
    def trouble(self) -> UsageError | RunError | None:
        """Why it is no success."""
        early = RunError("not begun") if self.outcome is None else self.outcome.trouble
        return self.cell.error or early


@dataclass(frozen=True, kw_only=True)
class SweepResult:
    """All cells, and the whole."""

    ended: Sequence[Ended]
    total: Outcome

    @property
    def status(self) -> int:
        """For the shell: 0 where every cell is complete, 2 where none could even begin."""
        troubles = [one.trouble for one in self.ended]
        if troubles and all(isinstance(trouble, UsageError) for trouble in troubles):
            return 2
        return int(any(troubles))

    def table(self) -> str:
        """A line a cell."""
        heads = ["cell", "images", "rows", "computed", "forwards", "failed", "status"]
        lines = []
        for one in self.ended:
            found, trouble = one.outcome or Outcome(), one.trouble
            said = "ok" if trouble is None else f"error: {one_line(trouble)}"
            said = said if len(said) <= LONGEST else f"{said[: LONGEST - 3]}..."
            rows, forwards = found.counted, f"{found.counters.forwards:,}"
            numbers = [f"{found.images}", f"{rows.there}/{rows.expected}", f"{found.rows}"]
            lines.append([one.cell.name, *numbers, forwards, f"{rows.failures.total()}", said])
        return ruled(heads, lines)


def run(study: str, kind: RowKind, sweep: Sweep, prepare: Prepare, record: Record) -> SweepResult:
    """Complete the cells of a sweep one after another; what goes wrong with one is told beside
    it."""
    how = component(sweep.how, "sweep")
    runner = _Runner(study, kind, sweep, prepare, record, how.fail_fast)
    return runner.search(how) if how.adaptive else runner.grid()


@dataclass(frozen=True)
class _Runner:
    study: str
    kind: RowKind
    sweep: Sweep
    prepare: Prepare
    record: Record
    fail_fast: bool

    def grid(self) -> SweepResult:
        """Every combination, those of one run directory and model after another."""
        found = [self._composed(options) for options in combinations(self.sweep.axes)]
        good = [cell for cell in found if cell.error is None]
        if not good or (len(good) < len(found) and self.fail_fast):
            return SweepResult(ended=[Ended(cell=cell) for cell in found], total=Outcome())
        groups: dict[tuple[str, str], list[Combination]] = {}
        for cell in good:
            key = (cell.settings["out"], model_settings(cell.settings))
            groups.setdefault(key, []).append(cell)
        outcomes: dict[str, Outcome] = {}
        in_order = [cell for key in sorted(groups, key=lambda key: key[0]) for cell in groups[key]]
        with (
            stop_of(good[0].settings) as stop,
            RunSession(self.study, stop, record=self.record, cells=len(good)) as session,
        ):
            for cell in in_order:
                outcome = outcomes[cell.name] = self._complete(session, cell)
                if outcome.trouble is not None and self.fail_fast:
                    break
            total = session.total()
        ended = [Ended(cell=cell, outcome=outcomes.get(cell.name)) for cell in found]
        _remember(ended)
        return SweepResult(ended=ended, total=total)

    def search(self, how: Adaptive) -> SweepResult:
        """Trial after trial."""
        ended: list[Ended] = []
        first = self._first()
        run = RunDir(first.settings["out"], self.kind)
        how.check(run, list(first.settings["methods"]))
        how = how.directed(study_called(self.study), first.settings)
        with (
            stop_of(first.settings) as stop,
            RunSession(self.study, stop, record=self.record) as session,
        ):
            session.hold(first.settings, work=False)

            def worth(options: Mapping[str, str]) -> float | None:
                print(f"trial: {named(options)}", flush=True)
                cell = self._composed(options)
                if cell.error is None and cell.settings["out"] != run.out:
                    error = UsageError("out differs between trials; give one out for all")
                    cell = replace(cell, error=error)
                outcome = None
                if cell.error is None:
                    outcome = self._complete(session, cell)
                ended.append(Ended(cell=cell, outcome=outcome))
                trouble = ended[-1].trouble
                if session.stop.reason or (trouble is not None and self.fail_fast):
                    raise trouble or RunError(
                        f"stopped by {session.stop.reason}; run the same command to go on"
                    )
                if trouble is not None:
                    print(f"error: {one_line(trouble)}", flush=True)
                if trouble is not None or outcome is None:
                    return None
                _remember(ended[-1:])
                return how.worth(run, outcome.fingerprints)

            for said in how.search(run.out, self.sweep.axes, first.settings, worth):
                print(said, flush=True)
            return SweepResult(ended=ended, total=session.total())

    def _complete(self, session: RunSession, cell: Combination) -> Outcome:
        """What became of a cell. Raises LostError where nothing more can be done."""
        try:
            return session.complete(cell.settings, cell.name)
        except LostError:
            raise
        except (UsageError, RunError) as error:
            return Outcome(error=error)

    def _first(self) -> Combination:
        """A cell that can be composed, at one of the ends of the axes. Raises its UsageError."""
        for place in (0, -1):
            ends = {}
            for axis in self.sweep.axes:
                span = axis.values or [axis.low, axis.high]
                ends[axis.option] = str(int(span[place]) if axis.whole else span[place])
            cell = self._composed(ends)
            if cell.error is None:
                return cell
        raise cell.error or UsageError("no cell can be composed")

    def _composed(self, options: Mapping[str, str]) -> Combination:
        cell = self.sweep.compose(options)
        if cell.error is not None:
            return cell
        try:
            return replace(cell, settings=self.prepare(cell.settings))
        except UsageError as error:
            return replace(cell, error=error)


def _remember(ended: Sequence[Ended]) -> None:
    """Which cells their run directories hold."""
    places: dict[str, list[CellRecord]] = {}
    for one in ended:
        if one.outcome is not None and one.outcome.fingerprints:
            swept = CellRecord(dict(one.cell.options), dict(one.outcome.fingerprints))
            places.setdefault(one.cell.settings["out"], []).append(swept)
    for out, found in places.items():
        remember(Storage(out), found)
