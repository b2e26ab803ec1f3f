"""Try the settings on one synthetic image, so that mistakes appear before the first real image.

The dry run must be fast. Each masking runs the real model on two coalitions. Each method and the
metric then get only a few requests answered. Heatmaps are really computed, but the outputs for
coalitions are random numbers. The user's functions are tried on a real image instead.
"""

from collections import Counter
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import numpy as np
import torch

from ..attribution.methods import Attribution, HeatMap, HeatmapProgram, Method
from ..attribution.methods.user_calls import UserCallProgram
from ..attribution.metrics.protocol import MetricTraits
from ..core.components.plugin_errors import locate_plugin_error
from ..core.system.error_messages import end_sentence, format_one_line
from ..errors import UnusableMethodError, UsageError
from ..inference.acceleration import use_mixed_precision
from ..inference.engine import Engine, ForwardCounter, ProgramWrapper
from ..inference.game import Query
from ..inference.game.program import BatchReadout, CoalitionProgram, CoalitionRows
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.players import View, compute_rank_scores
from ..models import Model
from ..models.layers import make_example_image
from ..preflight.batched_heatmaps import check_batched_heatmaps
from .scoring import Scoring

MAX_REQUESTS = 4
"""The number of requests after which a method or metric is abandoned."""


@dataclass(frozen=True, eq=False)
class RandomOutputs(CoalitionProgram):
    """Answers coalitions with random outputs instead of running the model.

    The target is class 0 and the prediction is always class 1, so that no search stops early.

    Attributes:
        rng: The generator for all requests. With a new generator per request, the two end points of
            a game would get the same output.
        answered: Counts the coalitions by their masking.
    """

    rng: np.random.Generator
    answered: Counter[Masking] = field(default_factory=Counter)

    # The engine merges the requests of equal programs, which would mix their generators.
    __eq__ = object.__eq__  # type: ignore[assignment]
    __hash__ = object.__hash__

    def lengths(self, model: Model, rows: CoalitionRows) -> int:
        """Return 1 as the number of tokens per coalition, because no model is run."""
        return 1

    def launch(
        self, model: Model, pieces: list[CoalitionRows], spent: ForwardCounter
    ) -> BatchReadout:
        """Return random outputs in the layout of a real batch."""
        n_rows = sum(map(len, pieces))
        self.answered[self.masking] += n_rows
        n_read_classes = max(len(piece.readout.classes) for piece in pieces)
        # Each class has a logit and its log-odds. The last two columns describe the whole output.
        outputs_BR = self.rng.normal(size=(n_rows, 2 * n_read_classes + 2))
        outputs_BR[:, -2] = 1  # The prediction.
        outputs_BR[:, -1] = self.rng.uniform(size=n_rows) if model.output == "softmax" else np.nan
        features_BD = None
        if any(piece.readout.features for piece in pieces):
            features_BD = torch.from_numpy(self.rng.normal(size=(n_rows, model.n_features))).float()
        n_classes = 1 if model.output == "scalar" else 3
        return BatchReadout(torch.from_numpy(outputs_BR).float(), features_BD, n_classes)


