"""Run a command as a process, so that the caller gets neither Ray nor new signal handlers."""

import json
import os
import subprocess
import sys
from collections import deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

import yaml

from ..errors import RunError, UsageError

REPORT_PREFIX = "report: "


def check_settings(settings: Sequence[str]) -> None:
    """Raise UsageError unless the argument `settings` lists arguments of a command."""
    if isinstance(settings, str) or not all("=" in str(setting) for setting in settings):
        raise UsageError(
            "settings: Pass a list of the command's arguments, such as ['retry=failed']."
        )


def read_setting(settings: Sequence[str], name: str) -> Any:
    """Return the last value that a command's arguments give to a setting, or None."""
    texts = dict(setting.lstrip("+").split("=", 1) for setting in settings)
    try:
        return yaml.safe_load(texts.get(name, ""))
    except yaml.YAMLError:
        raise UsageError(
            f"settings: {name}={texts[name]} cannot be read. Check its brackets and quotes."
        ) from None


def as_list(values: Any) -> list[Any]:
    """Return the entries of an argument that takes one value or several values."""
    is_single = isinstance(values, str) or hasattr(values, "id") or not isinstance(values, Iterable)
    return [values] if is_single else list(values)


def format_list(name: str, values: Iterable[str]) -> str:
    """Return the argument for a list setting, whose values may contain spaces and commas."""
    return f"{name}={json.dumps(list(dict.fromkeys(values)), ensure_ascii=False)}"


def run_command(
    job: str,
    arguments: Sequence[str],
    *,
    verbose: bool,
    accepted_statuses: Collection[int] = (0,),
    variables: Mapping[str, str] | None = None,
) -> str:
    """Run a command with the caller's import path, and return the report that it names, if any.

    Any other exit status than the accepted ones raises the command's error. `variables` are added
    to its environment.
    """
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "PYTHONIOENCODING": "utf8",
        **(variables or {}),
    }
    if torch := sys.modules.get("torch"):  # The workers need the memory that a training has cached.
        torch.cuda.empty_cache()
    last_lines = deque[str](maxlen=20)
    report = ""
    with subprocess.Popen(
        [sys.executable, "-m", "pixel_quorum", job, *arguments],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf8",
        errors="replace",
        env=environment,
        start_new_session=True,  # An interrupt must reach it once, and only from this function.
    ) as process:
        assert process.stdout is not None
        try:
            for line in process.stdout:
                last_lines.append(line)
                if line.startswith(REPORT_PREFIX):
                    report = line.removeprefix(REPORT_PREFIX).strip()
                if verbose or line.startswith(("warning:", "labels:")):
                    print(line, end="", flush=True)
        except KeyboardInterrupt:
            process.terminate()  # The command then saves its finished images, and reports them.
            print(process.communicate()[0], end="")
            raise
    if process.returncode not in accepted_statuses:
        message = "".join(["\n", *last_lines]).rpartition("\nerror: ")[2]
        error_type = UsageError if process.returncode == 2 else RunError
        raise error_type(message.strip())
    return report
