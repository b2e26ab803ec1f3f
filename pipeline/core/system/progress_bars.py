"""Open progress bars that are visible on every terminal."""

import os
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, TextIO

from tqdm import tqdm

DEFAULT_COLUMNS = 80
DEFAULT_ROWS = 24
PROGRESS_INTERVAL_S = 10.0
"""The time between two progress lines when the output is not a terminal."""


def open_progress_bar(
    items: Iterable[Any] | None = None, *, file: TextIO | None = None, **options: Any
) -> tqdm:
    """Open a bar that follows the width of the terminal, and is hidden on any other stream.

    The terminals of `docker run -t` and `script` may report a size of zero, in which tqdm draws
    nothing. They get a bar of the usual size.
    """
    stream = file or sys.stderr
    try:
        columns, rows = os.get_terminal_size(stream.fileno())
    except AttributeError, OSError, ValueError:
        columns = rows = 0
    if columns and rows:
        options["dynamic_ncols"] = True
    else:
        options |= {"ncols": (columns or DEFAULT_COLUMNS) - 1, "nrows": rows or DEFAULT_ROWS}
    return tqdm(items, file=stream, disable=None, **options)


@contextmanager
def show_progress(
    description: str, total: int | None = None, unit: str = "images"
) -> Iterator[Callable[[int], None]]:
    """Show a progress bar on a terminal, or else print a progress line from time to time.

    Call the yielded function with the number of items finished since the previous call.
    """
    started_at = time.monotonic()
    printed_at = started_at
    n_done = 0

    def advance(n_items: int) -> None:
        """Count finished items, and print a line if there is no bar and a line is due."""
        nonlocal n_done, printed_at
        n_done += n_items
        bar.update(n_items)
        now = time.monotonic()
        if not bar.disable or now - printed_at < PROGRESS_INTERVAL_S:
            return
        printed_at = now
        line = f"{description} {n_done:,} {unit}"
        if total:
            remaining_s = (total - n_done) * (now - started_at) / n_done
            line += f" of {total:,}, {bar.format_interval(remaining_s)} to go"
        print(line, file=sys.stderr, flush=True)

    with open_progress_bar(desc=description, total=total, unit=f" {unit}") as bar:
        yield advance
