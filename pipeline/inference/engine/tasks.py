"""Tasks, the coroutines that work on one image, and the messages between a task and the engine."""

from collections.abc import Callable, Generator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any, NamedTuple

from .programs import BatchRows, Program


@dataclass(frozen=True)
class Request:
    """The rows of one image that a task wants a program to compute.

    There must be at least one row. `sets` counts the coalitions that the request evaluates.
    """

    program: Program
    rows: BatchRows
    sets = 0

    def at(self, context: Any) -> Request:
        """Return this request unchanged, so that it can serve as a `Query` of a game."""
        return self


class Reply(NamedTuple):
    """The result of a request and its share of the cost of the batches that it was part of.

    `seconds` is the time on the device.
    """

    answer: Any
    seconds: float
    tokens: int
    forwards: float = 0.0


Task = Generator[Request, Reply, Any]
"""The work on one image: a coroutine that yields requests, is sent replies and returns a result."""
PooledTask = Generator[Request | Future, Any, Any]
"""A task that may also yield a future. The engine resumes it once the future is done."""


def run_in_pool(task: Task, submit: Callable[..., Future]) -> PooledTask:
    """Run the code between a task's requests on other threads, so that the engine never waits.

    `submit` is that of an executor. The code must not run the model, which belongs to the engine.
    """
    step = submit(task.send, None)
    while True:
        yield step
        if isinstance(stop := step.exception(), StopIteration):
            return stop.value
        request = step.result()
        try:
            reply = yield request
        except Exception as error:
            step = submit(task.throw, error)
        else:
            step = submit(task.send, reply)


def map_requests[Result](
    coroutine: Generator[Any, Any, Result], transform: Callable[[Any], Any]
) -> Generator[Any, Any, Result]:
    """Run a coroutine, and transform each of its requests before passing it on.

    Replies go back to the coroutine unchanged. An exception is raised inside the coroutine, at the
    `yield` of the request that caused it.
    """
    reply = failure = None
    while True:
        try:
            request = coroutine.send(reply) if failure is None else coroutine.throw(failure)
        except StopIteration as stop:
            return stop.value
        reply = failure = None
        try:
            reply = yield request if isinstance(request, Future) else transform(request)
        except Exception as error:
            failure = error
