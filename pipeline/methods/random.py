"""A random order: the control that every method must beat."""

from dataclasses import dataclass
from typing import ClassVar

from pipeline.game import Game
from pipeline.methods import Attribution, Coroutine, Scoring, same_for_all


@dataclass(frozen=True, kw_only=True)
class Random(Scoring):
    """Uniform over orders; the same for the same `seed` and sample key."""

    component_id: ClassVar[str] = "pipeline.methods.random.Random"

    scored = False
    seed: int = 0

    forwards = 0

    def explain(self, game: Game) -> Coroutine:
        order = game.rng(self.seed).permutation(game.n_players).tolist()
        yield from ()
        return same_for_all(Attribution(order=order, evaluations=0), self.objectives)
