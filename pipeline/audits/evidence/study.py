"""Summarise an audit. Other packages reach this through `STUDY`."""

import math
from functools import partial

from ...analysis.report.document import Document, Output, Pictures, TableBlock, Text
from ...analysis.report.tables import Table, format_image_count, format_interval, format_number
from ...core.storage import RunDir
from ...studies.base import AggregationOptions, Study, StudySummary
from .rows import AUDIT
from .section import build_section, build_tracker_samples
from .sentences import format_headline, list_results
from .statistics import AuditAggregate, Summary, aggregate_evidence_rows

INTERVAL_HEADINGS = {
    "evidence_rate": "with evidence",
    "evidence_size": "evidence, mean size",
    "removal_size": "removal set, mean size",
    "second_fill_rate": "holds under second fill",
    "wrong_class_rate": "found for a wrong class",
}
"""The statistics that tables and trackers show with their intervals, and their headings."""
TRACKED_COLUMNS = (
    *(name + suffix for name in INTERVAL_HEADINGS for suffix in ("", "_low", "_high")),
    *("evidence_size_median", "evidence_probability_median", "removal_size_median"),
    *("removal_rate", "accuracy", "n"),
)


def summarize_audit(run: RunDir, options: AggregationOptions) -> StudySummary:
    """Summarise the evidence, the removal sets and the controls of a run."""
    aggregate = aggregate_evidence_rows(run, options)
    summaries = [group.summary for group in aggregate.groups]
    if any(settings["evidence"].get("images") for settings in run.list_settings()):
        # The mistakes were chosen first, so the accuracy of these images says nothing.
        unknown = dict.fromkeys(("accuracy", "accuracy_low", "accuracy_high"), math.nan)
        summaries = [{**summary, **unknown} for summary in summaries]
    document = Document(audit=TableBlock(_build_table(summaries), Output.FILES))
    if (maps := _build_map_table(aggregate)).rows:
        document["evidence_maps"] = TableBlock(maps, Output.FILES)
    for summary in summaries:
        title, text = summary["title"], _format_text(summary, with_title=len(summaries) > 1)
        document[f"{title}/results"] = Text(text, Output.TERMINAL, is_wrapped=False)
        document[f"{title}/headline"] = Text(format_headline(summary), Output.TRACKER)
    document["audit/images"] = Pictures(
        partial(build_tracker_samples, run, aggregate, options.plugins)
    )
    return StudySummary(
        run=run,
        name="audit",
        rows=summaries,
        document=document,
        build_section=partial(build_section, run, aggregate, options.plugins),
        numbers={
            f"{summary['title']}/{column}": summary[column]
            for summary in summaries
            for column in TRACKED_COLUMNS
            if not math.isnan(summary[column])
        },
        results=aggregate,
    )


def _format_text(summary: Summary, *, with_title: bool) -> str:
    """Return the headline and the results of one group of rows, for the terminal."""
    title = f"{summary['title']}: " if with_title else ""
    results = [f"  {name}: {text}" for name, text in list_results(summary)]
    return "\n".join([f"{title}{format_headline(summary)}.", *results])


def _build_table(summaries: list[Summary]) -> Table:
    """Return the table for `<out>/tables`, with one row for each group of rows."""
    headings = ["audit", *INTERVAL_HEADINGS.values(), "evidence, median probability", "images"]
    rows = [
        [
            summary["title"],
            *(format_interval(summary, name, ".2f") for name in INTERVAL_HEADINGS),
            format_number(summary["evidence_probability_median"], ".2f"),
            format_image_count(summary),
        ]
        for summary in summaries
    ]
    return Table(headings, rows)


def _build_map_table(aggregate: AuditAggregate) -> Table:
    """Tabulate how often each patch is in each class's evidence, for tables/evidence_maps."""
    headings = ["audit", "class", "images", "with evidence", "peak", "frequency of each patch"]
    rows = [
        [
            group.summary["title"],
            *map(str, (class_map.prediction, class_map.n, class_map.n_found)),
            str(class_map.frequency_N.argmax()),
            " ".join(f"{frequency:.2f}" for frequency in class_map.frequency_N),
        ]
        for group in aggregate.groups
        for class_map in group.class_maps
    ]
    return Table(headings, rows)


STUDY = Study(kind=AUDIT, aggregate=summarize_audit, concluded_by="audits.conclusion")
