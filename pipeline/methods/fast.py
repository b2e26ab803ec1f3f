"""MoXI's and SMDL's orders for a fraction of greedy search's forwards, with one setting.

For each kind of masking, number of players and objective the cheaper search is used that loses
least. docs/benchmarks.md has the losses. A test compares the searches with conf/methods."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, get_args

from pipeline.components import describe_component
from pipeline.components.limits import Component
from pipeline.game import OBJECTIVES, Game, Objective
from pipeline.masking.black import Black
from pipeline.masking.mean import Mean
from pipeline.masking.zero import Zero
from pipeline.methods import Explanation, MethodCoroutine
from pipeline.methods.subset import Subset
from pipeline.scores.submodular import Submodular
from pipeline.scores.target import Target
from pipeline.searches import Search, Stop
from pipeline.searches.backward import Backward
from pipeline.searches.both_ends import BothEnds
from pipeline.searches.core import Core
from pipeline.searches.greedy import Greedy
from pipeline.searches.probes.first_order import FirstOrder
from pipeline.searches.probes.kv_frozen import KvFrozen
from pipeline.searches.probes.stale import Stale
from pipeline.searches.revised import Revised
from pipeline.searches.rivals import Rivals
from pipeline.searches.screened import Screened

Quality = Literal["draft", "good", "exact"]
Kind = Literal["tokens", "flat", "detailed"]
"""Of masking: a Vision Transformer without the hidden tokens, which probes can look into; hidden
pixels of one colour; hidden pixels that still show something, such as blurred ones."""
Size = Literal["some", "many"]
""""some": about 49 players, "many": about 196."""

MAX_PLAYERS_FOR_GREEDY = 16
"""Up to so many players, greedy search is as cheap as any other."""
MANY = 98
"""From so many players on, settings for 196 players fit better than those for 49."""
ALMOST_SURE = 2.94
"""Log-odds of a probability of .95."""


def select_search(game: Game, objective: Objective, quality: Quality) -> Search:
    """The search for one image's game."""
    if quality == "exact" or game.n_players <= MAX_PLAYERS_FOR_GREEDY:
        return Greedy()
    if game.tokens:
        kind: Kind = "tokens"
    elif game.masking is None or isinstance(game.masking, Zero | Black | Mean):
        kind = "flat"
    else:
        kind = "detailed"
    return SEARCHES[quality][objective][kind, _size(game.n_players)]


def count_max_forwards(n_players: int, objective: Objective, quality: Quality) -> int:
    """Of one order, whatever the masking."""
    if quality == "exact" or n_players <= MAX_PLAYERS_FOR_GREEDY:
        return Greedy().forwards(n_players, 1, Stop())
    found = SEARCHES[quality][objective]
    return max(
        search.forwards(n_players, 1, Stop())
        for (_, size), search in found.items()
        if size == _size(n_players)
    )


def _size(n_players: int) -> Size:
    return "many" if n_players >= MANY else "some"


def _from_both_ends_some() -> Search:
    removals = FirstOrder(share=0.33)
    front = Screened(
        probe=KvFrozen(first=6, refresh=2, share=0.33), risk=0.0, verify=3, most=3, saturated=None
    )
    behind = Backward(share=0.3, risk=0.004, probe=removals, asked=5, moved=0.05)
    return Revised(
        search=BothEnds(front=front, steps=9, reach=ALMOST_SURE, behind=behind, pace=0.08),
        first=15,
        rise=0.06,
        again=Backward(share=0.4, risk=0.004, probe=removals, asked=10),
        exchange=0.01,
    )


def _from_both_ends_many() -> Search:
    front = Screened(
        probe=KvFrozen(first=1, refresh=1, share=0.33), risk=0.0, verify=6, most=6, saturated=None
    )
    behind = Backward(share=0.15, risk=0.0003, probe=FirstOrder(share=0.33), asked=48)
    return Revised(
        search=BothEnds(front=front, steps=12, reach=ALMOST_SURE, behind=behind),
        first=40,
        rise=0.01,
        again=behind,
        exchange=0.003,
    )


def _rivals() -> Search:
    return Revised(
        search=Rivals(
            search=Backward(share=0.2, risk=0.001),
            rival=Screened(probe=Stale(), risk=0.003, verify=2, most=16),
        ),
        first=40,
        rise=0.03,
        again=Backward(share=0.1),
        exchange=0.003,
    )


def _screened(first: int, refresh: int | None, risk: float, most: int = 16) -> Search:
    return Screened(probe=Stale(first=first, refresh=refresh), risk=risk, verify=1, most=most)


def _drafted(probe: FirstOrder | None = None) -> Search:
    return Backward(share=0.6, risk=0.02, probe=probe, asked=5)


