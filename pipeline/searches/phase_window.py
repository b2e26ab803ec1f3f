"""Phase-window search (PhaseWin, arXiv 2511.10914): several players are picked from one scoring.

A phase picks the best player, scores the others by their gain g(a) = F(S + a) - F(S), G being the
largest, and sets those below `prune` G aside. The best of those at `accept` G or more form a
window, which alone is scored from then on; whatever gains at least `accept` G and `near` of the
window's best is picked at once. A phase ends when nothing does, or when gains begin to fall faster:
with the last two gains g2, g1, when g1/g - g2/g1 > `bend` (a gain of `keep` g1 is still picked).
Once nobody gains anything, the rest follow by one last scoring, those set aside last.

The paper compares marginal gains. Its authors' code puts F(S + a) itself in their place, picks in
the order of the phase's scoring, and lets a phase end one player earlier: `compares: values`. The
values of whole sets differ by little, so that a window's players are often picked all at once.
Without the authors' random deferral of players.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np

from pipeline.components.limits import Component, between, setting, up_to
from pipeline.errors import UsageError
from pipeline.game import Game, Query
from pipeline.scores import SetFunction, SetValues
from pipeline.searches import (
    SearchResult,
    Stop,
    Walk,
    append_players,
    argmax_with_ties,
    argsort_descending,
)


@dataclass(frozen=True, kw_only=True)
class PhaseWindow(Component, place="search"):
    component_id: ClassVar[str] = "pipeline.searches.phase_window.PhaseWindow"

    window: float = setting(0.3, up_to(1))  # share of the players
    prune: float = setting(0.05, between(0, 1))  # of the largest gain; less is set aside
    accept: float = setting(0.6, up_to(1))  # of the largest gain; as much may be picked
    near: float = setting(0.99, up_to(1))  # of the window's best
    bend: float | None = 0.02  # how much faster gains may fall; null: no limit
    keep: float = 0.98
    # gains, as the paper says | values of whole sets, as its authors' code does
    compares: Literal["gains", "values"] = setting("gains", later=True)

    def __post_init__(self):
        super().__post_init__()
        if self.prune > self.accept:
            raise UsageError(f"search.prune={self.prune}: give at most search.accept={self.accept}")

    def forwards(self, n_players: int, per_set: int, stop: Stop) -> int:
        """Where every phase picks but one player: two scorings of those that remain, a window in
        vain; and the last scoring with the prefixes of the rest."""
        rest = n_players - stop.most(n_players)
        sets = n_players * (n_players + 1) - rest * (rest + 1)
        return per_set * (sets + n_players * self._width(n_players) + 2 * n_players)

    def __call__(
        self, value: SetFunction, game: Game, stop: Stop
    ) -> Generator[Query, Any, SearchResult]:
        """Phases until nobody gains, then the rest."""
        walk, aside = Walk(value, game, stop), set[int]()
        width = self._width(game.n_players)
        while not walk.done:
            rest = _rest(walk, aside)
            if not len(rest):
                break
            scored = yield from walk.scored(rest)
            best = argmax_with_ties(scored.value_C, value.tie)
            base = self._base(walk)
            if walk.order and float(scored.value_C[best]) <= base + value.tie:
                break
            walk.take(int(rest[best]), scored[best : best + 1])
            rest = _rest(walk, aside)
            if walk.done or not len(rest):
                continue
            scored = yield from walk.scored(rest)
            first, gain_C = walk.value - base, self._gains(scored, walk)
            most = float(gain_C.max())
            if most <= value.tie:
                break
            aside |= set(rest[gain_C < self.prune * most].tolist())
            order = argsort_descending(scored.value_C)
            strong = rest[order[gain_C[order] >= self.accept * most]]
            before = [first] if self.compares == "values" else []
            yield from self._window(value, walk, strong, self.accept * most, width, before)
        yield from self._rest(value, walk, aside, game.n_players)
        return walk.found()

    def _window(
        self,
        value: SetFunction,
        walk: Walk,
        strong: np.ndarray,
        least: float,
        width: int,
        gains: list[float],
    ) -> Generator[Query, Any, None]:
        """Pick from a window until no player in it gains `least` or gains fall faster; `gains`: of
        the phase's players before."""
        ranks = self.compares == "gains"
        while not walk.done and len(strong):
            window = np.sort(strong[:width]) if ranks else strong[:width]
            scored = yield from walk.scored(window)
            gain_C = self._gains(scored, walk)
            good = gain_C >= max(least, self.near * float(gain_C.max()))
            if not good.any():
                return
            picked, ends = list[int](), False
            rows = (
                argsort_descending(scored.value_C)[: int(good.sum())]
                if ranks
                else good.nonzero()[0]
            )
            for row in rows:
                g, ends = float(gain_C[row]), self._bends(gains, float(gain_C[row]))
                if not ends or g >= self.keep * gains[-1]:
                    picked.append(int(row))
                    gains.append(g)
                if ends:
                    break
            if picked:
                walk.take(int(window[picked[0]]), scored[picked[:1]])
                yield from append_players(
                    walk, value, window[picked[1:]].tolist(), len(walk.picked_N)
                )
            if ends:
                return
            strong = strong[~walk.picked_N[strong]]

    def _base(self, walk: Walk) -> float:
        """What F is compared with."""
        return walk.value if self.compares == "gains" else 0.0

    def _gains(self, scored: SetValues, walk: Walk) -> np.ndarray:
        return scored.value_C.double().numpy() - self._base(walk)

    def _bends(self, gains: list[float], g: float) -> bool:
        """Whether gains begin to fall faster."""
        if self.bend is None or len(gains) < 2:
            return False
        return gains[-1] / g - gains[-2] / gains[-1] > self.bend

    def _rest(
        self, value: SetFunction, walk: Walk, aside: set[int], n_players: int
    ) -> Generator[Query, Any, None]:
        """Those that gain nothing, then those set aside, each by one last scoring."""
        if walk.done:
            return
        rest = walk.rest
        scored = yield from walk.scored(rest)
        ranked = rest[argsort_descending(scored.value_C)].tolist()
        ranked.sort(key=lambda player: player in aside)
        yield from append_players(walk, value, ranked, n_players)

    def _width(self, n_players: int) -> int:
        return max(1, int(self.window * n_players))


def _rest(walk: Walk, aside: set[int]) -> np.ndarray:
    """Players neither picked nor set aside."""
    return np.array([player for player in walk.rest if player not in aside], dtype=np.int64)
