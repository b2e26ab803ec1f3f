"""Search the order of one image, score it, and compute its interactions.

`Explainer` needs no dataset. The workers of a run use it through `Scoring`, and the Python
functions `explain` and `evaluate_heatmaps` use it directly. Its steps are coroutines, which yield
requests to the engine instead of calling the model.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ..attribution.methods import Attribution, Method, compute_interactions
from ..attribution.methods.base import MethodTraits, use_for_all_objectives
from ..attribution.methods.gain_map import read_gain_map
from ..attribution.methods.interaction import SinglePlayerValues, compute_own_values
from ..attribution.metrics import Metric
from ..attribution.metrics.curves import play_curve
from ..attribution.metrics.estimated import Estimated
from ..attribution.metrics.full_heatmaps import lacks_heatmap, select_heatmap
from ..attribution.metrics.needed_players import count_needed_players
from ..attribution.metrics.player_maps import reads_gain_map
from ..attribution.metrics.protocol import MetricTraits
from ..attribution.metrics.regions import Regions
from ..core.components import get_component_name
from ..inference.game import Game, Objective, Outputs
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..inference.players import Players, decode_heatmap, encode_heatmap
from ..inference.players.protocol import PlayersTraits
from ..models import Model
from ..studies.base.work import Row
from .kept_heatmaps import HeatmapStore
from .other_images import ImageExplainer
from .rows import NEEDED_COLUMNS, ORDER_COLUMNS, get_method_order

INTERACTION_COLUMNS = ("own_value", "interaction", *NEEDED_COLUMNS)


class OrderResult(NamedTuple):
    """The order that a method produced for one objective.

    Attributes:
        columns: The same data as columns of a row. Scoring adds the metric's columns.
    """

    attribution: Attribution
    columns: Row


class _Path(NamedTuple):
    """The set function's value after each step, and whether a classifier predicts the target."""

    value_S: Tensor
    top1_S: Tensor | None

    @classmethod
    def from_outputs(cls, outputs: Outputs) -> _Path:
        return cls(outputs.value_C, None if outputs.is_scalar else outputs.top1_C)


