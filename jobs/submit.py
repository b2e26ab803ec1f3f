"""Run a job on a Ray cluster, on Kubernetes, on Slurm, or in the background on this machine.

After --, write the command as you would run it here. Its settings are checked before anything is
sent. A job with the same settings and code is not submitted twice: the command finds the existing
submission instead. The exit status is that of the job.

    pixel-quorum submit submit=ray --follow -- pixel-quorum run dataset=imagenet out=s3://...
    pixel-quorum submit submit=slurm --no-wait -- pixel-quorum run ...
    pixel-quorum submit submit=slurm submit.tasks=8 -- pixel-quorum run ...   # a job array
    pixel-quorum submit submit=slurm --status   # lists your jobs
    pixel-quorum submit submit=slurm --status -- pixel-quorum run ...   # or id=<id>
    pixel-quorum submit submit=slurm --stop id=run-0123456789ab
    pixel-quorum submit submit=kuberay --dry-run -- pixel-quorum run ...
"""

import importlib
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hydra.core.override_parser.types import Quote, QuotedString
from omegaconf import MISSING

from pixel_quorum.core.components import build_component, compute_fingerprint, suggest_names
from pixel_quorum.core.components.limits import above, one_of, setting
from pixel_quorum.core.components.user_code.functions import pack_functions
from pixel_quorum.core.system.credentials import list_doubtful_words, redact_secrets, redact_words
from pixel_quorum.core.system.pipe_permission import PIPE_PREFIX
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.function_choices import list_file_references
from pixel_quorum.runtime.config.sweeps import iterate_possible_cells

if TYPE_CHECKING:
    from pixel_quorum.runtime.submission import Backend, Job

FLAG_OVERRIDES = {
    "--wait": "wait=true",
    "--no-wait": "wait=false",
    "--follow": "follow=true",
    "--status": "action=status",
    "--stop": "action=stop",
    "--dry-run": "action=dry_run",
}
MAX_ARGUMENT_BYTES = 100_000
"""Linux limits one argument of a program to 128 KiB."""
MAX_INSPECTED_CELLS = 256
"""The cells of a sweep whose settings are composed before it is submitted."""
LAUNCHER_PREFIXES = ("python", "pixel-quorum", "pixel_quorum", "-m")
"""The beginnings of the words that may precede the job's name in a command."""


def translate_arguments(arguments: list[str]) -> list[str]:
    """Rewrite the command line of `submit` as plain overrides.

    The words after `--` become the setting `command`.
    """
    separator = arguments.index("--") if "--" in arguments else len(arguments)
    overrides = [FLAG_OVERRIDES.get(word, word) for word in arguments[:separator]]
    if command := arguments[separator + 1 :]:
        overrides.append(f"command=[{','.join(map(_quote_for_hydra, command))}]")
    return overrides


@dataclass(frozen=True)
class SubmitConfig:
    """The settings of `submit`, which conf/submit.yaml explains."""

    submit: Any = MISSING
    command: list[str] = field(default_factory=list)
    action: str = setting("submit", one_of("submit", "dry_run", "status", "stop"))
    id: str | None = None
    again: bool = False
    wait: bool = True
    follow: bool = False
    poll_s: float = setting(2.0, above(0))


@entry_point("submit", SubmitConfig, translate_arguments)
def main(config: SubmitConfig) -> None:
    """Submit, preview, query or stop a job.

    After waiting or querying, the exit status is the job's if it failed or was stopped. Otherwise
    it is 0, even if the job has not finished.
    """
    backend: Backend = build_component(config.submit, "submit")
    if config.action == "status":
        _print_status(backend, config)
    elif config.action == "stop":
        _stop(backend, config)
    elif config.command:
        _submit(backend, config)
    elif config.id and config.follow:
        from pixel_quorum.runtime.submission.lifecycle import find_existing_submission

        sys.exit(_wait(backend, find_existing_submission(backend, config.id)[0], config))
    else:
        raise UsageError(
            "There is no command to submit. Write it after --, as in `pixel-quorum submit ... -- "
            "pixel-quorum <job> key=value ...`."
        )


