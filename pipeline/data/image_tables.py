"""Index Parquet and Arrow files that contain images, as datasets on the Hugging Face hub do.

The `datasets` library records the role of each column in the file's schema. Without that record,
the image and label columns are recognised by their names and types.
"""

import dataclasses
import json
import logging
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from itertools import compress
from pathlib import PurePosixPath
from typing import Any

import fsspec
import numpy as np
import pyarrow as pa
from pyarrow import types

from ..errors import UsageError
from .annotations.table_boxes import TableBoxes, find_declared_names
from .byte_ranges import open_range_reader
from .classes.label_sets import (
    LabelSets,
    SeveralLabelsError,
    advise_label_separator,
    encode_label_members,
    interpret_label_sets,
)
from .classes.labels import AmbiguousLabelError, format_cell
from .description import SourceDescription, join_examples
from .file_types import IMAGE_EXTENSIONS, TABLE_SUFFIXES, is_image_table_name
from .folders.path_conventions import parse_label_directory
from .locations import to_local_path, translate_storage_errors
from .members import ExtendedJson, TableCell
from .packers.boxes.coordinates import BoxConvention
from .packers.boxes.objects import find_field
from .packers.column_names import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    ask_for_column,
    collect_class_names,
    list_label_columns,
)
from .packers.entries import derive_key
from .parsing.strings import normalize_name
from .patterns import escape_existing_prefix, is_glob_pattern
from .shard_index import ShardIndex, build_index_from_locations
from .table_files import TableFile, is_binary_type, is_string_type

logger = logging.getLogger(__name__)

IMAGE_COLUMN_NAMES = ("image", "img", "picture", "photo", "pixels", "jpg", "png", "webp", "bytes")
"""The usual names of the image column, normalised and with the likeliest first."""
_SCALAR_TYPE_CHECKS = (
    types.is_integer,
    types.is_floating,
    types.is_decimal,
    types.is_boolean,
    is_string_type,
)


