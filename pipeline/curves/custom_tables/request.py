"""What a user has asked of a table: its name, its layout, and the settings of its statistics."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Self

from ...analysis.report.score_tables import Layout
from ...errors import UsageError
from ...runtime.config.job_schemas import TableConfig
from ...studies.base import AggregationOptions
from ..analysis.setting_values import normalise_value

NAME_PATTERN = re.compile(r"[A-Za-z0-9][\w-]{0,99}", re.ASCII)
"""Such a name is safe for a file, and for a label in LaTeX."""
STATISTICS = ("rows", "subset", "label_check", "quantity", "cluster")
STATISTICS += ("resamples", "confidence", "seed")
"""The settings of `aggregate` that a table keeps, whatever later commands set."""
DEFAULT_SUBSETS = ("all", "correct", "wrong")


@dataclass(frozen=True, kw_only=True)
class TableRequest:
    """The setting `table` of `aggregate`, with the `STATISTICS` that the same command has set."""

    name: str
    rows: Sequence[str]
    columns: Sequence[str]
    select: Mapping[str, Sequence[str]] = field(default_factory=dict)
    names: Mapping[str, str] = field(default_factory=dict)
    statistics: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self):
        if not NAME_PATTERN.fullmatch(self.name):
            raise UsageError(
                f"table.name={self.name}: A table needs a name of letters, digits, _ and -, as in "
                "table.name=models."
            )
        axes = [*self.rows, *self.columns]
        if not (self.rows and self.columns):
            raise UsageError("table.rows and table.columns: Give each of them at least one axis.")
        if repeated := [axis for axis in axes if axes.count(axis) > 1]:
            raise UsageError(
                f"table.rows and table.columns: The axis {repeated[0]} occurs twice. Remove one."
            )
        if empty := [axis for axis, wanted in self.select.items() if not wanted]:
            raise UsageError(
                f"table.select.{empty[0]}: The list is empty. Name at least one value."
            )

    @classmethod
    def from_config(cls, table: TableConfig, statistics: Mapping[str, Any]) -> Self:
        """Read the setting `table`. An axis or a name may have dots, and thus be nested."""
        rows = [axis.lstrip("+") for axis in table.rows]
        select = {
            axis: list(
                map(normalise_value, wanted if isinstance(wanted, list | tuple) else [wanted])
            )
            for axis, wanted in _iter_leaves(table.select)
        }
        return cls(
            name=table.name or "",
            rows=rows,
            columns=[axis.lstrip("+") for axis in table.columns],
            select=select,
            names={key: str(text) for key, text in _iter_leaves(table.names)},
            statistics=statistics,
        )

    @property
    def options(self) -> AggregationOptions:
        """The settings with which its rows are read and compared."""
        known = {name: value for name, value in self.statistics.items() if name in STATISTICS}
        return AggregationOptions(**known)

    @property
    def subsets(self) -> Sequence[str]:
        """The subsets of the images that it shows."""
        is_placed = "subset" in (*self.rows, *self.columns)
        return self.select.get("subset", DEFAULT_SUBSETS if is_placed else [self.options.subset])

    @property
    def axes(self) -> list[str]:
        """All axes that it places or selects from."""
        return list(dict.fromkeys([*self.rows, *self.columns, *self.select]))

    @property
    def layout(self) -> Layout:
        """Its layout, without the axes that the results may need besides."""
        return Layout(
            rows=self.rows,
            columns=self.columns,
            select=self.select,
            names=self.names,
            is_sorted=True,
        )


def _iter_leaves(node: Mapping[Any, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in node.items():
        if isinstance(value, Mapping):
            yield from _iter_leaves(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value
