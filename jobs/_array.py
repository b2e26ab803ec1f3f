"""Run one job of an array that `submit` has sent to Slurm.

python -m pixel_quorum.jobs._array <part> <number of tasks> <ID> <job> key=value ...

The part is the index of a task, or `join` for the last job. The ID covers the settings and the
code at the time of the submission. The rest is the user's own command.
"""

import importlib
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from pixel_quorum.curves.array_tasks import TaskArray
from pixel_quorum.curves.run import compute_missing_rows, prepare_run, retry_without_unusable_method
from pixel_quorum.curves.sweep import compute_cells
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.completion import report_row_counts
from pixel_quorum.runtime.config.command import Command
from pixel_quorum.runtime.config.history import list_optional_methods
from pixel_quorum.runtime.config.sweeps import iterate_valid_settings
from pixel_quorum.runtime.sweep import Combination, Sweep
from pixel_quorum.runtime.tracking import check_tracker_available
from pixel_quorum.runtime.verification.default_directory import check_sweep_directories


def main() -> None:
    """Run the part that the command line names."""
    part, n_tasks, id, name, *arguments = sys.argv[1:]
    sys.argv[1:] = arguments
    build_command(part, int(n_tasks), id, name)()


def build_command(part: str, n_tasks: int, id: str, name: str) -> Command:
    """Return a command that reads its arguments as the job `name` does, but does only one part."""
    command = importlib.import_module(f"{__package__}.{name}").main

    def run_part(sweep: Sweep) -> int:
        cells = list(iterate_valid_settings(sweep))
        if not cells:  # No directory is read, and the sweep reports the error of each cell.
            return command.sweep(sweep) if part == "join" else _compute_sweep(sweep)
        config = command.read_config(cells[0])
        array = TaskArray(
            name=id, n_tasks=n_tasks, plugins=config.plugins, wait_s=config.lock.wait_s
        )
        if part != "join":
            return _run_task(array, int(part), sweep, cells)
        with array.join_tasks(cells):
            if sweep.axes:
                return command.sweep(sweep)
            command.job(cells[0])
            return 0

    return replace(command, job=lambda x: run_part(Sweep.of_single_run(x)), sweep=run_part)


def _run_task(array: TaskArray, task: int, sweep: Sweep, cells: Sequence[Mapping[str, Any]]) -> int:
    """Compute the missing rows of one task in every cell, and return the exit status."""
    check_sweep_directories(cells)
    check_tracker_available(cells[0])
    if not array.prepare_task(task, cells):
        print("This task has nothing to compute, because there are fewer images than tasks.")
        return 0

    def compose(options: Mapping[str, str]) -> Combination:
        if (cell := sweep.compose(options)).error:
            return cell
        return replace(cell, settings=array.narrow_settings(task, cell.settings))

    if not sweep.axes:  # A single run is recorded as no cell, and raises its errors.
        outcome = retry_without_unusable_method(
            lambda x: compute_missing_rows(prepare_run(x)),
            compose({}).settings,
            list_optional_methods(),
        )
        report_row_counts(outcome)
        return 0
    return _compute_sweep(replace(sweep, compose=compose))


def _compute_sweep(sweep: Sweep) -> int:
    """Compute the cells of a task's sweep, print their outcomes, and return the exit status."""
    results = compute_cells(sweep, list_optional_methods())
    print(results.format_table())
    # Invalid cells must not keep the others from their report, in which they are named.
    failures = [result.failure for result in results.cells]
    if None in failures and all(isinstance(x, UsageError | None) for x in failures):
        return 0
    print(*(f"error: {text}" for text in results.describe_failures()), sep="\n")
    return results.exit_status


if __name__ == "__main__":
    main()
