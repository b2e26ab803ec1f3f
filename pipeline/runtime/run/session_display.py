"""What a session prints about its runs: their stored rows, their devices and their progress."""

import math
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from ...core.system.counts import format_count
from ...core.system.fact_lines import ASSUMED, print_facts
from ...core.system.logged_warnings import keep_assumption
from ...studies.base.catalogue import find_study
from .progress import Progress
from .reuse.worklist import Worklist
from .status import Status


class SessionDisplay:
    """Shows consecutive runs in one progress display, except for steps, which get their own.

    Attributes:
        unit: What the current run counts, in the plural.
    """

    def __init__(self, cells: int):
        self.unit = "images"
        self._stage = ""
        self._pending_cells = cells
        self._progress: Progress | None = None
        self._progress_stack = ExitStack()
        self._printed_at = -math.inf
        self._status = self._status_before_run = Status(images=0)
        self._has_announced_step = False
        self._announced_devices = ""
        self._statements: list[str] = []

    @contextmanager
    def count_afresh(self) -> Iterator[None]:
        """End the progress display after a block, so that the next run counts from zero."""
        try:
            with self._progress_stack:
                yield
        finally:
            if self._progress is not None:
                self._printed_at = self._progress.printed_at
            self._progress = None
            self._status = self._status_before_run = Status(images=0)

    @contextmanager
    def show_step(self, unit: str, stage: str) -> Iterator[None]:
        """Show the run inside a block as one step of a longer command."""
        self.unit, self._stage = unit, stage
        try:
            with self.count_afresh():
                yield
        finally:
            self.unit, self._stage = "images", ""

    def begin_run(self) -> None:
        """Count one more cell of a sweep as begun."""
        self._pending_cells = max(0, self._pending_cells - 1)
        self.carry_over()

    def carry_over(self) -> None:
        """Count everything so far as the progress of earlier images."""
        self._status_before_run = self._status

    def announce_rows(self, message: str) -> None:
        """Print a message on the stored rows. Of a command's steps, only the first does."""
        if not (self._stage and self._has_announced_step):
            print(message, flush=True)
        self._has_announced_step |= bool(self._stage)

    def announce_statement(self, statement: str, *, is_preview: bool, is_cell: bool) -> None:
        """Print what a run assumes. A later run repeats only the headline and the changed lines.

        A later cell of a sweep differs by values that the user has given, so it prints only what
        it newly assumes.
        """
        if statement in self._statements or (is_preview and self._statements):
            return
        headline, *lines = statement.splitlines()
        known = self._statements[-1].splitlines() if self._statements else []
        shown = [line for line in lines if line not in known]
        if is_later_cell := is_cell and bool(known):
            earlier_lines = "\n".join(self._statements).splitlines()
            shown = [line for line in shown if ASSUMED in line and line not in earlier_lines]
        if shown or not is_later_cell or (ASSUMED in headline and headline not in known):
            print_facts("\n".join([headline, *shown]))
        self._statements.append(statement)
        for line in (headline, *lines):
            if ASSUMED in line:
                keep_assumption(line.strip())

    def open_progress(self, out: str, study: str, devices: str) -> None:
        """Name the workers' devices if they have changed, and start the display if necessary."""
        if devices != self._announced_devices:
            print(devices, file=sys.stderr, flush=True)
            self._announced_devices = devices
        if self._progress is None:
            stage = self._stage or find_study(study).stage or study.capitalize()
            progress = Progress(out, self.unit, stage=stage)
            if self._stage:  # The steps of a command share the interval between two lines.
                progress.is_step, progress.printed_at = True, self._printed_at
            self._progress = self._progress_stack.enter_context(progress)

    def show_progress(self, status: Status, cell_name: str, total_images: int = 0) -> None:
        """Display the progress of the current run together with that of the earlier runs."""
        if cell_name or self._pending_cells or self._status_before_run.images:
            status = status.add_previous(
                self._status_before_run, cell_name, pending_cells=self._pending_cells
            )
        self._status = status
        if self._progress is not None:
            self._progress(status.scale_to(total_images))


def describe_missing_rows(out: str, worklist: Worklist, unit: str) -> str:
    """Say how many rows are stored and how many will be computed."""
    n_rows, n_missing = worklist.n_requested_rows, worklist.n_missing_rows
    missing = f"{format_count(n_missing, 'rows')} of {format_count(len(worklist.images), unit)}"
    return f"{out}: {n_rows - n_missing} of {n_rows} rows are there; computing {missing}"
