"""Read the boxes of a list, which has one row per box or all boxes of an image in one cell."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from ....errors import UsageError
from ...classes.label_sets import parse_literal
from ...classes.labels import BOOLEAN_NAMES
from ...folders.path_matching import find_split_in_path
from ...parsing.number_parsing import (
    detect_decimal_mark,
    is_missing_value,
    is_number,
    parse_integer,
    parse_number,
)
from ...parsing.strings import normalize_name
from ..column_names import ask_for_column
from ..lines import (
    EXPECTED_UNAMBIGUOUS_NUMBERS,
    UNAMBIGUOUS_NUMBERS_ADVICE,
    build_line_error,
)
from ..list_tables import read_list_table
from ..table import SourceTable
from .coordinates import UNNAMED_FORMATS, BoxConvention, UnclearBoxesError, convert_to_corners
from .objects import OBJECT_COLUMNS, SIZE_COLUMNS, add_objects
from .records import BoxClass, BoxSet, ImageBoxes, parse_image_size

_EXTENTS = (("w", "h"), ("width", "height"))
_CORNERS = (("left", "top"), ("xmin", "ymin"), ("x1", "y1"))
_CENTRES = (("xcenter", "ycenter"), ("xcentre", "ycentre"), ("centerx", "centery"), ("cx", "cy"))
_FORMATS_BY_COLUMNS = {
    ("left", "top", "right", "bottom"): ("xyxy",),
    ("xmin", "ymin", "xmax", "ymax"): ("xyxy",),
    ("x1", "y1", "x2", "y2"): ("xyxy",),
    ("x0", "y0", "x1", "y1"): ("xyxy",),
    **{(*corner, *extent): ("xywh",) for corner in _CORNERS for extent in _EXTENTS},
    **{(*at, *extent): ("cxcywh",) for at in (*_CENTRES, ("xc", "yc")) for extent in _EXTENTS},
    **{("x", "y", *extent): ("xywh", "cxcywh") for extent in _EXTENTS},
}
"""The normalised names of four box columns, with the formats that they allow."""
_CLASS_WORDS = re.compile("label|class|categor|species")
NO_BOX_CLASS = "none"
NIH_BOX_COLUMNS = {"Finding Label", "Bbox x", "Bbox y", "Bbox w", "Bbox h"}
"""In the NIH's list of boxes, x and y are the upper left corner."""
NIH_SPELLINGS = {"Infiltrate": "Infiltration"}
"""Its list of labels has another name for one class."""


@dataclass(frozen=True)
class BoxColumns:
    """The columns of a list that describe boxes, by their indices.

    Attributes:
        coordinates: Four columns of numbers, or one column whose cells hold whole boxes.
        formats: The formats that the names of these columns allow.
        size: The columns with the width and height of the annotated image, or no columns.
    """

    table: SourceTable
    coordinates: Sequence[int]
    formats: Sequence[str]
    size: Sequence[int]

    def read(self, get_class: Callable[[list[str]], BoxClass]) -> BoxSet:
        """Collect the boxes of each distinct path, with the numbers that the list holds."""
        table = self.table
        box_set = BoxSet(source=f"the list {table.path.name}")
        split = find_split_in_path(table.path.name)
        mark = self._detect_decimal_mark()
        image_by_path: dict[str, ImageBoxes] = {}
        for line_number, fields in table:
            path = fields[table.known_columns["path"]]
            if path not in image_by_path:
                size = self._parse_size(line_number, fields, mark)
                image_by_path[path] = ImageBoxes(names=(path,), split=split, size=size)
            image = image_by_path[path]
            cells = [fields[column] for column in self.coordinates]
            if all(map(is_missing_value, cells)):
                continue
            try:
                if len(cells) == 1:
                    objects = self._pair_with_classes(_parse_cell(cells[0]), fields)
                    add_objects(image, objects, (), get_class(fields))
                else:
                    image.add_box([parse_number(cell, mark) for cell in cells], get_class(fields))
            except ValueError, TypeError:
                names = ", ".join(table.header[column] for column in self.coordinates)
                text = table.separator.join(cells)
                expected = f"four numbers per box in {names}"
                raise build_line_error(table.path, line_number, text, expected) from None
        box_set.images = list(image_by_path.values())
        return box_set

    def build_class_reader(self, convention: BoxConvention) -> Callable[[list[str]], BoxClass]:
        """Return the function that gives the class of a row's boxes, or raise UnclearBoxesError."""
        name = convention.box_class or self._choose_class_column(convention.group)
        if name == NO_BOX_CLASS:
            return lambda fields: None
        if name not in self.table.header:
            raise UsageError(
                f"{convention.group}.box_class={name}: {self.table.path} has no such column. Use "
                f"{NO_BOX_CLASS}, or one of: {', '.join(filter(None, self.table.header))}."
            )
        column = self.table.header.index(name)
        spellings = NIH_SPELLINGS if NIH_BOX_COLUMNS.issubset(self.table.header) else {}
        return lambda fields: _parse_class(spellings.get(fields[column], fields[column]))

    def _choose_class_column(self, group: str) -> str:
        """Return the column of the classes. Without a usual name, any column of words may be it."""
        table, known = self.table, self.table.known_columns
        if "class_name" in known:
            return table.header[known["class_name"]]
        if len(table.label_choices) == 1:
            return table.label_choices[0]
        used = {*self.coordinates, *self.size, known.get("split")}
        choices = table.label_choices or [
            name
            for name, column in table.other_columns.items()
            if column not in used and _may_hold_classes(name, table.read_column(name))
        ]
        if not choices or self._has_own_classes():
            return NO_BOX_CLASS
        setting, choices = f"{group}.box_class", [*choices, NO_BOX_CLASS]
        raise UnclearBoxesError(ask_for_column(setting, table.path, choices, table.header))

    def _has_own_classes(self) -> bool:
        """Return whether the cells with whole boxes also hold their classes."""
        images = self.read(lambda fields: None).images if len(self.coordinates) == 1 else []
        return any(box_class is not None for image in images for box_class in image.classes)

    def _parse_size(
        self, line_number: int, fields: list[str], mark: str
    ) -> tuple[float, float] | None:
        """Return the image size that a row states, or None if a cell is empty or a placeholder.

        A malformed size raises UsageError, because the boxes could not be scaled without it.
        """
        cells = [fields[column] for column in self.size]
        if not cells or any(map(is_missing_value, cells)):
            return None
        try:
            return parse_image_size(*(parse_number(cell, mark) for cell in cells))
        except ValueError:
            text, expected = self.table.separator.join(cells), "the image's width and height"
            raise build_line_error(self.table.path, line_number, text, expected) from None

    def _pair_with_classes(self, boxes: object, fields: list[str]) -> object:
        """Give a plain list of boxes the row's labels as classes, if it has one label per box."""
        column = self.table.known_columns.get("label")
        if column is None or not fields[column].startswith("[") or not isinstance(boxes, list):
            return boxes
        classes = parse_literal(fields[column])
        is_paired = len(classes) == len(boxes) and all(isinstance(box, list) for box in boxes)
        return {"bbox": boxes, "category": classes} if is_paired else boxes

    def _detect_decimal_mark(self) -> str:
        """Return the character before the decimals, or raise UsageError if it is ambiguous."""
        if len(self.coordinates) == 1:
            return "."
        table, columns = self.table, [*self.coordinates, *self.size]
        cells = (fields[column] for _, fields in table for column in columns)
        try:
            return detect_decimal_mark(cells, points=table.separator == ",")
        except ValueError as error:
            (cell,) = error.args
            line_number = next(
                number for number, fields in table if any(fields[i] == cell for i in columns)
            )
            expected, fix = EXPECTED_UNAMBIGUOUS_NUMBERS, UNAMBIGUOUS_NUMBERS_ADVICE
            raise build_line_error(table.path, line_number, cell, expected, fix) from None


