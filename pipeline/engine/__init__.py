"""Continuous batching: collect the questions of many images' coroutines into device batches.

A coroutine asks by yielding a `Request`: rows for a `Program`. Whatever the images in flight ask
for is pooled; rows of one program and one length form batches under a token budget, so nothing is
padded. A pool is drained before the next, the largest, is begun: images at the same step of a
greedy search stay in step, and their batches stay full.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol, TypeVar

import numpy as np
import torch
from torch.utils.flop_counter import FlopCounterMode

from pipeline.counters import Counters
from pipeline.engine.device import (
    TokenBudget,
    interpolate_flops,
    keep_freed_memory,
    measure_elapsed_seconds,
    record_timestamp,
)
from pipeline.models import Model
from pipeline.models.loading import FUSED_FLOP_FORMULAS

ForwardCounter = Callable[[int], None]
"""Told of forwards as they are done."""


__all__ = [
    "BatchRows",
    "Counters",
    "Engine",
    "ForwardCounter",
    "ObjectRows",
    "PerRowProgram",
    "Program",
    "ProgramWrapper",
    "Reply",
    "Request",
    "Task",
]


class BatchRows(Protocol):
    """Rows of one image."""

    def __len__(self) -> int: ...

    def take(self, places: np.ndarray) -> "BatchRows":
        """Some of the rows."""
        ...


class Program(Protocol):
    """A batched computation: set games, heatmaps, masks. Equal programs share batches, so a program
    is a frozen dataclass of all that decides what it computes."""

    def lengths(self, model: Model, rows: Any) -> int | np.ndarray:
        """What each row weighs in the budget in tokens, or one number for all; rows of one length
        share a batch. On the host."""
        ...

    def launch(self, model: Model, pieces: list[Any], spent: ForwardCounter) -> Any:
        """Compute all rows of all pieces; on a GPU without waiting for it. Returns what has landed,
        or will have, once the device gets here (`pipeline.engine.device.to_host`)."""
        ...

    def answer(self, landed: Any, pieces: list[Any]) -> list[Any]:
        """An answer for each piece, on the host."""
        ...

    def join(self, answers: list[Any], order: np.ndarray) -> Any:
        """One answer of several, which together answer a request; `order` sorts their rows."""
        ...


@dataclass(frozen=True)
class ProgramWrapper:
    """A program that runs another one in other circumstances, which a subclass sets in `launch`."""

    program: Program

    def lengths(self, model: Model, rows: Any) -> int | np.ndarray:
        """As the program says."""
        return self.program.lengths(model, rows)

    def answer(self, landed: Any, pieces: list[Any]) -> list[Any]:
        """As the program says."""
        return self.program.answer(landed, pieces)

    def join(self, answers: list[Any], order: np.ndarray) -> Any:
        """As the program says."""
        return self.program.join(answers, order)


class ObjectRows(tuple):
    """Rows that are any objects."""

    def take(self, places: np.ndarray) -> "ObjectRows":
        """Some of the rows."""
        return ObjectRows(self[i] for i in places.tolist())


class PerRowProgram:
    """What programs share whose rows are `ObjectRows` and whose answers are lists, an item a row.

    A subclass gives `lengths` and `launch`, which returns a sequence of items.
    """

    def answer(self, landed: Sequence[Any], pieces: list[ObjectRows]) -> list[list[Any]]:
        """Each piece's items."""
        source = iter(landed)
        return [[next(source) for _ in piece] for piece in pieces]

    def join(self, answers: list[list[Any]], order: np.ndarray) -> list[Any]:
        """All items, in the order of the rows."""
        items = [item for answer in answers for item in answer]
        return [items[i] for i in order.tolist()]


@dataclass(frozen=True)
class Request:
    """Rows of one image for a program; at least one."""

    program: Program
    rows: BatchRows
    sets = 0

    def at(self, context: Any) -> "Request":
        """Itself, whichever game's coroutine asks (see `pipeline.game.Query`)."""
        return self


class Reply(NamedTuple):
    """The program's answer to a request, the device seconds, tokens and forwards that it took."""

    answer: Any
    seconds: float
    tokens: int
    forwards: float = 0.0


Task = Generator[Request, Reply, Any]
"""One image's work: yields requests, is sent replies, returns a result."""


@dataclass(eq=False)
class _Pending:
    """A request on its way: rows still missing, and the answers to those that came back."""

    task: Task
    done: Callable[[Any], None]
    request: Request
    missing: int
    places: list[np.ndarray] = field(default_factory=list)
    answers: list[Any] = field(default_factory=list)
    seconds: float = 0.0
    tokens: int = 0
    forwards: float = 0.0


