"""Read the user's own columns, such as `camera`, from the JSON and DICOM headers of samples."""

import json
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from .decoding.dicom_columns import read_dicom_columns
from .file_types import EXTENSIONS_BY_FORMAT
from .members import read_member_start, read_sample_members
from .samples import SampleRef

RESERVED_FIELDS = frozenset({"label", "labels", "cls", "class_name", "box_error"})
"""The fields of a sample's JSON that are not the user's own columns."""
READER_THREADS = 16
USUAL_HEADER_BYTES = 1 << 16


def parse_columns(member: bytes | str) -> dict[str, Any]:
    """Return the single values in a sample's JSON and in its field `attributes`, by name."""
    try:
        record = json.loads(member)
    except ValueError, RecursionError:  # The reader of boxes reports a damaged member.
        return {}
    if not isinstance(record, Mapping):
        return {}
    nested = record.get("attributes")
    fields = {**record, **(nested if isinstance(nested, Mapping) else {})}
    return {
        name: value
        for name, value in fields.items()
        if isinstance(value, str | int | float) and name not in RESERVED_FIELDS
    }


def read_columns(refs: Sequence[SampleRef], *, with_headers: bool = True) -> list[dict[str, Any]]:
    """Read the columns of each sample without its image, and optionally those of DICOM headers."""
    with ThreadPoolExecutor(READER_THREADS, thread_name_prefix="columns") as pool:
        return list(pool.map(partial(_read_sample_columns, with_header=with_headers), refs))


def _read_sample_columns(ref: SampleRef, with_header: bool) -> dict[str, Any]:
    if ref.error:
        return {}
    try:
        member = read_sample_members(ref, ["json"]).get("json", b"{}")
        return (read_header_columns(ref) if with_header else {}) | parse_columns(member)
    except ValueError, FileNotFoundError, PermissionError:  # The sample becomes a failed row.
        return {}


def read_header_columns(ref: SampleRef) -> dict[str, str]:
    """Read the columns of a DICOM file, if possible from its first bytes alone."""
    name = next(filter(ref.members.__contains__, EXTENSIONS_BY_FORMAT["DICOM"]), None)
    if name is None:
        return {}
    try:
        columns = read_dicom_columns(read_member_start(ref, name, USUAL_HEADER_BYTES))
        return columns or read_dicom_columns(read_sample_members(ref, [name])[name])
    except ValueError, FileNotFoundError, PermissionError:
        return {}
