"""Submit a job, wait for it and stop it, on any backend.

An ID can be used only once. Further submissions of the same job get the IDs `<id>-2`, `<id>-3` and
so on.
"""

import math
import textwrap
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from ...core.system.retry import call_with_retries
from ...errors import RunError, UsageError
from .backend import Backend, Job, Log, State

FAILED_LOG_LINES = 20
"""The number of lines from the end of a failed job's log that are shown if it was not followed."""
LOG_ANCHOR_LINES = 3
"""The number of shown lines that are searched for in a log whose beginning has changed."""
MAX_ID_GAP = 2
"""The most consecutive IDs that may be missing, because their submissions were deleted."""
MAX_OUTAGE_S = 600.0
"""The longest wait for a cluster that does not respond."""
MAX_POLL_S = 60.0
POLL_FRACTION = 0.25
"""The pause between two queries is this part of the time waited so far, up to `MAX_POLL_S`."""


class OutdatedSubmissionError(RunError):
    """An unfinished submission has other inputs, and a second job would compete for its `out`."""

    def __init__(self, id: str, state: State):
        self.id = id
        self.cause = f"{id}: This job is still {state.phase}, but its inputs have changed."
        super().__init__(f"{self.cause} End it with --stop, or leave out --no-wait to go next.")


def submit_job(backend: Backend, job: Job, id: str, *, again: bool, log: Log) -> str:
    """Submit a job, unless the same work is already pending, running or has succeeded.

    A recurring job is always submitted, which replaces its schedule.

    `again` also repeats a job that has succeeded. `id` is that of the job's first submission, and
    the result is the ID of the new or the existing submission.

    Raises:
        OutdatedSubmissionError: If a submission with other inputs has not ended yet.
    """
    latest_id, state, free_id = find_latest_submission(backend, id)
    if state and not state.is_over and state.inputs not in (None, job.inputs):
        raise OutdatedSubmissionError(latest_id, state)
    if state is None or backend.recurring or _should_resubmit(job, state, again=again):
        if state and not _must_start_afresh(job, state, again=again):
            job = replace(job, continues=latest_id)
        _start_job(backend, job, free_id, log)
        return free_id
    status = "has already succeeded" if state.is_over else f"is already {state.phase}"
    sentences = [f"{latest_id}: A job with the same settings and code {status}.", state.message]
    if state.is_over:
        sentences.append("Add again=true to run it once more.")
    log(" ".join(filter(None, sentences)))
    return latest_id


def find_latest_submission(backend: Backend, id: str) -> tuple[str, State | None, str]:
    """Return the ID and state of the latest among `<id>`, `<id>-2` and so on, and the next ID.

    Without a submission, the state is None and both IDs are `id`. A recurring job keeps `id`.
    """
    if backend.recurring:
        return id, backend.get_state(id), id
    latest_number = 0
    latest_state = None
    number = 1
    while number <= latest_number + MAX_ID_GAP + 1:
        state = backend.get_state(_format_numbered_id(id, number))
        if state is not None:
            latest_number = number
            latest_state = state
        number += 1
    latest_id = _format_numbered_id(id, max(1, latest_number))
    return latest_id, latest_state, _format_numbered_id(id, latest_number + 1)


def find_existing_submission(backend: Backend, id: str) -> tuple[str, State]:
    """Return the ID and state of a job's latest submission, or raise `RunError` if it has none."""
    latest_id, state, _ = find_latest_submission(backend, id)
    if state is None:
        raise RunError(
            f"{id}: There is no such submission. Use the same submit= settings as when you "
            "submitted the job, and pass id= if the code or the command has changed since."
        )
    return latest_id, state


def wait_for_job(
    backend: Backend,
    id: str,
    *,
    follow: bool,
    poll_s: float,
    log: Log,
    state_if_deleted: State | None = None,
) -> State:
    """Wait until a submission has ended, and report each change of its state.

    A failed job raises no error, and the state of a recurring job is returned at once. `follow`
    also shows the job's output. Pass `state_if_deleted` if the submission is expected to disappear.

    The output is read every `poll_s`. The state is queried less and less often, because many users
    share a cluster's controller.

    Raises:
        RunError: If the submission disappears unexpectedly, or the backend stays unreachable.
    """
    previous_phase = ""
    seen_lines: set[str] = set()
    shown_outputs: dict[str, str] = {}
    waited_s = 0.0
    while True:
        state = _query_patiently(lambda: backend.get_state(id), id, log) or state_if_deleted
        if state is None:
            raise RunError(
                f"{id}: The submission has been deleted. Run the same command to submit it again."
            )
        line = format_state(id, state)
        if not state.is_over and (state.phase != previous_phase or line not in seen_lines):
            log(line)
        previous_phase = state.phase
        seen_lines.add(line)
        if state.is_over:
            if follow:
                _show_new_output(backend, id, shown_outputs, log, is_complete=True)
            elif state.phase == "failed":
                _show_end_of_output(backend, id, log)
            log(line)
            return state
        pause_s = max(poll_s, min(MAX_POLL_S, POLL_FRACTION * waited_s))
        n_steps = math.floor(pause_s / poll_s) if follow and poll_s else 1
        for _ in range(n_steps):
            if follow:
                _show_new_output(backend, id, shown_outputs, log, is_complete=False)
            time.sleep(pause_s / n_steps)
        waited_s += pause_s


