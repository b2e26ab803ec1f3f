"""The engine: it pools the requests of many tasks and runs them in device batches.

There is one pool for each program and row length, so no row is ever padded. Batches are cut from a
pool under a token budget. The engine empties one pool before it turns to the next, which is the
largest. Images at the same step of a greedy search therefore stay in step, and their batches stay
full.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

import numpy as np
import torch

from ...core.counters import Counters
from ...core.system.devices import is_out_of_memory, release_cached_memory
from ...models import Model
from .budget import TokenBudget
from .device import measure_elapsed_seconds, record_timestamp
from .flops import TotalFlopCounter
from .memory import keep_freed_memory
from .programs import BatchRows, Program
from .tasks import PooledTask, Reply, Request, Task

COUNTED_LENGTHS = 3
"""The number of row lengths whose FLOPs are counted exactly. Three points determine a quadratic."""
CPU_TOKENS_PER_BATCH = 2352
GPU_TOKENS_PER_BATCH = 32768
GPU_QUEUED_BATCHES = 3
"""With only two, a GPU finishes a small batch before the host has answered a large one."""
MAX_CPU_BUDGET_GROWTH = 4
"""The factor by which a budget may grow on a CPU, where too large a batch raises no error."""
MAX_IMAGES_IN_FLIGHT = 256
MAX_IDLE_WAIT_S = 0.005
"""A step waits at most this long for a task's future, so that its caller can add further tasks."""

PoolKey = tuple[Program, int]
"""A program and a row length. Rows with the same key can share a batch."""


@dataclass(eq=False)
class _PendingRequest:
    """A request that is not fully answered yet.

    Attributes:
        task: The task that waits for the reply.
        on_done: The callback for the task's result.
        request: The request.
        n_missing_rows: The number of rows that have no answer yet.
        has_failed: Whether the task was sent an exception. Later answers are then ignored.
        answers: The answer from each finished batch that held rows of the request.
        answered_indices: For each answer, the indices of its rows in the request.
        seconds: The request's share of the device time so far.
        tokens: The request's tokens so far.
        forwards: The request's share of the forward passes so far.
    """

    task: PooledTask
    on_done: Callable[[Any], None]
    request: Request
    n_missing_rows: int
    has_failed: bool = False
    answers: list[Any] = field(default_factory=list)
    answered_indices: list[np.ndarray] = field(default_factory=list)
    seconds: float = 0.0
    tokens: int = 0
    forwards: float = 0.0


class QueuedRows(NamedTuple):
    """Some rows of a request, in a pool or in a batch."""

    pending: _PendingRequest
    indices: np.ndarray


class _Batch(NamedTuple):
    """A launched batch. Its `outputs` are complete once the device reaches the timestamp `end`."""

    program: Program
    length: int
    entries: list[QueuedRows]
    pieces: list[BatchRows]
    outputs: Any
    start: Any
    end: Any
    forwards: int


