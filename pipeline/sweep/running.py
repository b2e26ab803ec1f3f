"""Run a sweep and print its table."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pipeline.components import build_component
from pipeline.errors import RunError, UsageError
from pipeline.report.tables import format_text_table
from pipeline.run.lock import ClusterLostError, listen_for_stop
from pipeline.run.outcome import Outcome
from pipeline.run.session import RunSession, SettingsRecorder, build_model_key
from pipeline.storage import RowKind, RunDir, Storage
from pipeline.studies import load_study
from pipeline.sweep import CellRecord, Combination, Sweep, format_options, save_cell_records
from pipeline.sweep.adaptive import Adaptive
from pipeline.sweep.grid import iterate_combinations
from pipeline.system.error_messages import format_one_line

PrepareSettings = Callable[[Mapping[str, Any]], dict[str, Any]]
"""Looks up what settings refer to; raises UsageError where it is not there."""
LONGEST = 100


@dataclass(frozen=True, kw_only=True)
class CellResult:
    """A cell and what became of it; no outcome where the sweep ended before."""

    cell: Combination
    outcome: Outcome | None = None

    @property
    def failure(self) -> UsageError | RunError | None:
        """Why it is no success."""
        early = RunError("not begun") if self.outcome is None else self.outcome.failure
        return self.cell.error or early


@dataclass(frozen=True, kw_only=True)
class SweepResult:
    """All cells, and the whole."""

    cells: Sequence[CellResult]
    total: Outcome

    @property
    def exit_status(self) -> int:
        """For the shell: 0 where every cell is complete, 2 where none could even begin."""
        troubles = [one.failure for one in self.cells]
        if troubles and all(isinstance(trouble, UsageError) for trouble in troubles):
            return 2
        return int(any(troubles))

    def format_table(self) -> str:
        """A line a cell."""
        heads = ["cell", "images", "rows", "computed", "forwards", "failed", "status"]
        lines = []
        for one in self.cells:
            found, trouble = one.outcome or Outcome(), one.failure
            said = "ok" if trouble is None else f"error: {format_one_line(trouble)}"
            said = said if len(said) <= LONGEST else f"{said[: LONGEST - 3]}..."
            rows, forwards = found.row_counts, f"{found.counters.forwards:,}"
            numbers = [
                f"{found.images}",
                f"{rows.present}/{rows.expected}",
                f"{found.computed_rows}",
            ]
            lines.append([one.cell.name, *numbers, forwards, f"{rows.failures.total()}", said])
        return format_text_table(heads, lines)


def run_sweep(
    study: str, kind: RowKind, sweep: Sweep, prepare: PrepareSettings, record: SettingsRecorder
) -> SweepResult:
    """Complete the cells of a sweep one after another; what goes wrong with one is told beside
    it."""
    how = build_component(sweep.strategy, "sweep")
    runner = _Runner(study, kind, sweep, prepare, record, how.fail_fast)
    return runner.search(how) if how.adaptive else runner.grid()


@dataclass(frozen=True)
class _Runner:
    study: str
    kind: RowKind
    sweep: Sweep
    prepare: PrepareSettings
    record: SettingsRecorder
    fail_fast: bool

    def grid(self) -> SweepResult:
        """Every combination, those of one run directory and model after another."""
        found = [self._composed(options) for options in iterate_combinations(self.sweep.axes)]
        good = [cell for cell in found if cell.error is None]
        if not good or (len(good) < len(found) and self.fail_fast):
            return SweepResult(cells=[CellResult(cell=cell) for cell in found], total=Outcome())
        groups: dict[tuple[str, str], list[Combination]] = {}
        for cell in good:
            key = (cell.settings["out"], build_model_key(cell.settings))
            groups.setdefault(key, []).append(cell)
        outcomes: dict[str, Outcome] = {}
        in_order = [cell for key in sorted(groups, key=lambda key: key[0]) for cell in groups[key]]
        with (
            listen_for_stop(good[0].settings) as stop,
            RunSession(self.study, stop, record=self.record, cells=len(good)) as session,
        ):
            for cell in in_order:
                outcome = outcomes[cell.name] = self._complete(session, cell)
                if outcome.failure is not None and self.fail_fast:
                    break
            total = session.compute_total_outcome()
        ended = [CellResult(cell=cell, outcome=outcomes.get(cell.name)) for cell in found]
        _remember(ended)
        return SweepResult(cells=ended, total=total)

    def search(self, how: Adaptive) -> SweepResult:
        """Trial after trial."""
        ended: list[CellResult] = []
        first = self._first()
        run = RunDir(first.settings["out"], self.kind)
        how.check(run, list(first.settings["methods"]))
        how = how.resolve_direction(load_study(self.study), first.settings)
        with (
            listen_for_stop(first.settings) as stop,
            RunSession(self.study, stop, record=self.record) as session,
        ):
            session.lock_run_directory(first.settings, record_settings=False)

            def worth(options: Mapping[str, str]) -> float | None:
                print(f"trial: {format_options(options)}", flush=True)
                cell = self._composed(options)
                if cell.error is None and cell.settings["out"] != run.out:
                    error = UsageError("out differs between trials; give one out for all")
                    cell = replace(cell, error=error)
                outcome = None
                if cell.error is None:
                    outcome = self._complete(session, cell)
                ended.append(CellResult(cell=cell, outcome=outcome))
                trouble = ended[-1].failure
                if session.stop.reason or (trouble is not None and self.fail_fast):
                    raise trouble or RunError(
                        f"stopped by {session.stop.reason}; run the same command to go on"
                    )
                if trouble is not None:
                    print(f"error: {format_one_line(trouble)}", flush=True)
                if trouble is not None or outcome is None:
                    return None
                _remember(ended[-1:])
                return how.compute_trial_value(run, outcome.fingerprints)

            for said in how.search(run.out, self.sweep.axes, first.settings, worth):
                print(said, flush=True)
            return SweepResult(cells=ended, total=session.compute_total_outcome())

    def _complete(self, session: RunSession, cell: Combination) -> Outcome:
        """What became of a cell. Raises LostError where nothing more can be done."""
        try:
            return session.complete(cell.settings, cell.name)
        except ClusterLostError:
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


def _remember(ended: Sequence[CellResult]) -> None:
    """Which cells their run directories hold."""
    places: dict[str, list[CellRecord]] = {}
    for one in ended:
        if one.outcome is not None and one.outcome.fingerprints:
            swept = CellRecord(dict(one.cell.options), dict(one.outcome.fingerprints))
            places.setdefault(one.cell.settings["out"], []).append(swept)
    for out, found in places.items():
        save_cell_records(Storage(out), found)