@dataclass(frozen=True)
class ImageTables:
    """The table files of one dataset, each of which is a shard.

    If the tables have no label column, a directory such as `label=cat/` gives the class.

    Attributes:
        urls: The paths or URLs of the files. The first file defines the label column.
        image: The name of the image column, or None to detect it.
        labels: "names" treats every label as a class name, even a number.
        label: The name of the label column, or of one column of zeros and ones per class. None
            detects the label column.
        label_separator: The text between several labels in one cell.
        asks_for_label: It is False if the caller reads the labels from the samples' JSON.
    """

    urls: Sequence[str]
    image: str | None = None
    labels: str | None = None
    label: str | Sequence[str] | None = None
    label_separator: str | None = None
    convention: BoxConvention = dataclasses.field(default_factory=BoxConvention)
    asks_for_label: bool = True

    def build_index(self, url: str, name: str) -> ShardIndex:
        """Index one table without reading its images.

        Each row is a sample, with its label as `cls`, and its boxes and simple columns as `json`.
        """
        with translate_storage_errors("dataset.path", url), open_range_reader(url) as reader:
            file = TableFile(url)
            bytes_column, path_column = self._find_image_columns(file)
            json_columns = _list_json_columns(file.schema)
            paths = file.read_column(path_column) if path_column else []
            box_fields = self._boxes.read_json_fields(file)
        rows = [(group, row) for group, size in enumerate(file.group_sizes) for row in range(size)]
        keys, extensions = _derive_keys_and_extensions(paths, len(rows))
        label_sets = self._read_labels(file)
        if _is_download(file.schema):
            keys = list(map(str, file.read_column("key")))
            is_kept = [status == "success" for status in file.read_column("status")]
            rows, keys = list(compress(rows, is_kept)), list(compress(keys, is_kept))
            label_sets = list(compress(label_sets, is_kept))
            extensions = list(compress(extensions, is_kept))
            box_fields = list(compress(box_fields, is_kept))
        labels = np.array([own[0] if own else -1 for own in label_sets], dtype=np.int64)

        def get_members(position: int) -> Mapping[str, Any]:
            """Return a row's image location, and its label and JSON location if it has them."""
            group, row = rows[position]
            image = TableCell(url, group, row, (bytes_column,))
            members: dict[str, Any] = {extensions[position]: image}
            members |= encode_label_members(label_sets[position])
            if json_columns:
                members["json"] = TableCell(url, group, row, json_columns)
            if box_fields:
                members["json"] = ExtendedJson(members.get("json"), box_fields[position])
            return members

        stamp = f"{reader.stamp} by key" if _is_download(file.schema) else reader.stamp
        if box_fields or self.label_separator or any(own[1:] for own in label_sets):
            stamp += (
                f" {self.convention.box_format} {self.convention.box_units} {self.label_separator}"
            )
        return build_index_from_locations(name, url, stamp, keys, labels, extensions, get_members)

    @cached_property
    def class_names(self) -> list[str]:
        """The class names by index. The list is empty if the labels are numbers without names."""
        if self._class_columns:
            return list(self._class_columns)
        if declared := self._get_declared_class_names(self._first_file):
            return declared
        if self._parsed_labels is not None and self._parsed_labels.column.names is not None:
            return self._parsed_labels.column.names
        for column in [] if self.label else self._first_file.schema.names:
            if normalize_name(column) in CLASS_NAME_COLUMN_NAMES:
                return self._read_class_name_column(column)
        return []

    def describe(self) -> SourceDescription:
        """Return the columns that the labels and the boxes come from. No boxes are counted."""
        columns = join_examples(self._class_columns) or self._label_column
        box_source, notes = self._boxes.describe()
        if _is_download(self._first_file.schema):
            notes.append("Rows whose status is not success are failed downloads, and are left out.")
        return SourceDescription(
            class_source=f"the column {columns}" if columns else "",
            box_source=box_source,
            notes=notes,
        )

    @cached_property
    def _boxes(self) -> TableBoxes:
        """The reader for the column with the boxes."""
        return TableBoxes(
            self._first_file, _parse_features(self._first_file.schema), self.convention
        )

    @cached_property
    def _class_columns(self) -> list[str]:
        """The columns that stand for one class each, if `label` is a list."""
        names = [] if isinstance(self.label, str) else self.label or []
        return [self._find_named_column(name) for name in names]

    def _find_named_column(self, name: str) -> str:
        """Return the column that the setting `label` names, or raise UsageError."""
        names = self._first_file.schema.names
        column = name if name in names else find_field(names, [normalize_name(name)])
        if column is None:
            raise UsageError(
                f"dataset.label={name}: {self.urls[0]} has no such column. Use one of: "
                f"{', '.join(names)}."
            )
        return column

    def _read_class_name_column(self, column: str) -> list[str]:
        """Collect the class names from a column that names the class of each row."""
        rows = (
            (file.url, labels[0], format_cell(name))
            for file in map(TableFile, self.urls)
            for labels, name in zip(self._read_labels(file), file.read_column(column), strict=True)
            if len(labels) == 1
        )
        return collect_class_names(rows, _build_value_error)

    def _get_declared_class_names(self, file: TableFile) -> list[str]:
        """Return the class names that `datasets` recorded in a file's schema, or an empty list."""
        return find_declared_names(_parse_features(file.schema).get(self._label_column or ""))

    @cached_property
    def _first_file(self) -> TableFile:
        """The file whose schema stands for all files."""
        with translate_storage_errors("dataset.path", self.urls[0]):
            return TableFile(self.urls[0])

    def _find_image_columns(self, file: TableFile) -> tuple[str, str | None]:
        """Return the column with the image bytes, and the column with file names or None.

        The setting `image` chooses the column. Without it, the column that the file declares as an
        image is used, or else the likeliest column. Several declared columns raise UsageError
        unless `image` is set.
        """
        candidates = list(filter(_may_hold_images, file.schema))
        if self.image is not None:
            candidates = [field for field in candidates if field.name == self.image]
        declared_names = _list_declared_columns(file.schema, "Image")
        declared = [field for field in candidates if field.name in declared_names]
        if not candidates or (self.image is None and len(declared) > 1):
            problem = "several columns with images" if candidates else "no column with images"
            named = "" if self.image is None else f" named {self.image!r}"
            columns = ", ".join(f"{field.name} ({field.type})" for field in file.schema)[:300]
            raise UsageError(
                f"dataset.path: {file.url} has {problem}{named}. Choose one with "
                f"dataset.image=<column>. The column must hold the bytes of image files. Its "
                f"columns are: {columns}."
            )
        field = declared[0] if declared else min(candidates, key=_rank_image_column)
        if is_binary_type(field.type):
            return field.name, None
        has_path = field.type.get_field_index("path") >= 0
        return f"{field.name}.bytes", f"{field.name}.path" if has_path else None

    @cached_property
    def _label_column(self) -> str | None:
        """The name of the label column, or None if the tables have none."""
        schema = self._first_file.schema
        if self.label:
            return self._find_named_column(self.label) if isinstance(self.label, str) else None
        if declared := _list_declared_columns(schema, "ClassLabel"):
            choices = self._list_label_columns(declared) or declared
        else:
            choices = self._list_label_columns([x.name for x in schema if _is_scalar(x)])
        if not (choices or self._boxes.column):  # Beside boxes, a list has one class per box.
            choices = self._list_label_columns([x.name for x in schema if _is_list_of_scalars(x)])
        if len(choices) > 1 and self.asks_for_label:
            raise UsageError(ask_for_column("dataset.label", self.urls[0], choices, schema.names))
        return next(iter(choices), None)

    def _list_label_columns(self, names: Sequence[str]) -> list[str]:
        """Apply `list_label_columns` to some columns of the first file."""
        return list_label_columns(
            names,
            lambda name: list(map(format_cell, self._first_file.read_column(name))),
            names_only=self.labels == "names",
        )

    @cached_property
    def _parsed_labels(self) -> LabelSets | None:
        """The meaning of the labels in all files, or None if they are integer class indices."""
        if self._label_column is not None and self.labels is None:
            label_type = self._first_file.schema.field(self._label_column).type
            if types.is_integer(label_type):
                return None
        cells: dict[str, int] = {}
        for url in self.urls:
            for cell in self._read_label_cells(TableFile(url)):
                cells.setdefault(cell, len(cells) + 1)
        try:
            names_only = self.labels == "names"
            return interpret_label_sets(cells, self.label_separator, names_only=names_only)
        except SeveralLabelsError as error:
            cell, separator = error.args
            raise UsageError(
                f"dataset.path: Expected one label in the column {self._label_column}, but found "
                f"{cell!r}. {advise_label_separator(separator, 'dataset')}"
            ) from None
        except AmbiguousLabelError as error:
            cell, expected = error.args
            raise UsageError(
                f"dataset.path: Expected {expected} in the column {self._label_column}, but found "
                f"{cell!r}. Set dataset.labels=names to treat every value as a class name."
            ) from None

    def _read_label_cells(self, file: TableFile) -> list[str]:
        """Return each row's label as text, from the label column or from a `label=` directory."""
        if self._label_column is not None:
            values = file.read_column(self._label_column)
            return [
                json.dumps(cell) if isinstance(cell, list) else format_cell(cell) for cell in values
            ]
        directories = PurePosixPath(file.url).parts[:-1]
        label = next(filter(None, map(parse_label_directory, directories)), "")
        return [label] * sum(file.group_sizes)

    def _read_labels(self, file: TableFile) -> list[tuple[int, ...]]:
        """Return the class indices of each row of a file."""
        if self._class_columns:
            rows = zip(*(file.read_column(name) for name in self._class_columns), strict=True)
            return [tuple(n for n, flag in enumerate(row) if flag in (1, "1")) for row in rows]
        if self._parsed_labels is None:
            values = file.read_column(str(self._label_column))
            labels = [() if value is None or value < 0 else (value,) for value in values]
        else:
            cells = self._read_label_cells(file)
            labels = [self._parsed_labels.labels_by_cell[cell] for cell in cells]
        return self._align_labels(file, labels) if self.labels is None else labels

    def _align_labels(
        self, file: TableFile, labels: list[tuple[int, ...]]
    ) -> list[tuple[int, ...]]:
        """Renumber a file's labels if it declares its classes differently from the first file.

        A label is dropped in renumbering if it is not the index of one of the file's classes. A
        class that the first file lacks raises UsageError.
        """
        file_names = self._get_declared_class_names(file)
        first_names = self._get_declared_class_names(self._first_file)
        if file_names[: len(first_names)] == first_names[: len(file_names)]:
            return labels
        for name in file_names:
            if name not in first_names:
                raise _build_value_error(file.url, name, f"a class that {self._first_file.url} has")
        new_labels = dict(enumerate(map(first_names.index, file_names)))
        return [tuple(new_labels[label] for label in own if label in new_labels) for own in labels]


