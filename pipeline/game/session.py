"""Play one image's games: pass the questions of its coroutines to the engine.

`SetGame` is what the engine runs for them: coalitions of many images to the model's outputs.
"""

from collections.abc import Callable, Generator
from dataclasses import dataclass
from textwrap import shorten
from typing import Any, NamedTuple, TypeVar

import numpy as np
import torch
from torch import Tensor

from pipeline.components import get_component_name
from pipeline.engine import ForwardCounter, Reply, Request, map_requests
from pipeline.engine.device import to_device, to_host
from pipeline.errors import UsageError
from pipeline.game import Coalitions, Game, GameContext, Outputs, Query, VariantGameQuery
from pipeline.masking import ImageCoalitions, Masking
from pipeline.masking.token_drop import TokenDrop, supports_frozen_tokens
from pipeline.models import Model, OutputKind
from pipeline.players import View, compute_area_fractions

PREDICTED_CLASS = -1
"""In place of a class: each row's own prediction."""


class ReadoutSpec(NamedTuple):
    """What is read of each row: logits and log-odds of `classes`, the target first, and where asked
    for the entropy of all classes (nats) and the features before the classifier."""

    classes: tuple[int, ...] = ()
    entropy: bool = False
    features: bool = False


class CoalitionRows(NamedTuple):
    """Rows of one prepared image: coalitions (C, N) and what to read of them."""

    prepared: Any
    coalitions_CN: Tensor
    readout: ReadoutSpec

    def __len__(self) -> int:
        return self.coalitions_CN.shape[0]

    def take(self, places: np.ndarray) -> "CoalitionRows":
        """Some of the rows."""
        some_CN = torch.from_numpy(self.coalitions_CN.numpy()[places])
        return CoalitionRows(self.prepared, some_CN, self.readout)


class BatchReadout(NamedTuple):
    """Read-outs (B, 2T + 2), see `read_out`; features (B, D), where a row asks for them."""

    read_BR: Tensor
    features_BD: Tensor | None
    n_classes: int


@dataclass(frozen=True)
class CoalitionProgram:
    """Rows of every image that is played with under one masking share batches."""

    masking: Masking

    def lengths(self, model: Model, rows: CoalitionRows) -> int | np.ndarray:
        """As the masking says."""
        return self.masking.lengths(model, rows.prepared, rows.coalitions_CN)

    def launch(
        self, model: Model, pieces: list[CoalitionRows], spent: ForwardCounter
    ) -> BatchReadout:
        """One forward a row."""
        shown = [ImageCoalitions(piece.prepared, piece.coalitions_CN) for piece in pieces]
        rows, widest = sum(map(len, pieces)), max(len(piece.readout.classes) for piece in pieces)
        index_BT, start = np.empty((rows, widest), dtype=np.int64), 0
        for piece in pieces:  # who asks for fewer classes repeats the first
            classes, stop = piece.readout.classes, start + len(piece)
            index_BT[start:stop] = (classes + (classes or (0,))[:1] * widest)[:widest]
            start = stop
        with torch.inference_mode():
            features_BD = self.masking.encode(model, shown)
            logits_BK = model.classify(features_BD).float()
            entropy = any(piece.readout.entropy for piece in pieces)
            known_BT = torch.from_numpy(np.minimum(index_BT, logits_BK.shape[1] - 1))
            read_BR = to_host(
                compute_readout(logits_BK, known_BT, entropy=entropy, output=model.output)
            )
            kept = any(piece.readout.features for piece in pieces)
            features_BD = to_host(features_BD.float()) if kept else None
        spent(rows)
        return BatchReadout(read_BR, features_BD, logits_BK.shape[1])

    def answer(
        self, landed: BatchReadout, pieces: list[CoalitionRows]
    ) -> list[Outputs | UsageError]:
        """Outputs of each piece, read out for its own classes, or what is wrong with it."""
        read_BR, features_BD, n_classes = landed.read_BR.numpy(), *landed[1:]
        widest = (read_BR.shape[1] - 2) // 2
        found, stop = list[Outputs | UsageError](), 0
        any_nan = np.isnan(read_BR[:, :-2]).any()
        for piece in pieces:
            (classes, entropy, features), start, stop = piece.readout, stop, stop + len(piece)
            read_CR, wide = read_BR[start:stop], len(classes)
            if wide < widest:
                own = [*range(wide), *range(widest, widest + wide), -2, -1]
                read_CR = read_CR[:, own]
            if any_nan and (missing_C := np.isnan(read_CR[:, :-2]).any(1)).any():
                hidden = self._missing(piece.coalitions_CN.numpy()[missing_C][0])
                found.append(UsageError(hidden))
                continue
            features_CD = features_BD[start:stop] if features and features_BD is not None else None
            found.append(Outputs(classes, read_CR, n_classes, features_CD, entropy))
        return found

    def _missing(self, visible_N: np.ndarray) -> str:
        """Which coalition has no value, and what may help."""
        name, count = get_component_name(self.masking), len(visible_N)
        if visible_N.all():
            return "the model gives NaN for the whole image"
        some = shorten(" ".join(map(str, visible_N.nonzero()[0])), 40) or "none"
        other = "mean" if name.startswith("blur") else "blur"
        return (
            f"the model gives NaN where of {count} players {some} can be seen and masking={name} "
            f"hides the others: try masking={other}"
        )

    def join(self, answers: list[Outputs], order: np.ndarray) -> Outputs:
        """Rows of all answers in the order of the request."""
        return Outputs.cat(answers)[order]


