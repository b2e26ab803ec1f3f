"""The engine: it pools the requests of many tasks and runs them in device batches.

A program that mixes row lengths has one pool, and any other program has a pool for each length.
Batches are cut from a pool under a token budget. The engine empties one pool before it turns to the
next, which is the largest. Images at the same step of a greedy search therefore stay in step.
"""

import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from itertools import chain
from queue import Empty, SimpleQueue
from typing import Any, NamedTuple

import numpy as np
import torch

from ...core.counters import Counters
from ...core.system.devices import NO_HANDLE_PHRASE, may_fit_in_smaller_batch, release_cached_memory
from ...models import Model
from ..acceleration import get_acceleration, use_compiled_step
from .budget import (
    FULL_PADDED_BATCH_FRACTION,
    PADDED_SIGNIFICANT_BITS,
    TokenBudget,
    count_spare_rows,
    get_size_step,
)
from .device import measure_elapsed_seconds, record_timestamp
from .flops import TotalFlopCounter
from .memory import keep_freed_memory
from .pools import PendingRequest, Pool, QueuedRows, count_tokens
from .programs import BatchRows, Program
from .tasks import PooledTask, Reply, Task

COUNTED_LENGTHS = 3
"""The number of row lengths whose FLOPs are counted exactly. Three points determine a quadratic."""
CPU_TOKENS_PER_BATCH = 2352
GPU_TOKENS_PER_BATCH = 32768
GPU_QUEUED_BATCHES = 3
"""With only two, a GPU finishes a small batch before the host has answered a large one."""
MAX_PADDED_ROWS = 32
"""Up to this many rows, padding costs a GPU less than another batch for the remainder."""
MAX_CPU_BUDGET_GROWTH = 4
"""The factor by which a budget may grow on a CPU, where too large a batch raises no error."""
MAX_IMAGES_IN_FLIGHT = 256
MAX_IDLE_WAIT_S = 0.005
"""A step waits at most this long for a task's future, so that its caller can add further tasks."""
ANY_LENGTH = 0
"""Stands for the length in the key of a pool that mixes lengths."""


@dataclass(eq=False)
class _ProgramState:
    """What the engine knows about a program, including the FLOPs of a row of some lengths."""

    program: Program
    budget: TokenBudget
    mixes_lengths: bool
    pads_batches: bool
    flops_by_length: dict[int, float] = field(default_factory=dict)
    has_lacked_handle: bool = False


PoolKey = tuple[_ProgramState, int]
"""A program and a row length. Rows with the same key can share a batch."""