def stop_job(backend: Backend, id: str, *, poll_s: float, log: Log) -> State:
    """Stop the latest submission of a job and wait until it has ended. A schedule is removed."""
    latest_id, state = find_existing_submission(backend, id)
    if state.is_over and not backend.recurring:
        log(format_state(latest_id, state))
        return state
    backend.stop(latest_id)
    if backend.recurring:
        log(f"{latest_id}: removed")
        return State(phase="stopped", code=0)
    stopped = State(phase="stopped")
    return wait_for_job(
        backend, latest_id, follow=False, poll_s=poll_s, log=log, state_if_deleted=stopped
    )


def format_state(id: str, state: State) -> str:
    """Describe a submission in one line, such as `<id>: failed, exit status 1: <message>`."""
    code = "" if state.code is None else f", exit status {state.code}"
    message = f": {state.message}" if state.message else ""
    return f"{id}: {'finished with a verdict' if state.has_verdict else state.phase}{code}{message}"


def _should_resubmit(job: Job, state: State, *, again: bool) -> bool:
    """Return whether a job whose latest submission is in this state gets a new submission."""
    if state.phase != "succeeded":
        return state.is_over or state.has_missing_parts
    return job.needs_check or _must_start_afresh(job, state, again=again)


def _must_start_afresh(job: Job, state: State, *, again: bool) -> bool:
    """Return whether even the successful tasks of the latest submission must be repeated."""
    return (
        state.inputs != job.inputs
        or (state.is_over and (again or job.has_lost_results))
        or (state.phase == "succeeded" and job.has_unknown_inputs)
    )


def _start_job(backend: Backend, job: Job, id: str, log: Log) -> None:
    """Check and start a job.

    A `RunError` during the start is ignored if the submission exists afterwards, unless the job is
    recurring.
    """
    backend.check(job, log)
    try:
        name = backend.start(job, id)
    except RunError:
        # Another process may have submitted it at the same time, or only the response was lost.
        if backend.recurring or backend.get_state(id) is None:
            raise
        log(f"{id}: already submitted")
    else:
        log(f"{id}: submitted as {name}" if name else f"{id}: submitted")


def _show_new_output(
    backend: Backend, id: str, shown_outputs: dict[str, str], log: Log, *, is_complete: bool
) -> None:
    """Show what each part of a job has printed beyond `shown_outputs`, and update that mapping."""
    for prefix, output in _query_patiently(lambda: backend.read_logs(id), id, log).items():
        if not is_complete:
            output = output[: output.rfind("\n") + 1]  # The last line may be incomplete.
        if new_output := _find_new_output(shown_outputs.get(prefix, ""), output):
            log(textwrap.indent(new_output.rstrip("\n"), prefix))
            shown_outputs[prefix] = output


def _show_end_of_output(backend: Backend, id: str, log: Log) -> None:
    """Show the last lines of a job's output, if they can be fetched."""
    with suppress(RunError):
        for line in backend.read_log(id).rstrip("\n").splitlines()[-FAILED_LOG_LINES:]:
            log(f"  {line}")


def _format_numbered_id(id: str, number: int) -> str:
    """Return the ID of a job's submission with this number, counting from 1."""
    return id if number == 1 else f"{id}-{number}"


def _query_patiently[Result](query: Callable[[], Result], id: str, log: Log) -> Result:
    """Return the result of a query to a backend, retrying on `RunError` for `MAX_OUTAGE_S`.

    A job survives an outage of its backend, so the wait for the job should survive it too.

    After that time, `RunError` is raised. A `UsageError` is raised at once.
    """
    started_at = time.monotonic()
    has_logged_outage = False
    while True:
        try:
            return call_with_retries(query)
        except UsageError:
            raise
        except RunError as error:
            if time.monotonic() - started_at > MAX_OUTAGE_S:
                raise RunError(
                    f"{id}: The cluster has not responded for {MAX_OUTAGE_S / 60:g} minutes "
                    f"({error}). The job may still be running. Run the same command again to wait "
                    "for it."
                ) from None
            if not has_logged_outage:
                log(
                    f"{id}: The cluster does not respond ({error}). The job may still be running. "
                    "Trying again."
                )
                has_logged_outage = True


def _find_new_output(shown_output: str, output: str) -> str:
    """Return the part of a log that has not been shown, even if its beginning has changed.

    The whole log is returned if it no longer contains the last lines that were shown.
    """
    if output.startswith(shown_output):
        return output[len(shown_output) :]
    anchor = "".join(shown_output.splitlines(keepends=True)[-LOG_ANCHOR_LINES:])
    position = output.rfind(anchor)
    return output if position < 0 else output[position + len(anchor) :]
