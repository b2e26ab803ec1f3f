"""Images in tables, as the Hugging Face hub has them: which columns are the image and its label.

`datasets` writes into a file's schema what each column is; else names and types tell.
"""

import json
import os
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import PurePosixPath
from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from pipeline.data import IMAGE_EXTENSIONS
from pipeline.data.labels import (
    AmbiguousLabelError,
    LabelColumn,
    format_cell,
    interpret_label_column,
    normalize_name,
)
from pipeline.data.members import (
    TableCell,
    TableFile,
    is_binary_type,
    is_string_type,
    open_range_reader,
)
from pipeline.data.packers import derive_key
from pipeline.data.packers.table import (
    CLASS_NAME_COLUMN_NAMES,
    PATH_COLUMN_NAMES,
    collect_class_names,
    find_label_column,
)
from pipeline.data.path_conventions import parse_label_directory
from pipeline.data.shard_listing import to_local_path, translate_storage_errors
from pipeline.data.tar_index import ShardIndex, build_index_from_locations
from pipeline.errors import UsageError

IMAGES = ("image", "img", "picture", "photo", "pixels", "jpg", "png", "webp", "bytes")
"""Names of columns, the likeliest first, without case and punctuation."""
_PLAIN = (types.is_integer, types.is_floating, types.is_decimal, types.is_boolean, is_string_type)


@dataclass(frozen=True)
class ImageTables:
    """Tables of one kind, by URL. `image`: the column with images, where the user names one;
    `labels`: `names` where numbers are names of classes.

    Without a column of labels, folders such as `label=cat/` say the class.
    """

    urls: Sequence[str]
    image: str | None = None
    labels: str | None = None

    def build_index(self, url: str, name: str) -> ShardIndex:
        """The samples of one of the files, a shard of this name."""
        with translate_storage_errors("dataset.path", url), open_range_reader(url) as stored:
            file = TableFile(url)
            bytes_of, path_of = self._image_columns(file)
            rest = self._rest(file)
            groups = [(g, row) for g, count in enumerate(file.group_sizes) for row in range(count)]
            paths = self._read(file, path_of) if path_of else []
        keys, kinds = _keys(paths, len(groups))
        labels = self._labels(file)

        def members(place: int) -> Mapping[str, Any]:
            group, row = groups[place]
            found: dict[str, Any] = {kinds[place]: TableCell(url, group, row, (bytes_of,))}
            if labels[place] >= 0:
                found["cls"] = str(labels[place]).encode()
            return found | ({"json": TableCell(url, group, row, rest)} if rest else {})

        return build_index_from_locations(
            name, url, stored.stamp or "", keys, labels, kinds, members
        )

    @cached_property
    def class_names(self) -> list[str]:
        """Names of classes by index; none where labels are numbers without names."""
        if known := self._stated(self._first):
            return known
        if self._classes is not None and self._classes.names is not None:
            return self._classes.names
        beside = next(
            (
                name
                for name in self._first.schema.names
                if normalize_name(name) in CLASS_NAME_COLUMN_NAMES
            ),
            None,
        )
        rows = (
            (file.url, int(label), format_cell(name))
            for file in map(TableFile, self.urls if beside else ())
            for label, name in zip(self._labels(file), self._read(file, str(beside)), strict=True)
        )
        return collect_class_names(rows, self._refused)

    def _stated(self, file: TableFile) -> list[str]:
        """Names of classes that `datasets` has noted in a file."""
        known = _features(file.schema).get(self._label or "", {}).get("names")
        return [str(name) for name in known] if isinstance(known, list) else []

    def _refused(self, url: str, said: str, expected: str) -> UsageError:
        return UsageError(f"dataset.path: {url}: {said!r}: expected {expected}")

    @cached_property
    def _first(self) -> TableFile:
        with translate_storage_errors("dataset.path", self.urls[0]):
            return TableFile(self.urls[0])

    def _image_columns(self, file: TableFile) -> tuple[str, str | None]:
        """The column with the bytes of images, and the one with the names of their files."""
        schema = file.schema
        features = _features(schema)
        fitting = list(filter(_holds_images, schema))
        if self.image is not None:
            fitting = [field for field in fitting if field.name == self.image]
        marked = [f for f in fitting if features.get(f.name, {}).get("_type") == "Image"]
        found = marked or sorted(fitting, key=lambda field: _rank(field.name, IMAGES))
        if not found or (self.image is None and len(marked) > 1):
            known = ", ".join(f"{field.name} ({field.type})" for field in schema)[:300]
            several = "several columns with images" if found else "no column with images"
            raise UsageError(
                f"dataset.path: {file.url} has {several}; name one by dataset.image=<column>; "
                f"its columns: {known}"
            )
        field = found[0]
        if is_binary_type(field.type):
            return field.name, None
        path = f"{field.name}.path" if field.type.get_field_index("path") >= 0 else None
        return f"{field.name}.bytes", path

    @cached_property
    def _label(self) -> str | None:
        """The column with labels."""
        schema = self._first.schema
        features = _features(schema)
        marked = [n for n in schema.names if features.get(n, {}).get("_type") == "ClassLabel"]
        plain = [field.name for field in filter(_is_plain, schema)]
        return find_label_column(marked or plain) or next(iter(marked), None)

    @cached_property
    def _classes(self) -> LabelColumn | None:
        """What labels mean, as in a list; None for whole numbers, which are class indices."""
        if self._label is not None and self.labels is None:
            kind = self._first.schema.field(self._label).type
            if types.is_integer(kind):
                return None
        cells: dict[str, int] = {}
        for url in self.urls:
            for value in self._cells(TableFile(url)):
                cells.setdefault(value, len(cells) + 1)
        try:
            return interpret_label_column(cells, names_only=self.labels == "names")
        except AmbiguousLabelError as error:
            said = f"{error.args[0]!r}: expected {error.args[1]}"
            raise UsageError(
                f"dataset.path: column {self._label}: {said}; dataset.labels=names takes every "
                "value as the name of a class"
            ) from None

    def _cells(self, file: TableFile) -> list[str]:
        """Labels as a list has them."""
        if self._label is not None:
            return [format_cell(value) for value in self._read(file, self._label)]
        folders = PurePosixPath(file.url).parts[:-1]
        return [next(filter(None, map(parse_label_directory, folders)), "")] * sum(file.group_sizes)

    def _labels(self, file: TableFile) -> np.ndarray:
        """Class indices, -1 where there is none."""
        if self._classes is None:
            found = self._read(file, str(self._label))
            own, known = self._stated(file), self._stated(self._first)
            if own[: len(known)] != known[: len(own)]:  # another order, or other classes
                if lost := [name for name in own if name not in known]:
                    raise self._refused(file.url, lost[0], f"a class that {self._first.url} has")
                place = dict(enumerate(map(known.index, own)))
                found = map(place.get, found)
        else:
            found = [self._classes.index[value] for value in self._cells(file)]
        return np.array([-1 if value is None else value for value in found], dtype=np.int64)

    def _rest(self, file: TableFile) -> tuple[str, ...]:
        """Columns that json holds: text, numbers, boxes."""
        boxes = [f for f in file.schema if types.is_list(f.type) and "box" in f.name.lower()]
        return tuple(field.name for field in (*filter(_is_plain, file.schema), *boxes))

    def _read(self, file: TableFile, column: str) -> list[Any]:
        return [
            value
            for group in range(len(file.group_sizes))
            for value in file.read_group(group, [column]).column(0).to_pylist()
        ]


