"""The sweep of the main job, which computes all cells in one session and writes one report."""

import operator
import sys
from collections.abc import Container, Sequence
from functools import partial, reduce

from ..core.components import build_component
from ..core.storage import RowScope, Storage
from ..errors import UnusableMethodError
from ..runtime.completion import compute_sweep, print_failed_rows
from ..runtime.run.outcome import Outcome
from ..runtime.run.session import RunSession
from ..runtime.sweep import Combination, Sweep, load_cell_records
from ..runtime.sweep.grid import run_in_turn
from ..runtime.sweep.results import CellResult, SweepResult
from ..runtime.verification.default_directory import check_run_directory
from .rows import CURVES
from .run import (
    drop_optional_method,
    prepare_evaluation,
    prepare_run,
    run_main_job,
    write_report,
)


def sweep_main_job(sweep: Sweep, optional_methods: Container[str] = ()) -> int:
    """Do the work of `pixel-quorum run -m`, and return its exit status."""
    if not sweep.axes:
        run_in_turn(sweep, partial(run_main_job, optional_methods=optional_methods))
        return 0
    results = compute_cells(sweep, optional_methods)
    print_failed_rows(results.total)
    failures = results.describe_failures()
    results_by_out: dict[str, list[CellResult]] = {}
    for result in results.cells:
        if result.has_successful_rows:
            results_by_out.setdefault(result.cell.settings["out"], []).append(result)
    try:
        for results_of_out in results_by_out.values():
            _report_cells(sweep, results_of_out, failures)
    finally:
        for failure in failures:
            print(f"error: {failure}", file=sys.stderr)
    return results.exit_status


def compute_cells(sweep: Sweep, optional_methods: Container[str]) -> SweepResult:
    """Compute the missing rows of all cells, without a report."""
    complete = partial(_complete_cell, sweep, optional_methods)
    return compute_sweep("evaluate", CURVES, sweep, prepare_evaluation, complete)


def _complete_cell(
    sweep: Sweep, optional_methods: Container[str], session: RunSession, cell: Combination
) -> Outcome:
    """Compute the rows of one cell, and score its orders under any `curve_maskings`."""
    settings = sweep.compose(cell.options).settings  # These include the settings of `run` alone.
    check_run_directory(settings)
    try:
        return session.complete(prepare_run(settings), cell.name)
    except UnusableMethodError as error:
        settings = drop_optional_method(settings, error, optional_methods)
        return session.complete(prepare_run(settings), cell.name)


def _report_cells(sweep: Sweep, results: Sequence[CellResult], failures: Sequence[str]) -> None:
    """Write the report of the cells that share a run directory."""
    settings = sweep.compose(results[0].cell.options).settings
    scope: RowScope | None
    if build_component(sweep.strategy, "sweep").adaptive:  # A resumed search has earlier trials.
        scope, cells = None, load_cell_records(Storage(settings["out"]))
    else:
        scope = reduce(operator.or_, (result.outcome.scope for result in results if result.outcome))
        cells = [result.record for result in results]
    write_report(settings, scope=scope, cells=cells, notes=failures)
