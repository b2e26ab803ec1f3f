"""Run the cells of a sweep one after another in one session."""

import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from ...core.components import build_component
from ...core.components.options import read_options
from ...core.storage import RowKind, RunDir, Storage
from ...core.system.credentials import redact_secrets
from ...core.system.error_messages import format_one_line
from ...core.system.progress_bars import show_progress
from ...errors import RunError, UsageError
from ...studies.base import load_study
from ..run.errors import ClusterLostError
from ..run.outcome import Outcome
from ..run.session import RunSession, SettingsRecorder
from ..run.settings import ModelOptions
from ..run.stopping import listen_for_stop
from .adaptive import Adaptive
from .cell_records import CellRecord, save_cell_records
from .definition import Combination, Sweep, format_options, get_group_name, list_corners
from .grid import iterate_combinations
from .results import CellResult, SweepResult

if TYPE_CHECKING:
    from ..run.deciding_metric import DecidingMetric

PrepareSettings = Callable[[Mapping[str, Any]], Mapping[str, Any]]
"""Resolves what a cell's settings refer to, and raises `UsageError` if something is missing."""
CompleteCell = Callable[[RunSession, Combination], Outcome]
"""Computes the missing rows of one cell."""


def run_sweep(
    study: str,
    kind: RowKind,
    sweep: Sweep,
    prepare: PrepareSettings,
    record: SettingsRecorder,
    complete: CompleteCell | None = None,
) -> SweepResult:
    """Run the cells of a sweep. A failing cell does not end the sweep, unless `fail_fast` is set.

    `prepare` is applied to each cell's settings before it runs, and `record` receives them once
    they have passed all checks. Without `complete`, each cell is one run of the session.

    Raises:
        UsageError: If the settings of the sweep itself are invalid.
        RunError: If Ray dies, or an adaptive search is stopped.
    """
    if not sweep.axes:
        raise UsageError("-m: Nothing is swept. Give several values for a setting, as in key=a,b.")
    strategy = build_component(sweep.strategy, "sweep")
    runner = _SweepRunner(study, kind, sweep, prepare, record, complete, strategy.fail_fast)
    return runner.run_search(strategy) if strategy.adaptive else runner.run_grid()