def find_image_tables(path: str) -> list[str]:
    """List the table files with images that a value of `dataset.path` names, in sorted order."""
    has_table_suffix = path.lower().endswith(TABLE_SUFFIXES)
    if is_glob_pattern(path):
        if not has_table_suffix:
            return []
        urls = _glob_tables(path, path)
        if not urls:
            raise UsageError(f"dataset.path: No file matches {path}. Check the path.")
        return urls
    local_path = to_local_path(path)
    is_directory = not has_table_suffix if local_path is None else os.path.isdir(local_path)
    if is_directory:
        return _glob_tables(f"{path}/**", path)
    return [path] if has_table_suffix and not is_path_list(path) else []


def is_path_list(url: str) -> bool:
    """Check whether a local table has a column of paths, and no column that could hold images."""
    if not os.path.isfile(to_local_path(url) or ""):
        return False
    schema = TableFile(url).schema
    has_paths = any(normalize_name(name) in ("path", *PATH_COLUMN_NAMES) for name in schema.names)
    return has_paths and not any(map(_may_hold_images, schema))


def count_table_images(url: str) -> int:
    """Count a table's rows without reading them, or return 0 if no column could hold images."""
    with translate_storage_errors("dataset.path", url):
        file = TableFile(url)
    return sum(file.group_sizes) if any(map(_may_hold_images, file.schema)) else 0


