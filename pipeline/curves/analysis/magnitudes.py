"""Mark the columns whose values an increasing function of a heatmap can change."""

from collections.abc import Collection, Iterable, Sequence

from ...analysis.report.method_styles import MethodStyles
from ...core.storage import RunDir
from ...core.system.counts import join_words
from .row_settings import read_row_settings
from .summaries import Summary

MAGNITUDES_MARK = "‡"


def mark_magnitudes(summaries: Iterable[Summary]) -> str:
    """Return the suffix for the heading of a column with these summaries, which may be empty."""
    return MAGNITUDES_MARK * any(summary.get("reads_magnitudes") for summary in summaries)


def describe_magnitudes(styles: MethodStyles, summaries: Iterable[Summary]) -> str:
    """Explain the mark of a table with these summaries, or return an empty string."""
    marked = [summary for summary in summaries if summary.get("reads_magnitudes")]
    if not marked:
        return ""
    return (
        f"{MAGNITUDES_MARK} marks a column that reads a heatmap's magnitudes, so that sharpening "
        f"or flattening it can win it.{_describe_searches(styles, marked)}"
    )


def _describe_searches(styles: MethodStyles, marked: Iterable[Summary]) -> str:
    """Return a sentence to append that names the methods whose heatmaps we draw from orders."""
    titles = (styles.format_title(x["method"]) for x in marked if x["has_drawn_magnitudes"])
    if not (searches := list(dict.fromkeys(titles))):
        return ""
    return (
        " A search finds only an order, so the magnitudes of "
        f"{join_words(searches)} are Pixel Quorum's drawing."
    )


def build_magnitudes_note(styles: MethodStyles, columns: Iterable[tuple[str, Summary]]) -> str:
    """Name the columns that read magnitudes, for an output whose headings cannot carry the mark.

    `columns` pairs each summary with the name of its column. The note is empty without a mark.
    """
    marked = [(name, summary) for name, summary in columns if mark_magnitudes([summary])]
    if not marked:
        return ""
    names, summaries = zip(*marked, strict=True)
    return (
        "These results read a heatmap's magnitudes, so sharpening or flattening it can change "
        f"them: {'; '.join(dict.fromkeys(names))}.{_describe_searches(styles, summaries)}"
    )


def read_magnitudes_note(
    runs: Sequence[RunDir], columns: Collection[tuple[str, str, str]], plugins: Sequence[str] = ()
) -> str:
    """Build that note without an aggregation, from each (column, method, fingerprint) shown."""
    settings = read_row_settings(
        [stored for run in runs for stored in run.read_stored_settings()],
        {fingerprint: None for *_, fingerprint in columns},
        plugins,
    )
    return build_magnitudes_note(
        MethodStyles.load_for_runs(runs),
        (
            (name, {"method": method, **settings[fingerprint].magnitude_columns})
            for name, method, fingerprint in columns
        ),
    )
