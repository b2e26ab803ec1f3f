"""One image, from its bytes to its rows: decoded, cut into players, played with, judged.

Every image goes through `Explainer`, whether a run asks for its rows, `explain` and `judge` for one
answer in Python, or another model for a judgement of orders that are there.
"""

import json
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from types import MappingProxyType
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pipeline import players
from pipeline.answers import attach_question, request_question
from pipeline.data import Sample, SampleRef
from pipeline.engine import Engine, Task
from pipeline.evaluation.dry_run import run_dry_run
from pipeline.evaluation.rows import CURVES, ORDER_COLUMNS
from pipeline.game import Game, Objective
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.masking.zero import Zero
from pipeline.methods import Attribution, Method, compute_interactions
from pipeline.metrics import Judge
from pipeline.models import Model
from pipeline.models.questions import YES_CLASS
from pipeline.players import Players, View, build_blank_view
from pipeline.players.png import decode_regions, encode_regions
from pipeline.storage import RowKind
from pipeline.studies.work import KnownRows, RequestedRows, Row, Work


class PreparedImage(NamedTuple):
    """An image, cut unless its players need heat first, and what the maskings that will be played
    with have made of it."""

    sample: Sample
    view: View
    regions_HW: Tensor | None
    masking_states: dict[Masking, Any]


class OrderResult(NamedTuple):
    """An order, and the columns of its row: those that hold it, and what a judge has said of it."""

    attribution: Attribution
    columns: Row


def segment_by_heatmap(whole: ImageSession, players: Any) -> EngineCoroutine[ImageSession]:
    """An image that has been met whole, in players that the heat of their prior cuts."""
    heat = players.prior.heat(whole.view.image_CHW, whole.classes[0])
    heat_HW, _ = yield from whole.play(heat, Zero())
    return whole.with_players(players(whole.view, heat_HW))


@dataclass(frozen=True, kw_only=True)
class Explainer:
    """How images are explained and judged: orders are found under `masking`, and judged under
    `curve_masking`."""

    model: Model
    players: Players
    masking: Masking
    curve_masking: Masking
    judge: Judge

    @property
    def prior(self) -> Any:
        """The method whose heat players are cut by, if any."""
        return getattr(self.players, "prior", None)

    def explain_and_score(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objectives: Sequence[Objective],
        known: Mapping[Objective, OrderResult] = MappingProxyType({}),
    ) -> EngineCoroutine[dict[Objective, OrderResult | Exception]]:
        """Play a method's game and judge its orders for some objectives, of which the `known` ones
        are not searched again. What fails is an error in its place."""
        orders, judged = dict(known), dict[Objective, OrderResult | Exception]()
        if len(orders) < len(objectives):
            try:
                orders = (yield from self._found(session, games[self.masking], method)) | orders
            except Exception as error:
                judged |= dict.fromkeys(set(objectives) - orders.keys(), error)
        for objective, order in orders.items():
            if objective in objectives:
                try:
                    columns = yield from self._judged(session, games, method, objective, order)
                    judged[objective] = OrderResult(order.attribution, columns)
                except Exception as error:
                    judged[objective] = error
        return judged

    def _found(
        self, session: ImageSession, game: Game, method: Method
    ) -> EngineCoroutine[dict[Objective, OrderResult]]:
        """A method's orders, with the columns that hold them, whoever judges them."""
        explanation, cost = yield from session.play(method.explain(game), self.masking)
        orders, cutting = {}, self.prior.most_forwards(1) if self.prior else 0
        for objective, found in explanation.items():
            columns = {
                "n_players": game.n_players,
                "order": np.asarray(found.order, dtype=np.uint16),
                "scores": None if found.scores_N is None else found.scores_N.float().numpy(),
                "interaction": None,
                "pairs": None if found.pairs is None else found.pairs.float().numpy(),
                "details": None if found.details is None else json.dumps(found.details),
                "heat": None if found.heat_hw is None else players.encode_heatmap(found.heat_hw),
                "evaluations": found.evaluations + cutting,
                "tokens": cost.tokens,
                "seconds": cost.seconds,
            }
            orders[objective] = OrderResult(found, columns)
        return orders

    def _judged(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objective: Objective,
        order: OrderResult,
    ) -> EngineCoroutine[Row]:
        """All columns of an order and its judgement."""
        own, found = self.curve_masking == self.masking, order.attribution
        path = found.path if own else None
        again = None if hasattr(method, "heat_HW") else method  # a map that is given explains once
        along = replace(found, path=path, method=again, masking=self.masking)
        judgement = self.judge.judge(along, objective, games[self.curve_masking])
        said, _ = yield from session.play(judgement, self.curve_masking)
        row = order.columns | said
        path_C = None if found.path is None else found.path.value_C
        if path_C is None and own and "log_odds" in said:
            path_C = torch.as_tensor(said["log_odds"])[1:]
        if found.singles_N is not None and path_C is not None and found.order:
            path_C = path_C[: len(found.order)]
            ends = games[self.masking].ends
            along_order = compute_interactions(
                found.order, objective, path_C, found.singles_N, ends
            )
            row["interaction"] = along_order.numpy()
        return row


