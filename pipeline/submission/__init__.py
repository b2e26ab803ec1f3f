"""Hand a job to a machine or a cluster: what every back end offers.

A back end is one file here, a frozen dataclass: it says what it would send, sends it, and looks at
what became of it. `lifecycle` is what users ask for, whatever the back end.
"""

import json
import re
import shlex
import subprocess
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, ClassVar, Protocol, cast

from pipeline.compat.imports import get_job_module_arguments
from pipeline.components import compute_fingerprint
from pipeline.errors import RunError
from pipeline.run.settings import ClusterSettings
from pipeline.system.error_messages import format_one_line
from pipeline.system.retry import call_with_retries

Log = Callable[[str], None]


@dataclass(frozen=True, kw_only=True)
class Job:
    """A job of ours, its command line, its settings, composed and checked; `metadata`, such as the
    revision of the code, travels with it."""

    name: str
    overrides: Sequence[str]
    settings: Mapping[str, Any]
    metadata: Mapping[str, str]

    @property
    def id(self) -> str:
        """The same for the same settings and code, a Kubernetes name."""
        same = [self.name, self.overrides, self.settings, self.metadata]
        return f"{self.name}-{compute_fingerprint(same)[:12]}"

    def command(self, python: str = "python") -> list[str]:
        """What is run."""
        return [python, "-m", *get_job_module_arguments(self.name), *self.overrides]


@dataclass(frozen=True, kw_only=True)
class State:
    """Where a submission is. `phase`: pending, running, succeeded, failed, stopped, or scheduled,
    which needs no waiting for; `code`: its process's exit status; `message`: the back end's own."""

    phase: str
    code: int | None = None
    message: str = ""

    @property
    def is_over(self) -> bool:
        """Whether nothing more will happen by itself."""
        return self.phase not in ("pending", "running")

    @property
    def exit_status(self) -> int:
        """As a shell has it: 0 unless it failed or was stopped, 128 + n for signal n."""
        if self.phase not in ("failed", "stopped"):
            return 0
        code = self.code or 1
        return code if 0 < code < 256 else 128 + abs(code) % 128


class Backend(Protocol):
    """A way to run jobs elsewhere, or later. Methods raise UsageError for what cannot work as it is
    asked for, RunError for what the other side refuses or fails to do."""

    remote: ClassVar[bool]
    """Whether jobs run where this machine's files are not seen."""
    recurring: ClassVar[bool]
    """Whether what is submitted is an order to be replaced, known by its job, not its content."""

    def get_extra_overrides(self, settings: Mapping[str, Any]) -> list[str]:
        """Overrides that a job of these settings needs there, beside those given."""
        ...

    def preview(self, job: Job, id: str) -> str:
        """The request or manifest, as it would be sent."""
        ...

    def check(self, job: Job, say: Log) -> None:
        """Refuse what cannot work there, and say what is odd."""
        ...

    def start(self, job: Job, id: str) -> None:
        """Send it."""
        ...

    def get_state(self, id: str) -> State | None:
        """What became of it; None where nobody has submitted it."""
        ...

    def read_log(self, id: str) -> str:
        """What it has printed so far."""
        ...

    def stop(self, id: str) -> None:
        """Ask it to end; `look` says when it has."""
        ...


def get_cluster_settings(settings: Mapping[str, Any]) -> ClusterSettings | None:
    """How workers are to be placed, of a job that has any: jobs.aggregate calls otherwise what its
    images are clustered by."""
    found = settings.get("cluster")
    return cast(ClusterSettings, found) if isinstance(found, Mapping) else None


def render_template(template: str, **values: Any) -> str:
    """A template of this folder, filled in. Filters: `json` (which YAML reads), `sh` (quoted)."""
    import jinja2

    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(Path(__file__).parent),
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
        keep_trailing_newline=True,
    )
    environment.filters |= {"json": json.dumps, "sh": lambda text: shlex.quote(str(text))}
    return environment.get_template(template).render(**values)


RETRY_DELAYS_S = (1.0, 2.0, 4.0)
"""A question that found nobody at home is asked again after so long: that says nothing of a job."""


def run_command(
    command: Sequence[str],
    *,
    stdin: str | None = None,
    retry_pattern: re.Pattern[str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """What a program says; asked again while it fails with words that `away` finds, which is for
    questions alone: an order whose answer is lost may have been carried out.

    It gets nothing to read but `stdin`, so that none waits for somebody to type a password. Raises
    RunError with its words where it fails, FileNotFoundError where there is no such program.
    """

    def ask() -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            command, input=stdin or "", capture_output=True, encoding="utf-8", errors="replace"
        )
        if done.returncode:
            raise RunError(format_one_line(done.stderr or done.stdout))
        return done

    def passes(error: Exception) -> bool:
        return retry_pattern is not None and retry_pattern.search(str(error)) is not None

    return call_with_retries(ask, delays_s=RETRY_DELAYS_S, is_transient=passes)
