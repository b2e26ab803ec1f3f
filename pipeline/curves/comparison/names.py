"""Name the methods and the metrics of a comparison as the tables of its runs do."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Self

import pyarrow as pa

from ...analysis.report.method_styles import MethodStyles
from ...core.storage.parts import find_distinct_rows
from ...studies.base.titles import GroupKey
from ..analysis.columns import GridColumn
from ..analysis.row_settings import collect_metric_names, mark_whole_curves, read_row_settings
from ..report.column_titles import build_column_titles, describe_as_column
from .matching import MatchedRows

METRIC_LABELS = ("judge", "curve_masking", "players", "objective")
"""The columns of the drift that decide the title of a metric."""


@dataclass(frozen=True)
class DriftNames:
    """The display names of the methods and metrics in the report that compares two runs."""

    styles: MethodStyles = field(default_factory=MethodStyles)
    titles: Mapping[tuple[str | None, ...], str] = field(default_factory=dict)
    metric_names: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def from_pairs(cls, pairs: MatchedRows, drift: pa.Table, styles: MethodStyles) -> Self:
        """Look up the metrics of some pairs. `drift` is their result of `compute_drift`."""
        judges = {
            fingerprint: judge
            for side in pairs.sides
            for fingerprint, judge in find_distinct_rows(side.rows, ["fingerprint", "judge"])[0]
        }
        commands = [x for side in reversed(pairs.sides) for x in side.run.read_stored_settings()]
        settings = read_row_settings(commands, judges, pairs.plugins)

        names = ["fingerprint", "measure", *METRIC_LABELS]
        # The difference of the AUCs is null if either run has left out points of the curve.
        rows = drift.select(names).append_column("lacks_auc", drift["auc_difference"].is_null())
        distinct, _ = find_distinct_rows(rows, [*names, "lacks_auc"])
        groups = [dict(zip(rows.column_names, values, strict=True)) for values in distinct]
        is_sampled = {(x["fingerprint"], x["objective"]): True for x in groups if x["lacks_auc"]}
        settings = mark_whole_curves(settings, is_sampled)
        columns = {
            _identify_metric(group): describe_as_column(group, settings[group["fingerprint"]])
            for group in sorted(groups, key=lambda group: group["measure"] is not None)
        }
        shown = {_identify_column(column): column for column in columns.values()}
        texts = dict(zip(shown, build_column_titles(list(shown.values())), strict=True))
        titles = {key: texts[_identify_column(column)] for key, column in columns.items()}
        return cls(styles, titles, collect_metric_names(settings))

    def name_metrics(self, text: str) -> str:
        """Replace the class and the arguments of each metric in a text with the metric's name."""
        for judge in sorted(self.metric_names, key=len, reverse=True):
            if "(" in judge:
                text = text.replace(judge, self.metric_names[judge])
        return text

    def get_title(self, row: GroupKey) -> str:
        """Return the title of a row's metric, or its objective and measure if that is unknown."""
        fallback = f"{row['objective']} {row['measure']}"
        return self.titles.get(_identify_metric(row), fallback)


def _identify_metric(row: GroupKey) -> tuple[str | None, ...]:
    return tuple(row[label] for label in METRIC_LABELS)


def _identify_column(column: GridColumn) -> tuple[str | None, ...]:
    return column.labels.judge, column.labels.curve_masking, column.over, column.objective
