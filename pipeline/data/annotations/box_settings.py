"""Apply a dataset's settings to the boxes in a sample's JSON.

The JSON is changed only if its boxes are read differently. Rows record the hash of the JSON, so a
changed setting replaces exactly the rows that it concerns.
"""

import json
import math
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np

from ...errors import UsageError
from ..packers.boxes.coordinates import MAX_FRACTION, read_corners

BOX_SIZE_FIELD = "dataset.box_size"
BOX_READER_VERSION = 3
"""Increase it to have stored rows compared with their boxes once more."""


def parse_box_size(box_size: Any) -> float | list[float] | None:
    """Return None, a scale, or a width and a height. The command line gives a scale as a list."""
    if box_size is None:
        return None
    numbers = list(box_size) if isinstance(box_size, list | tuple) else [box_size]
    is_valid = all(type(number) in (int, float) and 0 < number < math.inf for number in numbers)
    if not (is_valid and len(numbers) in (1, 2)):
        raise UsageError(
            f"dataset.box_size={box_size}: Give the width and height of the annotated copies, as "
            "in [224,224], or their scale, as in 0.5."
        )
    return numbers if len(numbers) == 2 else numbers[0]


def apply_box_settings(
    content: bytes,
    box_format: str | None = None,
    box_units: str | None = None,
    box_size: float | Sequence[float] | None = None,
) -> bytes:
    """Add the size to a JSON, and convert its boxes unless an annotation reader has done so."""

    def apply(record: dict[str, Any]) -> dict[str, Any]:
        fields: dict[str, Any] = {BOX_SIZE_FIELD: box_size} if box_size else {}
        if (box_format or box_units) and record.get("boxes") and not record.get("box_frame"):
            numbers_N4 = np.array(record["boxes"], dtype=float).reshape(-1, 4)
            is_small = np.abs(numbers_N4).max() <= MAX_FRACTION
            units = box_units or ("fractions" if is_small else "pixels")
            numbers_N4 /= 100 if units == "percent" else 1
            fields["boxes"] = read_corners(numbers_N4, box_format or "xyxy").tolist()
            fields["box_frame"] = {"units": "pixels" if units == "pixels" else "fractions"}
        return fields

    return _update_record(content, apply)


def renumber_box_classes(content: bytes, renumber: Callable[[int], int]) -> bytes:
    """Convert the classes of boxes that are numbers instead of names."""

    def apply(record: dict[str, Any]) -> dict[str, Any]:
        classes = record.get("box_classes") or []
        renumbered = [renumber(x) if isinstance(x, int) else x for x in classes]
        return {"box_classes": renumbered} if renumbered != classes else {}

    return _update_record(content, apply)


def _update_record(content: bytes, list_fields: Callable[[Any], dict[str, Any]]) -> bytes:
    """Replace some fields of a JSON. A malformed one is left to the code that reads the boxes."""
    try:
        record = json.loads(content)
        fields = list_fields(record)
        return json.dumps(record | fields).encode() if fields else content
    except ValueError, TypeError, AttributeError, RecursionError:
        return content
