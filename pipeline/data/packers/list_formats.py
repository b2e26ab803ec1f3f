"""Convert every format of image list to CSV, so that one reader decides what the columns mean."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq

from ...core.system.csv_text import format_csv
from ...core.system.error_messages import translate_errors
from ..classes.labels import format_cell
from ..file_types import IMAGE_EXTENSIONS
from .lines import build_line_error, read_annotation_text, read_numbered_lines

LIST_SUFFIXES = (".csv", ".tsv", ".json", ".jsonl", ".ndjson", ".txt", ".lst")
"""The suffixes of text files that list images."""
PATH_AND_LABEL = re.compile(
    rf'"?(?P<path>[^,;|\t]*?\.(?:{"|".join(IMAGE_EXTENSIONS)}))"?'
    r"(?:(?P<gap>[\s,;|]+)(?P<label>.*))?",
    re.I,
)
"""Matches a line with the path of an image file. `label` is whatever follows the path."""
_ID_AND_INDICES = re.compile(r"(?P<path>[^\s,;|]+)(?P<gap>\s+)(?P<label>[0-9]+(?:\s+[0-9]+)*)")
"""Matches a line whose image has no extension, as in the lists of Oxford-IIIT Pet."""
UNNAMED_COLUMN = "column_{}"
"""The name of a field of such lines, counted from 1."""
_INDEX = re.compile(r"-?[0-9]+")
_FRACTION = re.compile(r"-?[0-9]*\.[0-9]+(e-?[0-9]+)?|[0-9]e-[0-9]+", re.I)
_TINY_IMAGENET_LINE = re.compile(
    r"(?:(?P<synset>n\d{8})_)?\S+\s+(?(synset)|(?P<label>n\d{8})\s+)(?P<box>(?:\d+\s+){3}\d+)"
)
"""Matches a line of Tiny ImageNet's `val_annotations.txt`, or of a class's `<ID>_boxes.txt`."""
_NAME_AND_BOX = re.compile(r"(?P<label>[^\W\d_].*?) (?P<bbox>(?:[0-9.]+ ){3}[0-9.]+)")


def read_as_csv_text(
    path: Path, encoding: str | None, option: str, *, has_label_sets: bool = False
) -> str:
    """Read a list of images as delimited text with a header. Other formats are converted to CSV.

    `has_label_sets` says that all fields behind the path of a text line are labels.
    """
    suffix = path.suffix.lower()
    if suffix == ".parquet":
        with translate_errors(
            f"{path} cannot be read", "Check that it exists and is an intact Parquet file."
        ):
            return _format_as_csv(pq.read_table(path).to_pylist())
    if suffix in (".jsonl", ".ndjson"):
        return _format_as_csv(
            _parse_json(path, line_number, line, dict, "a JSON object")
            for line_number, line in read_numbered_lines(path)
        )
    text = read_annotation_text(path, encoding=encoding, option=option)
    if suffix == ".json":
        expected = "a list with one object per image"
        records = _parse_json(path, 1, text, list, expected)
        if not all(isinstance(record, dict) for record in records):
            raise build_line_error(path, 1, text, expected)
        return _format_as_csv(records)
    if suffix in (".txt", ".lst"):
        return _convert_path_lines(text, has_label_sets)
    return text


def _convert_path_lines(text: str, has_label_sets: bool) -> str:
    """Convert lines of a path, an optional label and an optional box to CSV. Keep other text."""
    filled = [line.strip() for line in text.split("\n") if line.strip()]
    matches = [PATH_AND_LABEL.fullmatch(line) for line in filled]
    if not all(matches):
        matches = [_ID_AND_INDICES.fullmatch(line) for line in filled if not line.startswith("#")]
    if not matches or not all(matches):
        return text
    records = [{"path": match["path"], "label": match["label"]} for match in matches if match]
    lines = [_TINY_IMAGENET_LINE.fullmatch(match[0]) for match in matches if match]
    boxes = [_NAME_AND_BOX.fullmatch((x["label"] or "").replace("\t", " ")) for x in records]
    for found, read in ((lines, _read_tiny_imagenet_line), (boxes, re.Match.groupdict)):
        if all(found):
            pairs = zip(records, filter(None, found), strict=True)
            return _format_as_csv(record | read(match) for record, match in pairs)
    rows = [_split_behind_path(match) for match in matches if match]
    if has_label_sets or not (names := _name_columns(rows)):
        return _format_as_csv(records)
    return _format_as_csv(
        {"path": record["path"], **dict(zip(names, row, strict=True))}
        for record, row in zip(records, rows, strict=True)
    )


def _read_tiny_imagenet_line(match: re.Match[str]) -> dict[str, Any]:
    """Return the label and the box, whose right and bottom pixels belong to the object."""
    left, top, right, bottom = map(int, match["box"].split())
    corners = {"left": left, "top": top, "right": right + 1, "bottom": bottom + 1}
    return {"label": match["synset"] or match["label"], **corners}


def _split_behind_path(match: re.Match[str]) -> list[str]:
    """Split the rest of a line at the separator that follows its path."""
    separator = (match["gap"] or "").strip(" ")[:1] or None
    return [field.strip() for field in (match["label"] or "").split(separator)]


def _name_columns(rows: Sequence[Sequence[str]]) -> list[str]:
    """Name the fields behind the paths if they form columns, and are not one label or one set.

    A confidence cannot be a label. A further integer may be a label, a prediction or a camera, so
    no column is called `label` then, and the user has to choose.
    """
    if len(set(map(len, rows))) > 1 or len(rows[0]) < 2:
        return []
    first, *others = columns = list(zip(*rows, strict=True))
    names = [UNNAMED_COLUMN.format(number) for number in range(2, 2 + len(columns))]
    values = {value for column in columns for value in column}
    if all(map(_INDEX.fullmatch, values)):
        is_vector = len(columns) > 2 and values <= {"-1", "0", "1"}
        return [] if is_vector else names
    further_values = [value for column in others for value in column]
    if not any(map(_FRACTION.fullmatch, further_values)):
        return []  # A name may have several words, as in `Boeing 707`.
    if not all(_FRACTION.fullmatch(value) or _INDEX.fullmatch(value) for value in further_values):
        return names
    return names if any(map(_FRACTION.fullmatch, first)) else ["label", *names[1:]]


def _parse_json(path: Path, line_number: int, text: str, required_type: type, expected: str) -> Any:
    """Parse JSON text, and raise UsageError if it is invalid or not of the required type."""
    try:
        value = json.loads(text)
    except ValueError, RecursionError:
        raise build_line_error(path, line_number, text, "JSON") from None
    if not isinstance(value, required_type):
        raise build_line_error(path, line_number, text, expected)
    return value


def _format_as_csv(records: Iterable[Mapping[str, Any]]) -> str:
    """Write records as CSV with a column for every field. Nested values are written as JSON."""
    rows = [{name: _format_value(value) for name, value in row.items()} for row in records]
    return format_csv(list(dict.fromkeys(name for row in rows for name in row)), rows)


def _format_value(value: Any) -> str:
    """Return the cell for one field of a record."""
    return json.dumps(value, default=str) if isinstance(value, dict | list) else format_cell(value)
