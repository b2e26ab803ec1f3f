"""Cache the outputs of coalitions, so that a coroutine evaluates each coalition only once.

Coalitions repeat when several beams of a search reach the same set, and when the insertion side and
the deletion side of a score leave the same players visible.
"""

from bisect import bisect_right
from collections.abc import Generator
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from .definition import build_end_coalitions
from .outputs import Outputs
from .queries import Coalitions, Query, drop_unrequested_outputs


class _CacheEntry(NamedTuple):
    """The location of one coalition's outputs: a row of an earlier answer."""

    outputs: Outputs
    row: int

    def can_answer(self, query: Coalitions) -> bool:
        """Return whether the entry has all the optional values that the query requests."""
        if query.entropy and not self.outputs.has_entropy:
            return False
        return not query.features or self.outputs.features_CD is not None


class CoalitionCache:
    """The outputs of all coalitions that were evaluated so far.

    Answers are stored whole, and their rows are numbered consecutively across answers. A search
    rarely repeats a coalition, so single rows are looked up only when it does.

    Attributes:
        n_evaluated: The coalitions of all queries that `serve` has passed on.
    """

    def __init__(self):
        self.n_evaluated = 0
        self._row_numbers: dict[bytes, int] = {}
        self._answers: list[Outputs] = []
        self._first_row_numbers = [0]

    @classmethod
    def from_ends(cls, n_players: int, ends: Outputs) -> CoalitionCache:
        """Return a cache that holds the outputs for the empty and the full coalition."""
        cache = cls()
        cache.store(_build_cache_keys(build_end_coalitions(n_players)), ends)
        return cache

    def store(self, keys: list[bytes], outputs: Outputs) -> None:
        """Store model outputs with one row for each cache key. Only the features are copied."""
        if outputs.features_CD is not None:
            # A view would keep the features of the whole device batch in memory.
            outputs = replace(outputs, features_CD=outputs.features_CD.clone())
        start = self._first_row_numbers[-1]
        stop = start + len(keys)
        self._row_numbers.update(zip(keys, range(start, stop), strict=True))
        self._answers.append(outputs)
        self._first_row_numbers.append(stop)

    def serve[Result](
        self, coroutine: Generator[Query, Any, Result]
    ) -> Generator[Query, Any, Result]:
        """Run a coroutine, and pass on only its other queries and its uncached coalitions."""
        answer = None
        while True:
            try:
                query = coroutine.send(answer)
            except StopIteration as stop:
                return stop.value
            if not isinstance(query, Coalitions):
                self.n_evaluated += query.sets
                answer = yield query
                continue
            keys = _build_cache_keys(query.coalitions_CN)
            if self._row_numbers.keys().isdisjoint(keys) and len(set(keys)) == len(keys):
                self.n_evaluated += len(keys)
                outputs = yield query
                self.store(keys, outputs)
                answer = drop_unrequested_outputs(outputs, query)
            else:
                answer = yield from self._answer_repeats(query, keys)

    def _answer_repeats(
        self, query: Coalitions, keys: list[bytes]
    ) -> Generator[Query, Any, Outputs]:
        """Return the outputs for a query, after yielding a query for its uncached coalitions.

        No query is yielded if all coalitions are cached. A cached coalition is evaluated again if
        it lacks the entropy or the features that the query requests.
        """
        missing_rows: dict[bytes, int] = {}
        for row, key in enumerate(keys):
            if key not in self._row_numbers or not self._find_entry(key).can_answer(query):
                missing_rows.setdefault(key, row)
        if missing_rows:
            self.n_evaluated += len(missing_rows)
            missing_CN = torch.from_numpy(query.coalitions_CN.numpy()[list(missing_rows.values())])
            outputs = yield Coalitions(missing_CN, query.entropy, query.features)
            self.store(list(missing_rows), outputs)
        return _gather_outputs([self._find_entry(key) for key in keys], query)

    def _find_entry(self, key: bytes) -> _CacheEntry:
        """Return the stored model outputs and the row that belong to a cache key."""
        row_number = self._row_numbers[key]
        answer_index = bisect_right(self._first_row_numbers, row_number) - 1
        row = row_number - self._first_row_numbers[answer_index]
        return _CacheEntry(self._answers[answer_index], row)


def _gather_outputs(entries: list[_CacheEntry], query: Coalitions) -> Outputs:
    """Stack rows of several stored model outputs into the outputs for a query."""
    first = entries[0].outputs
    features_CD = None
    if query.features:
        features = [entry.outputs.features_CD[entry.row] for entry in entries]  # type: ignore[index]
        features_CD = torch.stack(features)
    read_CR = np.array([entry.outputs.read_CR[entry.row] for entry in entries])
    return replace(first, read_CR=read_CR, features_CD=features_CD, has_entropy=query.entropy)


def _build_cache_keys(coalitions_CN: Tensor) -> list[bytes]:
    """Return a hashable key for each coalition, which is its bits packed into bytes."""
    packed_CB = np.packbits(coalitions_CN.numpy(), axis=1)
    if len(packed_CB) == 1:
        return [packed_CB.tobytes()]
    return packed_CB.view(f"V{packed_CB.shape[1]}").ravel().tolist()