class QueuedRows(NamedTuple):
    """Some rows, by their places, of a request on its way."""

    pending: _Pending
    places: np.ndarray


class _Batch(NamedTuple):
    """A batch on its way; `landed` is complete once the device has got to `end`."""

    program: Program
    length: int
    entries: list[QueuedRows]
    pieces: list[BatchRows]
    landed: Any
    start: Any
    end: Any
    forwards: int


class Engine:
    """Runs tasks against one model on one device. Not thread-safe: one thread owns it."""

    def __init__(self, model: Model, *, tokens_per_batch: int | None = None):
        """`tokens_per_batch`: the budget of a batch; None begins with the device's and finds for
        each program how far larger ones are faster.

        A program whose batches do not fit into memory has its own halved, without losing work.
        """
        self.model = model
        on_cpu = model.device.type == "cpu"
        self.tokens_per_batch = tokens_per_batch or (2352 if on_cpu else 32768)
        most = 4 * self.tokens_per_batch if on_cpu else None  # a CPU does not say what fits
        self._budgets: defaultdict[Program, TokenBudget] = defaultdict(
            lambda: TokenBudget(
                self.tokens_per_batch, growing=tokens_per_batch is None, max_tokens=most
            )
        )
        self.counters = Counters()
        self._pools: defaultdict[tuple[Program, int], deque[QueuedRows]] = defaultdict(deque)
        """Rows that may share a batch, by program and length; first come, first served."""
        self._current: Any = None
        self._flops_per_row: defaultdict[Program, dict[int, float]] = defaultdict(dict)
        self.in_flight = 0
        self._forwards: defaultdict[Task, float] = defaultdict(float)  # of those in flight
        self._launched: deque[_Batch] = deque()
        self._depth = 1 if on_cpu else 2
        if on_cpu:
            keep_freed_memory()

    def choose_images_in_flight(self, rows_per_request: int, tokens_per_row: int) -> int:
        """Images to keep in flight so that two batches are always pooled, at least 2."""
        pooled = max(1, rows_per_request * tokens_per_row)
        return max(2, min(256, -(-2 * self.tokens_per_batch // pooled)))

    def run(self, tasks: Iterable[Task], *, in_flight: int) -> Iterator[Any]:
        """Results of all tasks, as they finish, with at most `in_flight` under way."""
        source, results = iter(tasks), deque()
        exhausted = False
        while True:
            while not exhausted and self.in_flight < in_flight:
                task = next(source, None)
                exhausted = task is None
                if task is not None:
                    self.add(task, results.append)
            while results:
                yield results.popleft()
            if not self.step() and exhausted and not self.in_flight:
                yield from results
                return

    def add(self, task: Task, done: Callable[[Any], None]) -> None:
        """Take on a task; `done` is called with what it returns."""
        self.in_flight += 1
        self._advance(task, done, None)

    def step(self) -> bool:
        """Launch a batch or settle one; False when nothing is asked for or under way.

        A GPU computes one batch while the answers of the one before are scattered.
        """
        if self._pools and len(self._launched) < self._depth:
            self._launch()
            if len(self._launched) < self._depth:
                return True
        if self._launched:
            self._settle(self._launched.popleft())
            return True
        return bool(self._pools)

    def _advance(self, task: Task, done: Callable, reply: Reply | Exception | None) -> None:
        """Resume a task with a reply (or an exception) and pool what it asks for next."""
        while True:
            try:
                failed = isinstance(reply, Exception)
                request = task.throw(reply) if failed else task.send(reply)  # type: ignore[arg-type]
            except StopIteration as stop:
                self.in_flight -= 1
                self.counters.images += 1
                self.counters.finished += round(self._forwards.pop(task, 0))
                done(stop.value)
                return
            program, every = request.program, np.arange(len(request.rows))
            if not len(every):
                reply = ValueError("a request without rows")
                continue
            try:
                lengths = program.lengths(self.model, request.rows)
            except Exception as error:
                reply = error
                continue
            if isinstance(lengths, int):
                parts = [(lengths, every)]
            else:
                parts = [(int(length), every[lengths == length]) for length in np.unique(lengths)]
            pending = _Pending(task, done, request, missing=len(every))
            for length, places in parts:
                self._pools[program, max(1, length)].append(QueuedRows(pending, places))
            return

    def _launch(self) -> None:
        if self._current not in self._pools:
            rows = {key: sum(len(e.places) for e in pool) for key, pool in self._pools.items()}
            self._current = max(rows, key=lambda key: rows[key] * key[1])
        program, length = self._current
        pool, room = self._pools[self._current], max(1, self._budgets[program].tokens // length)
        entries, pieces = list[QueuedRows](), list[BatchRows]()
        while pool and room:
            pending, places = pool.popleft()
            if len(places) > room:
                pool.appendleft(QueuedRows(pending, places[room:]))
                places = places[:room]
            entries.append(QueuedRows(pending, places))
            asked = pending.request.rows
            pieces.append(asked if len(places) == len(asked) else asked.take(places))
            room -= len(places)
        if not pool:
            del self._pools[self._current]
        start, before = record_timestamp(self.model.device), self.counters.forwards
        counted, size = self._flops_per_row[program], sum(map(len, pieces))
        new = length not in counted and len(counted) < 3  # counting slows a batch down
        flops = FlopCounterMode(display=False, custom_mapping=FUSED_FLOP_FORMULAS) if new else None
        try:  # a program finds gradients on, whatever the caller has around it
            with torch.inference_mode(False), torch.enable_grad(), flops or nullcontext():
                landed = program.launch(self.model, pieces, self._spent)
        except Exception as error:
            self._failed(program, length, entries, error)
            return
        if flops is not None:
            counted[length] = flops.get_total_flops() / size
        per_row = counted[length] if length in counted else interpolate_flops(counted, length)
        self.counters.flops += round(size * per_row)
        end, spent = record_timestamp(self.model.device), self.counters.forwards - before
        self._launched.append(
            _Batch(program, length, entries, pieces, landed, start, end, forwards=spent)
        )

    def _spent(self, forwards: int) -> None:
        self.counters.forwards += forwards

    def _settle(self, batch: _Batch) -> None:
        seconds = measure_elapsed_seconds(batch.start, batch.end)
        sizes = [len(entry.places) for entry in batch.entries]
        rows, counters = sum(sizes), self.counters
        counters.batches += 1
        counters.tokens += rows * batch.length if batch.forwards else 0
        counters.seconds += seconds
        self._budgets[batch.program].record_batch(rows * batch.length, seconds)
        try:
            answers = batch.program.answer(batch.landed, batch.pieces)
        except Exception as error:
            self._failed(batch.program, batch.length, batch.entries, error)
            return
        for entry, size, answer in zip(batch.entries, sizes, answers, strict=True):
            if isinstance(answer, Exception):  # its neighbours in the batch are well
                self._failed(batch.program, batch.length, [entry], answer)
                continue
            pending = entry.pending
            pending.seconds += seconds * size / rows
            pending.tokens += size * batch.length if batch.forwards else 0
            pending.forwards += batch.forwards * size / rows
            pending.missing -= size
            pending.answers.append(answer)
            pending.places.append(entry.places)
            if not pending.missing:
                self._forwards[pending.task] += pending.forwards
                answer = pending.answers[0]
                if len(pending.answers) > 1:
                    order = np.concatenate(pending.places).argsort()
                    answer = pending.request.program.join(pending.answers, order)
                reply = Reply(answer, pending.seconds, pending.tokens, pending.forwards)
                self._advance(pending.task, pending.done, reply)

    def _failed(
        self, program: Program, length: int, entries: list[QueuedRows], error: Exception
    ) -> None:
        """Out of memory: halve the program's budget and pool the rows again. Else tell tasks."""
        rows = sum(len(entry.places) for entry in entries)
        short = isinstance(error, torch.OutOfMemoryError) or "can't allocate memory" in str(error)
        if rows > 1 and short:
            self._budgets[program].halve(length * rows)
            if self.model.device.type == "cuda":
                torch.cuda.empty_cache()
            self._pools[program, length].extendleft(reversed(entries))
            return
        for pending in dict.fromkeys(entry.pending for entry in entries):
            if pending.missing < 0:  # told before, of another of its batches
                continue
            for key, pool in list(self._pools.items()):  # its other rows are not computed
                if not (left := deque(entry for entry in pool if entry.pending is not pending)):
                    del self._pools[key]
                else:
                    self._pools[key] = left
            pending.missing = -1  # nor is what is under way waited for
            self._advance(pending.task, pending.done, error)


T = TypeVar("T")


def map_requests(
    coroutine: Generator[Any, Any, T], change: Callable[[Any], Any]
) -> Generator[Any, Any, T]:
    """Coroutine: the same, but it asks what `change` makes of each question. It is told of what
    fails where it asked."""
    reply, failed = None, None
    while True:
        try:
            asked = coroutine.send(reply) if failed is None else coroutine.throw(failed)
        except StopIteration as stop:
            return stop.value
        reply, failed = None, None
        try:
            reply = yield change(asked)
        except Exception as error:
            failed = error
