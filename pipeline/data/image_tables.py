"""Index Parquet and Arrow files that contain images, as datasets on the Hugging Face hub do.

The `datasets` library records the role of each column in the file's schema. Without that record,
the image and label columns are recognised by their names and types.
"""

import json
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any

import fsspec
import numpy as np
import pyarrow as pa
from pyarrow import types

from ..errors import UsageError
from .byte_ranges import open_range_reader
from .file_types import IMAGE_EXTENSIONS
from .labels import (
    AmbiguousLabelError,
    LabelColumn,
    format_cell,
    interpret_label_column,
)
from .locations import to_local_path, translate_storage_errors
from .members import TableCell
from .packers.column_names import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    collect_class_names,
    find_label_column,
)
from .packers.entries import derive_key
from .packers.metadata_lists import METADATA_FILE_NAMES
from .path_conventions import parse_label_directory
from .patterns import escape_existing_prefix, is_glob_pattern
from .shard_index import ShardIndex, build_index_from_locations
from .strings import normalize_name
from .table_files import TABLE_SUFFIXES, TableFile, is_binary_type, is_string_type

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
    """

    urls: Sequence[str]
    image: str | None = None
    labels: str | None = None

    def build_index(self, url: str, name: str) -> ShardIndex:
        """Index one table without reading its images.

        Args:
            url: One of `urls`.
            name: The name of the shard in result rows.

        Returns:
            An index with one sample per row. A sample has its image, its label as the member
            `cls`, and the row's other simple columns as the member `json`.

        Raises:
            UsageError: If the file cannot be read, or its image column or labels are ambiguous.
        """
        with translate_storage_errors("dataset.path", url), open_range_reader(url) as reader:
            file = TableFile(url)
            bytes_column, path_column = self._find_image_columns(file)
            json_columns = _list_json_columns(file.schema)
            paths = _read_column(file, path_column) if path_column else []
        rows = [(group, row) for group, size in enumerate(file.group_sizes) for row in range(size)]
        keys, extensions = _derive_keys_and_extensions(paths, len(rows))
        labels = self._read_labels(file)

        def get_members(position: int) -> Mapping[str, Any]:
            """Return a row's image location, and its label and JSON location if it has them."""
            group, row = rows[position]
            image = TableCell(url, group, row, (bytes_column,))
            members: dict[str, Any] = {extensions[position]: image}
            if labels[position] >= 0:
                members["cls"] = str(labels[position]).encode()
            if json_columns:
                members["json"] = TableCell(url, group, row, json_columns)
            return members

        stamp = reader.stamp or ""
        return build_index_from_locations(name, url, stamp, keys, labels, extensions, get_members)

    @cached_property
    def class_names(self) -> list[str]:
        """The class names by index. The list is empty if the labels are numbers without names."""
        if declared := self._get_declared_class_names(self._first_file):
            return declared
        if self._parsed_labels is not None and self._parsed_labels.names is not None:
            return self._parsed_labels.names
        for column in self._first_file.schema.names:
            if normalize_name(column) in CLASS_NAME_COLUMN_NAMES:
                return self._read_class_name_column(column)
        return []

    def _read_class_name_column(self, column: str) -> list[str]:
        """Collect the class names from a column that names the class of each row."""
        rows = (
            (file.url, int(label), format_cell(name))
            for file in map(TableFile, self.urls)
            for label, name in zip(self._read_labels(file), _read_column(file, column), strict=True)
        )
        return collect_class_names(rows, _build_value_error)

    def _get_declared_class_names(self, file: TableFile) -> list[str]:
        """Return the class names that `datasets` recorded in a file's schema, or an empty list."""
        names = _parse_features(file.schema).get(self._label_column or "", {}).get("names")
        return [str(name) for name in names] if isinstance(names, list) else []

    @cached_property
    def _first_file(self) -> TableFile:
        """The file whose schema stands for all files."""
        with translate_storage_errors("dataset.path", self.urls[0]):
            return TableFile(self.urls[0])

    def _find_image_columns(self, file: TableFile) -> tuple[str, str | None]:
        """Return the column with the image bytes, and the column with file names or None.

        The setting `image` chooses the column. Without it, the column that the file declares as an
        image is used, or else the likeliest column.

        Raises:
            UsageError: If no column fits, or if several are declared as images and `image` is not
                set.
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
        if declared := _list_declared_columns(schema, "ClassLabel"):
            return find_label_column(declared) or declared[0]
        return find_label_column(field.name for field in schema if _is_scalar(field))

    @cached_property
    def _parsed_labels(self) -> LabelColumn | None:
        """The meaning of the labels in all files, or None if they are integer class indices.

        Raises:
            UsageError: If the values are neither clearly class indices nor clearly class names.
        """
        if self._label_column is not None and self.labels is None:
            label_type = self._first_file.schema.field(self._label_column).type
            if types.is_integer(label_type):
                return None
        cells: dict[str, int] = {}
        for url in self.urls:
            for cell in self._read_label_cells(TableFile(url)):
                cells.setdefault(cell, len(cells) + 1)
        try:
            return interpret_label_column(cells, names_only=self.labels == "names")
        except AmbiguousLabelError as error:
            cell, expected = error.args
            raise UsageError(
                f"dataset.path: Expected {expected} in the column {self._label_column}, but found "
                f"{cell!r}. Set dataset.labels=names to treat every value as a class name."
            ) from None

    def _read_label_cells(self, file: TableFile) -> list[str]:
        """Return each row's label as text, from the label column or from a `label=` directory."""
        if self._label_column is not None:
            return [format_cell(value) for value in _read_column(file, self._label_column)]
        directories = PurePosixPath(file.url).parts[:-1]
        label = next(filter(None, map(parse_label_directory, directories)), "")
        return [label] * sum(file.group_sizes)

    def _read_labels(self, file: TableFile) -> np.ndarray:
        """Return the class index of each row of a file, with -1 for no label."""
        if self._parsed_labels is None:
            labels = self._align_labels(file, _read_column(file, str(self._label_column)))
        else:
            labels = [self._parsed_labels.index[cell] for cell in self._read_label_cells(file)]
        return np.array([-1 if label is None else label for label in labels], dtype=np.int64)

    def _align_labels(self, file: TableFile, labels: list[Any]) -> list[Any]:
        """Renumber a file's labels if it declares its classes differently from the first file.

        A renumbered label becomes None if it is not the index of one of the file's classes.

        Raises:
            UsageError: If renumbering is needed and the file has a class that the first file lacks.
        """
        file_names = self._get_declared_class_names(file)
        first_names = self._get_declared_class_names(self._first_file)
        if file_names[: len(first_names)] == first_names[: len(file_names)]:
            return labels
        for name in file_names:
            if name not in first_names:
                raise _build_value_error(file.url, name, f"a class that {self._first_file.url} has")
        new_labels = dict(enumerate(map(first_names.index, file_names)))
        return [new_labels.get(label) for label in labels]


