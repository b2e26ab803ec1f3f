"""Summarise a run of undesirable pixels. Other packages reach this through `STUDY`."""

from functools import partial

from ...analysis.report.score_tables import MarkedValue
from ...analysis.report.tables import explain_radius, format_summary_mean
from ...core.storage import RunDir
from ..base import AggregationOptions, CellScore, Study, StudySummary
from .rows import MASKS
from .section import build_document, build_section
from .statistics import ABOVE_BASE_COLUMNS, aggregate_mask_rows

TRACKED_COLUMNS = ("phi", "phi_ratio", "undesirable")
"""The summary columns that are sent to an experiment tracker, with their intervals."""


def summarise_masks(run: RunDir, options: AggregationOptions) -> StudySummary:
    """Summarise phi and the fraction of undesirable pixels for every method of a run."""
    aggregate = aggregate_mask_rows(run, options)
    successful = [group for group in aggregate.groups if group.summary["n"]]
    document = build_document(aggregate)
    return StudySummary(
        run=run,
        name="undesirable",
        rows=[group.summary for group in aggregate.groups],
        document=document,
        build_section=partial(build_section, run, aggregate, document, options.plugins),
        numbers={
            f"{group.name.title}/{column}{suffix}": group.summary[column + suffix]
            for group in successful
            for column in TRACKED_COLUMNS
            for suffix in ("", "_low", "_high")
        },
        cell_scores=[
            CellScore(
                fingerprint=group.summary["fingerprint"],
                name="phi",
                value=group.summary["phi"],
                shown=MarkedValue(format_summary_mean(group.summary, "phi")),
                n=group.summary["n"],
                more_is_better=True,
            )
            for group in successful
        ],
        cell_legend=explain_radius(options.confidence),
        directions={f"{group.name.title}/phi": "max" for group in successful},
        optional_columns=ABOVE_BASE_COLUMNS,
    )


# Residuals, losses and costs should be small, so more is better only for phi.
STUDY = Study(
    kind=MASKS, aggregate=summarise_masks, is_more_better=lambda _, column, *__: column == "phi"
)