@dataclass
class MethodResults:
    """What is known about one method on one image, so that a further metric repeats none of it.

    Attributes:
        store: The heatmaps that the run keeps for this method, if it keeps any.
        orders: The method's result or its error, once it has run.
        interactions: The `INTERACTION_COLUMNS` of each order that has them.
    """

    store: HeatmapStore | None = None
    orders: dict[Objective, OrderResult] | Exception | None = None
    singles: SinglePlayerValues | None = None
    interactions: dict[Objective, Row] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Explainer:
    """Runs an explanation method on an image and scores the result with a metric.

    Attributes:
        masking: Hides players while a method searches for its order.
        curve_masking: Hides players while the metric scores an order. A second masking shows
            whether an order only exploits the masking that it was optimised for.
        counts_needed_players: Whether a search gets the `NEEDED_COLUMNS`, which only a run reads.
    """

    counts_needed_players: ClassVar[bool] = False
    model: Model
    players: Players
    masking: Masking
    curve_masking: Masking
    metric: Metric

    @property
    def prior(self) -> Any:
        """The heatmap method from which the players are derived, or None for ordinary players."""
        return PlayersTraits(self.players).prior

    @property
    def uses_one_masking(self) -> bool:
        """Whether orders are scored under the same masking under which they are searched."""
        return self.curve_masking == self.masking

    def explain_and_score(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objectives: Sequence[Objective],
        known: Mapping[Objective, OrderResult] = MappingProxyType({}),
        shared: MethodResults | None = None,
    ) -> EngineCoroutine[dict[Objective, OrderResult | Exception]]:
        """Run one method on an image, and score its order for each objective.

        The session's target must be selected. `games` holds the game under `curve_masking`, and
        under `masking` if the method runs or a known order lacks its interactions. The method runs
        only if an objective has no order in `known`, or if the metric needs more than its stored
        heatmap. Calls with the same `shared` run the method at most once between them.

        Returns:
            A coroutine that returns the scored order of each objective. If the method or the metric
            raises an exception, that exception takes the place of the order.
        """
        shared = shared or MethodResults()
        shared.singles = shared.singles or SinglePlayerValues(len(session.share_N))
        results: dict[Objective, OrderResult | Exception] = {}
        orders: dict[Objective, OrderResult] = {
            objective: order
            for objective, order in known.items()
            if not lacks_heatmap(self.metric, order.attribution, self.model.input_hw)
        }
        missing: list[Objective] = [name for name in objectives if name not in orders]
        if missing:
            if shared.orders is None:
                try:
                    game = games.get(self.masking) or (yield from session.open_game(self.masking))
                    shared.orders = yield from self._run_method(session, game, method, shared)
                except Exception as error:
                    shared.orders = error
            if isinstance(shared.orders, Exception):
                results.update(dict.fromkeys(missing, shared.orders))
            else:
                orders = shared.orders | orders

        last_scored: OrderResult | None = None
        scores: Row = {}
        for objective, order in orders.items():
            if objective not in objectives:
                continue
            try:
                interactions = shared.interactions.get(objective, {})
                order = order._replace(columns=order.columns | interactions)
                if reads_gain_map(self.metric, method):
                    order = yield from self._add_interactions(
                        session, games, method, objective, order, shared.singles
                    )
                    last_scored = None  # Each objective has its own map, even of one order.
                if last_scored is None or not self._is_scored_alike(order, last_scored):
                    scores = yield from self._score_order(session, games, method, objective, order)
                    last_scored = order
                columns = order.columns | scores
                if not np.array_equal(columns["order"], order.columns["order"]):
                    columns["method_order"] = order.columns["order"]
                order = OrderResult(
                    replace(order.attribution, full_heat_HW=None, exact_heat_HW=None), columns
                )
                results[objective] = order = yield from self._add_interactions(
                    session, games, method, objective, order, shared.singles
                )
                if order.columns["own_value"] is not None:
                    shared.interactions[objective] = {
                        name: order.columns[name] for name in INTERACTION_COLUMNS
                    }
            except Exception as error:
                results[objective] = error
        return results

    def _is_scored_alike(self, first: OrderResult, second: OrderResult) -> bool:
        """Check whether the metric must give the orders of two objectives the same value."""
        if MetricTraits(self.metric).has_curve or MetricTraits(self.metric).explains_again:
            return False
        return first.attribution.full_heat_HW is second.attribution.full_heat_HW and all(
            np.array_equal(first.columns[name], second.columns[name])
            for name in ("order", "scores", "heat")
        )

    def _run_method(
        self, session: ImageSession, game: Game, method: Method, shared: MethodResults
    ) -> EngineCoroutine[dict[Objective, OrderResult]]:
        """Run a method, and return its order for each of its objectives with the cost."""
        prior_forwards = self.prior.most_forwards(1) if self.prior else 0
        is_prior = self.is_prior(method)
        if is_prior and session.prior_heatmap is not None:
            heat_HW, cost = session.prior_heatmap
            ranked = self.prior.rank_by_heatmap(heat_HW, session.regions_HW, prior_forwards)
            explanation = use_for_all_objectives(ranked, method.objectives)
        elif shared.store is not None and MethodTraits(method).can_keep_heatmap:
            explanation, cost = yield from shared.store.explain(session, game, method)
        else:
            singles = shared.singles if MethodTraits(method).has_interactions else None
            observe = singles.observe if singles else None
            explanation, cost = yield from session.play(method.explain(game), self.masking, observe)
        orders = {}
        for objective, attribution in explanation.items():
            own_forwards = 0 if is_prior else attribution.evaluations
            columns = encode_attribution(attribution) | {
                "n_players": game.n_players,
                "evaluations": own_forwards + prior_forwards,
                "tokens": cost.tokens,
                "seconds": cost.seconds,
            }
            orders[objective] = OrderResult(attribution, columns)
        return orders

    def is_prior(self, method: Method) -> bool:
        """Return whether the heatmap from which the players are derived is a method's result."""
        return MethodTraits(self.prior).has_one_heatmap and method == self.prior

    def _score_order(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objective: Objective,
        order: OrderResult,
    ) -> EngineCoroutine[Row]:
        """Run the metric on an order, and return the metric's columns."""
        attribution = order.attribution
        # The map comes from the columns, so that a stored order gets exactly the same value.
        reads_gains = reads_gain_map(self.metric, method)
        gains_N = read_gain_map(order.columns, objective) if reads_gains else None
        if gains_N is not None:
            attribution = replace(
                attribution, scores_N=torch.from_numpy(gains_N), has_gain_map=True
            )
        explain_image = ImageExplainer(
            self.model, self.players, self.masking, method, attribution.has_gain_map
        )
        metric_input = replace(
            select_heatmap(self.metric, attribution),
            # The outputs that the search saw along its order are only valid under its own masking.
            path=attribution.path if self.uses_one_masking else None,
            # Some metrics run the method again, which is not possible for a user's fixed heatmap.
            method=None if MethodTraits(method).is_stored else method,
            masking=self.masking,
            explain_image=None if MethodTraits(method).is_stored else explain_image,
        )
        scoring = self.metric.judge(metric_input, objective, games[self.curve_masking])
        metric = self.metric.metric if isinstance(self.metric, Estimated) else self.metric
        if isinstance(metric, Regions):  # Other metrics may draw coalitions, or run a method.
            scoring = session.curve_caches[self.curve_masking].serve(scoring)
        metric_columns, _ = yield from session.play(scoring, self.curve_masking)
        return metric_columns

    def _add_interactions(
        self,
        session: ImageSession,
        games: Mapping[Masking, Game],
        method: Method,
        objective: Objective,
        order: OrderResult,
        singles: SinglePlayerValues,
    ) -> EngineCoroutine[OrderResult]:
        """Return a scored order with the `INTERACTION_COLUMNS`, under `masking`.

        They need each player's value alone and the values along the order. For MoXI and SMDL,
        whatever is unknown is evaluated. Other methods get the columns only if they cost nothing.
        """
        attribution = order.attribution
        if order.columns["own_value"] is not None:
            return order
        singles_N = attribution.singles_N
        path = self._get_path(attribution, objective, order.columns)
        if is_search := MethodTraits(method).has_interactions:
            game = games[self.masking]
            if singles_N is None:
                singles_N, _ = yield from session.play(singles.complete(objective), self.masking)
            if path is None:
                curve = play_curve(attribution.order, game.n_players, objective, game.ends)
                outputs, _ = yield from session.play(curve, self.masking)
                path = _Path.from_outputs(outputs[1 : 1 + len(attribution.order)])
        if singles_N is None or path is None:
            return order
        game = games[self.masking]
        interactions = compute_interactions(
            attribution.order, objective, path.value_S, singles_N, game.ends
        )
        own_value_N = compute_own_values(objective, singles_N, game.ends)
        columns: Row = {"own_value": own_value_N.numpy(), "interaction": interactions.numpy()}
        if self.counts_needed_players and is_search and path.top1_S is not None:
            counting = count_needed_players(
                attribution.order, path.top1_S, own_value_N, objective, game
            )
            needed, _ = yield from session.play(counting, self.masking)
            columns |= zip(NEEDED_COLUMNS, needed, strict=True)
        return OrderResult(attribution, order.columns | columns)

    def _get_path(
        self, attribution: Attribution, objective: Objective, metric_columns: Row
    ) -> _Path | None:
        """Return the outputs after each step of an order, or None if they are unknown.

        The values come from the search, or from the metric if its curve follows the order under the
        same masking. The result may be a view of their data, so it must not be changed.
        """
        n_steps = len(attribution.order)
        if attribution.path is not None:
            return _Path.from_outputs(attribution.path[:n_steps])
        if not self.uses_one_masking or metric_columns.get("log_odds") is None:
            return None
        if metric_columns.get("curve_masking") not in (None, get_component_name(self.masking)):
            return None  # The metric has a masking of its own.
        follows_order = MetricTraits(self.metric).follows_order
        if "method_order" in metric_columns or (follows_order and not follows_order(objective)):
            return None
        steps, top1_G = slice(1, 1 + n_steps), metric_columns.get("top1")
        top1_S = None if top1_G is None else torch.as_tensor(top1_G)[steps]
        return _Path(torch.as_tensor(metric_columns["log_odds"])[steps], top1_S)


