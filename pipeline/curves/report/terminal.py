"""Format the main result of an evaluation for the terminal, as `pixel-quorum run` prints it."""

import sys
from dataclasses import replace

import numpy as np

from ...analysis.report.tables import format_text_table
from ...inference.game import OBJECTIVES
from ...runtime.sweep.definition import get_group_name
from ..analysis.aggregate import CurvesAggregate
from .cells import format_sweep, format_wide_table
from .maskings import build_masking_tables, describe_leads
from .pairs import build_pair_tables
from .tables import build_result_table, group_by_measure, rank_methods

BAR_CHARACTERS = "▁▂▃▄▅▆▇█"
ASCII_BAR_CHARACTERS = "_.,:-=*#"
CURVE_POINTS = 21
INTERACTIONS_HEADING = (
    "Interactions (the flip is the step at which the prediction appears or is lost; a negative "
    "share means that the patches are redundant)"
)


def format_main_result(aggregate: CurvesAggregate) -> str:
    """Format the result of a run or a sweep.

    The methods of all cells share one ranking only if the sweep changes nothing but the methods.
    """
    swept = {get_group_name(option) for cell in aggregate.cells for option in cell.options}
    format_rest = _format_methods if swept <= {"methods"} else _format_maskings
    paragraphs = [*format_sweep(aggregate), *format_rest(aggregate)]
    paragraphs += map(format_wide_table, build_pair_tables(aggregate).values())
    text = "\n\n".join(filter(None, paragraphs))
    if not _can_print(BAR_CHARACTERS):
        text = text.translate(str.maketrans(f"{BAR_CHARACTERS}↑↓", f"{ASCII_BAR_CHARACTERS}^v"))
    return text


def _format_maskings(aggregate: CurvesAggregate) -> list[str]:
    tables = build_masking_tables(aggregate).values()
    return [*(table.to_text() for table in tables), *describe_leads(aggregate)]


def _format_methods(aggregate: CurvesAggregate) -> list[str]:
    """Format the table of results, the curves, the best methods and the share of interactions."""
    format_title = aggregate.styles.format_title
    tables = [
        replace(build_result_table(aggregate, summaries), title="").to_text()
        for summaries in group_by_measure(aggregate).values()
    ]
    best_methods = [f"  {verdict.rename(format_title).text}" for verdict in aggregate.verdicts]
    interactions = [
        f"  {format_title(summary.name.title)}: {summary.text}"
        for summary in aggregate.interactions
    ]
    return [
        *tables,
        _format_curves(aggregate),
        "\n".join(["Best method", *best_methods]) if best_methods else "",
        *_format_maskings(aggregate),
        "\n".join([INTERACTIONS_HEADING, *interactions]) if interactions else "",
    ]


def _format_curves(aggregate: CurvesAggregate) -> str:
    """Draw each method's two mean curves side by side as bars, or return "" without any curve."""
    curves = {
        (group.summary["fingerprint"], group.summary["objective"]): group.curves["probability"]
        for group in aggregate.groups
        if not np.isnan(group.curves["probability"].mean_G).any()
    }
    rows = []
    for by_objective in rank_methods(aggregate, [group.summary for group in aggregate.groups]):
        summary = next(iter(by_objective.values()))
        bands = [curves.get((summary["fingerprint"], objective)) for objective in OBJECTIVES]
        if any(bands):
            cells = [_draw_bars(band.mean_G) if band else "-" for band in bands]
            rows.append([aggregate.styles.format_title(summary["title"]), *cells])
    headings = ["mean probability", "0 to 100% inserted", "0 to 100% deleted"]
    return format_text_table(headings, rows) if rows else ""


def _draw_bars(probability_G: np.ndarray) -> str:
    """Draw a curve between 0 and 1 as a line of characters of different heights."""
    grid_G = np.linspace(0, 1, len(probability_G))
    heights = np.interp(np.linspace(0, 1, CURVE_POINTS), grid_G, probability_G)
    return "".join(BAR_CHARACTERS[round(height * (len(BAR_CHARACTERS) - 1))] for height in heights)


def _can_print(text: str) -> bool:
    """Check whether the encoding of the standard output has all characters of a text."""
    encoding = getattr(sys.stdout, "encoding", None) or "utf-8"
    return text.encode(encoding, "replace").decode(encoding) == text
