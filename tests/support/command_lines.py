"""Run a whole command line in this process, including the flag of a sweep."""

from importlib import import_module
from unittest.mock import patch

from pipeline.runtime.config import command, history


def dispatch_inline(name: str, *arguments: str) -> int:
    """Return the exit status. Errors propagate, tracking is off, and logging stays as it is."""
    with patch.object(history, "CURRENT_COMMAND", []), patch.object(command, "_configure_logging"):
        try:
            import_module(f"jobs.{name}").main._dispatch([*arguments, "tracking=disabled"])
        except SystemExit as end:
            return int(end.code or 0)
    return 0
