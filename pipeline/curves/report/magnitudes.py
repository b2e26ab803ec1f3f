"""Mark the columns whose values an increasing function of a heatmap can change."""

from collections.abc import Iterable

from ...core.system.counts import join_words
from ..analysis.aggregate import TableAggregate
from ..analysis.summaries import Summary

MAGNITUDES_MARK = "‡"


def mark_magnitudes(summaries: Iterable[Summary]) -> str:
    """Return the suffix for the heading of a column with these summaries, which may be empty."""
    return MAGNITUDES_MARK * any(summary.get("reads_magnitudes") for summary in summaries)


def describe_magnitudes(aggregate: TableAggregate, summaries: Iterable[Summary]) -> str:
    """Explain the mark of a table with these summaries, or return an empty string."""
    marked = [summary for summary in summaries if summary.get("reads_magnitudes")]
    if not marked:
        return ""
    text = (
        f"{MAGNITUDES_MARK} marks a column that reads a heatmap's magnitudes, so that sharpening "
        "or flattening a map can win it."
    )
    searches = dict.fromkeys(
        aggregate.styles.format_title(summary["method"])
        for summary in marked
        if summary["has_drawn_magnitudes"]
    )
    if searches:
        text += (
            " A search finds only an order, so the magnitudes of "
            f"{join_words(list(searches))} are Pixel Quorum's drawing."
        )
    return text
