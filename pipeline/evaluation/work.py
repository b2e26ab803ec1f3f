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
from pipeline.answers import about, posed
from pipeline.data import Sample, SampleRef
from pipeline.engine import Engine, Task
from pipeline.evaluation.dry_run import rehearse
from pipeline.evaluation.rows import CURVES, ORDER_COLUMNS
from pipeline.game import Game, Objective
from pipeline.game.session import ImageSession, Turn
from pipeline.masking import Masking
from pipeline.masking.zero import Zero
from pipeline.methods import Attribution, Method, interactions
from pipeline.metrics import Judge
from pipeline.models import Model
from pipeline.models.asked import YES
from pipeline.players import Players, View, blank
from pipeline.players.png import packed, unpacked
from pipeline.storage import RowKind
from pipeline.studies.work import Known, Row, Wanted, Work


class Ready(NamedTuple):
    """An image, cut unless its players need heat first, and what the maskings that will be played
    with have made of it."""

    sample: Sample
    view: View
    regions_HW: Tensor | None
    begun: dict[Masking, Any]


class Order(NamedTuple):
    """An order, and the columns of its row: those that hold it, and what a judge has said of it."""

    found: Attribution
    columns: Row


def cut_by_heat(whole: ImageSession, players: Any) -> Turn[ImageSession]:
    """An image that has been met whole, in players that the heat of their prior cuts."""
    heat = players.prior.heat(whole.view.image_CHW, whole.classes[0])
    heat_HW, _ = yield from whole.play(heat, Zero())
    return whole.cut(players(whole.view, heat_HW))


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

    def judged(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objectives: Sequence[Objective],
        known: Mapping[Objective, Order] = MappingProxyType({}),
    ) -> Turn[dict[Objective, Order | Exception]]:
        """Play a method's game and judge its orders for some objectives, of which the `known` ones
        are not searched again. What fails is an error in its place."""
        orders, judged = dict(known), dict[Objective, Order | Exception]()
        if len(orders) < len(objectives):
            try:
                orders = (yield from self._found(session, games[self.masking], method)) | orders
            except Exception as error:
                judged |= dict.fromkeys(set(objectives) - orders.keys(), error)
        for objective, order in orders.items():
            if objective in objectives:
                try:
                    columns = yield from self._judged(session, games, method, objective, order)
                    judged[objective] = Order(order.found, columns)
                except Exception as error:
                    judged[objective] = error
        return judged

    def _found(
        self, session: ImageSession, game: Game, method: Method
    ) -> Turn[dict[Objective, Order]]:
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
                "heat": None if found.heat_hw is None else players.packed(found.heat_hw),
                "evaluations": found.evaluations + cutting,
                "tokens": cost.tokens,
                "seconds": cost.seconds,
            }
            orders[objective] = Order(found, columns)
        return orders

    def _judged(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objective: Objective,
        order: Order,
    ) -> Turn[Row]:
        """All columns of an order and its judgement."""
        own, found = self.curve_masking == self.masking, order.found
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
            along_order = interactions(found.order, objective, path_C, found.singles_N, ends)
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
    def wanted(self) -> list[tuple[str, Objective]]:
        """Every (method, objective): the rows of one image."""
        return [(name, o) for name, method in self.methods.items() for o in method.objectives]

    @cached_property
    def blank_HW(self) -> Tensor:
        """The players that a blank image is cut into."""
        view, (height, width) = blank(self.model.preprocessing), self.model.input_hw
        if self.prior is None:  # such players need not take heat
            return self.players(view)
        return self.players(view, torch.arange(height * width).view(height, width).float())

    @cached_property
    def n_players(self) -> int:
        """How many these are."""
        return int(self.blank_HW.max()) + 1

    def forwards(self, wanted: Wanted, known: Container[Any]) -> int:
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
            return total + sum(self.judging(name) for name in {name for name, _ in wanted})
        free = sum(own and self.methods[name].searches for name, _ in new)
        return total + (len(wanted) - free) * self.judge.forwards(self.n_players)

    def judging(self, name: str) -> int:
        """Forwards of judging a method's orders whose curves nobody has seen."""
        method, n = self.methods[name], self.n_players
        if again := getattr(self.judge, "explains_again", 0):  # once for all objectives
            return self.judge.forwards(n) + again * method.most_forwards(n)
        return len(method.objectives) * self.judge.forwards(n)

    def check(self) -> None:
        """Cut a blank image and rehearse; raises UsageError where settings do not fit."""
        maskings = {"masking": self.masking}
        if self.curve_masking != self.masking:
            maskings["curve_masking"] = self.curve_masking
        rehearse(
            self.model,
            self.blank_HW,
            maskings=maskings,
            methods=self.methods,
            judge=self.judge,
            target=self.target if self.answer is None else "prediction",
            prior=self.prior,
        )

    def first_request(self) -> tuple[int, int]:
        """A search's first step shows one player; half the players remain on average."""
        session = ImageSession(self.model, blank(self.model.preprocessing), self.blank_HW, "")
        one_CN = torch.eye(self.n_players, dtype=torch.bool)[:1]
        (tokens,) = Engine(self.model).run([session.length(self.masking, one_CN)], in_flight=1)
        return max(1, self.n_players // 2), tokens

    def sample(self, ref: SampleRef) -> Sample:
        """With the members that players are cut by or questions made of, and those that the judge
        looks into, of which no order knows."""
        asked = self.answer if self.target == "label" else None
        cut_by, asked_by, judged_by = (
            tuple(getattr(part, "members", ())) for part in (self.players, asked, self.judge)
        )
        return super().sample(ref, (*cut_by, *asked_by), judged_by)

    def read(self, ref: SampleRef, wanted: Wanted, known: Known) -> Ready:
        """Decode, cut, and begin the maskings that will be played with: the methods' own only where
        an order is still to be found."""
        sample, image_CHW = self.image(ref)
        view = View(image_CHW, self.model.preprocessing, sample)
        maskings: dict[Masking, Any] = {self.curve_masking: None}
        if any(place not in known for place in wanted):
            maskings = {self.masking: None} | maskings
        kept = next((row["regions"] for row in known.values() if row.get("regions")), None)
        if kept is None and self.prior is not None:
            return Ready(sample, view, None, maskings)
        regions_HW = self.players(view) if kept is None else unpacked(kept)
        begun = {one: one.begin(self.model, image_CHW, regions_HW) for one in maskings}
        return Ready(sample, view, regions_HW, begun)

    def explain(self, ready: Ready, wanted: Wanted, known: Known) -> Task:
        """Predict, play every method's game, judge each order."""
        if self.answer is None:
            return (yield from self._explained(ready, wanted, known))
        sample, image_CHW = ready.sample, ready.view.image_CHW
        try:
            question = yield from posed(self.answer, image_CHW, sample, self.target)
        except Exception as error:
            said = {"label": sample.label, "content": sample.content}
            return self.failures(sample.shard, sample.key, wanted, error, **said)
        rows = yield from about(question, self._explained(ready, wanted, known))
        return [row | question.columns for row in rows]

    def _explained(self, ready: Ready, wanted: Wanted, known: Known) -> Task:
        sample = ready.sample
        place = (sample.shard, sample.key)
        said: Row = {"label": sample.label, "content": sample.content}
        try:
            session = yield from self.met(ready, said)
            if self.prior is not None or getattr(self.players, "kept", False):
                said["regions"] = packed(session.regions_HW)
            games: dict[Masking, Game] = {}
            for masking in ready.begun:
                games[masking] = yield from session.open(masking)
        except Exception as error:
            return self.failures(*place, wanted, error, **said)
        rows: list[Row] = []
        for name in dict.fromkeys(name for name, _ in wanted):
            mine: list[Objective] = [o for n, o in wanted if n == name]
            held: dict[Objective, Order] = {
                o: order_of_row(known[name, o]) for o in mine if (name, o) in known
            }
            orders = yield from self.judged(session, games, self.methods[name], mine, held)
            for objective in mine:
                order = orders.get(objective, ValueError(f"{name} found no order for {objective}"))
                if isinstance(order, Exception):
                    rows += self.failures(*place, [(name, objective)], order)
                else:
                    row = self.row(*place, name, objective) | order.columns
                    rows.append(row | {"status": "ok"})
        return [row | said for row in rows]

    def met(self, ready: Ready, said: Row) -> Turn[ImageSession]:
        """The image in its players; `said` is told the prediction and the class to explain."""
        sample, regions_HW = ready.sample, ready.regions_HW
        begun = {} if regions_HW is None else ready.begun
        masking = next(iter(begun), Zero())
        session = ImageSession(self.model, ready.view, regions_HW, sample.key, begun)
        if self.answer is not None:  # the question has said what `target` means
            yield from session.meet(masking, YES)
        else:
            asked, problem = None, None
            try:
                asked = self.asked(sample)
            except ValueError as error:
                problem = error
            prediction, n_classes = yield from session.meet(masking, asked)
            said |= {"prediction": prediction, "label": sample.label_beside(prediction)}
            if problem is not None:
                raise problem
            said["target"] = self.explained(asked, prediction, n_classes)
        if regions_HW is None:
            session = yield from cut_by_heat(session, self.players)
        return session

    def session(self, ready: Ready) -> Turn[ImageSession]:
        """Where an image can be played with, cut by heat if need be."""
        if ready.regions_HW is None:
            return (yield from self.met(ready, {}))
        return ImageSession(self.model, ready.view, ready.regions_HW, ready.sample.key, ready.begun)

    def row(self, shard: str, key: str, name: str, facet: Objective) -> Row:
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


def order_of_row(row: Row) -> Order:
    """An order of an earlier row."""
    found = Attribution(
        order=list(row["order"]),
        evaluations=row["evaluations"],
        scores_N=None if row["scores"] is None else torch.tensor(row["scores"]),
        heat_hw=None if row["heat"] is None else players.unpacked(row["heat"]),
    )
    return Order(found, {name: row[name] for name in ORDER_COLUMNS})