def find_image_tables(path: str) -> list[str]:
    """List the table files with images that a value of `dataset.path` names.

    Args:
        path: A table file, a glob of table files, or a directory, which is searched recursively.

    Returns:
        The sorted paths or URLs. The list is empty if the path names something other than tables.

    Raises:
        UsageError: If a glob of tables matches nothing, or the storage cannot be listed.
    """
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
    """Check whether a local table lists image files instead of containing the images.

    Args:
        url: The path or URL of a Parquet or Arrow file.

    Returns:
        True if the file is local, has a column of paths, and has no column that could hold images.
    """
    if not os.path.isfile(to_local_path(url) or ""):
        return False
    schema = TableFile(url).schema
    has_paths = any(normalize_name(name) in ("path", *PATH_COLUMN_NAMES) for name in schema.names)
    return has_paths and not any(map(_may_hold_images, schema))


def _glob_tables(pattern: str, setting_value: str) -> list[str]:
    """List the table files that match a glob. Errors quote `setting_value` as the path."""
    local_pattern = to_local_path(pattern)
    with translate_storage_errors("dataset.path", setting_value):
        url = pattern if local_pattern is None else escape_existing_prefix(local_pattern)
        fs, fs_pattern = fsspec.core.url_to_fs(url)
        listing: Any = fs.glob(fs_pattern, detail=True)
        # Spark gives its output directories names that end in .parquet.
        files = (str(name) for name, info in listing.items() if info.get("type") != "directory")
        tables = sorted(filter(_is_image_table_name, files))
    return [fs.unstrip_protocol(name) for name in tables] if local_pattern is None else tables


def _is_image_table_name(path: str) -> bool:
    """Return whether a file is a table other than a metadata list or a cache file of `datasets`."""
    name = path.rpartition("/")[2]
    is_auxiliary = name in METADATA_FILE_NAMES or name.startswith("cache-")
    return name.endswith(TABLE_SUFFIXES) and not is_auxiliary


def _build_value_error(url: str, value: str, expected: str) -> UsageError:
    """Build the error for a label or class name that contradicts the rest of the tables."""
    return UsageError(
        f"dataset.path: Expected {expected} in {url}, but found {value!r}. Correct the labels in "
        "this table."
    )


def _read_column(file: TableFile, column: str) -> list[Any]:
    """Read all values of one column or struct field."""
    return [
        value
        for group in range(len(file.group_sizes))
        for value in file.read_group(group, [column]).column(0).to_pylist()
    ]


def _list_json_columns(schema: pa.Schema) -> tuple[str, ...]:
    """List the columns that form a sample's JSON member: texts, numbers and boxes."""
    scalars = [field.name for field in schema if _is_scalar(field)]
    lists = [field.name for field in schema if types.is_list(field.type)]
    return (*scalars, *(name for name in lists if "box" in name.lower()))


def _is_scalar(field: pa.Field) -> bool:
    """Return whether a column holds single numbers, booleans or texts."""
    return any(is_type(field.type) for is_type in _SCALAR_TYPE_CHECKS)


def _may_hold_images(field: pa.Field) -> bool:
    """Return whether a column holds bytes, or structs with a field `bytes`."""
    is_image_struct = types.is_struct(field.type) and field.type.get_field_index("bytes") >= 0
    return is_binary_type(field.type) or is_image_struct


def _parse_features(schema: pa.Schema) -> Mapping[str, Any]:
    """Return the description that the `datasets` library stored for each column, if any."""
    try:
        metadata = json.loads((schema.metadata or {}).get(b"huggingface", b"{}"))
        features = metadata.get("info", {}).get("features") or {}
    except (ValueError, AttributeError):
        return {}
    return {name: feature for name, feature in features.items() if isinstance(feature, dict)}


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
