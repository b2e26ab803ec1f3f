"""The queries that the coroutine of a method, search, score or metric can yield."""

from collections.abc import Callable, Generator
from dataclasses import dataclass, replace
from typing import Any, Protocol

from torch import Tensor

from ..engine import Program, Request
from ..players import View
from .definition import Game
from .outputs import Outputs


class Query(Protocol):
    """An object that a coroutine yields: `Coalitions` of its game, or a request to any program."""

    @property
    def sets(self) -> int:
        """The number of coalitions that this query counts towards the cost of a method."""
        ...

    def at(self, context: GameContext) -> Request:
        """Convert the query into a request for the engine."""
        ...


GameCoroutine = Generator[Query, Any, Any]
"""A coroutine that yields queries about one game and is sent their answers."""


class GameContext(Protocol):
    """The image, masking and classes of a game, which are needed to evaluate its coalitions."""

    def request(self, query: Coalitions) -> Request:
        """Build an engine request with one row for each coalition. Its answer is `Outputs`."""
        ...


@dataclass(frozen=True)
class Coalitions:
    """A query for the model's `Outputs` when only some players are visible.

    Attributes:
        coalitions_CN: One boolean row for each coalition. True means that the player is visible.
        entropy: Whether to also read the entropy over all classes.
        features: Whether to also read the features before the classifier.
    """

    coalitions_CN: Tensor
    entropy: bool = False
    features: bool = False

    @property
    def sets(self) -> int:
        """The number of coalitions, C."""
        return self.coalitions_CN.shape[0]

    def at(self, context: GameContext) -> Request:
        """Return a request that evaluates the coalitions under the masking of the context."""
        return context.request(self)


@dataclass(frozen=True)
class VariantGameQuery:
    """A query that runs another coroutine in a variant of the current game.

    The answer is the return value of that coroutine.

    Attributes:
        play: A function that creates the coroutine from the variant's `Game`.
        cut: A function that divides the image into other players. It returns the player of each
            pixel. None keeps the current players.
        masking: Another masking. None keeps the current masking.
        through: A function that replaces the program of each request, for example with a program
            that runs a modified model.
        image: A function that returns another image (C, H, W) to show instead of the current image.
        sets: The number of coalitions that the query counts towards the cost of a method.
        opacity_HW: The weight of each pixel, from 0 to 1, in a blend with the fill of `masking`.
    """

    play: Callable[[Game], GameCoroutine]
    cut: Callable[[View], Tensor] | None = None
    masking: Any = None
    through: Callable[[Program], Program] | None = None
    image: Callable[[View], Tensor] | None = None
    sets: int = 0
    opacity_HW: Tensor | None = None

    def at(self, context: GameContext) -> Request:
        """Refuse the conversion, because `ImageSession.play` answers this query itself."""
        raise TypeError(
            "A variant of a game needs an image, but this game has none. Run the coroutine with "
            "ImageSession.play."
        )


def drop_unrequested_outputs(outputs: Outputs, query: Coalitions) -> Outputs:
    """Remove the entropy and the features from outputs, unless the query requested them.

    The answer to a query is then the same whether it comes from the model, a cache or a toy game.
    """
    if outputs.features_CD is not None and not query.features:
        outputs = replace(outputs, features_CD=None)
    if outputs.has_entropy and not query.entropy:
        outputs = replace(outputs, has_entropy=False)
    return outputs


def count_coalitions[Result](
    coroutine: Generator[Query, Any, Result],
) -> Generator[Query, Any, tuple[Result, int]]:
    """Run a coroutine, and return its result and the number of coalitions that it evaluated."""
    answer = None
    n_coalitions = 0
    while True:
        try:
            query = coroutine.send(answer)
        except StopIteration as stop:
            return stop.value, n_coalitions
        n_coalitions += query.sets
        answer = yield query
