"""Run a job elsewhere: on a Ray cluster, Kubernetes, Slurm, or here in the background.

What follows -- is the command as you would run it here; its settings are composed and checked
before anything is sent. The same settings and code are the same submission: it is found, not sent
twice. The exit status is the job's own.

    pixel-quorum submit submit=ray --follow -- pixel-quorum evaluate dataset=imagenet out=s3://...
    pixel-quorum submit submit=slurm --no-wait -- pixel-quorum evaluate ...
    pixel-quorum submit submit=slurm --status -- pixel-quorum evaluate ...   # or id=<id>
    pixel-quorum submit submit=slurm --stop id=evaluate-0123456789ab
    pixel-quorum submit submit=kuberay --dry-run -- pixel-quorum evaluate ...
"""

import importlib
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from hydra.core.override_parser.types import Quote, QuotedString
from omegaconf import MISSING

from pipeline.components import build_component, compute_fingerprint, suggest_names
from pipeline.components.limits import above, one_of, setting
from pipeline.config import entry_point
from pipeline.config.sweeps import get_first_cell_overrides
from pipeline.errors import RunError, UsageError
from pipeline.system.credentials import redact_secrets

if TYPE_CHECKING:
    from pipeline.submission import Backend, Job

FLAGS = {
    "--wait": "wait=true",
    "--no-wait": "wait=false",
    "--follow": "follow=true",
    "--status": "action=status",
    "--stop": "action=stop",
    "--dry-run": "action=dry_run",
}


def translate_arguments(given: list[str]) -> list[str]:
    """Flags as settings, and what follows -- as the setting `command`."""
    own, _, command = _split(given)
    quoted = ",".join(_quoted(word) for word in command)
    return [*(FLAGS.get(word, word) for word in own), *([f"command=[{quoted}]"] if command else [])]


@dataclass
class SubmitConfig:
    """Settings: see conf/submit.yaml."""

    submit: Any = MISSING
    command: list[str] = field(default_factory=list)
    action: str = setting("submit", one_of("submit", "dry_run", "status", "stop"))
    id: str | None = None
    again: bool = False
    wait: bool = True
    follow: bool = False
    poll_s: float = setting(2.0, above(0))


@entry_point("submit", SubmitConfig, translate_arguments)
def main(settings: dict[str, Any]) -> None:
    """Whatever is asked for; exits with the job's own status where it was waited for."""
    backend: Backend = build_component(settings["submit"], "submit")
    if settings["action"] in ("status", "stop"):
        _ask(backend, settings)
    elif settings["command"]:
        _send(backend, compose_job(settings["command"], backend), settings)
    else:
        raise UsageError(
            "say what to run: pixel-quorum submit ... -- pixel-quorum <job> key=value ..."
        )


def _send(backend: "Backend", job: "Job", settings: dict[str, Any]) -> None:
    from pipeline.submission import lifecycle

    id = settings["id"] or _id(job, backend)
    if settings["action"] == "dry_run":
        print(backend.preview(job, id))
        return
    id = lifecycle.submit_job(backend, job, id, again=settings["again"], log=_say)
    if settings["wait"] or settings["follow"]:
        watch = {"follow": settings["follow"], "poll_s": settings["poll_s"]}
        sys.exit(lifecycle.wait_for_job(backend, id, log=_say, **watch).exit_status)


def _ask(backend: "Backend", settings: dict[str, Any]) -> None:
    from pipeline.submission import lifecycle

    if not (settings["id"] or settings["command"]):
        raise UsageError("say which submission: id=<id>, or -- and the command that was submitted")
    id = settings["id"] or _id(compose_job(settings["command"], backend), backend)
    if settings["action"] == "stop":
        lifecycle.stop_job(backend, id, poll_s=settings["poll_s"], log=_say)
        return
    last, state, _ = lifecycle.find_latest_submission(backend, id)
    if state is None:
        raise RunError(f"{id}: nobody has submitted it")
    print(lifecycle.format_state(last, state))
    sys.exit(state.exit_status)


def _id(job: "Job", backend: "Backend") -> str:
    return job.name if backend.recurring else job.id


def compose_job(command: Sequence[str], backend: "Backend") -> "Job":
    """The job that a command line names, its settings checked for where it is to run."""
    from pipeline.submission import Job
    from pipeline.submission.package import describe_revision

    name, overrides = _job(command)
    there = importlib.import_module(f"{__package__}.{name}").main
    cell = _get_first_cell_overrides(overrides)
    settings = there.settings(cell, here=not backend.remote)
    if added := backend.get_extra_overrides(settings):
        settings = there.settings([*cell, *added], here=not backend.remote)
    _check(overrides, settings, backend)
    metadata = describe_revision(Path.cwd()) | {"settings": compute_fingerprint(settings)}
    return Job(name=name, overrides=[*overrides, *added], settings=settings, metadata=metadata)


def _job(command: Sequence[str]) -> tuple[str, list[str]]:
    """A job's name and overrides, of `python -m jobs.<name>`, `pixel-quorum <name>` or `<name>`."""
    words = list(command)
    ours = ("python", "pixel-quorum", "pixel_quorum", "-m")
    while len(words) > 1 and Path(words[0]).name.startswith(ours):
        del words[0]
    name = words.pop(0).removeprefix("jobs.")
    known = [p.stem for p in Path(__file__).parent.glob("[!_]*.py") if p.stem != "submit"]
    if name not in known:
        raise UsageError(f"{name!r} is no job that can be submitted; {suggest_names(name, known)}")
    return name, words


def _get_first_cell_overrides(overrides: Sequence[str]) -> list[str]:
    """Overrides with the first of what each sweeps over."""
    given = [o for o in overrides if o not in ("-m", "--multirun")]
    return given if len(given) == len(overrides) else get_first_cell_overrides(given)


def _check(overrides: Sequence[str], settings: dict[str, Any], backend: "Backend") -> None:
    """Refuse what only goes wrong elsewhere."""
    for override in overrides:
        if redact_secrets(override) != override:
            raise UsageError(
                f"{redact_secrets(override)}: holds a credential, which whoever may look at submissions "
                "would see; give it to the cluster in its environment"
            )
    out = settings.get("out")
    if backend.remote and out and "://" not in out and not Path(out).is_absolute():
        raise UsageError(
            f"out={out}: a relative folder would be lost with the machine that it lies on; give a "
            "URL, or an absolute path that all nodes see"
        )


def _split(given: list[str]) -> tuple[list[str], list[str], list[str]]:
    at = given.index("--") if "--" in given else len(given)
    return given[:at], given[at : at + 1], given[at + 1 :]


def _quoted(word: str) -> str:
    """A word as Hydra's grammar reads it back, without interpolation."""
    plain = re.sub(r"(\\*)\$\{", lambda found: found[1] * 2 + r"\${", word)
    return QuotedString(text=plain, quote=Quote.single).with_quotes()


def _say(text: str) -> None:
    print(text, flush=True)


if __name__ == "__main__":
    main()
