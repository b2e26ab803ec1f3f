"""Beam search: extend several orders in parallel and keep the best of them."""

from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pixel_quorum.attribution.scores import SetFunction, SetValues
from pixel_quorum.attribution.searches import (
    SearchResult,
    Stop,
    Walk,
    argmax_with_ties,
    build_candidate_sets,
)
from pixel_quorum.core.components.limits import Component, at_least, setting
from pixel_quorum.inference.game import Game, Query


class _BeamEntry(NamedTuple):
    """A partial order in the beam, and the sum of the scores of its prefixes."""

    total: float
    walk: Walk


@dataclass(frozen=True, kw_only=True)
class Beam(Component, place="search"):
    """Keeps the `width` best sets of each size, rated by the sum of the scores along an order.

    The AUC rewards this sum rather than the last score. If two orders reach the same set, only the
    better order continues. The search costs up to `width` times as much as greedy search.
    """

    component_id: ClassVar[str] = "pipeline.searches.beam.Beam"

    width: int = setting(4, at_least(1))  # The number of orders to keep. 1 is greedy search.

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Return the largest number of forward passes: all extensions of the beam at each step."""
        n_sets = 0
        beam_size = 1
        for n_picked in range(stop.count_max_picks(n_players)):
            n_extensions = beam_size * (n_players - n_picked)
            n_sets += n_extensions
            beam_size = min(self.width, n_extensions)
        return per_set * n_sets

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Extend all orders and keep the best extensions, until one of the orders must stop."""
        # `short` is ignored, because the order that falls short may be a poor entry of the beam.
        beam = [_BeamEntry(0.0, Walk(value, game, replace(stop, short=None)))]
        singles = None
        while not any(entry.walk.done for entry in beam):
            sets = [build_candidate_sets(entry.walk.picked_N, entry.walk.rest) for entry in beam]
            values = yield from value(torch.cat(sets))
            if singles is None:
                singles = values
            beam = self._select_extensions(beam, values, value.tie)
        walk = next(entry.walk for entry in beam if entry.walk.done)
        return SearchResult(order=walk.order, path=walk.path, singles=singles)

    def _select_extensions(
        self, beam: list[_BeamEntry], values: SetValues, tie: float
    ) -> list[_BeamEntry]:
        """Return the best extensions with distinct sets, at most `width` of them.

        `values` scores each entry of the beam with each of its remaining players added. Extensions
        are ranked by the sum of the scores along their whole order.
        """
        candidates = [entry.walk.rest for entry in beam]
        player_C = np.concatenate(candidates)
        parent_C = np.repeat(np.arange(len(beam)), [len(players) for players in candidates])
        parent_total_C = torch.tensor([entry.total for entry in beam])[parent_C]
        total_C = parent_total_C.double() + values.value_C.double()
        next_beam: list[_BeamEntry] = []
        visited_sets: set[bytes] = set()
        for row in _iterate_best_first(total_C, tie):
            parent = beam[parent_C[row]].walk
            player = int(player_C[row])
            picked_N = parent.picked_N.copy()
            picked_N[player] = True
            if picked_N.tobytes() in visited_sets:
                continue
            visited_sets.add(picked_N.tobytes())
            walk = parent.fork()
            walk.take(player, values[row : row + 1])
            next_beam.append(_BeamEntry(float(total_C[row]), walk))
            if len(next_beam) == self.width:
                break
        return next_beam


def _iterate_best_first(total_C: Tensor, tie: float) -> Iterator[int]:
    """Yield the rows by descending value. The lowest row wins among values within `tie`."""
    remaining_C = total_C.clone()
    for _ in range(len(remaining_C)):
        row = argmax_with_ties(remaining_C, tie)
        remaining_C[row] = -torch.inf
        yield row