def compute_readout(
    logits_BK: Tensor, index_BT: Tensor, *, entropy: bool = False, output: OutputKind = "softmax"
) -> Tensor:
    """(B, 2T + 2): logits and log-odds of each row's classes, its prediction, its entropy.

    `index_BT`, on the host: TOP stands for the prediction. Log-odds are z_t - logsumexp_{j != t}
    z_j, which does not saturate as log p - log(1 - p) does. Under a sigmoid they are the logits, of
    a scalar output the output itself; neither has an entropy over classes (NaN).
    """
    prediction_B1 = logits_BK.argmax(1, keepdim=True)
    predicts = (index_BT.numpy() == PREDICTED_CLASS).any()
    index_BT = to_device(index_BT, logits_BK.device)
    if predicts:
        index_BT = torch.where(index_BT == PREDICTED_CLASS, prediction_B1, index_BT)
    logits_BT = logits_BK.gather(1, index_BT)
    if output != "softmax":
        prediction_B1 = prediction_B1.float()
        last_B1 = torch.full_like(prediction_B1, torch.nan) if entropy else prediction_B1
        return torch.cat([logits_BT, logits_BT, prediction_B1, last_B1], 1)
    log_odds = []
    for t in range(index_BT.shape[1]):
        rest_BK = logits_BK.scatter(1, index_BT[:, t : t + 1], -torch.inf)
        log_odds.append(logits_BT[:, t : t + 1] - rest_BK.logsumexp(1, keepdim=True))
    prediction_B1 = last_B1 = prediction_B1.float()
    if entropy:
        log_p_BK = logits_BK.log_softmax(1)
        last_B1 = -(log_p_BK.exp() * log_p_BK).sum(1, keepdim=True)
    return torch.cat([logits_BT, *log_odds, prediction_B1, last_B1], 1)


T = TypeVar("T")
EngineCoroutine = Generator[Request, Reply, T]


class CoroutineCost(NamedTuple):
    """Device seconds, and tokens of all forwards (256 pixels of a pixel masking are one)."""

    seconds: float
    tokens: int