@dataclass(frozen=True)
class _SweepRunner:
    """Holds the arguments of `run_sweep` for the steps of both strategies."""

    study: str
    kind: RowKind
    sweep: Sweep
    prepare: PrepareSettings
    record: SettingsRecorder
    complete: CompleteCell | None
    fail_fast: bool

    def run_grid(self) -> SweepResult:
        """Run every combination of the swept values, and return the result of each.

        With `fail_fast`, the first failure ends the sweep, and nothing runs if any cell is invalid.
        """
        combinations, cells = list(iterate_combinations(self.sweep.axes)), []
        with show_progress("checked", len(combinations), "cells") as on_progress:
            for options in combinations:
                cells.append(self._compose(options))
                on_progress(1)
        valid_cells = [cell for cell in cells if cell.error is None]
        if not valid_cells or (len(valid_cells) < len(cells) and self.fail_fast):
            return SweepResult(cells=[CellResult(cell=cell) for cell in cells], total=Outcome())
        outcomes: dict[str, Outcome] = {}
        with (
            listen_for_stop(valid_cells[0].settings) as stop,
            RunSession(
                self.study, stop, record=self.record, cells=len(valid_cells), advises=True
            ) as session,
        ):
            for cell in _group_by_directory_and_model(valid_cells):
                outcomes[cell.name] = self._run_cell(session, cell)
                if self.fail_fast and outcomes[cell.name].failure is not None:
                    break
            total = session.compute_total_outcome()
        results = [CellResult(cell=cell, outcome=outcomes.get(cell.name)) for cell in cells]
        _save_records(results)
        return SweepResult(cells=results, total=total)

    def run_search(self, strategy: Adaptive) -> SweepResult:
        """Run the trials of an adaptive search, and print the result of each."""
        results: list[CellResult] = []
        search_cell = self._compose_any_valid_cell()
        settings = search_cell.settings
        run = RunDir(settings["out"], self.kind)
        strategy.check(run, list(settings["methods"]))
        metric = None
        if settings.get("metrics"):
            if strategy.measure == Adaptive.measure:  # Not every metric has the default column.
                strategy = replace(strategy, measure="value")
            metric = self._choose_metric(strategy, search_cell)
            settings = metric.select_settings(settings)
            print(f"The search optimises the metric {metric}.", flush=True)
        strategy = strategy.resolve_direction(load_study(self.study), settings)
        with (
            listen_for_stop(settings) as stop,
            RunSession(self.study, stop, record=self.record, advises=True) as session,
        ):
            session.lock_run_directory(settings["out"], settings["lock"]["wait_s"])

            def evaluate_cell(options: Mapping[str, str]) -> float | None:
                """Run one trial, and return its value or None if it has failed."""
                result = self._run_trial(session, run.out, options)
                results.append(result)
                if result.failure is not None or result.outcome is None:
                    return None
                _save_records([result])
                scope = result.outcome.scope
                parts = [
                    {"metrics": x.settings.metrics, "curve_masking": x.settings.curve_masking}
                    for x in scope.entries
                ]
                entry = scope.entries[metric.find(result.cell.settings, parts) if metric else 0]
                rows = scope.open(run.out, self.kind)
                return strategy.compute_trial_value(rows, entry.settings.fingerprints)

            for line in strategy.search(run.out, self.sweep.axes, settings, evaluate_cell):
                print(line, flush=True)
            total = session.compute_total_outcome()
            return SweepResult(cells=results, total=total, search_cell=search_cell)

    def _choose_metric(self, strategy: Adaptive, cell: Combination) -> DecidingMetric:
        """Choose one metric for all trials, although only some of them may run a search."""
        from ..run.deciding_metric import choose_deciding_metric

        others = (
            self._compose({**cell.options, axis.option: value})
            for axis in self.sweep.axes
            if get_group_name(axis.option) in ("methods", "masking")
            # Only another preset adds or removes a search, so a long range need not be composed.
            for value in (axis.values[-1:] if "." in axis.option else axis.values)
        )
        return choose_deciding_metric(
            [other.settings for other in (cell, *others) if other.error is None],
            [strategy.method] if strategy.method else [],
            None if strategy.facet is None else str(strategy.facet),
            needs_curve=strategy.measure.startswith("auc_"),
        )

    def _run_trial(self, session: RunSession, out: str, options: Mapping[str, str]) -> CellResult:
        """Run one trial of a search with the values in `options`, and return its result.

        A failure is printed and returned. It is raised instead with `fail_fast` or after a stop
        request. A stop request raises `RunError` even if the trial succeeded.
        """
        print(f"trial: {format_options(options)}", flush=True)
        cell = self._compose(options)
        if cell.error is None and cell.settings["out"] != out:
            error = UsageError(
                "out: The run directory differs between trials. Set one out= for the whole search."
            )
            cell = replace(cell, error=error)
        outcome = self._run_cell(session, cell) if cell.error is None else None
        result = CellResult(cell=cell, outcome=outcome)
        failure = result.failure
        if session.stop.reason or (failure is not None and self.fail_fast):
            raise failure or RunError(
                f"The search was stopped by {session.stop.reason}. Run the same command again to "
                "continue it."
            )
        if failure is not None:
            print(f"error: {format_one_line(failure)}", flush=True)
        return result

    def _run_cell(self, session: RunSession, cell: Combination) -> Outcome:
        if self.complete is None:
            return complete_or_fail(partial(session.complete, cell.settings, cell.name))
        return complete_or_fail(partial(self.complete, session, cell))

    def _compose_any_valid_cell(self) -> Combination:
        """Return the cell with the first value of every axis, or else that with the last."""
        first, last = list_corners(self.sweep.axes)
        if (cell := self._compose(first)).error is not None:
            cell = self._compose(last)
        if cell.error is not None:
            raise cell.error
        return cell

    def _compose(self, options: Mapping[str, str]) -> Combination:
        """Build one run of the sweep. An error is stored in the result, not raised."""
        cell = self.sweep.compose(options)
        if cell.error is not None:
            return cell
        try:
            return replace(cell, settings=dict(self.prepare(cell.settings)))
        except Exception as error:
            return replace(cell, error=_convert_to_failure(error))


def _group_by_directory_and_model(cells: Sequence[Combination]) -> list[Combination]:
    """Order a sweep's runs so that each directory is locked once and loads each model once."""
    groups: dict[tuple[str, str], list[Combination]] = {}
    for cell in cells:
        model_key = read_options(ModelOptions, cell.settings).model_key
        groups.setdefault((cell.settings["out"], model_key), []).append(cell)
    keys_by_directory = sorted(groups, key=lambda key: key[0])
    return [cell for key in keys_by_directory for cell in groups[key]]


def complete_or_fail(complete: Callable[[], Outcome]) -> Outcome:
    """Return the outcome of a run, which holds any error. Only `ClusterLostError` is raised."""
    try:
        return complete()
    except ClusterLostError:
        raise
    except Exception as error:
        return Outcome(error=_convert_to_failure(error))


def _convert_to_failure(error: Exception) -> UsageError | RunError:
    """Return an error as the failure of a cell, and print its traceback if it is unexpected."""
    if isinstance(error, UsageError | RunError):
        return error
    print(redact_secrets("".join(traceback.format_exception(error))), end="", file=sys.stderr)
    return RunError(redact_secrets(f"{type(error).__name__}: {format_one_line(error)}"))


def _save_records(results: Sequence[CellResult]) -> None:
    """Record each run of a sweep that has rows in the sweep.json of its run directory."""
    records_by_out: dict[str, list[CellRecord]] = {}
    for result in results:
        if result.outcome is not None and result.outcome.fingerprints:
            records_by_out.setdefault(result.cell.settings["out"], []).append(result.record)
    for out, records in records_by_out.items():
        save_cell_records(Storage(out), records)