def _screened_removals() -> Search:
    probe = FirstOrder(first=1, refresh=1, share=0.33, whole=1)
    search = Screened(probe=probe, risk=0.0, verify=3, most=3)
    return Revised(search=search, first=0, exchange=0.002)


SEARCHES: dict[Quality, dict[Objective, dict[tuple[Kind, Size], Search]]] = {
    "good": {
        "insertion": {
            ("tokens", "some"): _from_both_ends_some(),
            ("tokens", "many"): _from_both_ends_many(),
            ("flat", "some"): Backward(risk=0.002),
            ("flat", "many"): _rivals(),
            ("detailed", "some"): _screened(3, 6, 0.01),
            ("detailed", "many"): _screened(3, 6, 0.01),
        },
        "deletion": {
            ("tokens", "some"): _screened_removals(),
            ("tokens", "many"): _screened_removals(),
            ("flat", "some"): _screened(2, None, 0.003),
            ("flat", "many"): _screened(3, 12, 0.003),
            ("detailed", "some"): _screened(2, None, 0.003),
            ("detailed", "many"): _screened(3, 12, 0.003),
        },
    },
    "draft": {
        "insertion": {
            ("tokens", "some"): _drafted(FirstOrder(share=0.33)),
            ("tokens", "many"): _drafted(FirstOrder(share=0.33)),
            ("flat", "some"): _drafted(),
            ("flat", "many"): _drafted(),
            ("detailed", "some"): _screened(1, None, 0.02, 2),
            ("detailed", "many"): _screened(1, None, 0.02, 2),
        },
        "deletion": {
            (kind, size): _screened(1, None, 0.02, 2)
            for kind in get_args(Kind)
            for size in get_args(Size)
        },
    },
}


SCORES: Mapping[Objective, Target] = {
    "insertion": Target(visible="picked", sign=1),
    "deletion": Target(visible="others", sign=-1),
}


@dataclass(frozen=True, kw_only=True)
class Fast(Component):
    """An order for each objective, by the search that suits masking and number of players."""

    component_id: ClassVar[str] = "pipeline.methods.fast.Fast"

    searches = True
    scored = False
    objectives = OBJECTIVES
    # draft: for a first look | good: on average as good as exact search | exact
    quality: Quality = "good"

    @property
    def identity(self) -> Mapping[str, Any]:
        """The searches themselves: rows are computed anew when one of them changes."""
        return {
            "quality": self.quality,
            "few": describe_component(Greedy()),
            "searches": describe_component(SEARCHES.get(self.quality)),
        }

    def most_forwards(self, n_players: int) -> int:
        return sum(count_max_forwards(n_players, one, self.quality) for one in self.objectives)

    def usual_forwards(self, n_players: int) -> int:
        """Of both orders on a photograph, as docs/benchmarks.md has them: some 340 for 49 players,
        1,500 to 3,400 for 196."""
        return min(self.most_forwards(n_players), round(n_players**1.5))

    def build_method(self, objective: Objective, game: Game) -> Subset:
        """What finds the order of one objective."""
        return Subset(score=SCORES[objective], search=select_search(game, objective, self.quality))

    def explain(self, game: Game) -> MethodCoroutine:
        found: Explanation = {}
        for objective in self.objectives:
            found |= yield from self.build_method(objective, game).explain(game)
        return found


@dataclass(frozen=True, kw_only=True)
class FastSubmodular(Component):
    """One order for SMDL's `score`, found from both ends (`searches.core`) or by greedy search."""

    component_id: ClassVar[str] = "pipeline.methods.fast.FastSubmodular"

    searches = True
    score: Submodular
    quality: Literal["good", "exact"] = "good"  # good: on average as good as exact search | exact

    @property
    def objectives(self) -> tuple[Objective, ...]:
        return self.score.objectives

    @property
    def scored(self) -> bool:
        return len(self.objectives) > 1

    @property
    def identity(self) -> Mapping[str, Any]:
        """The score and the searches."""
        searches = [describe_component(search) for search in (Greedy(), Core())]
        return {
            "quality": self.quality,
            "score": describe_component(self.score),
            "searches": searches,
        }

    def most_forwards(self, n_players: int) -> int:
        return self.build_method(n_players).most_forwards(n_players)

    def build_method(self, n_players: int) -> Subset:
        """What finds the order."""
        exact = self.quality == "exact" or n_players <= MAX_PLAYERS_FOR_GREEDY
        return Subset(score=self.score, search=Greedy() if exact else Core())

    def explain(self, game: Game) -> MethodCoroutine:
        return (yield from self.build_method(game.n_players).explain(game))
