"""State the result of a sweep in a few sentences, for the first screen of its report."""

from collections.abc import Iterator, Sequence

from ...core.system.counts import format_count
from ..analysis.aggregate import CurvesAggregate
from .best_method import BestMethod
from .cells import iter_ranking_verdicts, name_metric

MAX_STATED_COLUMNS = 4


def summarize_sweep(
    aggregate: CurvesAggregate, best_methods: Sequence[BestMethod]
) -> Iterator[str]:
    """Name the best methods under the first metric that has any, and say if the ranking holds."""
    for metric in aggregate.metric_rankings:
        own = [x for x in best_methods if x.column.content.fingerprints & metric.fingerprints]
        if own:
            yield from (best.conclusion for best in own[:MAX_STATED_COLUMNS])
            if n_more := len(own[MAX_STATED_COLUMNS:]):
                yield f"The tables below mark the best of {format_count(n_more, 'more columns')}."
            if verdicts := " ".join(iter_ranking_verdicts(metric)):
                yield f"This is the result under {name_metric(aggregate, metric)}. {verdicts}"
            return
    if aggregate.metric_rankings:
        yield "No column compares several methods fairly, so the sweep names no best method."
