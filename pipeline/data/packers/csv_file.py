"""A table with one row per image; unknown columns become attributes."""

import logging
import os
import unicodedata
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import ClassVar

from pipeline.data.packers import Box, Entry, key_of
from pipeline.data.packers.folder import folder
from pipeline.data.packers.lines import AMBIGUOUS, malformed
from pipeline.data.packers.table import (
    NAMES,
    PATHS,
    SourceTable,
    of_classes,
    table,
    text_of,
    to_names,
)
from pipeline.data.paths import folder_split
from pipeline.data.text import (
    Classes,
    UnclearError,
    alike,
    check_labels,
    classes,
    decimal_mark,
    number,
    unknown,
)
from pipeline.errors import UsageError

logger = logging.getLogger(__name__)

_SIDES = ("left", "top", "right", "bottom")
_COLUMNS = {"path": PATHS} | dict.fromkeys(("label", "class_name", "split", "identity"), ())
_COLUMNS |= dict.fromkeys(_SIDES, ()) | {"class_name": NAMES}


@dataclass(frozen=True, kw_only=True)
class CsvFile:
    """`file` has a header: path, and any of label, class_name, split, identity, left, top, right,
    bottom (a box, in pixels); other columns are attributes. JSON, JSON lines, Parquet, and lines of
    a path and a label are read alike.

    Where no column says the split, folders do. Labels that are not all whole numbers are names of
    classes, whose indices are their places among all, sorted. Without a column of labels class_name
    has them. `anywhere`, of classes derived from this one: paths may be absolute, lead out of
    `root`, or be URLs.
    """

    root: str
    file: str = "images.csv"  # below images; so are its paths
    # names: every label is the name of a class, be it 7 or none; null: numbers are indices
    labels: str | None = None
    # of a file in a code page, such as cp1252; UTF-8 and UTF-16 need none
    encoding: str | None = None
    anywhere: ClassVar[bool] = False

    def __post_init__(self):
        check_labels("source.labels", self.labels)

    def entries(self) -> Iterator[Entry]:
        """In the order of lines. Raises UsageError for a line that is wrong."""
        root = folder(self.root)
        held = self._table
        index, mark = self._classes.index, self._mark
        label, split, identity = (held.places.get(n) for n in (self._of, "split", "identity"))
        sides = [held.places[side] for side in _SIDES if side in held.places]
        for at, fields in held:
            name = self._image(root, at, fields)
            said = folder_split(PurePosixPath(name)) if split is None else fields[split]
            entry = _elsewhere(root, name) if self.anywhere else None
            yield replace(
                entry or Entry.of_file(root / name, key_of(name)),
                label=None if label is None else index[fields[label]],
                split="" if unknown(said) else said,
                boxes=self._boxes(at, fields, sides, mark) if sides else (),
                identity=None if identity is None else fields[identity] or None,
                attributes={name: fields[i] for name, i in held.others.items() if fields[i]},
                origin=f"{self._path}:{at}",
            )

    def class_names(self) -> list[str]:
        """Of labels that are names, else of class_name, else none."""
        if self._classes.names is not None:
            return self._classes.names
        label, name = (self._table.places.get(column) for column in ("label", "class_name"))
        if label is None or name is None:
            return []
        index = self._classes.index
        rows = ((at, index[fields[label]], fields[name]) for at, fields in self._table)
        return to_names(rows, self._refused)

    @cached_property
    def _path(self) -> Path:
        return folder(self.root) / self.file

    @cached_property
    def _table(self) -> SourceTable:
        text = text_of(self._path, self.encoding, "source.encoding")
        found = table(self._path, text, _COLUMNS, "path")
        if "label" not in found.places and (label := of_classes(found.others)):
            others = {name: place for name, place in found.others.items() if name != label}
            places = {**found.places, "label": found.others[label]}
            found = replace(found, places=places, others=others)
        if found.others:
            lacking = ", ".join(name for name in _COLUMNS if name not in found.places) or "other"
            said = "%s: kept as attributes: %s; columns with a meaning that are not there: %s"
            logger.warning(said, self._path, ", ".join(found.others), lacking)
        if len(found.places) + len(found.others) < found.width:
            logger.warning("%s: the column without a name is left out", self._path)
        return found

    @property
    def _of(self) -> str:
        """The column that says what the class is."""
        return "label" if "label" in self._table.places else "class_name"

    @cached_property
    def _classes(self) -> Classes:
        place = self._table.places.get(self._of)
        if place is None:
            return Classes({}, None, ())
        cells: dict[str, int] = {}
        for at, fields in self._table:
            cells.setdefault(fields[place], at)
        try:
            found = classes(cells, names_only=self.labels == "names")
        except UnclearError as error:
            cell, expected = error.args
            way = "source.labels=names takes every cell as the name of a class"
            raise self._refused(cells[cell], cell, f"{expected}; {way}") from None
        if found.unknown:
            said = "%s: no label where the column %s says %s; source.labels=names makes it a class"
            logger.warning(said, self._path, self._of, ", ".join(map(repr, found.unknown)))
        for same in alike(found.names or ()):
            said = "%s: %s count as %d classes; write them alike if they are one"
            logger.warning(said, self._path, ", ".join(map(repr, same)), len(same))
        return found

    @cached_property
    def _mark(self) -> str:
        """What stands before the decimals of boxes."""
        held = self._table
        sides = [held.places[side] for side in _SIDES if side in held.places]
        told = (fields[side] for _, fields in held for side in sides) if sides else ()
        try:
            return decimal_mark(told, points=held.separator == ",")
        except ValueError as error:
            (cell,) = error.args
            at = next(at for at, fields in held if cell in [fields[side] for side in sides])
            raise self._refused(at, cell, AMBIGUOUS) from None

    def _image(self, root: Path, at: int, fields: list[str]) -> str:
        """The path of an image below `root`, as its file has it."""
        said = fields[self._table.places["path"]]
        name = said.removeprefix("./")
        if "\\" in name and not os.path.lexists(root / name):
            name = name.replace("\\", "/").removeprefix("./")
        if name.startswith("/") and Path(name).is_relative_to(root):
            name = Path(name).relative_to(root).as_posix()
        outside = "://" in name or name.startswith("/") or ".." in name.split("/")
        if not name or (outside and not self.anywhere):
            raise self._refused(at, said, f"a path below {root}")
        if not name.isascii() and not os.path.lexists(root / name):
            apart = unicodedata.normalize("NFD", name)  # as macOS names files
            return apart if os.path.lexists(root / apart) else name
        return name

    def _boxes(self, at: int, fields: list[str], sides: list[int], mark: str) -> tuple[Box, ...]:
        said = [fields[side] for side in sides]
        if all(map(unknown, said)):
            return ()
        try:
            left, top, right, bottom = (number(side, mark) for side in said)
        except ValueError:
            expected = "four numbers in left, top, right and bottom"
            raise self._refused(at, self._table.separator.join(said), expected) from None
        return ((left, top, right, bottom),)

    def _refused(self, at: int, said: str, expected: str) -> UsageError:
        return malformed(self._path, at, said, expected)


def _elsewhere(root: Path, name: str) -> Entry | None:
    """The entry of an image that is not below `root`; its key is its whole path."""
    _, found, path = name.partition("://")
    if found:
        place = PurePosixPath(path.partition("?")[0])
        kind = place.suffix[1:].lower()
        return Entry(key=key_of(place), image=name, extension=kind, stat=(0, name))
    place = Path(os.path.normpath(root / name))
    if place.is_relative_to(root):
        return Entry.of_file(place, key_of(place.relative_to(root).as_posix()))
    return Entry.of_file(place, key_of(place.as_posix().lstrip("/")))