def _submit(backend: Backend, config: SubmitConfig) -> None:
    """Submit the command, or only print the submission for a dry run.

    With `wait` or `follow`, this waits for the job and then exits with the job's exit status.
    """
    from pixel_quorum.runtime.submission import lifecycle
    from pixel_quorum.runtime.submission.job_inputs import inspect_inputs

    job = compose_job(config.command, backend)
    id = config.id or _get_default_id(job, backend)
    variables = (f"{name}={value}" for name, value in config.submit.get("env", {}).items())
    _reject_credentials(
        [*variables, *config.submit.get("setup", ()), *config.submit.get("pip", ())]
    )
    if job.typed_overrides != list(job.overrides):
        print(
            "The submission holds a copy of the source files of your functions, with any secret in "
            "them. Whoever can list submissions can read it.",
            file=sys.stderr,
        )
    backend.validate(job, id, is_dry_run=config.action == "dry_run")
    if config.action == "dry_run":
        print(backend.preview(inspect_inputs(job, backend, is_offline=True), id))
        return
    waits = config.wait or config.follow
    submit = partial(lifecycle.submit_job, backend, id=id, again=config.again, log=_log)
    try:
        id = submit(inspect_inputs(job, backend))
    except lifecycle.OutdatedSubmissionError as outdated:
        if not waits:
            raise
        _log(f"{outdated.cause} It is submitted again when it has ended.")
        _wait(backend, outdated.id, config)
        id = submit(inspect_inputs(job, backend))
    if waits:
        sys.exit(_wait(backend, id, config))


def _wait(backend: Backend, id: str, config: SubmitConfig) -> int:
    """Wait until a submission has ended, and return its exit status."""
    from pixel_quorum.runtime.submission.lifecycle import wait_for_job

    state = wait_for_job(backend, id, follow=config.follow, poll_s=config.poll_s, log=_log)
    return state.exit_status


def _print_status(backend: Backend, config: SubmitConfig) -> None:
    """Print the state and the progress of a job's latest submission, or list the user's jobs.

    The exit status is that of a named job if it failed or was stopped. Otherwise it is 0, even if
    the job is still pending or running.
    """
    from pixel_quorum.runtime.submission import lifecycle, status

    if not (config.id or config.command):
        for line in status.iter_list_lines(backend):
            _log(line)
        return
    id, state = lifecycle.find_existing_submission(backend, _resolve_id(backend, config))
    print(*status.iter_status_lines(backend, id, state), sep="\n")
    sys.exit(state.exit_status)


def _stop(backend: Backend, config: SubmitConfig) -> None:
    """Stop the latest submission and wait until it has ended, or remove a schedule."""
    from pixel_quorum.runtime.submission import lifecycle

    lifecycle.stop_job(backend, _resolve_id(backend, config), poll_s=config.poll_s, log=_log)


def _resolve_id(backend: Backend, config: SubmitConfig) -> str:
    """Return the ID of an existing submission, from `id=` or else from its command.

    `UsageError` is raised if neither is given, or if the command that is needed is invalid.
    """
    if config.id:
        return config.id
    if not config.command:
        raise UsageError(
            "No submission is specified. Pass id=<id>, or write the submitted command after --. "
            "--status alone lists your jobs."
        )
    return _get_default_id(compose_job(config.command, backend), backend)


def _get_default_id(job: Job, backend: Backend) -> str:
    """Return the job's name for a schedule, and otherwise an ID from its settings and code."""
    return job.name if backend.recurring else job.id


