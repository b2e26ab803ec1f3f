"""Say how far a submission is, and list the user's submissions.

The progress is read from the job's log, which every backend can fetch. The job's `out` may be out
of this machine's reach, and may still hold the progress of an earlier submission.
"""

import getpass
import os
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

from ...core.system.counts import format_count
from ...core.system.credentials import redact_secrets
from ...errors import RunError
from ..run.progress import LoggedProgress
from .backend import Backend, State
from .lifecycle import format_state

MAX_LISTED_ENDED = 10
"""Of the submissions that have ended, only the latest are listed."""


def describe_origin(settings: Mapping[str, Any]) -> dict[str, str]:
    """Return the metadata by which a job is found in the list."""
    return {"user": _get_user(), "out": redact_secrets(str(settings.get("out") or ""))}


def iter_status_lines(backend: Backend, id: str, state: State) -> Iterator[str]:
    """Yield the state of a submission, and then the progress of each part that has logged any."""
    yield format_state(id, state)
    if backend.recurring or state.phase == "pending":
        return
    with suppress(RunError):  # The log of a pod may be gone.
        for prefix, log in backend.read_logs(id).items():
            if text := _format_progress(LoggedProgress.find_latest(log), state):
                yield f"  {prefix}{text}"


def _format_progress(progress: LoggedProgress | None, state: State) -> str:
    if progress is None:
        return ""
    if not (state.is_over or progress.is_complete):
        return f"{progress.count_text}, {progress.remaining or 'no estimate of the time yet'}"
    # The end of a command's step is not logged, so its last line may be outdated.
    is_outdated = (state.phase == "succeeded" or state.has_verdict) and not progress.is_complete
    return "" if is_outdated else progress.count_text


def iter_list_lines(backend: Backend) -> Iterator[str]:
    """Yield the status of the user's unfinished and latest submissions, the newest last."""
    user = _get_user()
    own = [x for x in backend.list_submissions() if x.metadata.get("user", user) == user]
    own.sort(key=lambda submission: submission.time)
    omitted = {submission.id for submission in [x for x in own if x.has_ended][:-MAX_LISTED_ENDED]}
    if not own:
        yield f"{user} has no jobs here. Use the same submit= settings as when you submitted them."
    if omitted:
        yield f"The list leaves out {format_count(len(omitted), 'older jobs')}."
    for submission in own:
        if submission.id not in omitted and (state := backend.get_state(submission.id)):
            out = submission.metadata.get("out")
            first, *progress = iter_status_lines(backend, submission.id, state)
            yield first
            yield f"  submitted {submission.time.astimezone():%Y-%m-%d %H:%M}" + (
                f", out={out}" if out else ""
            )
            yield from progress


def _get_user() -> str:
    try:
        return getpass.getuser()
    except OSError:  # A container's user may have no name.
        return str(os.getuid())