@dataclass(frozen=True, kw_only=True)
class CurvesWork(Explainer, Work):
    """Methods and how they are judged; facets are objectives.

    `names`: what the rows call model, weights, players, masking, curve_masking and judge.
    """

    kind: ClassVar[RowKind] = CURVES
    methods: Mapping[str, Method]
    names: Mapping[str, str]

    @cached_property
    def expected_rows(self) -> list[tuple[str, Objective]]:
        """Every (method, objective): the rows of one image."""
        return [(name, o) for name, method in self.methods.items() for o in method.objectives]

    @cached_property
    def blank_regions_HW(self) -> Tensor:
        """The players that a blank image is cut into."""
        view, (height, width) = build_blank_view(self.model.preprocessing), self.model.input_hw
        if self.prior is None:  # such players need not take heat
            return self.players(view)
        return self.players(view, torch.arange(height * width).view(height, width).float())

    @cached_property
    def n_players(self) -> int:
        """How many these are."""
        return int(self.blank_regions_HW.max()) + 1

    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        """Those of searches, judgements, end points and the players' prior, whose cut known rows
        keep."""
        own = self.masking == self.curve_masking
        new = [(name, o) for name, o in wanted if (name, o) not in known]
        total = 2 + (1 if new and not own else 0)
        if self.prior is not None and len(new) == len(wanted):
            total += self.prior.most_forwards(1)
        for name in dict.fromkeys(name for name, _ in new):
            method = self.methods[name]
            total += getattr(method, "usual_forwards", method.most_forwards)(self.n_players)
        if getattr(self.judge, "explains_again", 0):
            return total + sum(
                self.estimate_metric_forwards(name) for name in {name for name, _ in wanted}
            )
        free = sum(own and self.methods[name].searches for name, _ in new)
        return total + (len(wanted) - free) * self.judge.forwards(self.n_players)

    def estimate_metric_forwards(self, name: str) -> int:
        """Forwards of judging a method's orders whose curves nobody has seen."""
        method, n = self.methods[name], self.n_players
        if again := getattr(self.judge, "explains_again", 0):  # once for all objectives
            return self.judge.forwards(n) + again * method.most_forwards(n)
        return len(method.objectives) * self.judge.forwards(n)

    @property
    def metric_directions(self) -> dict[str, bool]:
        """The directions that the metric declares."""
        return dict(getattr(self.judge, "more_is_better", {}))

    def check_settings(self) -> None:
        """Cut a blank image and rehearse; raises UsageError where settings do not fit."""
        maskings = {"masking": self.masking}
        if self.curve_masking != self.masking:
            maskings["curve_masking"] = self.curve_masking
        run_dry_run(
            self.model,
            self.blank_regions_HW,
            maskings=maskings,
            methods=self.methods,
            judge=self.judge,
            target=self.target if self.answer is None else "prediction",
            prior=self.prior,
        )

    def measure_smallest_request(self) -> tuple[int, int]:
        """A search's first step shows one player; half the players remain on average."""
        session = ImageSession(
            self.model, build_blank_view(self.model.preprocessing), self.blank_regions_HW, ""
        )
        one_CN = torch.eye(self.n_players, dtype=torch.bool)[:1]
        (tokens,) = Engine(self.model).run(
            [session.count_max_tokens(self.masking, one_CN)], in_flight=1
        )
        return max(1, self.n_players // 2), tokens

    def read_sample(self, ref: SampleRef) -> Sample:
        """With the members that players are cut by or questions made of, and those that the judge
        looks into, of which no order knows."""
        asked = self.answer if self.target == "label" else None
        cut_by, asked_by, judged_by = (
            tuple(getattr(part, "members", ())) for part in (self.players, asked, self.judge)
        )
        return super().read_sample(ref, (*cut_by, *asked_by), judged_by)

    def prepare_image(
        self, ref: SampleRef, wanted: RequestedRows, known: KnownRows
    ) -> PreparedImage:
        """Decode, cut, and begin the maskings that will be played with: the methods' own only where
        an order is still to be found."""
        sample, image_CHW = self.load_image(ref)
        view = View(image_CHW, self.model.preprocessing, sample)
        maskings: dict[Masking, Any] = {self.curve_masking: None}
        if any(place not in known for place in wanted):
            maskings = {self.masking: None} | maskings
        kept = next((row["regions"] for row in known.values() if row.get("regions")), None)
        if kept is None and self.prior is not None:
            return PreparedImage(sample, view, None, maskings)
        regions_HW = self.players(view) if kept is None else decode_regions(kept)
        begun = {one: one.begin(self.model, image_CHW, regions_HW) for one in maskings}
        return PreparedImage(sample, view, regions_HW, begun)

    def compute_rows(self, ready: PreparedImage, wanted: RequestedRows, known: KnownRows) -> Task:
        """Predict, play every method's game, judge each order."""
        if self.answer is None:
            return (yield from self._compute_target_rows(ready, wanted, known))
        sample, image_CHW = ready.sample, ready.view.image_CHW
        try:
            question = yield from request_question(self.answer, image_CHW, sample, self.target)
        except Exception as error:
            said = {"label": sample.label, "content": sample.content}
            return self.build_failed_rows(sample.shard, sample.key, wanted, error, **said)
        rows = yield from attach_question(question, self._compute_target_rows(ready, wanted, known))
        return [row | question.columns for row in rows]

    def _compute_target_rows(
        self, ready: PreparedImage, wanted: RequestedRows, known: KnownRows
    ) -> Task:
        sample = ready.sample
        place = (sample.shard, sample.key)
        said: Row = {"label": sample.label, "content": sample.content}
        try:
            session = yield from self.predict_and_select_target(ready, said)
            if self.prior is not None or getattr(self.players, "kept", False):
                said["regions"] = encode_regions(session.regions_HW)
            games: dict[Masking, Game] = {}
            for masking in ready.masking_states:
                games[masking] = yield from session.open_game(masking)
        except Exception as error:
            return self.build_failed_rows(*place, wanted, error, **said)
        rows: list[Row] = []
        for name in dict.fromkeys(name for name, _ in wanted):
            mine: list[Objective] = [o for n, o in wanted if n == name]
            held: dict[Objective, OrderResult] = {
                o: restore_order(known[name, o]) for o in mine if (name, o) in known
            }
            orders = yield from self.explain_and_score(
                session, games, self.methods[name], mine, held
            )
            for objective in mine:
                order = orders.get(objective, ValueError(f"{name} found no order for {objective}"))
                if isinstance(order, Exception):
                    rows += self.build_failed_rows(*place, [(name, objective)], order)
                else:
                    row = self.build_row(*place, name, objective) | order.columns
                    rows.append(row | {"status": "ok"})
        return [row | said for row in rows]

    def predict_and_select_target(
        self, ready: PreparedImage, said: Row
    ) -> EngineCoroutine[ImageSession]:
        """The image in its players; `said` is told the prediction and the class to explain."""
        sample, regions_HW = ready.sample, ready.regions_HW
        begun = {} if regions_HW is None else ready.masking_states
        masking = next(iter(begun), Zero())
        session = ImageSession(self.model, ready.view, regions_HW, sample.key, begun)
        if self.answer is not None:  # the question has said what `target` means
            yield from session.evaluate_full_image(masking, YES_CLASS)
        else:
            asked, problem = None, None
            try:
                asked = self.get_requested_class(sample)
            except ValueError as error:
                problem = error
            prediction, n_classes = yield from session.evaluate_full_image(masking, asked)
            said |= {"prediction": prediction, "label": sample.resolve_label(prediction)}
            if problem is not None:
                raise problem
            said["target"] = self.select_target(asked, prediction, n_classes)
        if regions_HW is None:
            session = yield from segment_by_heatmap(session, self.players)
        return session

    def open_session(self, ready: PreparedImage) -> EngineCoroutine[ImageSession]:
        """Where an image can be played with, cut by heat if need be."""
        if ready.regions_HW is None:
            return (yield from self.predict_and_select_target(ready, {}))
        return ImageSession(
            self.model, ready.view, ready.regions_HW, ready.sample.key, ready.masking_states
        )

    def build_row(self, shard: str, key: str, name: str, facet: Objective) -> Row:
        return {
            "dataset": self.data.name,
            "shard": shard,
            "key": key,
            **self.names,
            "method": name,
            "objective": facet,
            "fingerprint": self.fingerprints[name],
            "order_fingerprint": self.order_fingerprints[name],
        }


def restore_order(row: Row) -> OrderResult:
    """An order of an earlier row."""
    found = Attribution(
        order=list(row["order"]),
        evaluations=row["evaluations"],
        scores_N=None if row["scores"] is None else torch.tensor(row["scores"]),
        heat_hw=None if row["heat"] is None else players.decode_heatmap(row["heat"]),
    )
    return OrderResult(found, {name: row[name] for name in ORDER_COLUMNS})