def _is_plain(field: pa.Field) -> bool:
    return any(fits(field.type) for fits in _PLAIN)


def is_path_list(url: str) -> bool:
    """Whether a table on a disk names files of images instead of holding any."""
    if not os.path.isfile(to_local_path(url) or ""):
        return False
    schema = TableFile(url).schema
    named = any(normalize_name(name) in ("path", *PATH_COLUMN_NAMES) for name in schema.names)
    return named and not any(map(_holds_images, schema))


def _holds_images(field: pa.Field) -> bool:
    """Whether a column may: of bytes, or of structs with such."""
    struct = types.is_struct(field.type) and field.type.get_field_index("bytes") >= 0
    return is_binary_type(field.type) or struct


def _features(schema: pa.Schema) -> Mapping[str, Any]:
    """What `datasets` says of each column."""
    try:
        held = json.loads((schema.metadata or {}).get(b"huggingface", b"{}"))
        found = held.get("info", {}).get("features") or {}
    except (ValueError, AttributeError):
        return {}
    return {name: of for name, of in found.items() if isinstance(of, dict)}


def _rank(name: str, known: Sequence[str]) -> int:
    plain = normalize_name(name)
    return known.index(plain) if plain in known else len(known)


def _keys(paths: Sequence[str | None], count: int) -> tuple[list[str], list[str]]:
    """A key and an extension for each row: its file's, where all have one of their own."""
    names = [path or "" for path in paths]
    ends = [name.rpartition(".")[2].lower() for name in names]
    kinds = [end if end in IMAGE_EXTENSIONS else "jpg" for end in ends] or ["jpg"] * count
    known = [derive_key(name).lstrip("/") if name else "" for name in names]
    if not known or "" in known or max(Counter(known).values()) > 1:
        return [f"{row:06}" for row in range(count)], kinds
    return known, kinds
