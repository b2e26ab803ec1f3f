"""Count the forward passes that the rows of one image need. Every forecast starts from this."""

from collections import Counter
from collections.abc import Container, Iterable, Mapping
from typing import NamedTuple

from ..attribution.methods import HeatMap, Method
from ..attribution.methods.base import MethodTraits, count_usual_forwards
from ..attribution.metrics.protocol import MetricTraits
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..studies.base.work import RequestedRows, Row
from .scoring import ScoredMethod

SHARED = "(end points)"
"""It stands in place of a method for the passes that all methods share."""


class Passes(NamedTuple):
    """The name of the method that causes some passes, and the masking under which they run."""

    method: str
    masking: Masking


def count_own_forwards(method: Method, rows: Iterable[Row]) -> int:
    """Return the passes that a method has spent on one image, given its rows under any metrics."""
    by_objective = {row["objective"]: row["evaluations"] for row in rows if row["status"] == "ok"}
    if method.searches or MethodTraits(method).has_separate_orders:
        return sum(by_objective.values())
    return max(by_objective.values(), default=0)


def count_forwards(
    results: Mapping[str, ScoredMethod],
    n_players: int,
    requested: RequestedRows,
    known: Container[object],
) -> Counter[Passes]:
    """Count the passes for some rows of an image, of which the `known` ones have a stored order.

    They are those for the whole and the fully hidden image, for any heatmap from which the players
    are derived, for each method that lacks an order, and for the metrics. A run can need a few
    less, because a point that two curves share is evaluated once.
    """
    forwards = Counter[Passes]()
    if not requested:
        return forwards
    first = results[requested[0][0]].scoring
    unexplained = {
        results[key].method for key, objective in requested if (key, objective) not in known
    }
    maskings = {results[key].scoring.curve_masking for key, _ in requested}
    forwards.update(
        Passes(SHARED, x) for x in maskings | ({first.masking} if unexplained else set())
    )
    forwards[Passes(SHARED, Zero())] += 1
    computes_prior = first.prior is not None and not any(row_id in known for row_id in requested)
    if first.prior is not None and computes_prior:  # Otherwise a stored row supplies the players.
        forwards[Passes(SHARED, Zero())] += first.prior.most_forwards(1)

    explained, repeated = set(), set()
    for key, objective in requested:
        name, scoring = results[key]
        method, metric = scoring.methods[name], scoring.metric
        # A heatmap method masks nothing, so its passes cost as much as those of `Zero`.
        explaining = Passes(name, Zero() if isinstance(method, HeatMap) else scoring.masking)
        n_explaining = count_usual_forwards(method, n_players)
        if name in unexplained and name not in explained:
            explained.add(name)
            forwards[explaining] += (
                0 if computes_prior and scoring.is_prior(method) else n_explaining
            )
        masking = scoring.get_masking(objective)
        if n_repeats := MetricTraits(metric).explains_again:
            if key not in repeated:  # The repeated explanations serve all objectives at once.
                repeated.add(key)
                forwards[explaining] += n_repeats * n_explaining
                forwards[Passes(name, masking)] += metric.forwards(n_players)
            continue
        # A search has already seen the curve of its own order.
        is_seen = method.searches and name in unexplained and masking == scoring.masking
        if not (is_seen and MetricTraits(metric).has_curve):
            forwards[Passes(name, masking)] += metric.forwards(n_players)
    return +forwards