def segment_by_heatmap(session: ImageSession, players: Any) -> EngineCoroutine[ImageSession]:
    """Compute the heatmap of `players.prior`, and return a session with the resulting players.

    The target of `session` must already be selected.
    """
    target = session.classes[0]
    heatmap_request = players.prior.heat(session.view.image_CHW, target)
    heatmap_HW, cost = yield from session.play(heatmap_request, Zero())
    segmented = session.with_players(players(session.view, heatmap_HW))
    segmented.prior_heatmap = (heatmap_HW, cost)
    return segmented


def restore_order(row: Row) -> OrderResult:
    """Rebuild an order from a stored row, so that it can be scored without running its method."""
    row = row | {"order": get_method_order(row)}
    attribution = Attribution(
        order=list(row["order"]),
        evaluations=row["evaluations"],
        scores_N=None if row["scores"] is None else torch.tensor(row["scores"]),
        heat_hw=None if row["heat"] is None else decode_heatmap(row["heat"]),
    )
    return OrderResult(attribution, {name: row[name] for name in ORDER_COLUMNS})


def encode_attribution(attribution: Attribution) -> Row:
    """Convert an attribution to the types in which a row stores it.

    Missing values are None.
    """
    return {
        "order": np.asarray(attribution.order, dtype=np.uint16),
        "scores": _to_float32_array(attribution.scores_N),
        # These are filled in after scoring, which may supply the needed curve.
        **dict.fromkeys(INTERACTION_COLUMNS),
        "pairs": _to_float32_array(attribution.pairs),
        "details": None if attribution.details is None else json.dumps(attribution.details),
        "smoothed": attribution.is_enlarged or None,
        "heat": None if attribution.heat_hw is None else encode_heatmap(attribution.heat_hw),
    }


def _to_float32_array(values: Tensor | None) -> np.ndarray | None:
    """Convert a CPU tensor to a float32 array, which may share its memory. None stays None."""
    return None if values is None else values.float().numpy()
