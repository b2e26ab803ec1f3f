"""State which method is the best, by how much, and whether that would hold on further images.

The statements word the tests of a column, from which its marks are decided too.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ...analysis.report.tables import Table, format_interval
from ...analysis.statistics.intervals import Interval, get_min_sample_size
from ...core.system.counts import format_count, format_subject, join_words
from ..analysis.aggregate import CurvesAggregate
from ..analysis.columns import GridCell
from ..analysis.comparisons import TOO_FEW_IMAGES, Row
from ..analysis.scored_rows import GroupLabels
from .table_columns import TableColumn, TableColumns

DOES_NOT_BEAT_CONTROLS = "does not significantly beat all controls"
MAX_NAMED_METHODS = 3
"""A sentence names up to this many beaten methods. For more methods it gives only their number."""
MAX_EXTRAPOLATION = 10
"""An estimate of further images is not shown if it exceeds this multiple of the images so far."""


class Rival(NamedTuple):
    """Another method, with its comparison with the best method as in comparisons.parquet."""

    name: str
    row: Row

    @property
    def is_tied(self) -> bool:
        """Whether the best method's lead is not significant."""
        return self.row["verdict"] != "worse"

    @property
    def lead(self) -> str:
        """The best method's lead with its interval, such as `0.042 [0.007, 0.077]`."""
        lead, low, high = (self.row[f"difference{end}"] for end in ("", "_low", "_high"))
        if self.row["more_is_better"]:
            lead, low, high = -lead, -high, -low
        return format_interval(Interval(lead, low, high).to_columns("lead"), "lead")


@dataclass(frozen=True)
class BestMethod:
    """The method with the best mean in one column. The closest of its `rivals` comes first."""

    column: TableColumn
    cell: GridCell
    rivals: Sequence[Rival]

    @property
    def name(self) -> str:
        """The name of its row in the main table."""
        return self.column.names[self.cell.fingerprints[0]]

    @property
    def is_stated(self) -> bool:
        """Whether it gets a sentence. With many metrics or controls, the marks say it better."""
        grid = self.column.table.grid
        return not (grid.has_many_metrics or grid.controls)

    @property
    def outcome(self) -> str:
        """The conclusion as a phrase after the method's name, such as `is better than rise`."""
        too_few = self._explain_too_few_images()
        tied = [rival.name for rival in self.rivals if rival.is_tied and rival.row["difference"]]
        if equal := [rival.name for rival in self.rivals if not rival.row["difference"]]:
            outcome = f"is no better than {_join_names(equal)} on these images"
            doubt = too_few or f"nor can it be told apart from {_join_names(tied)}" * bool(tied)
            return f"{outcome}; {doubt}" if doubt else outcome
        if too_few:
            return f"is ahead on these images only; {too_few}"
        if self.cell.is_weak:
            reason = "is itself a control" if self.cell.is_control else DOES_NOT_BEAT_CONTROLS
            return f"leads, but {reason}"
        beaten = [rival.name for rival in self.rivals if not rival.is_tied]
        if len(self.column.content.scored_cells) - 1 == len(beaten) > MAX_NAMED_METHODS:
            return f"is better than all {len(beaten)} others"
        outcome = f"is better than {_join_names(beaten)}" if beaten else "is ahead on these images"
        return outcome + f", but cannot be told apart from {_join_names(tied)} yet" * bool(tied)

    @property
    def conclusion(self) -> str:
        """The column's title and one sentence."""
        return f"{self.column.add_setup(self.column.title)}: {self.name} {self.outcome}."

    @property
    def details(self) -> str:
        """Sentences on the lead over the next best, and on the images that would settle it."""
        runner_up = self.rivals[0]
        if not all(rival.row["difference"] for rival in self.rivals):
            return ""
        text = f"It is ahead of {runner_up.name}, the next best, by {runner_up.lead}."
        count = round_more_images(runner_up.row)
        if (
            count
            and runner_up.is_tied
            and not (self.cell.is_weak or self._explain_too_few_images())
        ):
            images = format_count(count, "more images")
            text += f" If the true lead is this large, about {images} should settle it."
        return text

    def build_table(self) -> Table:
        """Build the table of how far each rival is behind."""
        rows = [
            [
                rival.name,
                rival.lead,
                f"{rival.row['worse']} of {rival.row['n']}",
                "no" if rival.is_tied else "yes",
                format_more_images(rival.row),
            ]
            for rival in self.rivals
        ]
        heads = ["method", f"behind {self.name} by", "images on which it is worse"]
        heads += ["significant", "more images needed if the true lead is this large"]
        return Table(heads, rows, self.column.title).drop_empty_cells()

    def _explain_too_few_images(self) -> str:
        """Say that all comparisons have too few images or clusters, or return "" if not."""
        rows = [rival.row for rival in self.rivals]
        if any(row["verdict"] != TOO_FEW_IMAGES for row in rows):
            return ""
        n_images, n_clusters = (max(row[name] for row in rows) for name in ("n", "clusters"))
        minimum = get_min_sample_size(self.column.content.ranking.confidence)
        if n_clusters == n_images:
            subject = format_subject(n_images, "images", "are")
            return f"{subject} too few for a conclusion, which needs at least {minimum}"
        return (
            f"{n_clusters} clusters are too few or too unequal for a conclusion, which needs at "
            f"least {minimum} of equal size"
        )


def _join_names(names: Sequence[str]) -> str:
    """List some methods, with semicolons if a name such as `rise, blur` has a comma."""
    return "; ".join(names) if any(", " in name for name in names) else join_words(names)


def find_best_methods(aggregate: CurvesAggregate, columns: TableColumns) -> list[BestMethod]:
    """Describe the best method of every column in which methods have been compared with it."""
    rows_by_column: dict[GroupLabels, list[Row]] = {}
    for row in aggregate.comparisons.comparisons:
        if row["chosen"]:
            rows_by_column.setdefault(GroupLabels.from_row(row), []).append(row)
    best_methods = []
    for column in columns:
        content, best = column.content, column.content.ranking.best
        if best is not None and (rows := rows_by_column.get(content.labels)):
            rows.sort(key=lambda row: -content.sign * row["difference"])
            rivals = [Rival(column.names[row["fingerprint"]], row) for row in rows]
            best_methods.append(BestMethod(column, content.cells[best], rivals))
    return best_methods


def format_more_images(comparison: Row) -> str:
    """Format how many more images would make a difference significant, or "-" if unknown."""
    rounded = round_more_images(comparison)
    return "-" if rounded is None else f"{rounded:,}"


def round_more_images(comparison: Row) -> int | None:
    """Round the number of further images that a significant difference needs to two digits.

    The result is None if that number is unknown, or exceeds `MAX_EXTRAPOLATION` times the images
    from which it was estimated.
    """
    count = comparison["more_images"]
    if count is None or count > MAX_EXTRAPOLATION * comparison["n"]:
        return None
    return round(count, 2 - len(str(count))) if count >= 100 else count
