"""Find the cells of a sweep to which some rows belong, and name them by their settings."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from ...core.cell_record import CellRecord
from ...runtime.sweep.definition import format_options, format_value

CellOptions = tuple[tuple[str, str], ...]
"""The swept settings of one cell, with their values."""


@dataclass(frozen=True)
class CellIndex:
    """The fingerprints of each cell that has rows. It is empty unless there are several cells."""

    fingerprints: Mapping[CellOptions, frozenset[str]]

    @classmethod
    def from_records(cls, records: Sequence[CellRecord], stored: Collection[str]) -> Self:
        """Index the cells that have any of the `stored` fingerprints."""
        fingerprints: dict[CellOptions, frozenset[str]] = {}
        for record in records:
            if own := frozenset(x for x in record.fingerprints.values() if x in stored):
                options = tuple(record.options.items())
                fingerprints[options] = fingerprints.get(options, own) | own
        return cls(fingerprints if len(fingerprints) > 1 else {})

    def find_cells(self, fingerprints: Iterable[str]) -> frozenset[CellOptions]:
        """Return the cells that have any of some fingerprints."""
        wanted = set(fingerprints)
        return frozenset(cell for cell, own in self.fingerprints.items() if own & wanted)

    def name_part(self, fingerprints: Iterable[str]) -> str:
        """Name the sweep cells that hold the fingerprints, or return "" for all cells or none."""
        cells = self.find_cells(fingerprints)
        return self.name_cells(cells) if 0 < len(cells) < len(self.fingerprints) else ""

    def format_shared_options(self, fingerprints: Iterable[str]) -> str:
        """Return the swept settings in which all cells of some fingerprints agree."""
        cells = self.find_cells(fingerprints)
        return format_cell(_find_shared_options(cells)) if cells else ""

    def label_parts(self, parts: Sequence[tuple[Iterable[str], str]]) -> list[str]:
        """Label some tables, given the fingerprints of each and its label without a sweep.

        That label remains where the cells do not tell the tables apart.
        """
        names = [self.name_part(fingerprints) for fingerprints, _ in parts]
        return [
            name if name and names.count(name) == 1 else ", ".join(filter(None, [name, label]))
            for name, (_, label) in zip(names, parts, strict=True)
        ]

    def name_cells(self, cells: Collection[CellOptions]) -> str:
        """Return a phrase such as "the cell masking=blur" or "the 3 cells with masking=blur"."""
        if len(cells) == len(self.fingerprints):
            return "all cells"
        first, *others = listed = [cell for cell in self.fingerprints if cell in cells]
        if not others:
            return f"the cell {format_cell(first)}"
        common = _find_shared_options(listed)
        if listed == [cell for cell in self.fingerprints if set(common) <= set(cell)]:
            return f"the {len(listed)} cells with {format_cell(common)}"
        return f"the cells {'; '.join(map(format_cell, listed))}"


def _find_shared_options(cells: Collection[CellOptions]) -> CellOptions:
    return tuple(option for option in min(cells) if all(option in cell for cell in cells))


def format_cell(options: CellOptions) -> str:
    """Write the settings of a cell as a command line has them."""
    return format_value(format_options(dict(options)))