class _Batch(NamedTuple):
    """A launched batch. Its `outputs` are complete once the device reaches the timestamp `end`."""

    key: PoolKey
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
        counts_flops: Whether `counters` has the FLOPs, which slows the first batches down.

    Attributes:
        counters: The work done so far.
        in_flight: The number of tasks that were added and have not finished.
    """

    def __init__(
        self, model: Model, *, tokens_per_batch: int | None = None, counts_flops: bool = True
    ):
        self.model = model
        default_tokens = GPU_TOKENS_PER_BATCH if model.uses_gpu_batching else CPU_TOKENS_PER_BATCH
        self.tokens_per_batch = tokens_per_batch or default_tokens
        self.counters = Counters()
        self.in_flight = 0
        self._counts_flops = counts_flops
        self._has_fixed_budget = tokens_per_batch is not None
        self._programs: dict[Program, _ProgramState] = {}
        self._pools: defaultdict[PoolKey, Pool] = defaultdict(Pool)
        self._current_key: Any = None
        self._forwards_by_task: defaultdict[PooledTask, float] = defaultdict(float)
        self._launched: deque[_Batch] = deque()
        self._n_waiting_tasks = 0
        self._woken_tasks: SimpleQueue[tuple[PooledTask, Callable]] = SimpleQueue()
        # A GPU computes one batch while the host hands out the answers of the batch before.
        self._max_launched = GPU_QUEUED_BATCHES if model.uses_gpu_batching else 1
        if model.device.type == "cpu":
            keep_freed_memory()

    def choose_images_in_flight(self, rows_per_request: int, tokens_per_row: int) -> int:
        """Choose how many images to work on at once, so that their requests fill two batches."""
        tokens_per_request = max(1, rows_per_request * tokens_per_row)
        n_images = -(-2 * self.tokens_per_batch // tokens_per_request)  # Rounded up.
        return max(2, min(MAX_IMAGES_IN_FLIGHT, n_images))

    def enlarge_batches(self, tokens_per_batch: int) -> None:
        """Let batches start at a larger size that was measured, unless their size is fixed."""
        if not self._has_fixed_budget and tokens_per_batch > self.tokens_per_batch:
            self.tokens_per_batch = tokens_per_batch
            self.restore_budgets()

    def forget_programs_with_networks(self) -> None:
        """Drop what is known about the programs that hold a network, so that it can be freed."""
        for program in list(self._programs):
            if any(
                isinstance(x, torch.nn.Module) for x in getattr(program, "__dict__", {}).values()
            ):
                del self._programs[program]

    def restore_budgets(self) -> None:
        """Undo the halving of batches, after something else has freed memory."""
        for state in list(self._programs.values()):
            state.budget.tokens = max(state.budget.tokens, self.tokens_per_batch)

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
        if (key := self._choose_pool()) is not None:
            self._launch_batch(key)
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
            self._pool_request(PendingRequest(task, on_done, request, n_rows), lengths)
            return

    def _pool_request(self, pending: PendingRequest, lengths: int | np.ndarray) -> None:
        """Add each row of a new request to the pool for its program and length."""
        state = self._get_state(pending.request.program)
        # The FLOPs of mixed rows are interpolated, so a few lengths have to be counted first.
        mixes = state.mixes_lengths and len(state.flops_by_length) == COUNTED_LENGTHS
        all_rows = range(pending.n_rows)
        if not isinstance(lengths, np.ndarray):
            length = max(1, int(lengths))
            entry = QueuedRows(pending, all_rows, [length] * pending.n_rows)
            self._pools[state, ANY_LENGTH if mixes else length].add(entry)
            return
        lengths = np.maximum(lengths, 1)
        if mixes:
            self._pools[state, ANY_LENGTH].add(QueuedRows(pending, all_rows, lengths.tolist()))
            return
        for length in np.unique(lengths).tolist():
            rows = np.flatnonzero(lengths == length).tolist()
            self._pools[state, length].add(QueuedRows(pending, rows, [length] * len(rows)))

    def _get_state(self, program: Program) -> _ProgramState:
        """Return the state of a program, which is created for its first request."""
        state = self._programs.get(program)
        if state is None:
            mixes = self._ask_program(program, "mixes_lengths")
            pads = self._ask_program(program, "pads_batches")
            state = _ProgramState(program, self._create_budget(program), mixes, pads)
            if pads:
                state.budget.full_fraction = FULL_PADDED_BATCH_FRACTION
            self._programs[program] = state
        return state

    def _ask_program(self, program: Program, question: str) -> bool:
        """Call an optional method of a program. The answer is False if it has none."""
        method = getattr(program, question, None)
        return method is not None and method(self.model)

    def _create_budget(self, program: Program) -> TokenBudget:
        tokens, growing = self.tokens_per_batch, not self._has_fixed_budget
        max_tokens = MAX_CPU_BUDGET_GROWTH * tokens if self.model.device.type == "cpu" else None
        # Such a batch pays for one whole pass, and its time depends too much on its rows to
        # compare sizes.
        if (
            growing
            and getattr(program, "can_share_passes", False)
            and get_acceleration(self.model).shares_passes
        ):
            tokens, growing = max_tokens or tokens, False
        return TokenBudget(tokens, growing, max_tokens)

    def _choose_pool(self) -> PoolKey | None:
        """Return the pool of the next batch, or None if a launched batch should be finished first.

        While the device has work, a small pool waits for the requests that follow from that work.
        """
        if not self._pools or len(self._launched) >= self._max_launched:
            return None
        key = self._current_key
        if key not in self._pools:
            key = max(self._pools, key=lambda key: self._pools[key].tokens)
        pool = self._pools[key]
        is_full = pool.tokens >= key[0].budget.tokens
        has_its_share = len(pool.entries) * self._max_launched >= self.in_flight
        return key if is_full or has_its_share or not self._launched else None

    def _launch_batch(self, key: PoolKey) -> None:
        """Cut a batch from a pool and start it on the device."""
        pool = self._pools[key]
        max_tokens = 1 if getattr(key[0].program, "is_sequential", False) else key[0].budget.tokens
        exceeds_batch = pool.tokens > max_tokens
        entries = pool.take(self._round_batch_tokens(key, min(pool.tokens, max_tokens)))
        # An image that keeps refilling this pool with single rows must not keep the turn.
        self._current_key = key if exceeds_batch and pool.entries else None
        if not pool.entries:
            del self._pools[key]
        pieces = [entry.get_rows() for entry in entries]
        start = record_timestamp(self.model.device)
        forwards_before = self.counters.forwards
        launched_at = time.perf_counter()
        try:
            outputs = self._run_program(key, entries, pieces)
        except Exception as error:
            self._handle_failure(key, entries, error)
            return
        end = record_timestamp(self.model.device)
        self.counters.launch_seconds += time.perf_counter() - launched_at
        forwards = self.counters.forwards - forwards_before
        self._launched.append(_Batch(key, entries, pieces, outputs, start, end, forwards))

    def _round_batch_tokens(self, key: PoolKey, tokens: int) -> int:
        """Round a GPU's batch down to one of a few sizes. The other rows wait for the next batch.

        A single task is served whole, because no other rows could join its remainder. So is a
        small batch of a program that pads it.
        """
        state, length = key
        if not self.model.uses_gpu_batching or state.mixes_lengths:
            return tokens
        n_rows = tokens // length
        is_served_whole = self.in_flight == 1
        size_step = get_size_step(n_rows)
        if state.pads_batches:
            fits_padded = (n_rows + count_spare_rows(n_rows)) * length <= state.budget.tokens
            # The first batch gives the FLOPs of a row, which padding would inflate.
            may_pad = fits_padded and bool(state.flops_by_length)
            is_served_whole = may_pad and (is_served_whole or n_rows <= MAX_PADDED_ROWS)
            size_step = get_size_step(n_rows, PADDED_SIGNIFICANT_BITS)
        return tokens if is_served_whole else length * (n_rows - n_rows % size_step)

    def _run_program(self, key: PoolKey, entries: list[QueuedRows], pieces: list[BatchRows]) -> Any:
        """Launch a program on a batch, add its FLOPs to the counters, and return its outputs."""
        state, pool_length = key
        flops_by_length = state.flops_by_length
        rows_by_length = Counter(chain.from_iterable(entry.lengths for entry in entries))
        flop_counter = None
        # Counting slows a batch down, so only a program's first few lengths are counted.
        if pool_length not in flops_by_length and len(flops_by_length) < COUNTED_LENGTHS:
            if self._counts_flops:
                flop_counter = TotalFlopCounter()
            else:
                flops_by_length[pool_length] = 0.0
        # The counter cannot see into compiled code.
        model = self.model if flop_counter is None else use_compiled_step(self.model, None)
        # Programs may rely on gradients, even if the engine's caller has turned them off.
        with torch.inference_mode(False), torch.enable_grad(), flop_counter or nullcontext():
            outputs = state.program.launch(model, pieces, self._count_forwards)
        if flop_counter is not None:
            flops_by_length[pool_length] = flop_counter.get_total_flops() / rows_by_length.total()
        for length, n_rows in rows_by_length.items():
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
        state, _ = batch.key
        waiting_since = time.perf_counter()
        seconds = measure_elapsed_seconds(batch.start, batch.end)
        self.counters.waited_seconds += time.perf_counter() - waiting_since
        batch_tokens = count_tokens(batch.entries)
        forwards_per_row = batch.forwards / sum(len(entry.indices) for entry in batch.entries)
        has_run_model = batch.forwards > 0
        self.counters.batches += 1
        self.counters.tokens += batch_tokens * has_run_model
        self.counters.seconds += seconds
        state.budget.record_batch(batch_tokens, seconds)
        try:
            answers = state.program.answer(batch.outputs, batch.pieces)
        except Exception as error:
            self._handle_failure(batch.key, batch.entries, error)
            return
        for entry, answer in zip(batch.entries, answers, strict=True):
            if isinstance(answer, Exception):  # The other requests in the batch are not affected.
                self._handle_failure(batch.key, [entry], answer)
                continue
            pending, indices, lengths = entry
            tokens = sum(lengths)
            own_seconds, forwards = seconds * tokens / batch_tokens, forwards_per_row * len(indices)
            reply = pending.add_reply(
                indices, Reply(answer, own_seconds, tokens * has_run_model, forwards)
            )
            if reply is not None and not pending.has_failed:
                self.counters.requests += 1
                self._forwards_by_task[pending.task] += reply.forwards
                self._resume_task(pending.task, pending.on_done, reply)

    def _handle_failure(self, key: PoolKey, entries: list[QueuedRows], error: Exception) -> None:
        """Retry rows in smaller batches if memory ran out, or else fail their requests.

        A library that cannot create its handle needs only PyTorch's cache, so that batch is first
        repeated as it is. Otherwise a single row is not retried. A request fails only once: its
        pooled rows are dropped, and the error is thrown into its task.
        """
        state, n_rows = key[0], sum(len(entry.indices) for entry in entries)
        needs_cache = NO_HANDLE_PHRASE in str(error).lower() and not state.has_lacked_handle
        if needs_cache or (n_rows > 1 and may_fit_in_smaller_batch(error)):
            if needs_cache:
                state.has_lacked_handle = True
            else:
                state.budget.halve(count_tokens(entries))
                self.counters.shrunk_batches += state.budget.tokens < self.tokens_per_batch // 2
            release_cached_memory(self.model.device)
            self._pools[key].put_back(entries)
            return
        for pending in dict.fromkeys(entry.pending for entry in entries):
            if pending.has_failed:  # Another batch of the same request has failed before.
                continue
            self._drop_pooled_rows(pending)
            pending.has_failed = True
            self._resume_task(pending.task, pending.on_done, error)

    def _drop_pooled_rows(self, pending: PendingRequest) -> None:
        """Remove the rows of a failed request from all pools, so that they are never computed."""
        for key, pool in list(self._pools.items()):
            pool.drop(pending)
            if not pool.entries:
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
