"""Connect the coroutines that explain one image to the engine.

An `ImageSession` translates the queries of a method or metric into engine requests. Its methods are
coroutines as well, so call them with `yield from` inside an engine task::

    session = ImageSession(model, view, regions_HW, key)
    yield from session.evaluate_full_image(masking, target)
    game = yield from session.open_game(masking)
    explanation, cost = yield from session.play(method.explain(game), masking)
"""

from collections import defaultdict
from collections.abc import Callable, Generator
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...models import Model
from ..acceleration import get_mixed_dtype
from ..engine import Reply, Request, map_requests
from ..masking import Masking
from ..masking.black import Black
from ..masking.blur import Blur
from ..masking.donors import begin_masking
from ..masking.rise_blur import RiseBlur
from ..masking.token_drop import TokenDrop, supports_frozen_tokens
from ..masking.zero import Zero
from ..players import View, compute_area_fractions
from .cache import CoalitionCache
from .definition import Game
from .outputs import Outputs
from .program import CoalitionProgram, CoalitionRows, FullPrecisionProgram, ReadoutSpec
from .queries import Coalitions, GameContext, Query, VariantGameQuery
from .readout import PREDICTED_CLASS, keep_classes

type EngineCoroutine[Result] = Generator[Request, Reply, Result]
"""A coroutine that yields engine requests, is sent their replies, and returns a result."""
PLAIN_FILLS = (Zero, Black, Blur, RiseBlur)
"""Under these maskings, the empty image does not depend on the players, so games can share it."""


class CoroutineCost(NamedTuple):
    """The device work that all queries of one coroutine needed.

    Attributes:
        seconds: The device time.
        tokens: The tokens of all forward passes. Under a pixel masking, 256 pixels count as one.
    """

    seconds: float
    tokens: int


