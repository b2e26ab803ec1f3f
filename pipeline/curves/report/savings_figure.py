"""Draw the distribution of the players that a search saves as a group, for a paper."""

import math
from collections.abc import Iterator, Sequence

import numpy as np
from matplotlib.figure import Figure

from ...analysis.report import figures
from ...analysis.report.file_names import slugify_distinctly
from ...analysis.report.grid import Grid, Plot, Series
from ..analysis.aggregate import CurvesAggregate
from .interactions import Finding, format_saving, name_findings
from .table_columns import TableColumns

MAX_BARS = 50


def draw_savings(
    aggregate: CurvesAggregate, only: Sequence[str], width_inches: float
) -> Iterator[tuple[str, Figure]]:
    """Yield the file name and the figure of each search, or of those in `only`."""
    columns = TableColumns(aggregate)
    searches: dict[str, list[Finding]] = {}
    for finding in name_findings(aggregate, columns):
        if finding.summary.overall.difference.n and (
            not only or finding.summary.group.name.method in only
        ):
            searches.setdefault(finding.name, []).append(finding)
    words = (
        f"interactions {x.summary.group.name.method} {x.setup}".strip()
        for x, *_ in searches.values()
    )
    for stem, findings in zip(slugify_distinctly(words), searches.values(), strict=True):
        colour = aggregate.styles.colours.get(findings[0].summary.group.name.method, "grey")
        grid = Grid([[_plot_histogram(finding, colour) for finding in findings]])
        yield stem, figures.draw_figure([grid], width_inches * len(findings) / 2)


def _plot_histogram(finding: Finding, colour: str) -> Plot:
    summary, saving = finding.summary, finding.summary.overall
    lowest, highest = min(0, summary.saved_n.min()), max(0, summary.saved_n.max())
    step = math.ceil((highest - lowest + 1) / MAX_BARS)
    count_P, edges = np.histogram(
        summary.saved_n, np.arange(lowest, highest + step + 1, step) - 0.5
    )
    difference, bars = saving.difference, {"color": colour, "width": 0.85 * step}
    mean = [difference.mean], [], [difference.low], [difference.high]
    return Plot(
        f"{finding.name}, {summary.group.objective}: {format_saving(saving)}",
        [
            Series("", edges[:-1] + step / 2, count_P, kind="bars", style=bars),
            Series("trimmed mean", *mean, kind="rule", style={"color": "black"}),
        ],
        f"{summary.group.players_noun} saved against a ranking one by one",
        f"images ({difference.n:,} of {difference.n + sum(saving.uncounted):,} count)",
    )
