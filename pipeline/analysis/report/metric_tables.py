"""Lay out the metrics of a classifier for people."""

from collections.abc import Mapping, Sequence

from ..statistics.class_metrics import METRIC_TITLES, MetricRecord
from .document import Document, Output, TableBlock
from .tables import Table, format_interval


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


def build_metric_blocks(sides: Mapping[str, Sequence[MetricRecord]], outputs: Output) -> Document:
    """Return the comparison of some models, and for the page the whole table of each."""
    document = Document(metrics=TableBlock(build_metric_comparison(sides), outputs))
    for side, records in sides.items():
        table = build_metric_table(records)
        document[f"metrics/{side}"] = TableBlock(
            table, Output.PAGE, heading=f"{table.title}: {side}", is_folded=True
        )
    return document


def _format(record: MetricRecord, name: str) -> str:
    if record[f"{name}_low"] is not None:
        return format_interval(record, name)
    return "-" if record[name] is None else f"{record[name]:.3f}"