class ImageSession:
    """One image, cut into players. `classes` are read out, the target first: `meet` sets them.

    `regions_HW`: None for one player, the whole image; `begun`: what maskings have made of it
    beforehand, on another thread. `answering`: the program of a masking's coalitions.
    """

    def __init__(
        self,
        model: Model,
        view: View,
        regions_HW: Tensor | None,
        key: str,
        begun: dict[Masking, Any] | None = None,
    ):
        self.model = model
        self.view = view
        whole_HW = torch.zeros(model.input_hw, dtype=torch.long)
        self.regions_HW = whole_HW if regions_HW is None else regions_HW
        self.key = key
        self.share_N = compute_area_fractions(self.regions_HW)
        self.program_factory: Callable[[Masking], CoalitionProgram] = CoalitionProgram
        self.classes: tuple[int, ...] = ()
        self._begun = dict(begun or {})
        self._prepared: dict[Masking, Any] = {}
        self._full: Outputs | None = None

    def prepare(self, masking: Masking) -> EngineCoroutine[None]:
        """Make the image ready to be played with under `masking`, once."""
        if masking in self._prepared:
            return
        if masking not in self._begun:
            self._begun[masking] = masking.begin(self.model, self.view.image_CHW, self.regions_HW)
        steps, reply = masking.prepare(self.model, self._begun.pop(masking)), None
        while True:
            try:
                request = steps.send(reply)
            except StopIteration as stop:
                self._prepared[masking] = stop.value
                return
            reply = (yield request).answer

    def evaluate_full_image(
        self, masking: Masking, target: int | None
    ) -> EngineCoroutine[tuple[int, int]]:
        """Evaluate the full coalition, which is the same under any masking: the prediction and the
        number of classes. `target`: the class to explain, None for the prediction."""
        yield from self.prepare(masking)
        everyone_CN = torch.ones(1, len(self.share_N), dtype=torch.bool)
        classes = (PREDICTED_CLASS,) if target is None else (target, PREDICTED_CLASS)
        context = _GameContext(self.program_factory(masking), self._prepared[masking], classes)
        found: Outputs = (yield context.request(Coalitions(everyone_CN, entropy=True))).answer
        prediction = int(found.prediction_C[0])
        self.classes = tuple(dict.fromkeys((*classes[:-1], prediction)))
        wide, read = len(self.classes), len(classes)
        own = [*range(wide), *range(read, read + wide), -2, -1]
        self._full = Outputs(self.classes, found.read_CR[:, own], found.n_classes, has_entropy=True)
        return prediction, found.n_classes

    def open_game(self, masking: Masking) -> EngineCoroutine[Game]:
        """Evaluate the empty coalition under a masking; `meet` has evaluated the full one."""
        assert self._full is not None
        yield from self.prepare(masking)
        n_players = len(self.share_N)
        nobody_CN = torch.zeros(1, n_players, dtype=torch.bool)
        asked = Coalitions(nobody_CN, entropy=True)
        empty = (yield self.get_context(masking).request(asked)).answer
        return Game(
            n_players=n_players,
            key=self.key,
            ends=Outputs.cat([empty, self._full]),
            share_N=self.share_N,
            view=self.view,
            regions_HW=self.regions_HW,
            # others that answer have no model that could be asked in reduced precision first
            verified=self.model.verified and self.program_factory is CoalitionProgram,
            masking=masking,
            tokens=self.can_probe_tokens(masking),
        )

    def play(
        self, coroutine: Generator[Query, Any, T], masking: Masking
    ) -> EngineCoroutine[tuple[T, CoroutineCost]]:
        """What a coroutine returns that asks under `masking`, and what it took."""
        context, answer, seconds, tokens = self.get_context(masking), None, 0.0, 0
        while True:
            try:
                ask = coroutine.send(answer)
            except StopIteration as stop:
                return stop.value, CoroutineCost(seconds, tokens)
            if isinstance(ask, VariantGameQuery):
                answer, cost = yield from self._elsewhere(ask, masking)
            else:
                reply = yield ask.at(context)
                answer, cost = reply.answer, CoroutineCost(reply.seconds, reply.tokens)
            seconds, tokens = seconds + cost.seconds, tokens + cost.tokens

    def can_probe_tokens(self, masking: Masking) -> bool:
        """Whether probes can look into the model under this masking (`Game.tokens`)."""
        return isinstance(masking, TokenDrop) and supports_frozen_tokens(self.model)

    def count_max_tokens(self, masking: Masking, coalitions_CN: Tensor) -> EngineCoroutine[int]:
        """Tokens of the longest of these rows."""
        yield from self.prepare(masking)
        return int(np.max(masking.lengths(self.model, self._prepared[masking], coalitions_CN)))

    def with_players(self, regions_HW: Tensor, view: View | None = None) -> "ImageSession":
        """The same image, which has been met, with other players; `view`: of a changed image."""
        session = ImageSession(self.model, view or self.view, regions_HW, self.key)
        session.classes, session._full = self.classes, self._full
        session.program_factory = self.program_factory
        return session

    def _elsewhere(
        self, ask: VariantGameQuery, masking: Masking
    ) -> EngineCoroutine[tuple[Any, CoroutineCost]]:
        """Players cut here are cut on the engine's thread: what cuts them is known only now."""
        view = self.view if ask.image is None else self.view.with_image(ask.image(self.view))
        session = self.with_players(self.regions_HW if ask.cut is None else ask.cut(view), view)
        visit = session._visit(ask, ask.masking or masking)
        if (change := ask.through) is None:
            return (yield from visit)
        return (yield from map_requests(visit, lambda one: Request(change(one.program), one.rows)))

    def _visit(
        self, ask: VariantGameQuery, masking: Masking
    ) -> EngineCoroutine[tuple[Any, CoroutineCost]]:
        if ask.through is not None or ask.image is not None:  # so is the whole image's answer
            yield from self.evaluate_full_image(masking, self.classes[0])
        game = yield from self.open_game(masking)
        return (yield from self.play(ask.play(game), masking))

    def get_context(self, masking: Masking) -> GameContext:
        """Where questions are asked under a masking that is prepared, of the classes known."""
        return _GameContext(self.program_factory(masking), self._prepared[masking], self.classes)


class _GameContext(NamedTuple):
    """A masking's game, the image prepared for it, and the classes to read out."""

    program: CoalitionProgram
    prepared: Any
    classes: tuple[int, ...]

    def request(self, asked: Coalitions) -> Request:
        reads = ReadoutSpec(self.classes, asked.entropy, asked.features)
        return Request(self.program, CoalitionRows(self.prepared, asked.coalitions_CN, reads))