def run_dry_run(
    model: Model,
    regions_HW: torch.Tensor,
    *,
    masking: Masking,
    methods: Mapping[str, Method],
    scorings: Sequence[Scoring],
    target: str | int,
    prior: HeatMap | None = None,
) -> None:
    """Try each component of an evaluation on a synthetic image.

    A metric is tried only with its first method and objective. `prior` is the heatmap method from
    which the players are derived, if there is one.

    Raises:
        UsageError: If a component would fail on every image. The message starts with its setting.
    """
    if model.is_mixed:  # An overflow is found and reported by the comparison with fp32.
        model = use_mixed_precision(model, False)
    image_CHW = make_example_image(model.preprocessing["input_size"])[0]
    session = ImageSession(model, View(image_CHW, model.preprocessing, blank=True), regions_HW, "")
    engine = Engine(model, counts_flops=False)
    for tried in dict.fromkeys([masking, *(scoring.curve_masking for scoring in scorings)]):
        setting = "masking" if tried == masking else "curve_masking"
        _, n_classes = run_for_setting(setting, engine, session.evaluate_full_image(tried, None))
        run_for_setting(setting, engine, session.open_game(tried))
        if isinstance(target, int) and target >= n_classes:
            raise UsageError(
                f"target={target}: The model has classes 0 to {n_classes - 1}. Use one of these."
            )

    session.program_factory = partial(RandomOutputs, rng=np.random.default_rng(0))
    run_for_setting("masking", engine, session.evaluate_full_image(masking, 0))
    game = run_for_setting("masking", engine, session.open_game(masking))
    start = partial(_answer_first_requests, session, masking)
    if prior is not None:
        run_for_setting("players.prior", engine, start(prior.heat, image_CHW, 0))
    for name, method in methods.items():
        try:
            run_for_setting(f"methods.{name}", engine, start(method.explain, game))
            with _blame_setting(f"methods.{name}"):
                check_batched_heatmaps(method, model)
        except UsageError as error:
            raise UnusableMethodError(str(error), name) from error.__cause__

    for scoring in {scoring.setting: scoring for scoring in scorings}.values():
        traits = MetricTraits(scoring.metric)
        if traits.fits:
            traits.fits(scoring.methods, game.n_players)
        first_method = next(iter(scoring.methods.values()))
        attribution = _build_example_attribution(first_method, game.n_players)
        objective = next(iter(traits.select_objectives(first_method)), "insertion")
        judging = start(scoring.metric.judge, attribution, objective, game)
        run_for_setting(scoring.setting, engine, judging)


def _build_example_attribution(method: Method, n_players: int) -> Attribution:
    """Return an attribution with scores that ranks the players by their index."""
    order = list(range(n_players))
    scores_N = torch.from_numpy(compute_rank_scores(order, n_players))
    return Attribution(order=order, evaluations=0, scores_N=scores_N, method=method)


def _answer_first_requests(
    session: ImageSession,
    masking: Masking,
    create_coroutine: Callable[..., Generator[Query, Any, Any]],
    *args: Any,
) -> EngineCoroutine[None]:
    """Start `create_coroutine(*args)`, and abandon it after `MAX_REQUESTS` requests."""
    coroutine = session.play(create_coroutine(*args), masking)
    reply: Any = None
    for _ in range(MAX_REQUESTS):
        try:
            request = coroutine.send(reply)
        except StopIteration:
            return
        program: object = request.program
        while isinstance(program, ProgramWrapper):
            program = program.program
        if isinstance(program, UserCallProgram):  # A function may be the prior of some players.
            return
        reply = yield request
        if isinstance(program, HeatmapProgram):
            # The heatmap of a synthetic image may be constant, which a method would reject.
            (heatmap_HW,) = reply.answer
            ramp_HW = torch.arange(heatmap_HW.numel()).view(heatmap_HW.shape).float()
            reply = reply._replace(answer=[ramp_HW])


def run_for_setting[Result](
    setting: str, engine: Engine, coroutine: EngineCoroutine[Result]
) -> Result:
    """Run a coroutine to its end, and turn any error into a UsageError that names the setting."""
    with _blame_setting(setting):
        (result,) = engine.run([coroutine], in_flight=1)
    return result


@contextmanager
def _blame_setting(setting: str) -> Iterator[None]:
    try:
        yield
    except UsageError as error:
        message = format_one_line(error)
        names_setting = message.startswith((setting, setting.rpartition(".")[2], "model."))
        raise UsageError(message if names_setting else f"{setting}: {message}") from None
    except Exception as error:
        cause = end_sentence(format_one_line(error))
        if location := locate_plugin_error(error):
            raise UsageError(
                f"{setting}: The plugin raised {type(error).__name__} in {location}: {cause}"
            ) from error
        raise UsageError(
            f"{setting}: It cannot work with this model: {cause} Change this setting or the model."
        ) from error