def find_box_columns(table: SourceTable) -> BoxColumns | None:
    """Recognise the box columns of a list by their names, also after a prefix such as `bbox`."""
    plain = {normalize_name(name): column for column, name in enumerate(table.header)}
    prefixed = {
        re.sub("^(b?box|roi)", "", x): i for x, i in plain.items() if re.search("box|roi", x)
    }
    choices = [
        ([columns[name] for name in names], formats)
        for columns in (prefixed, plain)
        for names, formats in _FORMATS_BY_COLUMNS.items()
        if all(name in columns for name in names)
    ]
    choices += [
        ([plain[name]], UNNAMED_FORMATS)
        for name in OBJECT_COLUMNS
        if name in plain and _holds_boxes(table, plain[name])
    ]
    if not choices:
        return None
    coordinates, formats = choices[0]
    if NIH_BOX_COLUMNS.issubset(table.header):
        formats = ("xywh",)
    unused = {name: column for name, column in plain.items() if column not in coordinates}
    size_names = next((pair for pair in SIZE_COLUMNS if unused.keys() >= {*pair}), ())
    return BoxColumns(table, coordinates, formats, [unused[name] for name in size_names])


def read_box_list(path: Path, convention: BoxConvention, encoding: str | None = None) -> BoxSet:
    """Read a list that only supplies boxes for the images of another source."""
    table = read_list_table(path, encoding=encoding, group=convention.group)
    columns = find_box_columns(table)
    if columns is None:
        raise UsageError(
            f"{path} has no box columns, only {', '.join(table.header)}. Name them left, top, "
            "right and bottom, or x, y, width and height."
        )
    box_set = columns.read(columns.build_class_reader(convention))
    convert_to_corners(box_set, columns.formats, convention)
    return box_set


def _may_hold_classes(name: str, cells: Sequence[str]) -> bool:
    """Return whether a column holds words, or whole numbers under a name that mentions classes."""
    filled = {cell for cell in cells if not is_missing_value(cell)}
    if all(map(is_number, filled)):
        return bool(_CLASS_WORDS.search(name.lower())) and all(map(str.isdecimal, filled))
    return not {cell.lower() for cell in filled} <= set(BOOLEAN_NAMES)


def _holds_boxes(table: SourceTable, column: int) -> bool:
    """Return whether the first filled cell of a column holds boxes rather than other data."""
    cells = (fields[column] for _, fields in table)
    cell = next((cell for cell in cells if not is_missing_value(cell) and cell != "[]"), None)
    if cell is None:
        return False
    try:
        add_objects(ImageBoxes(names=("",)), _parse_cell(cell))
    except ValueError, TypeError:
        return False
    return True


def _parse_cell(cell: str) -> object:
    """Parse a cell that holds JSON, a Python literal or plain numbers, or raise ValueError."""
    if re.fullmatch(r"[\[(]?[-+0-9.eE,; ]+[\])]?", cell):
        return [float(number) for number in re.findall(r"[-+0-9.eE]+", cell)]
    return parse_literal(cell)


def _parse_class(cell: str) -> BoxClass:
    """Return the class index or class name in a cell, or None if it holds neither."""
    if is_missing_value(cell):
        return None
    try:
        return parse_integer(cell)
    except ValueError:
        return cell
