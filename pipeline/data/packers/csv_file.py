"""Read a list of images. Columns without a known meaning become attributes."""

import logging
from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path, PurePosixPath
from typing import Any, ClassVar

from ...core.components.limits import setting
from ..classes.labels import check_labels_setting
from ..description import SourceDescription, join_examples
from ..folders.path_conventions import find_split_directory
from ..split_columns import name_split
from .boxes.columns import BoxColumns, find_box_columns
from .boxes.coordinates import BoxConvention, UnclearBoxesError, convert_to_corners
from .boxes.records import BoxClass, BoxSet
from .directories import require_directory
from .entries import Entry, build_unrestricted_entry, derive_key
from .image_locator import ImageLocator
from .lines import build_line_error
from .list_labels import UNKNOWN_LABELS_FIELD, ListLabels, advise_on_label_columns, read_list_labels
from .list_tables import OPTIONAL_COLUMNS, read_list_table
from .table import SourceTable

logger = logging.getLogger(__name__)

_WATERBIRDS_COLUMNS = {"img_filename", "y", "split", "place"}
_WATERBIRDS_SPLITS = {"0": "train", "1": "validation", "2": "test"}


@dataclass(frozen=True, kw_only=True)
class CsvFile:
    """The reader for a list of images in CSV, JSON, JSON lines, Parquet or `<path> <label>` lines.

    The header needs a column of paths or IDs. It may have `label`, `class_name`, `split`,
    `identity` and box columns. All other columns become attributes. An image has one row, or one
    row for each of its boxes or labels.

    Without a column `split`, the directories in the paths give the splits. Without a label column,
    `class_name` gives the labels. Labels that are not all integers are class names, which are
    numbered in alphabetical order.

    The comment at each field describes its setting.

    Attributes:
        root: The directory to which `file` and the listed paths are relative.
        anywhere: Subclasses set it to allow absolute paths, paths outside `root`, and URLs.
    """

    root: str
    file: str = "images.csv"  # The list. It and the paths in it are relative to `images`.
    # names treats every label as a class name, even 7 or none. null reads numbers as class indices.
    labels: str | None = None
    # The code page of the file, such as cp1252. UTF-8 and UTF-16 are detected automatically.
    encoding: str | None = None
    # The column with the images' paths or IDs. null recognises the usual names.
    path_column: str | None = setting(None, later=True)
    # The label column, or a list with one column of zeros and ones per class. null detects it.
    label: str | list[str] | None = setting(None, later=True)
    # The text between several labels in one cell, such as space or '|'.
    label_separator: str | None = setting(None, later=True)
    # The directory of the listed images. null searches below `images`.
    image_root: str | None = setting(None, later=True)
    # xyxy, xywh, cxcywh or yxyx. null decides by the names and values of the box columns.
    box_format: str | None = setting(None, later=True)
    # pixels, fractions or percent. null decides by the values.
    box_units: str | None = setting(None, later=True)
    # The column of a list of boxes that holds their classes. none says that they have no classes.
    box_class: str | None = setting(None, later=True)
    anywhere: ClassVar[bool] = False
    _settings_group: ClassVar[str] = "source"
    """The group under which messages name the settings."""

    def __post_init__(self):
        check_labels_setting("source.labels", self.labels)
        _ = self._convention  # Building it checks the settings.

    def entries(self) -> Iterator[Entry]:
        """Yield one entry per image, in the order of the file.

        A row that repeats an image without adding a box or a label, or with another split, is
        yielded as well, so that the caller reports the duplicate.
        """
        path_column = self._table.known_columns["path"]
        cells = [fields[path_column] for _, fields in self._table]
        base = require_directory(self.root)
        locator = ImageLocator(self._path, cells, self.image_root, self._settings_group, base)
        box_fields_by_cell = self._read_box_fields()
        entry_by_cell: dict[str, Entry] = {}
        duplicates = []
        for line_number, fields in self._table:
            cell = fields[path_column]
            entry = self._build_entry(locator, line_number, fields)
            first = entry_by_cell.setdefault(cell, entry)
            if first is entry:
                continue
            labels = tuple(dict.fromkeys((*first.all_labels, *entry.all_labels)))
            if entry.split == first.split and (self.has_boxes or labels != first.all_labels):
                entry_by_cell[cell] = first.with_labels(labels)
            else:
                duplicates.append(entry)
        for cell, entry in entry_by_cell.items():
            details = {**entry.details, **box_fields_by_cell.get(cell, {})}
            yield replace(entry, boxes=tuple(details.pop("boxes", ())), details=details)
        yield from duplicates

    def class_names(self) -> list[str]:
        """Return the class names by index, from the labels or else the column `class_name`.

        The list is empty if the labels are numbers without names, or if there are no labels.
        """
        return self._labels.class_names

    def describe(self) -> SourceDescription:
        """Return the columns that the labels and the boxes come from."""
        names = [self._table.header[column] for column in self._labels.columns]
        columns = f"the column{'s' if len(names) > 1 else ''} {join_examples(names)}"
        box_set, problem = self._boxes
        return SourceDescription(
            form=f"the list {self._path.name}",
            class_source=columns if names else "",
            box_source=box_set.describe_source() if self.has_boxes else "",
            left_out=box_set.left_out,
            notes=[problem] if problem else [],
        )

    @property
    def header(self) -> list[str]:
        """The names of the columns."""
        return list(filter(None, self._table.header))

    @property
    def has_boxes(self) -> bool:
        """Whether the list has box columns."""
        return self._box_columns is not None

    @cached_property
    def _path(self) -> Path:
        """The path of the list."""
        return require_directory(self.root) / self.file

    @property
    def _convention(self) -> BoxConvention:
        """The settings for the coordinates of boxes."""
        return BoxConvention(self.box_format, self.box_units, self._settings_group, self.box_class)

    @cached_property
    def _table(self) -> SourceTable:
        """The list as a table."""
        return read_list_table(
            self._path,
            path_column=self.path_column,
            encoding=self.encoding,
            group=self._settings_group,
            has_label_sets=self.label_separator is not None,
            names_only=self.labels == "names",
        )

    @cached_property
    def _labels(self) -> ListLabels:
        """The labels of the rows."""
        return read_list_labels(
            self._table,
            self.label,
            separator=self.label_separator,
            names_only=self.labels == "names",
            group=self._settings_group,
        )

    @cached_property
    def _box_columns(self) -> BoxColumns | None:
        """The columns that describe boxes, or None if there are none."""
        return find_box_columns(self._table)

    @cached_property
    def _boxes(self) -> tuple[BoxSet, str]:
        """The boxes, and the reason why they cannot be used, which is usually empty."""
        if self._box_columns is None:
            return BoxSet(source=""), ""
        box_set = self._box_columns.read(self._get_box_class)
        try:
            if self.box_class is not None or not self._labels.columns:
                get_class = self._box_columns.build_class_reader(self._convention)
                box_set = self._box_columns.read(get_class)
            convert_to_corners(box_set, self._box_columns.formats, self._convention)
        except UnclearBoxesError as error:  # Most commands need only the images and the labels.
            logger.warning("%s", error)
            return box_set, str(error)
        return box_set, ""

    @cached_property
    def _attribute_columns(self) -> dict[str, int]:
        """The columns without a meaning. A warning names them, as one may be the label column."""
        table = self._table
        used = {
            *self._labels.columns,
            *(self._box_columns.coordinates if self._box_columns else ()),
        }
        columns = {name: i for name, i in table.other_columns.items() if i not in used}
        if columns and self._labels.columns:
            logger.info(
                "%s: These columns are kept as attributes: %s.", table.path, ", ".join(columns)
            )
        elif columns:
            logger.info(
                "%s: These columns are kept as attributes: %s. These known columns are absent: "
                "%s. %s",
                table.path,
                ", ".join(columns),
                ", ".join(name for name in OPTIONAL_COLUMNS if name not in table.known_columns),
                advise_on_label_columns(table, self._settings_group),
            )
        if not all(table.header):
            logger.info("%s: The column without a name is left out.", table.path)
        return columns

    def _get_box_class(self, fields: list[str]) -> BoxClass:
        """Return the class name, or else the class index, of a row that has exactly one label."""
        labels, names = self._labels.get_labels(fields), self._labels.class_names
        if len(labels) != 1:
            return None
        return names[labels[0]] if labels[0] < len(names) else labels[0]

    def _read_box_fields(self) -> dict[str, dict[str, Any]]:
        """Return the JSON fields with the boxes of each image, by the cell of its path."""
        box_set, problem = self._boxes
        return {
            image.names[0]: {"box_error": problem} if problem else image.to_json_fields()
            for image in box_set.images
            if image.boxes or image.problem
        }

    def _build_entry(self, locator: ImageLocator, line_number: int, fields: list[str]) -> Entry:
        """Build the entry of one row, without its boxes.

        URLs and paths that may leave the root need `anywhere`.
        """
        columns, root = self._table.known_columns, locator.root
        cell = fields[columns["path"]]
        path = locator.locate(cell)
        is_outside = "://" in path or path.startswith("/") or ".." in path.split("/")
        if not path or (is_outside and not self.anywhere):
            raise build_line_error(self._path, line_number, cell, f"a path below {root}")
        if self.anywhere:
            entry = build_unrestricted_entry(root, path)
        else:
            entry = Entry.of_file(root / path, derive_key(path))
        if "split" in columns:
            split = name_split(self._table.header[columns["split"]], fields[columns["split"]])
        else:
            split = find_split_directory(PurePosixPath(path))
        if split in _WATERBIRDS_SPLITS and _WATERBIRDS_COLUMNS.issubset(self._table.header):
            split = _WATERBIRDS_SPLITS[split]
        unknown = self._labels.get_unknown(fields)
        return replace(
            entry.with_labels(self._labels.get_labels(fields)),
            details={UNKNOWN_LABELS_FIELD: unknown} if unknown else {},
            split=split,
            identity=fields[columns["identity"]] or None if "identity" in columns else None,
            attributes={
                name: fields[i] for name, i in self._attribute_columns.items() if fields[i]
            },
            origin=f"{self._path}:{line_number}",
        )
