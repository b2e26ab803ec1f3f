"""Lay out the metrics of a classifier for people."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from markupsafe import Markup

from ..statistics.class_metrics import METRIC_TITLES, MetricRecord
from .tables import Table, format_interval
from .templates import render_template


def build_metric_table(records: Sequence[MetricRecord]) -> Table:
    """Return a row for each group, and a column for each metric."""
    rows = [
        [record["group"], str(record["n"]), *(_format(record, name) for name in METRIC_TITLES)]
        for record in records
    ]
    return Table(
        ["group", "images", *METRIC_TITLES.values()], rows, "The metrics by group", records
    )


def build_metric_comparison(sides: Mapping[str, Sequence[MetricRecord]]) -> Table:
    """Return a row for each metric of all images, and a column for each of some models."""
    totals = [records[0] for records in sides.values()]
    rows = [
        [title, *(_format(record, name) for record in totals)]
        for name, title in METRIC_TITLES.items()
        if any(record[name] is not None for record in totals)
    ]
    return Table(["metric", *sides], rows)


def render_metric_comparison(sides: Mapping[str, Sequence[MetricRecord]]) -> Markup:
    """Render the comparison, and each model's whole table folded. It is empty without models."""
    return render_template(
        Path(__file__).with_name("metric_tables.html"),
        comparison=build_metric_comparison(sides),
        tables={side: build_metric_table(records) for side, records in sides.items()},
    )


def _format(record: MetricRecord, name: str) -> str:
    if record[f"{name}_low"] is not None:
        return format_interval(record, name)
    return "-" if record[name] is None else f"{record[name]:.3f}"
