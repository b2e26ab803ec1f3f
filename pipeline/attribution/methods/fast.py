"""Approximate the orders of MoXI and SMDL with a fraction of greedy search's forward passes.

For each kind of masking, number of players and objective, `SEARCHES` holds the cheaper search that
loses the least AUC. docs/benchmarks.md lists the losses. A test checks that these searches match
the presets in conf/methods.
"""

from collections.abc import Generator, Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Literal, get_args

from ...core.components import describe_component
from ...core.components.limits import Component
from ...inference.game import OBJECTIVES, Game, Objective, Query
from ...inference.masking.black import Black
from ...inference.masking.mean import Mean
from ...inference.masking.zero import Zero
from ..scores.submodular import Submodular
from ..scores.target import Target
from ..searches import Search, Stop
from ..searches.backward import Backward
from ..searches.both_ends import BothEnds
from ..searches.core import Core
from ..searches.greedy import Greedy
from ..searches.probes.first_order import FirstOrder
from ..searches.probes.kv_frozen import KvFrozen
from ..searches.probes.stale import Stale
from ..searches.revised import Revised
from ..searches.rivals import Rivals
from ..searches.screened import Screened
from .base import Attribution, Explanation, MethodCoroutine
from .subset import Subset

Quality = Literal["draft", "good", "exact"]

MaskingKind = Literal["tokens", "flat", "detailed"]
"""How players are hidden.

- `tokens`: a Vision Transformer drops the hidden tokens, so probes can look into the model.
- `flat`: the hidden pixels all have one colour.
- `detailed`: the hidden pixels still show something, for example a blurred image.
"""

FLAT_MASKINGS = (Zero, Black, Mean)

GameSize = Literal["some", "many"]
"""The number of players that a search was tuned for: about 49 (`some`) or about 196 (`many`)."""

MAX_PLAYERS_FOR_GREEDY = 16
"""Up to this number of players, greedy search is as cheap as any other search."""

MIN_PLAYERS_FOR_LARGE_GAME = 98
"""From this number of players on, the settings for 196 players fit better than those for 49."""

CONFIDENT_LOG_ODDS = 2.94
"""The log-odds of a probability of 0.95."""


def select_search(game: Game, objective: Objective, quality: Quality) -> Search:
    """Return greedy search for `exact` or for few players, and otherwise an entry of `SEARCHES`."""
    if _should_use_greedy(game.n_players, quality):
        return Greedy()
    return SEARCHES[quality][objective][_classify_masking(game), _classify_size(game.n_players)]


def count_max_forwards(n_players: int, objective: Objective, quality: Quality) -> int:
    """Bound the forward passes of one order, for any search that `select_search` may choose."""
    if _should_use_greedy(n_players, quality):
        return Greedy().forwards(n_players, 1, Stop())
    return max(
        search.forwards(n_players, 1, Stop())
        for (_, size), search in SEARCHES[quality][objective].items()
        if size == _classify_size(n_players)
    )


def _should_use_greedy(n_players: int, quality: Quality) -> bool:
    """Return whether greedy search was requested or costs no more than an approximation."""
    return quality == "exact" or n_players <= MAX_PLAYERS_FOR_GREEDY


def _classify_masking(game: Game) -> MaskingKind:
    """Return the kind of the game's masking. A game without an image counts as `flat`.

    The kind is "tokens" if tokens are dropped, "flat" for the maskings zero, black and mean, and
    "detailed" for any other masking.
    """
    if game.tokens:
        return "tokens"
    if game.masking is None or isinstance(game.masking, FLAT_MASKINGS):
        return "flat"
    return "detailed"


def _classify_size(n_players: int) -> GameSize:
    """Return `many` if the searches tuned for 196 players fit best, and `some` for 49 players."""
    return "many" if n_players >= MIN_PLAYERS_FOR_LARGE_GAME else "some"


