"""Lay out the result of an aggregation once, for the terminal, the files, the report and W&B."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from ...analysis.report.tables import Table
from ..analysis.aggregate import CurvesAggregate
from ..analysis.best_method import BestMethod
from .cells import SweepView, build_sweep_views
from .maskings import build_masking_tables, describe_leads
from .metric_table import MetricTable, build_metric_tables, list_stated_verdicts, suggest_controls
from .pairs import build_pair_tables


@dataclass(frozen=True, kw_only=True)
class ResultViews:
    """The tables, by their file stems, and the sentences that several outputs show.

    Attributes:
        leads: A paragraph for each of `masking_tables`.
        stated_verdicts: The best methods that get a sentence beside their table.
        suggestion: Advice to add the controls, or an empty string.
    """

    aggregate: CurvesAggregate
    metric_tables: Mapping[str, MetricTable]
    sweeps: Mapping[str, SweepView]
    masking_tables: Mapping[str, Table]
    pair_tables: Mapping[str, Table]
    leads: Sequence[str]
    stated_verdicts: Sequence[BestMethod]
    suggestion: str


def build_views(aggregate: CurvesAggregate) -> ResultViews:
    """Format the numbers and the marks of a result. Nothing is decided here."""
    metric_tables = build_metric_tables(aggregate)
    return ResultViews(
        aggregate=aggregate,
        metric_tables=metric_tables,
        sweeps=build_sweep_views(aggregate),
        masking_tables=build_masking_tables(aggregate),
        pair_tables=build_pair_tables(aggregate),
        leads=describe_leads(aggregate),
        stated_verdicts=list_stated_verdicts(aggregate),
        suggestion=suggest_controls(metric_tables.values()),
    )
