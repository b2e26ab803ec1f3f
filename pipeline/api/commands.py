"""Run a command for a Python function. Ray never starts in the caller's own process."""

import json
import os
import subprocess
import sys
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

import yaml

from ..errors import RunError, UsageError
from ..runtime.run.user_code.caller_trials import CALLER_VARIABLE, REQUEST_PREFIX
from .caller_process import run_in_this_process
from .command_output import CommandOutput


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
    functions: Mapping[str, Any] | None = None,
) -> str:
    """Run a command with the caller's import path, and return the report that it names, if any.

    Any other exit status than the accepted ones raises the command's error. `variables` are added
    to its environment. With `cluster.actors=0`, it runs in this process, and calls the `functions`
    themselves, which are given by their references.
    """
    output = CommandOutput(verbose=verbose)
    if read_setting([word for word in arguments if "=" in word], "cluster.actors") == 0:
        status = run_in_this_process(job, arguments, output, variables or {}, functions or {})
    else:
        caller = {CALLER_VARIABLE: str(os.getpid()) if functions else ""}
        status = _run_in_new_process(job, arguments, output, {**caller, **(variables or {})})
    if status not in accepted_statuses:
        message = "".join(["\n", *output.last_lines]).rpartition("\nerror: ")[2]
        raise (UsageError if status == 2 else RunError)(message.strip())
    return output.report


def _run_in_new_process(
    job: str, arguments: Sequence[str], output: CommandOutput, variables: Mapping[str, str]
) -> int:
    environment = os.environ | {
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "PYTHONIOENCODING": "utf8",
        **variables,
    }
    if torch := sys.modules.get("torch"):  # The workers need the memory that a training has cached.
        torch.cuda.empty_cache()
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
            for line in _answer_requests(process.stdout):
                output.add_line(line, sys.stdout)
        except KeyboardInterrupt:
            process.terminate()  # The command then saves its finished images, and reports them.
            print("".join(_answer_requests(process.stdout)), end="")
            process.wait()
            raise
    return process.returncode


def _answer_requests(lines: Iterable[str]) -> Iterator[str]:
    """Repeat the trials for which a command asks, and yield its other lines."""
    for line in lines:
        if folder := line.partition(REQUEST_PREFIX)[2].strip():
            from .function_trials import answer_trial_request  # This import loads all methods.

            answer_trial_request(folder)
        else:
            yield line
