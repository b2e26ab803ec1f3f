"""Arrange a document and its numbers in the forms that every tracker can log."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Self

from ...analysis.report.document import Chart, Output, Pictures, TableBlock, Text
from ...analysis.statistics.summary_files import fill_missing_columns
from ...core.system.share_links import hide_links
from ...studies.base import StudySummary

Rows = Sequence[Mapping[str, Any]]


@dataclass(frozen=True, kw_only=True)
class TrackedResults:
    """The results of a study, by their keys in a tracker.

    Attributes:
        values: The numbers and the texts.
        directions: For some of the numbers, whether the `max` or the `min` is best.
        tables: Rows with equal columns. A picture is a uint8 array of shape (H, W, 3).
        plots: For some of the tables, the `plot` of their block.
    """

    values: dict[str, Any] = field(default_factory=dict)
    directions: Mapping[str, str] = field(default_factory=dict)
    tables: dict[str, Rows] = field(default_factory=dict)
    plots: dict[str, str] = field(default_factory=dict)
    charts: dict[str, Chart] = field(default_factory=dict)

    @classmethod
    def collect(cls, summary: StudySummary, n_images: int, *, is_private: bool) -> Self:
        """Select what a tracker may get of a study. `n_images` limits each block of pictures."""
        numbers = summary.anonymous_numbers if is_private else summary.numbers
        results = cls(values=dict(numbers), directions=summary.directions)
        if not is_private:
            results._add_rows(summary.name, summary.rows)
        output = Output.PRIVATE_TRACKER if is_private else Output.TRACKER
        for name, block in summary.document.select(output).items():
            match block:
                case Text():
                    results.values[name] = block.text
                case TableBlock():
                    results._add_table(name, block, is_private=is_private)
                case Chart():
                    results.charts[name] = block
                case Pictures() if not is_private:
                    results._add_rows(name, list(block.build(n_images)))
        return results

    def hide_links(self) -> Self:
        """Return a copy in whose names and texts the share links are hidden."""
        charts = {name: replace(x, **hide_links(vars(x))) for name, x in self.charts.items()}
        return replace(self, **hide_links(vars(self) | {"charts": charts}))

    def _add_table(self, name: str, block: TableBlock, *, is_private: bool) -> None:
        table, withheld = block.table, block.named_columns if is_private else ()
        records = [{key: x[key] for key in x if key not in withheld} for x in table.records]
        self._add_rows(f"{name}/values" if table.rows else name, records)
        self._add_rows(f"{name}/table", table.list_display_records())
        if block.plot:
            self.plots[name] = block.plot
        if not is_private:
            self.values[f"{name}/legend"] = " ".join(filter(None, [table.title, table.note]))

    def _add_rows(self, name: str, rows: Rows) -> None:
        if rows:
            self.tables[name] = fill_missing_columns(rows)