class ImageSession:
    """One image and its players, with the state that the games under all maskings share.

    Args:
        model: The model to explain.
        view: The preprocessed image.
        regions_HW: The player of each pixel. None makes the whole image a single player.
        key: The key of the sample, which seeds all randomness.
        masking_inputs: The results of `Masking.begin` that another thread has already computed.

    Attributes:
        share_N: The fraction of the pixels that each player covers.
        classes: The classes whose outputs are read, with the target class first.
            `evaluate_full_image` sets them.
        label_classes: Further classes that `evaluate_full_image` puts at the end of `classes`.
        program_factory: Builds the program that evaluates coalitions under a masking. A dry run
            replaces it with a program that returns random outputs.
        prior_heatmap: The heatmap (H, W) from which the players were just derived, with its cost.
        curve_caches: For each masking, the outputs that the metric has already seen. The curves of
            two orders share every point at which they have picked the same players.
    """

    def __init__(
        self,
        model: Model,
        view: View,
        regions_HW: Tensor | None,
        key: str,
        masking_inputs: dict[Masking, Any] | None = None,
    ):
        if regions_HW is None:
            regions_HW = torch.zeros(model.input_hw, dtype=torch.long)
        self.model = model
        self.view = view
        self.regions_HW = regions_HW
        self.key = key
        self.share_N = compute_area_fractions(regions_HW)
        self.program_factory: Callable[[Masking], CoalitionProgram] = CoalitionProgram
        self.classes: tuple[int, ...] = ()
        self.label_classes: tuple[int, ...] = ()
        self.prior_heatmap: tuple[Tensor, CoroutineCost] | None = None
        self.curve_caches = defaultdict[Masking, CoalitionCache](CoalitionCache)
        self._masking_inputs = dict(masking_inputs or {})
        self._prepared: dict[Masking, Any] = {}
        self._full_outputs: Outputs | None = None
        self._empty_outputs: dict[tuple[Masking, tuple[int, ...]], Outputs] = {}
        self._games: dict[Masking, Game] = {}

    @property
    def full_outputs(self) -> Outputs:
        """The outputs with all players visible. Call `evaluate_full_image` first."""
        assert self._full_outputs is not None
        return self._full_outputs

    def prepare(self, masking: Masking) -> EngineCoroutine[None]:
        """Prepare the image for a masking, unless it is prepared already."""
        if masking in self._prepared:
            return
        if masking in self._masking_inputs:
            masking_input = self._masking_inputs.pop(masking)
        else:
            masking_input = begin_masking(masking, self.model, self.view, self.regions_HW)
        preparation = masking.prepare(self.model, masking_input)
        answer = None
        while True:
            try:
                request = preparation.send(answer)
            except StopIteration as stop:
                self._prepared[masking] = stop.value
                return
            answer = (yield request).answer

    def evaluate_full_image(
        self, masking: Masking, target: int | None
    ) -> EngineCoroutine[tuple[int, int]]:
        """Run the model with all players visible, and set `classes` to the target and prediction.

        Return the predicted class and the number of classes, against which the caller must check
        `target`. A target of None explains the predicted class. The outputs are the same under all
        maskings.
        """
        yield from self.prepare(masking)
        explicit_classes = () if target is None else (target,)
        context = self._build_context(
            masking, (*explicit_classes, PREDICTED_CLASS, *self.label_classes)
        )
        full_1N = torch.ones(1, len(self.share_N), dtype=torch.bool)
        request = context.request(Coalitions(full_1N, entropy=True))
        if self.model.is_mixed and self.program_factory is CoalitionProgram:
            # Rounding must not change the prediction, and with it the class that is explained.
            request = Request(FullPrecisionProgram(request.program), request.rows)
        outputs: Outputs = (yield request).answer
        prediction = int(outputs.prediction_C[0])
        read_classes = (*explicit_classes, prediction, *self.label_classes)
        self.classes = tuple(dict.fromkeys(read_classes))
        read_1R = keep_classes(outputs.read_CR, list(map(read_classes.index, self.classes)))
        self._full_outputs = replace(outputs, classes=self.classes, read_CR=read_1R)
        self._empty_outputs, self._games = {}, {}  # They may belong to another image or model.
        return prediction, outputs.n_classes

    def open_game(self, masking: Masking) -> EngineCoroutine[Game]:
        """Return the `Game`, whose empty coalition is evaluated once for each masking.

        Call `evaluate_full_image` first.
        """
        if masking in self._games and self._games[masking].ends.classes == self.classes:
            return self._games[masking]
        yield from self.prepare(masking)
        n_players = len(self.share_N)
        empty_key = (masking, self.classes)
        if type(masking) not in PLAIN_FILLS or empty_key not in self._empty_outputs:
            empty_1N = torch.zeros(1, n_players, dtype=torch.bool)
            reply = yield self.get_context(masking).request(Coalitions(empty_1N, entropy=True))
            self._empty_outputs[empty_key] = reply.answer
        game = self._games[masking] = Game(
            n_players=n_players,
            key=self.key,
            ends=Outputs.cat([self._empty_outputs[empty_key], self.full_outputs]),
            share_N=self.share_N,
            view=self.view,
            regions_HW=self.regions_HW,
            masking=masking,
            tokens=isinstance(masking, TokenDrop) and supports_frozen_tokens(self.model),
            mixed_dtype=get_mixed_dtype(self.model.device) if self.model.is_mixed else None,
        )
        return game

    def play[Result](
        self,
        coroutine: Generator[Query, Any, Result],
        masking: Masking,
        observe: Callable[[Coalitions, Outputs], None] | None = None,
    ) -> EngineCoroutine[tuple[Result, CoroutineCost]]:
        """Run a coroutine through the engine, and return its result and the cost of its queries.

        The image must be prepared for the masking. `observe` is shown each query for coalitions
        under this masking, with its answer.
        """
        context = self.get_context(masking)
        answer = None
        seconds = 0.0
        tokens = 0
        while True:
            try:
                query = coroutine.send(answer)
            except StopIteration as stop:
                return stop.value, CoroutineCost(seconds, tokens)
            if isinstance(query, VariantGameQuery):
                answer, cost = yield from self._answer_variant_query(query, masking)
            else:
                cost = yield query.at(context)
                answer = cost.answer
                if observe is not None and isinstance(query, Coalitions):
                    observe(query, answer)
            seconds += cost.seconds
            tokens += cost.tokens

    def get_context(self, masking: Masking) -> GameContext:
        """Return the object that turns coalitions of this image into engine requests.

        The image must be prepared for the masking.
        """
        return self._build_context(masking, self.classes)

    def count_max_tokens(self, masking: Masking, coalitions_CN: Tensor) -> EngineCoroutine[int]:
        """Count the tokens of the largest forward pass that some coalitions would need."""
        yield from self.prepare(masking)
        lengths = masking.lengths(self.model, self._prepared[masking], coalitions_CN)
        return int(np.max(lengths))

    def with_players(self, regions_HW: Tensor, view: View | None = None) -> ImageSession:
        """Create a session for the same sample with other players, and optionally another image.

        It inherits the classes and the outputs for the full image.
        """
        session = ImageSession(self.model, view or self.view, regions_HW, self.key)
        session.classes, session.label_classes = self.classes, self.label_classes
        session.program_factory = self.program_factory
        session._full_outputs = self._full_outputs
        return session

    def _build_context(self, masking: Masking, classes: tuple[int, ...]) -> GameContext:
        """Return a context for a prepared masking, whose requests read the given classes."""
        return _SessionContext(self.program_factory(masking), self._prepared[masking], classes)

    def _answer_variant_query(
        self, query: VariantGameQuery, masking: Masking
    ) -> EngineCoroutine[tuple[Any, CoroutineCost]]:
        """Build a session for a variant of the game, and run the query's coroutine in it.

        The variant may replace the image, the players or the masking, and may wrap the programs.
        The result is the coroutine's return value and its cost.
        """
        changes = (query.cut, query.through, query.image, query.opacity_HW)
        if all(change is None for change in changes):  # This session serves any masking.
            return (yield from self._play_variant(query, query.masking or masking))
        view = self.view if query.image is None else self.view.with_image(query.image(self.view))
        if (opacity_HW := query.opacity_HW) is not None:
            fill_CHW = query.masking.fill(self.model, view.image_CHW)
            view = view.with_image(view.image_CHW * opacity_HW + fill_CHW * (1 - opacity_HW))
        # This runs on the engine's thread, because the function is known only once it is yielded.
        regions_HW = self.regions_HW if query.cut is None else query.cut(view)
        session = self.with_players(regions_HW, view)
        session._empty_outputs = self._empty_outputs
        coroutine = session._play_variant(query, query.masking or masking)
        wrap_program = query.through
        if wrap_program is not None:
            coroutine = map_requests(
                coroutine, lambda request: Request(wrap_program(request.program), request.rows)
            )
        return (yield from coroutine)

    def _play_variant(
        self, query: VariantGameQuery, masking: Masking
    ) -> EngineCoroutine[tuple[Any, CoroutineCost]]:
        """Open a game of this session, and run the query's coroutine in it."""
        if query.through or query.image or query.opacity_HW is not None:
            # Another model or image makes the inherited outputs for the full image invalid.
            yield from self.evaluate_full_image(masking, self.classes[0])
        game = yield from self.open_game(masking)
        return (yield from self.play(query.play(game), masking))


class _SessionContext(NamedTuple):
    """A `GameContext`: the program of a masking, the prepared image and the classes to read."""

    program: CoalitionProgram
    prepared: Any
    classes: tuple[int, ...]

    def request(self, query: Coalitions) -> Request:
        """Return a request to the program, with one row for each coalition."""
        readout = ReadoutSpec(self.classes, query.entropy, query.features)
        return Request(self.program, CoalitionRows(self.prepared, query.coalitions_CN, readout))