def _build_vit_insertion_search() -> Search:
    """Build the insertion search for about 49 players of a Vision Transformer.

    1. Up to 9 players are added, until the probability reaches 0.95. A cheap pass ranks the
       candidates of each step, and the best 3 are evaluated. A slow rise discards these picks.
    2. The other players are ordered from the back. Each round removes up to 30% of them, ranked by
       a gradient, and ends once the probability has moved by 0.05.
    3. If the curve of the first 15 players rises late, elimination orders them anew.
    4. Neighbours in the order are swapped where that promises a gain of 0.01.
    """
    removal_probe = FirstOrder(share=0.33)
    front = Screened(
        probe=KvFrozen(first=6, refresh=2, share=0.33), risk=0.0, verify=3, most=3, saturated=None
    )
    behind = Backward(share=0.3, risk=0.004, probe=removal_probe, asked=5, moved=0.05)
    return Revised(
        search=BothEnds(front=front, steps=9, reach=CONFIDENT_LOG_ODDS, behind=behind, pace=0.08),
        first=15,
        rise=0.06,
        again=Backward(share=0.4, risk=0.004, probe=removal_probe, asked=10),
        exchange=0.01,
    )


def _build_large_vit_insertion_search() -> Search:
    """Build the insertion search for about 196 players of a Vision Transformer.

    It has the steps of the search for 49 players. It adds up to 12 players and always keeps them,
    removes up to 15% in a round, and may reorder the first 40.
    """
    front = Screened(
        probe=KvFrozen(first=1, refresh=1, share=0.33), risk=0.0, verify=6, most=6, saturated=None
    )
    behind = Backward(share=0.15, risk=0.0003, probe=FirstOrder(share=0.33), asked=48)
    return Revised(
        search=BothEnds(front=front, steps=12, reach=CONFIDENT_LOG_ODDS, behind=behind),
        first=40,
        rise=0.01,
        again=behind,
        exchange=0.003,
    )


def _build_large_flat_insertion_search() -> Search:
    """Build the insertion search for about 196 players that are hidden with one colour.

    Backward elimination competes with a forward search that ranks candidates by their earlier
    gains. In the better order, the first 40 players may be reordered, and neighbours swapped.
    """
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


def _build_screened_search(first: int, refresh: int | None, risk: float, most: int = 16) -> Search:
    """Build a screened search that ranks candidates by their earlier gains, for any model."""
    return Screened(probe=Stale(first=first, refresh=refresh), risk=risk, verify=1, most=most)


def _build_draft_elimination(probe: FirstOrder | None = None) -> Search:
    """Build a coarse backward elimination that removes many players per round."""
    return Backward(share=0.6, risk=0.02, probe=probe, asked=5)


def _build_vit_deletion_search() -> Search:
    """Build the deletion search for a Vision Transformer, which screens with gradients.

    Each step evaluates the 3 best candidates of a gradient. Neighbours may then be swapped.
    """
    probe = FirstOrder(first=1, refresh=1, share=0.33, whole=1)
    search = Screened(probe=probe, risk=0.0, verify=3, most=3)
    return Revised(search=search, first=0, exchange=0.002)


_DRAFT_SCREENED_SEARCH = _build_screened_search(first=1, refresh=None, risk=0.02, most=2)

# The keys and the searches are part of the fingerprint of `Fast`.
SEARCHES: dict[Quality, dict[Objective, dict[tuple[MaskingKind, GameSize], Search]]] = {
    "good": {
        "insertion": {
            ("tokens", "some"): _build_vit_insertion_search(),
            ("tokens", "many"): _build_large_vit_insertion_search(),
            ("flat", "some"): Backward(risk=0.002),
            ("flat", "many"): _build_large_flat_insertion_search(),
            ("detailed", "some"): _build_screened_search(first=3, refresh=6, risk=0.01),
            ("detailed", "many"): _build_screened_search(first=3, refresh=6, risk=0.01),
        },
        "deletion": {
            ("tokens", "some"): _build_vit_deletion_search(),
            ("tokens", "many"): _build_vit_deletion_search(),
            ("flat", "some"): _build_screened_search(first=2, refresh=None, risk=0.003),
            ("flat", "many"): _build_screened_search(first=3, refresh=12, risk=0.003),
            ("detailed", "some"): _build_screened_search(first=2, refresh=None, risk=0.003),
            ("detailed", "many"): _build_screened_search(first=3, refresh=12, risk=0.003),
        },
    },
    "draft": {
        "insertion": {
            ("tokens", "some"): _build_draft_elimination(FirstOrder(share=0.33)),
            ("tokens", "many"): _build_draft_elimination(FirstOrder(share=0.33)),
            ("flat", "some"): _build_draft_elimination(),
            ("flat", "many"): _build_draft_elimination(),
            ("detailed", "some"): _DRAFT_SCREENED_SEARCH,
            ("detailed", "many"): _DRAFT_SCREENED_SEARCH,
        },
        "deletion": {
            (kind, size): _DRAFT_SCREENED_SEARCH
            for kind in get_args(MaskingKind)
            for size in get_args(GameSize)
        },
    },
}

