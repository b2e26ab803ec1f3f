"""Try the settings on one made-up image, so that mistakes show before the first real one.

Maskings play two coalitions on the model; what a method asks of other programs (heatmaps) is
computed, coalitions are answered at random; a few questions of each method and judge are enough.
"""

from collections import Counter
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

import numpy as np
import torch

from pipeline.engine import Engine, ForwardCounter, ProgramWrapper
from pipeline.errors import UsageError
from pipeline.game import Query
from pipeline.game.session import (
    BatchReadout,
    CoalitionProgram,
    CoalitionRows,
    EngineCoroutine,
    ImageSession,
)
from pipeline.masking import Masking
from pipeline.methods import Attribution, HeatmapProgram, Method
from pipeline.metrics import Judge
from pipeline.models import Model
from pipeline.models.layers import make_example_image
from pipeline.players import View, compute_rank_scores
from pipeline.system.error_messages import format_one_line

QUESTIONS = 4
"""What each method and judge may ask; nobody waits for the last answer."""
T = TypeVar("T")


@dataclass(frozen=True, eq=False)
class RandomOutputs(CoalitionProgram):
    """Answers at random, without the model, for a target that never wins, so that no search stops
    early. `asked`: how often so large a share of the players was visible."""

    rng: np.random.Generator  # one for all, else both ends of a game are the same
    visible_fractions: Counter[float] = field(default_factory=Counter)

    # equal programs would share a count
    __eq__, __hash__ = object.__eq__, object.__hash__  # type: ignore[assignment]

    def lengths(self, model: Model, rows: CoalitionRows) -> int:
        return 1

    def launch(
        self, model: Model, pieces: list[CoalitionRows], spent: ForwardCounter
    ) -> BatchReadout:
        rows, wide = sum(map(len, pieces)), max(len(piece.readout.classes) for piece in pieces)
        read_BR = self.rng.normal(size=(rows, 2 * wide + 2))
        read_BR[:, -2] = 1  # the prediction; class 0 is explained
        read_BR[:, -1] = self.rng.uniform(size=rows) if model.output == "softmax" else np.nan
        features_BD = None
        if any(piece.readout.features for piece in pieces):
            features_BD = torch.from_numpy(self.rng.normal(size=(rows, model.n_features))).float()
        for piece in pieces:
            self.visible_fractions.update(piece.coalitions_CN.float().mean(1).tolist())
        n_classes = 1 if model.output == "scalar" else 3
        return BatchReadout(torch.from_numpy(read_BR).float(), features_BD, n_classes)


def run_dry_run(
    model: Model,
    regions_HW: torch.Tensor,
    *,
    maskings: Mapping[str, Masking],
    methods: Mapping[str, Method],
    judge: Judge,
    target: str | int,
    prior: Any = None,
) -> None:
    """Raise UsageError, which names the setting, for what would fail on every image.

    `maskings` by the names of their settings; `prior`: the method whose heat cuts players.
    """
    view = View(
        make_example_image(model.preprocessing["input_size"])[0], model.preprocessing, blank=True
    )
    session, engine = ImageSession(model, view, regions_HW, ""), Engine(model)
    for name, masking in maskings.items():
        _, n_classes = _tried(name, engine, session.evaluate_full_image(masking, None))
        _tried(name, engine, session.open_game(masking))
        if isinstance(target, int) and target >= n_classes:
            raise UsageError(f"target={target}: the model has classes 0 to {n_classes - 1}")
    session.program_factory = partial(RandomOutputs, rng=np.random.default_rng(0))
    (name, masking), *_ = maskings.items()
    _tried(name, engine, session.evaluate_full_image(masking, 0))
    game = _tried(name, engine, session.open_game(masking))
    first = partial(_first_questions, session, masking)
    if prior is not None:
        _tried("players.prior", engine, first(prior.heat, view.image_CHW, 0))
    for name, method in methods.items():
        _tried(f"methods.{name}", engine, first(method.explain, game))
    if fits := getattr(judge, "fits", None):
        fits(methods, game.n_players)
    method, order = next(iter(methods.values())), list(range(game.n_players))
    falling_N = torch.from_numpy(compute_rank_scores(order, game.n_players))
    anything = Attribution(order=order, evaluations=0, scores_N=falling_N, method=method)
    _tried("judge", engine, first(judge.judge, anything, next(iter(method.objectives)), game))


def _first_questions(
    session: ImageSession,
    masking: Masking,
    play: Callable[..., Generator[Query, Any, Any]],
    *of: Any,
) -> EngineCoroutine[None]:
    """Of a coroutine. A heatmap is computed, then replaced by one that ranks every pixel: noise may
    have none."""
    turn, reply = session.play(play(*of), masking), None
    for _ in range(QUESTIONS):
        try:
            request = turn.send(reply)  # type: ignore[arg-type]
        except StopIteration:
            return
        reply, program = (yield request), request.program
        while isinstance(program, ProgramWrapper):
            program = program.program
        if isinstance(program, HeatmapProgram):
            (heat_HW,) = reply.answer
            ranked_HW = torch.arange(heat_HW.numel()).view(heat_HW.shape).float()
            reply = reply._replace(answer=[ranked_HW])


def _tried(setting: str, engine: Engine, turn: EngineCoroutine[T]) -> T:
    """What is played. Raises UsageError, which says which setting it is that cannot work."""
    try:
        (found,) = engine.run([turn], in_flight=1)
        return found
    except UsageError as error:
        said = format_one_line(error)
        known = said.startswith((setting, setting.rpartition(".")[2], "model."))
        raise UsageError(said if known else f"{setting}: {said}") from None
    except Exception as error:
        said = format_one_line(error)[:200] or type(error).__name__
        raise UsageError(f"{setting}: it cannot work with this model: {said}") from error