def _glob_tables(pattern: str, setting_value: str) -> list[str]:
    """List the table files that match a glob. Errors quote `setting_value` as the path."""
    local_pattern = to_local_path(pattern)
    with translate_storage_errors("dataset.path", setting_value):
        url = pattern if local_pattern is None else escape_existing_prefix(local_pattern)
        fs, fs_pattern = fsspec.core.url_to_fs(url)
        listing: Any = fs.glob(fs_pattern, detail=True)
        # Spark gives its output directories names that end in .parquet.
        files = (str(name) for name, info in listing.items() if info.get("type") != "directory")
        tables = sorted(filter(is_image_table_name, files))
    return [fs.unstrip_protocol(name) for name in tables] if local_pattern is None else tables


def _build_value_error(url: str, value: str, expected: str) -> UsageError:
    """Build the error for a label or class name that contradicts the rest of the tables."""
    return UsageError(
        f"dataset.path: Expected {expected} in {url}, but found {value!r}. Correct the labels in "
        "this table."
    )


def _is_download(schema: pa.Schema) -> bool:
    """Return whether img2dataset has written a table, with a row for each attempted download."""
    return {"key", "status", "error_message"}.issubset(schema.names)


def _list_json_columns(schema: pa.Schema) -> tuple[str, ...]:
    """List the columns that form a sample's JSON member: texts, numbers and boxes."""
    scalars = [field.name for field in schema if _is_scalar(field)]
    lists = [field.name for field in schema if types.is_list(field.type)]
    return (*scalars, *(name for name in lists if "box" in name.lower()))


def _is_scalar(field: pa.Field) -> bool:
    """Return whether a column holds single numbers, booleans or texts."""
    return any(is_type(field.type) for is_type in _SCALAR_TYPE_CHECKS)


def _is_list_of_scalars(field: pa.Field) -> bool:
    """Return whether a column holds lists of numbers, booleans or texts."""
    is_list = types.is_list(field.type) or types.is_large_list(field.type)
    return (is_list or types.is_fixed_size_list(field.type)) and _is_scalar(field.type.value_field)


def _may_hold_images(field: pa.Field) -> bool:
    """Return whether a column holds bytes, or structs with a field `bytes`."""
    is_image_struct = types.is_struct(field.type) and field.type.get_field_index("bytes") >= 0
    return is_binary_type(field.type) or is_image_struct


def _parse_features(schema: pa.Schema) -> Mapping[str, Any]:
    """Return the description that the `datasets` library stored for each column, if any."""
    return _decode_features((schema.metadata or {}).get(b"huggingface", b"{}"))


@cache
def _decode_features(encoded: bytes) -> Mapping[str, Any]:
    """Parse the metadata of `datasets`. The cache keeps the remark from being repeated."""
    try:
        metadata = json.loads(encoded)
        features = metadata.get("info", {}).get("features") or {}
    except (ValueError, AttributeError) as error:
        logger.info(
            "dataset.path: The Hugging Face metadata of a table is unreadable (%s), so the class "
            "names in it are not used. Save the table again, or set dataset.class_names.",
            error,
        )
        return {}
    # Older versions of the library write a list column as a list with the feature of its items.
    return {
        name: feature if isinstance(feature, dict) else {"feature": feature}
        for name, feature in features.items()
    }


def _list_declared_columns(schema: pa.Schema, feature_type: str) -> list[str]:
    """List the columns that the `datasets` library declared with a type, such as `Image`."""
    features = _parse_features(schema)
    return [name for name in schema.names if features.get(name, {}).get("_type") == feature_type]


def _rank_image_column(field: pa.Field) -> int:
    """Return a sort key that is smallest for the likeliest name of an image column."""
    name = normalize_name(field.name)
    return IMAGE_COLUMN_NAMES.index(name) if name in IMAGE_COLUMN_NAMES else len(IMAGE_COLUMN_NAMES)


def _derive_keys_and_extensions(
    paths: Sequence[str | None], n_rows: int
) -> tuple[list[str], list[str]]:
    """Derive each row's key and image extension from its file name.

    Unless every row has a distinct file name, the keys are row numbers. The default extension is
    `jpg`, which is harmless because images are decoded by their content.
    """
    names = [path or "" for path in paths]
    suffixes = [name.rpartition(".")[2].lower() for name in names]
    extensions = [suffix if suffix in IMAGE_EXTENSIONS else "jpg" for suffix in suffixes]
    keys = [derive_key(name).lstrip("/") if name else "" for name in names]
    if not keys or "" in keys or len(set(keys)) < len(keys):
        keys = [f"{row:06}" for row in range(n_rows)]
    return keys, extensions or ["jpg"] * n_rows