def compose_job(command: Sequence[str], backend: Backend) -> Job:
    """Turn a command line into a job, and validate its settings for a backend.

    Only the first cell of a sweep must be valid. The job's metadata holds the git revision, the
    user, `out` and a fingerprint of its settings.
    """
    from pixel_quorum.runtime.submission import Job
    from pixel_quorum.runtime.submission.git_state import describe_revision
    from pixel_quorum.runtime.submission.job_code import hash_code
    from pixel_quorum.runtime.submission.status import describe_origin

    name, overrides = _parse_command(command)
    job_command = importlib.import_module(f"{__package__}.{name}").main
    sweep = job_command.parse(overrides, here=not backend.remote)
    _reject_credentials(overrides)
    if error := (first_cell := next(iterate_possible_cells(sweep))).error:
        raise error
    if extra_overrides := backend.get_extra_overrides(first_cell.settings):
        overrides += extra_overrides
        sweep = job_command.parse(overrides, here=not backend.remote)
    combinations = list(islice(iterate_possible_cells(sweep), MAX_INSPECTED_CELLS))
    cells = [cell.settings for cell in combinations if cell.error is None]
    for settings in cells if backend.remote else ():
        _reject_relative_results(settings)
    metadata = describe_revision(Path.cwd()) | describe_origin(cells[0])
    return Job(
        name=name,
        overrides=[*overrides, *_attach_functions(overrides, cells[0])],
        settings=cells[0],
        further_cells=cells[1:],
        strategy=sweep.strategy,
        metadata=metadata | {"settings": compute_fingerprint(cells[0])},
        code=hash_code(cells),
        recorded_command=job_command.list_recorded_words(job_command.translate(list(overrides))),
        has_unknown_inputs=len(combinations) == MAX_INSPECTED_CELLS,
    )


def _parse_command(command: Sequence[str]) -> tuple[str, list[str]]:
    """Return the job's name and overrides from `python -m pixel_quorum x`, `pixel-quorum x` or `x`.

    `UsageError` is raised if the job is unknown or is `submit` itself.
    """
    words = list(command)
    while len(words) > 1 and Path(words[0]).name.startswith(LAUNCHER_PREFIXES):
        del words[0]
    name = words.pop(0)
    jobs = [path.stem for path in Path(__file__).parent.glob("[!_]*.py") if path.stem != "submit"]
    if name not in jobs:
        raise UsageError(
            f"{name!r} is not a job that can be submitted. {suggest_names(name, jobs)}"
        )
    return name, words


def _attach_functions(overrides: Sequence[str], settings: Mapping[str, Any]) -> list[str]:
    """Return the argument that carries the user's functions to hosts that lack their files."""
    references = list_file_references(overrides, settings)
    if not references:
        return []
    if len(argument := pack_functions(references)) <= MAX_ARGUMENT_BYTES:
        return [argument]
    print(
        f"warning: The code of {', '.join(references)} is too large to be sent with the command. "
        "The job needs its files, in its working directory or its image.",
        file=sys.stderr,
    )
    return []


def _reject_credentials(arguments: Iterable[str]) -> None:
    """Raise `UsageError` if an argument may contain a secret, which the submission would expose."""
    for argument in arguments:
        text = re.sub(r"\$(\{?\w+\}?|\([^)]*\))|\\", "", argument)  # The job's shell reads these.
        commands = re.split(rf"(?<!\w){PIPE_PREFIX}", text)[1:]
        words = {word for command in commands for word in list_doubtful_words(command)}
        if words - {",", "]"} or redact_words(text) != text:
            raise UsageError(
                f"{redact_secrets(argument)}: This argument may contain a credential, which every "
                "user who can list submissions would see. Put it into an environment variable on "
                "the cluster, which a pipe: command can read as $NAME, or into a script there."
            )


def _reject_relative_results(settings: Mapping[str, Any]) -> None:
    """Raise `UsageError` if the results of a remote job would be written to a relative path."""
    for name in ("out", "to", *(["baselines"] if settings.get("promote") else [])):
        path = settings.get(name)
        if path and "://" not in path and not Path(path).is_absolute():
            raise UsageError(
                f"{name}={path}: A relative directory would be lost together with the remote "
                "machine. Use a URL, or an absolute path that all nodes share."
            )


def _quote_for_hydra(word: str) -> str:
    """Quote a word so that Hydra parses it back unchanged and does not interpolate `${...}`."""
    escaped = re.sub(r"(\\*)\$\{", lambda match: match[1] * 2 + r"\${", word)
    return QuotedString(text=escaped, quote=Quote.single).with_quotes()


def _log(message: str) -> None:
    """Print a message at once, even if the output is redirected to a file."""
    print(message, flush=True)


if __name__ == "__main__":
    main()
