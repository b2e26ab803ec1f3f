"""Compute the missing rows of any study for a command, track the run, and print its outcome."""

from collections.abc import Mapping
from dataclasses import replace
from shlex import quote
from typing import TYPE_CHECKING, Any

from ..core.storage import RowKind
from ..core.system.error_messages import end_sentence
from . import tracking
from .config import record_command
from .run.outcome import Outcome
from .run.session import run_study
from .sweep import Sweep

if TYPE_CHECKING:
    from .sweep.results import SweepResult
    from .sweep.running import CompleteCell, PrepareSettings

PARTIAL_REPORT_PREFIX = "so far: "
RETRY_HINT = "Add retry=failed to compute the failed rows again."


def complete_study(study: str, settings: Mapping[str, Any]) -> None:
    """Compute and track the missing rows of a study whose command writes no report.

    It prints a summary, the row counts and the next command to run.
    """
    with tracking.track_evaluation(settings) as log_outcome:
        outcome = run_study(study, settings, record=record_command)
        print_summary(outcome)
        log_outcome(outcome)
    report_row_counts(outcome)
    print_next_command(settings["out"])


def print_summary(outcome: Outcome) -> None:
    """Print how many images were computed, and any remarks."""
    if outcome.computed_images:
        print(outcome.format_summary())
    elif outcome.remarks:
        print(*outcome.remarks, sep="\n")


def report_row_counts(outcome: Outcome) -> None:
    """Print how many rows are stored and how many have failed, and raise if the run has failed.

    The counts include the rows of earlier runs.
    """
    print(outcome.row_counts)
    if outcome.failure is not None:
        raise outcome.failure
    print_failed_rows(outcome)


def print_failed_rows(outcome: Outcome) -> None:
    """Print the errors of the failed rows and how to retry them, if any rows have failed."""
    if outcome.failure_summary:
        print(f"{end_sentence(outcome.failure_summary)} {RETRY_HINT}")


def print_cells(results: SweepResult) -> None:
    """Print the row counts of each cell, and the command that summarises the rows."""
    total = results.total
    if results.cells:
        print(f"\n{results.format_table()}\n\n{total.row_counts}")
    print_failed_rows(total)
    for failure in results.describe_failures():
        print(f"error: {failure}")
    successful_cells = [result.cell for result in results.cells if result.failure is None]
    for out in dict.fromkeys(cell.settings["out"] for cell in successful_cells):
        print_next_command(out)


def compute_sweep(
    study: str,
    kind: RowKind,
    sweep: Sweep,
    prepare: PrepareSettings,
    complete: CompleteCell | None = None,
) -> SweepResult:
    """Compute the missing rows of all cells, print a summary, and log it to the tracker."""
    from .sweep.running import run_sweep

    def check_and_prepare(settings: Mapping[str, Any]) -> Mapping[str, Any]:
        """Verify that the tracker of one run of the sweep is usable, and prepare its settings."""
        tracking.check_tracker_available(settings)
        return prepare(settings)

    results = run_sweep(study, kind, sweep, check_and_prepare, record_command, complete)
    total = results.total
    if total.computed_images:
        print(replace(total, remarks=()).format_summary())
    for line in results.list_remarks():
        print(line)
    if total.computed_images:
        first_settings = next(result.cell.settings for result in results.cells if result.outcome)
        with tracking.track_evaluation(first_settings) as log_outcome:
            log_outcome(total)
    return results


def print_next_command(out: str) -> None:
    """Print the command that summarises a run directory."""
    print(f"next: pixel-quorum aggregate {quote(f'out={out}')}")
