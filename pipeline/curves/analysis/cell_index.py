"""Find the cells of a sweep to which some rows belong, and name them by their settings."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Self

from ...core.cell_record import CellRecord
from ...runtime.sweep.cell_names import name_values
from ...runtime.sweep.definition import get_group_name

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

    @property
    def has_one_ranking(self) -> bool:
        """Whether all cells share one ranking, because the sweep changes only the methods."""
        options = (name for cell in self.fingerprints for name, _ in cell)
        return all(get_group_name(name) == "methods" for name in options)

    def find_cells(self, fingerprints: Iterable[str]) -> frozenset[CellOptions]:
        """Return the cells that have any of some fingerprints."""
        wanted = set(fingerprints)
        return frozenset(cell for cell, own in self.fingerprints.items() if own & wanted)

    def locate(self, fingerprints: Iterable[str]) -> int:
        """Return the position in the sweep of the first cell that has any of some fingerprints."""
        cells = self.find_cells(fingerprints)
        positions = (i for i, cell in enumerate(self.fingerprints) if cell in cells)
        return next(positions, len(self.fingerprints))

    def name_part(self, fingerprints: Iterable[str]) -> str:
        """Name the sweep cells that hold the fingerprints, or return "" for all cells or none."""
        cells = self.find_cells(fingerprints)
        return self.name_cells(cells) if 0 < len(cells) < len(self.fingerprints) else ""

    def name_shared_options(self, fingerprints: Iterable[str]) -> str:
        """Name the swept settings in which all cells of some fingerprints agree."""
        cells = self.find_cells(fingerprints)
        return self._name_options(_find_shared_options(cells)) if cells else ""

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
        """Name some cells by the values that set them apart, as in "grid=3, blur" or "blur"."""
        if len(cells) == len(self.fingerprints):
            return "all cells"
        listed = [cell for cell in self.fingerprints if cell in cells]
        common = _find_shared_options(listed)
        if listed == [cell for cell in self.fingerprints if set(common) <= set(cell)]:
            return self._name_options(common)
        return "; ".join(map(self._name_options, listed))

    def _name_options(self, options: CellOptions) -> str:
        names = name_values(list(map(dict, self.fingerprints)))
        return ", ".join(names[option] for option in options)


def _find_shared_options(cells: Collection[CellOptions]) -> CellOptions:
    return tuple(option for option in min(cells) if all(option in cell for cell in cells))
