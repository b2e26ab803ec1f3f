"""The results of a sweep's cells, as an exit status and as a table for the terminal."""

from collections.abc import Sequence
from dataclasses import dataclass

from ...analysis.report.tables import format_text_table
from ...core.system.error_messages import format_one_line
from ...errors import RunError, UsageError
from ..run.errors import RunStoppedError
from ..run.outcome import Outcome
from .cell_records import CellRecord
from .definition import Combination, format_value

MAX_NAMED_CELLS = 4


@dataclass(frozen=True, kw_only=True)
class CellResult:
    """One cell and its outcome, which is None if the cell is invalid or was never started."""

    cell: Combination
    outcome: Outcome | None = None

    @property
    def failure(self) -> UsageError | RunError | None:
        """The reason why this run of the sweep is not a success, or None if it is one."""
        if self.cell.error is not None:
            return self.cell.error
        if self.outcome is None:
            return RunError("This cell was not started, because another cell failed.")
        return self.outcome.failure

    @property
    def is_stopped(self) -> bool:
        """Whether a signal or the time limit has kept the cell from finishing."""
        return isinstance(self.failure, RunStoppedError)

    @property
    def has_successful_rows(self) -> bool:
        """Whether the cell has anything to report, even if it has failed."""
        counts = (self.outcome or Outcome()).row_counts
        return counts.failures.total() < counts.present

    @property
    def record(self) -> CellRecord:
        """The cell as sweep.json stores it."""
        options = {name: _hide_secrets(value, name) for name, value in self.cell.options.items()}
        return CellRecord(options, dict((self.outcome or Outcome()).fingerprints))


@dataclass(frozen=True, kw_only=True)
class SweepResult:
    """The result of each cell of a sweep, and the `total` work of all cells.

    Attributes:
        search_cell: For an adaptive search, a valid cell that has the settings of all trials. A
            search that was already finished has no `cells`.
    """

    cells: Sequence[CellResult]
    total: Outcome
    search_cell: Combination | None = None

    @property
    def exit_status(self) -> int:
        """The exit status of the sweep.

        It is 0 if every cell succeeded, 2 if every cell had a usage error, and 1 otherwise.
        """
        failures = [result.failure for result in self.cells]
        if failures and all(isinstance(failure, UsageError) for failure in failures):
            return 2
        return int(any(failures))

    def describe_failures(self) -> list[str]:
        """State each cause once, after the cells that it has made fail or has stopped."""
        cells_by_cause: dict[tuple[bool, str], list[str]] = {}
        for result in self.cells:
            if result.failure is not None:
                cause = result.is_stopped, format_one_line(result.failure)
                cells_by_cause.setdefault(cause, []).append(format_value(result.cell.name))
        lines = []
        for (is_stopped, message), names in cells_by_cause.items():
            outcome = "are unfinished" if is_stopped else "have failed"
            if len(names) == 1:
                subject = f"The cell {names[0]} {'is unfinished' if is_stopped else 'has failed'}"
            elif len(names) == len(self.cells):
                subject = f"All {len(names):,} cells {outcome}"
            else:
                listed = "; ".join(names[:MAX_NAMED_CELLS]) + "; ..." * (
                    len(names) > MAX_NAMED_CELLS
                )
                subject = f"{len(names):,} cells {outcome} ({listed})"
            lines.append(f"{subject}. {message}")
        return lines

    def list_remarks(self) -> list[str]:
        """Return what each cell would print as a single run, such as the decision of `until`."""
        return [
            f"In the cell {format_value(result.cell.name)}: {remark}"
            for result in self.cells
            for remark in (result.outcome.remarks if result.outcome else ())
        ]

    def format_table(self) -> str:
        """Return a text table with one line per combination of the swept settings."""
        headers = ["cell", "images", "rows", "computed", "forwards", "failed", "status"]
        return format_text_table(headers, [_format_row(result) for result in self.cells])


def _hide_secrets(value: str, option: str) -> str:
    """Redact a value that has secrets. Any other keeps its escapes, as in earlier records."""
    shown = format_value(value, option)
    return value if shown.replace("\\", "") == value.replace("\\", "") else shown


def _format_row(result: CellResult) -> list[str]:
    """Return the table entries for one run of a sweep."""
    outcome = result.outcome or Outcome()
    counts = outcome.row_counts
    status = "unfinished" if result.is_stopped else "error" if result.failure else "ok"
    return [
        result.cell.name,
        f"{outcome.images}",
        f"{counts.present}/{counts.expected}",
        f"{outcome.computed_rows}",
        f"{outcome.counters.forwards:,}",
        f"{counts.failures.total()}",
        status,
    ]
