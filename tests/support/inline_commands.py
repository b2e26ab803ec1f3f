"""Let the Python API run its commands in this process, so that a test needs no Ray."""

import io
import subprocess
import sys
from contextlib import redirect_stdout
from functools import cache
from types import SimpleNamespace

import pytest

from pipeline.api import commands
from pipeline.core.system.reference_location import REFERENCE_VARIABLE
from pipeline.core.system.torch_state import set_float32_precision
from pipeline.runtime.config import history
from tests.support.inline_workers import run_job_inline, use_inline_workers


def use_inline_commands(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run each distinct command once. A small child process repeats its output and exit status."""

    @cache
    def run(reference: str, *arguments: str) -> str:
        with redirect_stdout(io.StringIO()) as output, monkeypatch.context() as patch:
            patch.setenv(REFERENCE_VARIABLE, reference)
            patch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", *arguments])
            with set_float32_precision("cpu"):  # A real command sets that in its own process.
                status = run_job_inline(*arguments)
        return f"print({output.getvalue()!r}); raise SystemExit({status})"

    def start(command: list[str], **options) -> subprocess.Popen:
        program = run(options["env"].get(REFERENCE_VARIABLE, ""), *command[3:])
        return subprocess.Popen([sys.executable, "-S", "-c", program], **options)

    use_inline_workers(monkeypatch)
    replacement = SimpleNamespace(**vars(subprocess) | {"Popen": start})
    monkeypatch.setattr(commands, "subprocess", replacement)
