"""Follow a submission from start to end, on any back end."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from pipeline.errors import RunError, UsageError
from pipeline.submission import Backend, Job, Log, State
from pipeline.system.retry import call_with_retries

Answer = TypeVar("Answer")
SHOWN = 20
"""Last lines of a failed job's log that are shown to who has not followed it."""
FAMILIAR = 3
"""Lines by which the place is found up to which a log was shown."""
GAP = 2
MAX_OUTAGE_S = 600.0
"""A cluster that does not answer for so long is not waited for any more."""


def submit_job(backend: Backend, job: Job, id: str, *, again: bool, log: Log) -> str:
    """Start a job and return the id that it has got, `id` or a later number of it.

    One that waits, runs or has succeeded is found instead, unless it is to run `again`: an id that
    was used once is used up.
    """
    last, state, free = find_latest_submission(backend, id)
    done = state is not None and (state.phase in ("failed", "stopped") or (again and state.is_over))
    if state is None or done or backend.recurring:
        target = id if backend.recurring else free
        backend.check(job, log)
        try:
            backend.start(job, target)
        except RunError:  # sent by another at this moment, or an answer was lost
            if backend.recurring or backend.get_state(target) is None:
                raise
            log(f"{target}: it is there already")
        else:
            log(f"{target}: submitted")
        return target
    hint = "; again=true runs it once more" if state.is_over else ""
    why = f" ({state.message})" if state.message else ""
    log(f"{last}: the same settings and code are {state.phase} already{why}{hint}")
    return last


def find_latest_submission(backend: Backend, id: str) -> tuple[str, State | None, str]:
    """The last submission of an id with its state, None if there is none; and the next free id.
    Up to GAP numbers in a row may be missing: somebody has deleted them."""
    last, state, free = id, None, id
    if backend.recurring:
        return id, backend.get_state(id), id
    number = missing = 0
    while missing <= GAP:
        number += 1
        name = _numbered(id, number)
        found = backend.get_state(name)
        if found is None:
            missing += 1
        else:
            last, state, free, missing = name, found, _numbered(id, number + 1), 0
    return last, state, free


def wait_for_job(
    backend: Backend,
    id: str,
    *,
    follow: bool,
    poll_s: float,
    log: Log,
    deleted: State | None = None,
) -> State:
    """Wait for a submission's end; `follow` says what it prints. Raises RunError if it is lost,
    unless to be `deleted` is how it is to end."""
    phase, heard, shown = "", set[str](), ""
    while True:
        state = _asked(lambda: backend.get_state(id), id, log) or deleted
        if state is None:
            raise RunError(f"{id}: it is gone; somebody has deleted it")
        line = format_state(id, state)
        if not state.is_over and (state.phase != phase or line not in heard):
            log(line)
        phase = state.phase
        heard.add(line)
        if follow:
            text = _asked(lambda: backend.read_log(id), id, log)
            text = text if state.is_over else text[: text.rfind("\n") + 1]
            if more := _more(shown, text):
                log(more.rstrip("\n"))
                shown = text
        if state.is_over:
            _tell_end(backend, id, state, say=log, log=not follow)
            return state
        time.sleep(poll_s)


def stop_job(backend: Backend, id: str, *, poll_s: float, log: Log) -> State:
    """End a submission and wait until it has. Raises RunError where there is none."""
    last, state, _ = find_latest_submission(backend, id)
    if state is None:
        raise RunError(f"{id}: nobody has submitted it")
    if state.is_over and not backend.recurring:
        log(format_state(last, state))
        return state
    backend.stop(last)
    ended = State(phase="stopped", code=0 if backend.recurring else None)
    if backend.recurring:
        log(f"{last}: removed")
        return ended
    return wait_for_job(backend, last, follow=False, poll_s=poll_s, log=log, deleted=ended)


def format_state(id: str, state: State) -> str:
    """A line of it."""
    code = "" if state.code is None else f", exit status {state.code}"
    message = f": {state.message}" if state.message else ""
    return f"{id}: {state.phase}{code}{message}"


def _tell_end(backend: Backend, id: str, state: State, *, say: Log, log: bool) -> None:
    if log and state.phase == "failed":
        with suppress(RunError):  # how it ended is known, with its last words or without
            for line in backend.read_log(id).rstrip("\n").splitlines()[-SHOWN:]:
                say(f"  {line}")
    say(format_state(id, state))


def _numbered(id: str, number: int) -> str:
    return id if number == 1 else f"{id}-{number}"


def _asked(question: Callable[[], Answer], id: str, say: Log) -> Answer:
    """An answer of a back end, which may be away for a while: the job goes on without it."""
    began, silent = time.monotonic(), False
    while True:
        try:
            return call_with_retries(question)
        except UsageError:
            raise
        except RunError as error:
            if time.monotonic() - began > MAX_OUTAGE_S:
                raise RunError(
                    f"{id}: no answer for {MAX_OUTAGE_S / 60:g} minutes ({error}); the job may go on all "
                    "the same: run the same command again to wait for it"
                ) from None
            if not silent:
                say(f"{id}: no answer at the moment ({error}); the job may go on, asking again")
                silent = True


def _more(shown: str, text: str) -> str:
    """What a log says beyond what was shown, also where it is told anew with another beginning."""
    if text.startswith(shown):
        return text[len(shown) :]
    end = "".join(shown.splitlines(keepends=True)[-FAMILIAR:])
    at = text.rfind(end)
    return text if at < 0 else text[at + len(end) :]
