"""Read the boxes of Parquet and Arrow tables that contain images."""

import json
from collections.abc import Mapping
from functools import cached_property
from typing import Any

from pyarrow import types

from ..packers.boxes.coordinates import (
    UNNAMED_FORMATS,
    BoxConvention,
    UnclearBoxesError,
    convert_to_corners,
)
from ..packers.boxes.objects import (
    CLASS_FIELDS,
    OBJECT_COLUMNS,
    SIZE_COLUMNS,
    add_objects,
    find_field,
)
from ..packers.boxes.records import BoxSet, ImageBoxes, parse_image_size
from ..table_files import TableFile


class TableBoxes:
    """The boxes in a column such as `objects`. The first file settles their convention.

    Hugging Face datasets do not record whether `bbox` holds corners or a corner and a size. If the
    numbers do not show it either, the samples get a message instead of boxes. A column `boxes` that
    may hold corners is then read like that field of a sample's JSON, whose `form` is a setting.

    Args:
        first_file: The file whose schema stands for all files.
        features: What the `datasets` library recorded about each column of that file.

    Attributes:
        column: The name of the column with the boxes, or None if there is none.
    """

    def __init__(
        self, first_file: TableFile, features: Mapping[str, Any], convention: BoxConvention
    ):
        self._first_file = first_file
        self._given_convention = convention
        nested = [field.name for field in first_file.schema if types.is_nested(field.type)]
        self.column = find_field(nested, OBJECT_COLUMNS)
        # A plain list of boxes has its classes in a second list.
        holds_objects = self.column is None or self.column.lower() in ("objects", "annotations")
        self._class_column = None if holds_objects else find_field(nested, CLASS_FIELDS)
        self._class_names = find_declared_names(
            features.get(self._class_column or self.column or "")
        )

    def read_json_fields(self, file: TableFile) -> list[bytes]:
        """Return a JSON object with the boxes of each row, or an empty list without boxes."""
        if self.column is None:
            return []
        try:
            if self._is_passed_on:
                return [
                    json.dumps({"boxes": image.boxes, "box_classes": image.classes}).encode()
                    for image in self._read_numbers(file).images
                ]
            box_set, convention = self._first_boxes
            if file.url != self._first_file.url:
                box_set = self._read_numbers(file)
                convert_to_corners(box_set, UNNAMED_FORMATS, convention)
        except UnclearBoxesError as error:
            return [json.dumps({"boxes": [], "box_error": str(error)}).encode()] * sum(
                file.group_sizes
            )
        return [json.dumps(image.to_json_fields()).encode() for image in box_set.images]

    def describe(self) -> tuple[str, list[str]]:
        """Return the source of the boxes, and the reason why they cannot be used, if any."""
        if self._is_passed_on:
            return "the column boxes, read as xyxy unless the setting `form` says xywh", []
        try:
            return self._first_boxes[0].describe_source() if self.column else "", []
        except UnclearBoxesError as error:
            return "", [f"The boxes are not used. {error}"]

    @cached_property
    def _first_boxes(self) -> tuple[BoxSet, BoxConvention]:
        """The boxes of the first file, and the convention that they have settled."""
        box_set = self._read_numbers(self._first_file)
        return box_set, convert_to_corners(box_set, UNNAMED_FORMATS, self._given_convention)

    @cached_property
    def _is_passed_on(self) -> bool:
        """Whether the column is `boxes`, and corners are one of several possible readings."""
        if self.column != "boxes" or self._given_convention.box_units:
            return False
        try:
            _ = self._first_boxes
        except UnclearBoxesError as error:
            return "xyxy" in error.fitting_formats and not any(_read_sizes(self._first_file))
        return False

    def _read_numbers(self, file: TableFile) -> BoxSet:
        """Read a file's boxes as they are written, or raise UnclearBoxesError."""
        box_set = BoxSet(source=f"the column {self.column}")
        if self.column not in file.schema.names:  # A test split may come without annotations.
            box_set.images = [ImageBoxes(names=("",))] * sum(file.group_sizes)
            return box_set
        values = file.read_column(str(self.column))
        if self._class_column:
            pairs = zip(values, file.read_column(self._class_column), strict=True)
            values = [{"bbox": boxes or [], "category": classes or []} for boxes, classes in pairs]
        for row, (value, size) in enumerate(zip(values, _read_sizes(file), strict=True)):
            image = ImageBoxes(names=(f"row {row}",), size=size)
            box_set.images.append(image)
            try:
                add_objects(image, value, self._class_names)
            except ValueError, TypeError:
                raise UnclearBoxesError(
                    f"Expected a bbox of four numbers for each object in {box_set.source}, but "
                    f"row {row} holds {str(value)[:80]}. Give the boxes with dataset.boxes=<path>."
                ) from None
        return box_set


def find_declared_names(feature: Any) -> list[str]:
    """Return the class names that the `datasets` library recorded about a column, if any."""
    if isinstance(feature, list):
        return find_declared_names(feature[0]) if feature else []
    if not isinstance(feature, Mapping):
        return []
    if isinstance(feature.get("names"), list):
        return [str(name) for name in feature["names"]]
    return find_declared_names(feature.get(find_field(feature, ("feature", *CLASS_FIELDS)) or ""))


def _read_sizes(file: TableFile) -> list[tuple[float, float] | None]:
    """Return the image size that each row states, or None for each row."""
    for pair in SIZE_COLUMNS:
        width, height = (find_field(file.schema.names, [name]) for name in pair)
        if width and height:
            return list(
                map(
                    parse_image_size, file.read_column(width), file.read_column(height), strict=True
                )
            )
    return [None] * sum(file.group_sizes)
