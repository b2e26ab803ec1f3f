"""A random order, which is the control that every method must beat."""

from dataclasses import dataclass
from typing import ClassVar

from ...inference.game import Game
from .base import (
    Attribution,
    MethodCoroutine,
    ScoringMethod,
    use_for_all_objectives,
)


@dataclass(frozen=True, kw_only=True)
class Random(ScoringMethod):
    """A control that draws a uniformly random order from the seed and the sample key."""

    component_id: ClassVar[str] = "pipeline.methods.random.Random"

    scored = False
    seed: int = 0  # The seed of the order.

    forwards = 0
    is_control = True
    description = "a random order"

    def explain(self, game: Game) -> MethodCoroutine:
        """Shuffle the players without running the model."""
        order = game.rng(self.seed).permutation(game.n_players).tolist()
        yield from ()
        return use_for_all_objectives(Attribution(order=order, evaluations=0), self.objectives)