class Engine:
    """Runs tasks against one model on one device. Only one thread may use an engine.

    If a batch runs out of memory, the budget of its program is halved and its rows are run again.

    On a CPU, creating an engine calls `keep_freed_memory`, which affects the whole process.

    Args:
        model: The model, already on its device.
        tokens_per_batch: A fixed token budget for all batches. With None, each program starts with
            the device's default and raises it for as long as larger batches are faster.

    Attributes:
        counters: The work done so far.
        in_flight: The number of tasks that were added and have not finished.
    """

    def __init__(self, model: Model, *, tokens_per_batch: int | None = None):
        on_cpu = model.device.type == "cpu"
        self.model = model
        default_tokens = CPU_TOKENS_PER_BATCH if on_cpu else GPU_TOKENS_PER_BATCH
        self.tokens_per_batch = tokens_per_batch or default_tokens
        self.counters = Counters()
        self.in_flight = 0
        self._has_fixed_budget = tokens_per_batch is not None
        self._budgets: dict[Program, TokenBudget] = {}
        self._pools: defaultdict[PoolKey, deque[QueuedRows]] = defaultdict(deque)
        self._current_key: Any = None
        self._flops_per_row: defaultdict[Program, dict[int, float]] = defaultdict(dict)
        self._forwards_by_task: defaultdict[PooledTask, float] = defaultdict(float)
        self._launched: deque[_Batch] = deque()
        self._n_waiting_tasks = 0
        self._woken_tasks: SimpleQueue[tuple[PooledTask, Callable]] = SimpleQueue()
        # A GPU computes one batch while the host hands out the answers of the batch before.
        self._max_launched = 1 if on_cpu else GPU_QUEUED_BATCHES
        if on_cpu:
            keep_freed_memory()

    def choose_images_in_flight(self, rows_per_request: int, tokens_per_row: int) -> int:
        """Choose how many images to work on at once, so that their requests fill two batches."""
        tokens_per_request = max(1, rows_per_request * tokens_per_row)
        n_images = -(-2 * self.tokens_per_batch // tokens_per_request)  # Rounded up.
        return max(2, min(MAX_IMAGES_IN_FLIGHT, n_images))

    def forget_programs_with_networks(self) -> None:
        """Drop what is known about the programs that hold a network, so that it can be freed."""
        for program in list(self._budgets):
            if any(
                isinstance(x, torch.nn.Module) for x in getattr(program, "__dict__", {}).values()
            ):
                del self._budgets[program]
                self._flops_per_row.pop(program, None)

    def run(self, tasks: Iterable[Task], *, in_flight: int) -> Iterator[Any]:
        """Run tasks to completion.

        If a request fails, the exception is raised inside its task. An exception that a task does
        not catch ends the run and reaches the caller.

        Tasks are taken from the iterable only while fewer than `in_flight` are running. Results are
        yielded in the order in which the tasks finish.
        """
        remaining_tasks = iter(tasks)
        results = deque()
        is_exhausted = False
        while True:
            while not is_exhausted and self.in_flight < in_flight:
                task = next(remaining_tasks, None)
                is_exhausted = task is None
                if task is not None:
                    self.add(task, results.append)
            while results:
                yield results.popleft()
            if not self.step() and is_exhausted and not self.in_flight:
                yield from results
                return

    def add(self, task: PooledTask, on_done: Callable[[Any], None]) -> None:
        """Start a task and pool its first request. Calls of `step` then drive it.

        `on_done` gets the task's result, even before `add` returns if the task makes no request.
        """
        self.in_flight += 1
        self._resume_task(task, on_done, None)

    def step(self) -> bool:
        """Launch the next batch, and finish the oldest batch unless the device can take another.

        The result is False if no task waits for a batch or for a future.
        """
        self._resume_woken_tasks()
        if self._pools and len(self._launched) < self._max_launched:
            self._launch_batch()
            if len(self._launched) < self._max_launched:
                return True
        if self._launched:
            self._finish_batch(self._launched.popleft())
            return True
        return bool(self._pools or self._n_waiting_tasks)

    def _resume_woken_tasks(self) -> None:
        """Resume the tasks whose futures are done. An idle engine waits briefly for the first."""
        is_idle = not self._pools and not self._launched
        with suppress(Empty):
            while self._n_waiting_tasks:
                task, on_done = self._woken_tasks.get(is_idle, MAX_IDLE_WAIT_S)
                self._n_waiting_tasks -= 1
                self._resume_task(task, on_done, None)
                is_idle = False

    def _resume_task(
        self, task: PooledTask, on_done: Callable, reply: Reply | Exception | None
    ) -> None:
        """Resume a task with a reply or an exception, and pool the rows of its next request.

        If the task returns instead, `on_done` gets its return value. If a request is empty or its
        lengths cannot be computed, the error is thrown into the task. An exception that the task
        does not catch propagates to the caller.
        """
        while True:
            try:
                has_failed = isinstance(reply, Exception)
                request = task.throw(reply) if has_failed else task.send(reply)  # type: ignore[arg-type]
            except StopIteration as stop:
                self.in_flight -= 1
                self.counters.images += 1
                self.counters.finished += round(self._forwards_by_task.pop(task, 0))
                on_done(stop.value)
                return
            if isinstance(request, Future):
                self._n_waiting_tasks += 1
                request.add_done_callback(lambda _: self._woken_tasks.put((task, on_done)))
                return
            n_rows = len(request.rows)
            if not n_rows:
                reply = ValueError("The request has no rows. A task must request at least one row.")
                continue
            try:
                lengths = request.program.lengths(self.model, request.rows)
            except Exception as error:
                reply = error
                continue
            self._pool_request(_PendingRequest(task, on_done, request, n_rows), lengths)
            return

    def _pool_request(self, pending: _PendingRequest, lengths: int | np.ndarray) -> None:
        """Add each row of a new request to the pool for its program and length."""
        indices = np.arange(pending.n_missing_rows)
        if isinstance(lengths, int):
            groups = [(lengths, indices)]
        else:
            groups = [(int(length), indices[lengths == length]) for length in np.unique(lengths)]
        for length, group in groups:
            self._pools[pending.request.program, max(1, length)].append(QueuedRows(pending, group))

    def _launch_batch(self) -> None:
        """Cut a batch from the current pool and start it on the device."""
        if self._current_key not in self._pools:
            self._current_key = max(self._pools, key=self._count_pooled_tokens)
        program, length = self._current_key
        entries, pieces = self._take_batch_rows(self._current_key)
        start = record_timestamp(self.model.device)
        forwards_before = self.counters.forwards
        try:
            outputs = self._run_program(program, length, pieces)
        except Exception as error:
            self._handle_failure(program, length, entries, error)
            return
        end = record_timestamp(self.model.device)
        forwards = self.counters.forwards - forwards_before
        self._launched.append(
            _Batch(program, length, entries, pieces, outputs, start, end, forwards)
        )

    def _get_budget(self, program: Program) -> TokenBudget:
        """Return the token budget of a program, which is created for its first batch."""
        if program not in self._budgets:
            tokens, growing = self.tokens_per_batch, not self._has_fixed_budget
            max_tokens = MAX_CPU_BUDGET_GROWTH * tokens if self.model.device.type == "cpu" else None
            # Such a batch pays for one whole pass, and its time depends too much on its rows to
            # compare sizes.
            if growing and getattr(program, "can_share_passes", False) and self.model.shares_passes:
                tokens, growing = max_tokens or tokens, False
            self._budgets[program] = TokenBudget(tokens, growing, max_tokens)
        return self._budgets[program]

    def _count_pooled_tokens(self, key: PoolKey) -> int:
        """Return the number of tokens that wait in a pool."""
        _, length = key
        return length * sum(len(entry.indices) for entry in self._pools[key])

    def _take_batch_rows(self, key: PoolKey) -> tuple[list[QueuedRows], list[BatchRows]]:
        """Remove a pool's oldest rows, up to the token budget, to form a batch.

        Both results have one item per request: the queue entry, and the rows themselves.

        At least one row is taken, even if it exceeds the budget.
        """
        program, length = key
        pool = self._pools[key]
        free_rows = max(1, self._get_budget(program).tokens // length)
        entries: list[QueuedRows] = []
        pieces: list[BatchRows] = []
        while pool and free_rows:
            pending, indices = pool.popleft()
            if len(indices) > free_rows:
                pool.appendleft(QueuedRows(pending, indices[free_rows:]))
                indices = indices[:free_rows]
            entries.append(QueuedRows(pending, indices))
            rows = pending.request.rows
            pieces.append(rows if len(indices) == len(rows) else rows.take(indices))
            free_rows -= len(indices)
        if not pool:
            del self._pools[key]
            # An image that keeps refilling this pool with single rows must not keep the turn.
            self._current_key = None
        return entries, pieces

    def _run_program(self, program: Program, length: int, pieces: list[BatchRows]) -> Any:
        """Launch a program on a batch, add its FLOPs to the counters, and return its outputs."""
        flops_by_length = self._flops_per_row[program]
        n_rows = sum(map(len, pieces))
        flop_counter = None
        # Counting slows a batch down, so only a program's first few lengths are counted.
        if length not in flops_by_length and len(flops_by_length) < COUNTED_LENGTHS:
            flop_counter = TotalFlopCounter()
        # Programs may rely on gradients, even if the engine's caller has turned them off.
        with torch.inference_mode(False), torch.enable_grad(), flop_counter or nullcontext():
            outputs = program.launch(self.model, pieces, self._count_forwards)
        if flop_counter is not None:
            flops_by_length[length] = flop_counter.get_total_flops() / n_rows
        self.counters.flops += round(n_rows * interpolate_flops(flops_by_length, length))
        return outputs

    def _count_forwards(self, forwards: int) -> None:
        """Add the forward passes that a program reports to the counters."""
        self.counters.forwards += forwards

    def _finish_batch(self, batch: _Batch) -> None:
        """Wait for a batch, split its results and cost by request, and resume the served tasks.

        A task is resumed once all rows of its request are computed. An error of the whole batch or
        of a single request goes to `_handle_failure`.
        """
        seconds = measure_elapsed_seconds(batch.start, batch.end)
        sizes = [len(entry.indices) for entry in batch.entries]
        n_rows = sum(sizes)
        tokens_per_row = batch.length if batch.forwards else 0  # The model may not have been run.
        self.counters.batches += 1
        self.counters.tokens += n_rows * tokens_per_row
        self.counters.seconds += seconds
        self._get_budget(batch.program).record_batch(n_rows * batch.length, seconds)
        try:
            answers = batch.program.answer(batch.outputs, batch.pieces)
        except Exception as error:
            self._handle_failure(batch.program, batch.length, batch.entries, error)
            return
        for entry, size, answer in zip(batch.entries, sizes, answers, strict=True):
            if isinstance(answer, Exception):  # The other requests in the batch are not affected.
                self._handle_failure(batch.program, batch.length, [entry], answer)
                continue
            pending = entry.pending
            pending.seconds += seconds * size / n_rows
            pending.tokens += size * tokens_per_row
            pending.forwards += batch.forwards * size / n_rows
            pending.n_missing_rows -= size
            pending.answers.append(answer)
            pending.answered_indices.append(entry.indices)
            if not pending.n_missing_rows and not pending.has_failed:
                self._send_reply(pending)

    def _send_reply(self, pending: _PendingRequest) -> None:
        """Join the partial results of a fully computed request, and resume its task."""
        self._forwards_by_task[pending.task] += pending.forwards
        answer = pending.answers[0]
        if len(pending.answers) > 1:
            order = np.concatenate(pending.answered_indices).argsort()
            answer = pending.request.program.join(pending.answers, order)
        reply = Reply(answer, pending.seconds, pending.tokens, pending.forwards)
        self._resume_task(pending.task, pending.on_done, reply)

    def _handle_failure(
        self, program: Program, length: int, entries: list[QueuedRows], error: Exception
    ) -> None:
        """Retry rows in smaller batches if memory ran out, or else fail their requests.

        A single row is not retried. A request fails only once: its pooled rows are dropped, and the
        error is thrown into its task.
        """
        n_rows = sum(len(entry.indices) for entry in entries)
        if n_rows > 1 and is_out_of_memory(error):
            self._get_budget(program).halve(length * n_rows)
            release_cached_memory(self.model.device)
            self._pools[program, length].extendleft(reversed(entries))
            return
        for pending in dict.fromkeys(entry.pending for entry in entries):
            if pending.has_failed:  # Another batch of the same request has failed before.
                continue
            self._drop_pooled_rows(pending)
            pending.has_failed = True
            self._resume_task(pending.task, pending.on_done, error)

    def _drop_pooled_rows(self, pending: _PendingRequest) -> None:
        """Remove the rows of a failed request from all pools, so that they are never computed."""
        for key, pool in list(self._pools.items()):
            remaining = deque(entry for entry in pool if entry.pending is not pending)
            if remaining:
                self._pools[key] = remaining
            else:
                del self._pools[key]


def interpolate_flops(flops_by_length: Mapping[int, float], length: int) -> float:
    """Estimate the FLOPs of one row as a quadratic function of its length, as attention is.

    `flops_by_length` must hold either `length` itself or exactly three lengths.
    """
    if length in flops_by_length:
        return flops_by_length[length]
    (a, flops_a), (b, flops_b), (c, flops_c) = flops_by_length.items()
    return (
        flops_a * (length - b) * (length - c) / ((a - b) * (a - c))
        + flops_b * (length - a) * (length - c) / ((b - a) * (b - c))
        + flops_c * (length - a) * (length - b) / ((c - a) * (c - b))
    )
