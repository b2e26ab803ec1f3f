"""Present the comparison of methods under several maskings as a table and in sentences."""

import math
from collections.abc import Callable

from ...analysis.report.document import AnyBlock, Output, TableBlock, Text
from ...analysis.report.file_names import number_stems
from ...analysis.report.score_tables import (
    OPTIMISED_MARK,
    Label,
    Layout,
    MarkedValue,
    Score,
    ScoreTable,
)
from ...analysis.report.tables import Record, Table, format_interval
from ..analysis.aggregate import CurvesAggregate
from ..analysis.magnitudes import describe_magnitudes, mark_magnitudes
from ..analysis.maskings import MaskingComparison, MethodUnderMaskings
from ..analysis.subject import format_image_range
from .best_method import DOES_NOT_BEAT_CONTROLS
from .metric_table import shows_main_table
from .table_columns import TableColumns


def build_masking_blocks(aggregate: CurvesAggregate, columns: TableColumns) -> dict[str, AnyBlock]:
    """Build the conclusion and the table of methods by masking for each comparison."""
    blocks: dict[str, AnyBlock] = {}
    for stem, comparison in number_stems("maskings", aggregate.masking_comparisons).items():
        column = columns.find(comparison.columns[0].summaries[0])
        others = [x.columns[0] for x in aggregate.masking_comparisons if x is not comparison]
        has_other_metric = any(x.metric != column.content.metric for x in others)
        label = ", ".join(
            filter(None, [column.setup * bool(others), column.content.metric * has_other_metric])
        )
        context, outputs = f" ({label})" * bool(label), Output.PAGE | Output.ANY_TRACKER
        leads = _describe_leads(comparison, aggregate.styles.format_title, context)
        shown = Output.TERMINAL if shows_main_table(column.table) else Output.NONE
        blocks[f"{stem}/leads"] = Text(leads, outputs | shown, style="verdict")
        blocks[stem] = TableBlock(
            _build_table(aggregate, comparison, context), outputs | Output.FILES
        )
    return blocks


def _describe_leads(
    comparison: MaskingComparison, format_title: Callable[[str], str], context: str
) -> str:
    """Say which method is best, and under which maskings its leads hold."""
    best, *rivals = comparison.methods
    rivals_by_outcome: dict[str, list[str]] = {}
    for rival in rivals:
        outcome = _describe_lead(comparison, rival)
        rivals_by_outcome.setdefault(outcome, []).append(format_title(rival.title))
    caveat = f", but {DOES_NOT_BEAT_CONTROLS}" if comparison.is_leader_weak else ""
    sentences = [
        f"{format_title(best.title)} has the best mean under the maskings that no method has "
        f"used{context}{caveat}.",
        *(f"Its lead over {' and '.join(names)} {x}." for x, names in rivals_by_outcome.items()),
    ]
    return " ".join(sentences)


def _describe_lead(comparison: MaskingComparison, rival: MethodUnderMaskings) -> str:
    """Return the end of a sentence on the best method's lead over a rival."""
    if len(rival.behind_under) == len(comparison.maskings):
        return "holds under every masking"
    if rival.behind_under:
        return f"holds only under {' and '.join(rival.behind_under)}"
    return "is not significant under any single masking"


def _build_table(aggregate: CurvesAggregate, comparison: MaskingComparison, context: str) -> Table:
    """Build a table with a row for each method and a column for each masking."""
    records = [_build_record(comparison, method) for method in comparison.methods]
    summaries = [summary for column in comparison.columns for summary in column.summaries]
    signs, scores = mark_magnitudes(summaries), []
    for method, record in zip(comparison.methods, records, strict=True):
        values = {
            name + signs: MarkedValue(f"{quality:.3f}", is_optimised=name in method.used_maskings)
            for name, quality in method.quality.items()
        }
        values[f"unseen ↑{signs}"] = MarkedValue(f"{method.unseen_quality:.3f}", method.mark)
        values["behind the best"] = MarkedValue(format_interval(record, "lead"))
        name = Label(aggregate.styles.format_title(method.title), key=method.title)
        scores += [Score({"method": name, "masking": Label(x)}, y) for x, y in values.items()]
    images = format_image_range([method.n for method in comparison.methods])
    caption = (
        "Mean of the insertion AUC and of 1 minus the deletion AUC under each masking, on "
        f"{images}{context}. {OPTIMISED_MARK} marks a masking with which the method has found its "
        f"order. The unseen maskings are {' and '.join(comparison.unseen_maskings)}."
    )
    caveats = [describe_magnitudes(aggregate.styles, summaries)]
    if any(column.is_estimate for column in comparison.columns):
        caveats.insert(0, "The AUCs are estimates from some points of each curve.")
    table = ScoreTable(scores, Layout(rows=["method"], columns=["masking"]))
    return table.build([caption], caveats, records=records, subject=comparison.subject.text)


def _build_record(comparison: MaskingComparison, method: MethodUnderMaskings) -> Record:
    """Return a method's unformatted values, for the CSV file and for trackers."""
    lead = method.lead
    return {
        "method": method.title,
        "used_masking": " and ".join(method.used_maskings) or None,
        **{f"quality/{name}": quality for name, quality in method.quality.items()},
        "unseen_quality": method.unseen_quality,
        "lead": lead.mean if lead else math.nan,
        "lead_low": lead.low if lead else math.nan,
        "lead_high": lead.high if lead else math.nan,
        "behind_under_all": len(method.behind_under) == len(comparison.maskings),
        "n": method.n,
    }
