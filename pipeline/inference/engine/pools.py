"""The queues in which requested rows wait for a batch."""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, NamedTuple

import numpy as np

from .programs import BatchRows
from .tasks import PooledTask, Reply, Request

MAX_BATCH_ROWS = 2**15
"""CUDA's fused attention fails beyond 65,535 rows, however short they are."""


@dataclass(eq=False, slots=True)
class PendingRequest:
    """A request that is not fully answered yet.

    Attributes:
        task: The task that waits for the reply.
        on_done: The callback for the task's result.
        request: The request.
        n_rows: The number of its rows.
        n_answered_rows: The number of rows in `partial_replies`.
        partial_replies: If the request spans batches, the row indices and the reply of each.
        has_failed: Whether the task was sent an exception. Later answers are then ignored.
    """

    task: PooledTask
    on_done: Callable[[Any], None]
    request: Request
    n_rows: int
    n_answered_rows: int = 0
    partial_replies: list[tuple[Sequence[int], Reply]] | None = None
    has_failed: bool = False

    def add_reply(self, indices: Sequence[int], reply: Reply) -> Reply | None:
        """Take the reply for some rows, and return the whole reply once no row is missing."""
        if len(indices) == self.n_rows:
            return reply
        self.partial_replies = self.partial_replies or []
        self.partial_replies.append((indices, reply))
        self.n_answered_rows += len(indices)
        if self.n_answered_rows < self.n_rows:
            return None
        all_indices, replies = zip(*self.partial_replies, strict=True)
        answers, seconds, tokens, forwards = zip(*replies, strict=True)
        answer = self.request.program.join(list(answers), np.concatenate(all_indices).argsort())
        return Reply(answer, sum(seconds), sum(tokens), sum(forwards))


class QueuedRows(NamedTuple):
    """Some rows of a request, with their indices in the request and their lengths in tokens."""

    pending: PendingRequest
    indices: Sequence[int]
    lengths: list[int]

    def get_rows(self) -> BatchRows:
        """Return the rows in the form that their program takes."""
        rows = self.pending.request.rows
        is_whole = len(self.indices) == self.pending.n_rows
        return rows if is_whole else rows.take(np.array(self.indices))


class Pool:
    """Rows that may share a batch, the oldest first. `tokens` is the sum of their lengths."""

    def __init__(self) -> None:
        self.entries: deque[QueuedRows] = deque()
        self.tokens = 0

    def add(self, entry: QueuedRows) -> None:
        """Append rows."""
        self.entries.append(entry)
        self.tokens += sum(entry.lengths)

    def put_back(self, entries: list[QueuedRows]) -> None:
        """Return the rows of a batch to the front."""
        self.entries.extendleft(reversed(entries))
        self.tokens += count_tokens(entries)

    def take(self, max_tokens: int) -> list[QueuedRows]:
        """Remove the oldest rows that fit into `max_tokens` and a batch, and at least one row."""
        taken: list[QueuedRows] = []
        free_tokens, free_rows = max_tokens, MAX_BATCH_ROWS
        while self.entries and len(lengths := self.entries[0].lengths) <= free_rows:
            if (tokens := sum(lengths)) > free_tokens:
                break
            taken.append(self.entries.popleft())
            free_tokens, free_rows = free_tokens - tokens, free_rows - len(lengths)
        if self.entries:
            pending, indices, lengths = self.entries.popleft()
            n_fitting = bisect_right(list(accumulate(lengths[:free_rows])), free_tokens)
            if n_rows := max(n_fitting, 0 if taken else 1):
                taken.append(QueuedRows(pending, indices[:n_rows], lengths[:n_rows]))
                free_tokens -= sum(lengths[:n_rows])
            if n_rows < len(indices):
                self.entries.appendleft(QueuedRows(pending, indices[n_rows:], lengths[n_rows:]))
        self.tokens -= max_tokens - free_tokens
        return taken

    def drop(self, pending: PendingRequest) -> None:
        """Remove the rows of one request."""
        self.entries = deque(entry for entry in self.entries if entry.pending is not pending)
        self.tokens = count_tokens(self.entries)


def count_tokens(entries: Sequence[QueuedRows]) -> int:
    """Sum the lengths of all rows."""
    return sum(sum(entry.lengths) for entry in entries)
