"""The cooperative game of one image, and the queries that methods use to evaluate it.

Methods, searches, scores and metrics are coroutines. A coroutine yields a `Query` and is sent the
answer: `Outputs` for a `Coalitions` query, and the program's result for an engine `Request`.
Coroutines do not deal with batches, devices or Ray, so `drive_coroutine` can answer them from any
callable. In a real run, `session.ImageSession` passes their queries to the engine.
"""

from ...core.components.limits import OBJECTIVES, Objective
from .definition import Game, create_sample_rng
from .outputs import Outputs, Read
from .queries import (
    Coalitions,
    GameContext,
    GameCoroutine,
    Query,
    VariantGameQuery,
    count_coalitions,
)
from .standalone import build_toy_game, drive_coroutine

__all__ = [
    "OBJECTIVES",
    "Coalitions",
    "Game",
    "GameContext",
    "GameCoroutine",
    "Objective",
    "Outputs",
    "Query",
    "Read",
    "VariantGameQuery",
    "build_toy_game",
    "count_coalitions",
    "create_sample_rng",
    "drive_coroutine",
]
