"""Time a few masked images that stand for all forward passes of a run."""

import time
from collections.abc import Generator, Mapping, Sequence
from typing import NamedTuple

import torch
from torch import Tensor

from ...models import Model
from ...models.questions import Question
from ..answers import attach_question
from ..engine import Counters, Engine
from ..masking import Masking, count_image_tokens
from ..players import View
from .outputs import Outputs
from .queries import Coalitions
from .session import EngineCoroutine, ImageSession

MAX_GPU_ROWS = 512
"""A larger batch is hardly faster, and needs more images in flight to fill it."""


class TimedPasses(NamedTuple):
    """The time of a sample's passes.

    Attributes:
        seconds_per_forward: The device time of a run's average pass.
        seconds_by_masking: The device time of a pass under each masking.
        outputs: The outputs of each image under each masking.
        launch_s_per_forward: The time in which the host launches a run's average pass.
    """

    seconds_per_forward: float
    seconds_by_masking: dict[Masking, float]
    outputs: list[Outputs]
    launch_s_per_forward: float


class PassSample:
    """Runs the same masked images again and again, including the work of their maskings.

    Args:
        model: The model, on the device to be timed.
        views: The images. Each is explained for its predicted class.
        regions_HW: The players of every image.
        forwards: The passes that an image of the run takes under each masking.
        question: What the model is asked about the images, unless it is a classifier.

    Attributes:
        model: The model as it was given.
        preparation_s: The time in which all maskings prepare one image, such as by blurring it.
    """

    def __init__(
        self,
        model: Model,
        views: Sequence[View],
        regions_HW: Tensor,
        forwards: Mapping[Masking, float],
        question: Question | None = None,
    ):
        self.model = model
        self._question = question
        tokens = MAX_GPU_ROWS * count_image_tokens(model) if model.uses_gpu_batching else None
        self._engine = Engine(model, tokens_per_batch=tokens, counts_flops=False)
        self._shares = {masking: n / sum(forwards.values()) for masking, n in forwards.items()}
        self._sessions = [ImageSession(model, view, regions_HW, "") for view in views]
        started_at = time.monotonic()
        for masking in forwards:
            self._run([session.prepare(masking) for session in self._sessions])
        self.preparation_s = (time.monotonic() - started_at) / len(views)
        masking = next(iter(forwards))
        self._run([session.evaluate_full_image(masking, None) for session in self._sessions])

    def time_passes(self, rows_per_image: int, model: Model | None = None) -> TimedPasses:
        """Evaluate coalitions whose sizes are spread evenly, as those of a curve are.

        `model` is the sample's model in another precision, or with a compiled step.
        """
        self._engine.model = model or self.model
        outputs: list[Outputs] = []
        by_masking = {}
        launch_s = 0.0
        for masking, share in self._shares.items():
            self._engine.counters = counters = Counters()
            results = self._run([_evaluate(x, masking, rows_per_image) for x in self._sessions])
            results.sort(key=lambda result: self._sessions.index(result[0]))
            outputs += [own_outputs for _, own_outputs, _ in results]
            seconds = sum(own_seconds for _, _, own_seconds in results)
            by_masking[masking] = seconds / (len(results) * rows_per_image)
            launch_s += share * counters.launch_seconds / (len(results) * rows_per_image)
        mean_s = sum(share * by_masking[masking] for masking, share in self._shares.items())
        return TimedPasses(mean_s, by_masking, outputs, launch_s)

    def _run(self, tasks: list[EngineCoroutine]) -> list:
        if self._question is not None:
            tasks = [attach_question(self._question, task) for task in tasks]
        return list(self._engine.run(tasks, in_flight=len(tasks)))


def _evaluate(
    session: ImageSession, masking: Masking, n_rows: int
) -> EngineCoroutine[tuple[ImageSession, Outputs, float]]:
    """Evaluate prefixes of a fixed random order, and return the outputs with their device time."""
    n_players = len(session.share_N)
    rank_N = torch.randperm(n_players, generator=torch.Generator().manual_seed(0))
    size_C = (torch.arange(n_rows) + 0.5) * n_players / n_rows

    def query() -> Generator[Coalitions, Outputs, Outputs]:
        return (yield Coalitions(rank_N < size_C[:, None]))

    outputs, cost = yield from session.play(query(), masking)
    return session, outputs, cost.seconds