SCORES: Mapping[Objective, Target] = {
    "insertion": Target(visible="picked", sign=1),
    "deletion": Target(visible="others", sign=-1),
}
"""MoXI's score for each objective."""


@dataclass(frozen=True, kw_only=True)
class Fast(Component):
    """Finds MoXI's (CVPR 2024) insertion and deletion orders with an automatically chosen search.

    docs/benchmarks.md gives the loss of AUC for each `quality`.
    """

    component_id: ClassVar[str] = "pipeline.methods.fast.Fast"
    explains = "log_odds"

    searches = True
    scored = False
    has_interactions = True
    has_separate_orders = True
    objectives = OBJECTIVES
    # draft (for a first look) | good (aims at the AUC of exact search) | exact (greedy search)
    quality: Quality = "good"

    @property
    def identity(self) -> Mapping[str, Any]:
        """The fingerprinted content. It includes the searches, so changing one recomputes rows."""
        return {
            "quality": self.quality,
            "few": describe_component(Greedy()),
            "searches": describe_component(SEARCHES.get(self.quality)),
        }

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes for both orders, under any masking."""
        return sum(
            count_max_forwards(n_players, objective, self.quality) for objective in self.objectives
        )

    def usual_forwards(self, n_players: int) -> int:
        """Estimate the typical number of forward passes for both orders of a natural image.

        The formula is a rough fit to the costs in docs/benchmarks.md.
        """
        return min(self.most_forwards(n_players), round(n_players**1.5))

    def build_method(self, objective: Objective, game: Game) -> Subset:
        """Combine MoXI's score with the search that suits an image."""
        return Subset(score=SCORES[objective], search=select_search(game, objective, self.quality))

    def explain(self, game: Game) -> MethodCoroutine:
        """Return an insertion order and a deletion order, each from its own search."""
        explanation: Explanation = {}
        for objective in self.objectives:
            explanation |= yield from self.build_method(objective, game).explain(game)
        return explanation

    def explain_objective(
        self, game: Game, objective: Objective
    ) -> Generator[Query, Any, Attribution]:
        """Search the order of one objective."""
        return (yield from self.build_method(objective, game).explain(game))[objective]


@dataclass(frozen=True, kw_only=True)
class FastSubmodular(Component):
    """Finds SMDL's (ICLR 2024) order with the cheaper `Core` search or with greedy search."""

    component_id: ClassVar[str] = "pipeline.methods.fast.FastSubmodular"
    explains = "several"

    searches = True
    has_interactions = True
    has_separate_orders = False
    score: Submodular
    # good (aims at the AUC of exact search) | exact (greedy search)
    quality: Literal["good", "exact"] = "good"

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives of the score, which all share one order."""
        return self.score.objectives

    @property
    def scored(self) -> bool:
        """Whether players get scores. Scores need both the insertion and the deletion curve."""
        return len(self.objectives) > 1

    @property
    def identity(self) -> Mapping[str, Any]:
        """The fingerprinted content, which includes the score and both searches."""
        return {
            "quality": self.quality,
            "score": describe_component(self.score),
            "searches": [describe_component(search) for search in (Greedy(), Core())],
        }

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes of the search for this number of players."""
        return self.build_method(n_players).most_forwards(n_players)

    def build_method(self, n_players: int) -> Subset:
        """Combine the score with the search that suits the number of players."""
        search = Greedy() if _should_use_greedy(n_players, self.quality) else Core()
        return Subset(score=self.score, search=search)

    def explain(self, game: Game) -> MethodCoroutine:
        """Run one search, and return its order for all objectives of the score."""
        return (yield from self.build_method(game.n_players).explain(game))
