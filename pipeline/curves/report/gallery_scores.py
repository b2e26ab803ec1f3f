"""Give the report's gallery the values that the main tables have for single images."""

from collections import defaultdict
from collections.abc import Sequence

import numpy as np

from ...analysis.report.content import ScoreColumn
from ...analysis.statistics import IMAGE_COLUMNS
from ..analysis.aggregate import CurvesAggregate
from .table_columns import TableColumns

ImageScores = dict[tuple[str, ...], list[tuple[str, str, float]]]
"""The `scores` of each gallery entry, by its dataset, shard and key."""


def describe_columns(aggregate: CurvesAggregate, columns: TableColumns) -> list[ScoreColumn]:
    """Describe the columns of all main tables. Pooled seeds stand by their first seed."""
    return [
        ScoreColumn(
            name=column.add_setup(column.title),
            title=column.title,
            cell=column.setup,
            objective=column.content.objective or "",
            sign=int(column.content.sign),
            is_estimate=column.content.is_estimate,
            methods=[
                aggregate.names[cell.summary["fingerprint"]].title
                for _, _, cell in sorted(column.rows, key=lambda row: row[1].is_control)
            ],
        )
        for column in columns
    ]


def collect_scores(
    aggregate: CurvesAggregate, columns: TableColumns, images: Sequence[tuple[str, ...]]
) -> ImageScores:
    """Return the value of each method in each column for some images."""
    stored_rows, value_N = aggregate.stored_rows, aggregate.scores.compared_value_N
    numbers = stored_rows.image_N[stored_rows.first_rows]
    wanted = set(images)
    names = zip(stored_rows.get_image_names(numbers), numbers.tolist(), strict=True)
    is_wanted_N = np.isin(stored_rows.image_N, [number for x, number in names if x in wanted])
    row_n = np.flatnonzero(is_wanted_N & stored_rows.ok_N & np.isfinite(value_N))
    rows = stored_rows.rows.select([*IMAGE_COLUMNS, "fingerprint", "objective"]).take(row_n)
    scores: ImageScores = defaultdict(list)
    for row, value in zip(rows.to_pylist(), value_N[row_n].tolist(), strict=True):
        if (row["fingerprint"], row["objective"]) not in aggregate.repeated_groups:
            column = columns.find_group(row["fingerprint"], row["objective"])
            title = aggregate.names[row["fingerprint"]].title
            score = (title, column.add_setup(column.title), float(f"{value:.6g}"))
            scores[tuple(row[name] for name in IMAGE_COLUMNS)].append(score)
    return scores
