"""The sweep of the main job, which computes all cells in one session and writes one report."""

import operator
import sys
from collections.abc import Container, Sequence
from functools import partial, reduce

from ..core.storage import Storage
from ..runtime.completion import compute_sweep, print_cells, print_failed_rows
from ..runtime.config.sweeps import iterate_valid_settings
from ..runtime.run.outcome import Outcome
from ..runtime.run.session import RunSession
from ..runtime.sweep import Combination, Sweep, load_cell_records
from ..runtime.sweep.grid import run_in_turn
from ..runtime.sweep.results import CellResult, SweepResult
from ..runtime.verification.default_directory import check_sweep_directories
from .rows import CURVES
from .run import (
    prepare_run,
    retry_without_unusable_method,
    run_main_job,
    write_report,
)


def sweep_main_job(sweep: Sweep, optional_methods: Container[str] = ()) -> int:
    """Do the work of `pixel-quorum run -m`, and return its exit status."""
    if not sweep.axes:
        run_in_turn(sweep, partial(run_main_job, optional_methods=optional_methods))
        return 0
    results = compute_cells(sweep, optional_methods)
    if not any(settings.get("report") for settings in iterate_valid_settings(sweep)):
        print_cells(results)
        return results.exit_status
    print_failed_rows(results.total)
    failures = results.describe_failures()
    try:
        if results.search_cell is None:
            _report_grid(sweep, results.cells, failures)
        else:  # The report of a search includes the trials of earlier commands.
            settings = sweep.compose(results.search_cell.options).settings
            cells = load_cell_records(Storage(str(settings["out"])))
            if cells or any(result.has_successful_rows for result in results.cells):
                write_report(settings, cells=cells, notes=failures)
    finally:
        for failure in failures:
            print(f"error: {failure}", file=sys.stderr)
    return results.exit_status


def compute_cells(sweep: Sweep, optional_methods: Container[str]) -> SweepResult:
    """Compute the missing rows of all cells, without a report."""

    def complete(session: RunSession, cell: Combination) -> Outcome:
        settings = sweep.compose(cell.options).settings  # These include those of `run` alone.
        return retry_without_unusable_method(
            lambda x: session.complete(prepare_run(x), cell.name), settings, optional_methods
        )

    check_sweep_directories(iterate_valid_settings(sweep))
    return compute_sweep("curves", CURVES, sweep, prepare_run, complete)


def _report_grid(sweep: Sweep, results: Sequence[CellResult], failures: Sequence[str]) -> None:
    """Write one report for the cells of each run directory."""
    results_by_out: dict[str, list[CellResult]] = {}
    for result in results:
        if result.has_successful_rows:
            results_by_out.setdefault(result.cell.settings["out"], []).append(result)
    for own in results_by_out.values():
        settings = sweep.compose(own[0].cell.options).settings
        scope = reduce(operator.or_, (result.outcome.scope for result in own if result.outcome))
        write_report(settings, scope=scope, cells=[result.record for result in own], notes=failures)
