"""A random order: the control that every method must beat."""

from dataclasses import dataclass
from typing import ClassVar

from pipeline.game import Game
from pipeline.methods import Attribution, MethodCoroutine, ScoringMethod, use_for_all_objectives


@dataclass(frozen=True, kw_only=True)
class Random(ScoringMethod):
    """Uniform over orders; the same for the same `seed` and sample key."""

    component_id: ClassVar[str] = "pipeline.methods.random.Random"

    scored = False
    seed: int = 0

    forwards = 0

    def explain(self, game: Game) -> MethodCoroutine:
        order = game.rng(self.seed).permutation(game.n_players).tolist()
        yield from ()
        return use_for_all_objectives(Attribution(order=order, evaluations=0), self.objectives)
