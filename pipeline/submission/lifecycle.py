"""Follow a submission from start to end, on any back end."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from pipeline.errors import RunError, UsageError
from pipeline.submission import Backend, Job, Say, State
from pipeline.system.failures import retried

Answer = TypeVar("Answer")
SHOWN = 20
"""Last lines of a failed job's log that are shown to who has not followed it."""
FAMILIAR = 3
"""Lines by which the place is found up to which a log was shown."""
GAP = 2
AWAY_S = 600.0
"""A cluster that does not answer for so long is not waited for any more."""


def submit(backend: Backend, job: Job, id: str, *, again: bool, say: Say) -> str:
    """Start a job and return the id that it has got, `id` or a later number of it.

    One that waits, runs or has succeeded is found instead, unless it is to run `again`: an id that
    was used once is used up.
    """
    last, state, free = latest(backend, id)
    done = state is not None and (state.phase in ("failed", "stopped") or (again and state.over))
    if state is None or done or backend.standing:
        target = id if backend.standing else free
        backend.check(job, say)
        try:
            backend.start(job, target)
        except RunError:  # sent by another at this moment, or an answer was lost
            if backend.standing or backend.look(target) is None:
                raise
            say(f"{target}: it is there already")
        else:
            say(f"{target}: submitted")
        return target
    hint = "; again=true runs it once more" if state.over else ""
    why = f" ({state.message})" if state.message else ""
    say(f"{last}: the same settings and code are {state.phase} already{why}{hint}")
    return last


def latest(backend: Backend, id: str) -> tuple[str, State | None, str]:
    """The last submission of an id with its state, None if there is none; and the next free id.
    Up to GAP numbers in a row may be missing: somebody has deleted them."""
    last, state, free = id, None, id
    if backend.standing:
        return id, backend.look(id), id
    number = missing = 0
    while missing <= GAP:
        number += 1
        name = _numbered(id, number)
        found = backend.look(name)
        if found is None:
            missing += 1
        else:
            last, state, free, missing = name, found, _numbered(id, number + 1), 0
    return last, state, free


def wait(
    backend: Backend,
    id: str,
    *,
    follow: bool,
    poll_s: float,
    say: Say,
    deleted: State | None = None,
) -> State:
    """Wait for a submission's end; `follow` says what it prints. Raises RunError if it is lost,
    unless to be `deleted` is how it is to end."""
    phase, heard, shown = "", set[str](), ""
    while True:
        state = _asked(lambda: backend.look(id), id, say) or deleted
        if state is None:
            raise RunError(f"{id}: it is gone; somebody has deleted it")
        line = told(id, state)
        if not state.over and (state.phase != phase or line not in heard):
            say(line)
        phase = state.phase
        heard.add(line)
        if follow:
            text = _asked(lambda: backend.log(id), id, say)
            text = text if state.over else text[: text.rfind("\n") + 1]
            if more := _more(shown, text):
                say(more.rstrip("\n"))
                shown = text
        if state.over:
            _tell_end(backend, id, state, say=say, log=not follow)
            return state
        time.sleep(poll_s)


def stop(backend: Backend, id: str, *, poll_s: float, say: Say) -> State:
    """End a submission and wait until it has. Raises RunError where there is none."""
    last, state, _ = latest(backend, id)
    if state is None:
        raise RunError(f"{id}: nobody has submitted it")
    if state.over and not backend.standing:
        say(told(last, state))
        return state
    backend.stop(last)
    ended = State(phase="stopped", code=0 if backend.standing else None)
    if backend.standing:
        say(f"{last}: removed")
        return ended
    return wait(backend, last, follow=False, poll_s=poll_s, say=say, deleted=ended)


def told(id: str, state: State) -> str:
    """A line of it."""
    code = "" if state.code is None else f", exit status {state.code}"
    message = f": {state.message}" if state.message else ""
    return f"{id}: {state.phase}{code}{message}"


def _tell_end(backend: Backend, id: str, state: State, *, say: Say, log: bool) -> None:
    if log and state.phase == "failed":
        with suppress(RunError):  # how it ended is known, with its last words or without
            for line in backend.log(id).rstrip("\n").splitlines()[-SHOWN:]:
                say(f"  {line}")
    say(told(id, state))


def _numbered(id: str, number: int) -> str:
    return id if number == 1 else f"{id}-{number}"


def _asked(question: Callable[[], Answer], id: str, say: Say) -> Answer:
    """An answer of a back end, which may be away for a while: the job goes on without it."""
    began, silent = time.monotonic(), False
    while True:
        try:
            return retried(question)
        except UsageError:
            raise
        except RunError as error:
            if time.monotonic() - began > AWAY_S:
                raise RunError(
                    f"{id}: no answer for {AWAY_S / 60:g} minutes ({error}); the job may go on all "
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
