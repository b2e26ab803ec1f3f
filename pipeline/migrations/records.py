"""Read the small records and the exports of a run directory in their earlier forms."""

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

SHARED_STAMPS_FILE = "shards.json"
"""All kinds of rows used to keep the stamps of their shards in this file."""


def is_same_stamp(recorded: str | int, current: str) -> bool:
    """Compare a shard's stamp with a recorded stamp, which used to be only the size of the file."""
    if isinstance(recorded, int):
        return current.partition("-")[0] == str(recorded)
    return recorded == current


def find_escaped_map(
    directory: str, escaped_key: str, extension: str, is_exported: Callable[[str], object]
) -> str | None:
    """Return the path of a map that was exported when a key did not yet become directories."""
    path = f"{directory}/{escaped_key}.{extension}"
    return path if is_exported(path) else None


def find_named_folders(
    indexed: Iterable[Mapping[str, Any]], names: Mapping[tuple[str, str | None], str]
) -> dict[str, str]:
    """Map today's names of an export's folders to those that they got when names had no ID.

    `indexed` is the result of `MapIndex.list_folders`, and `names` has today's name for each
    fingerprint and objective. A folder that holds several results is kept for none of them.
    """
    new_names: dict[str, set[str | None]] = {}
    for row in indexed:
        folder = row["path_min"].partition("/")[0].removesuffix(".zarr")
        if not re.search(r"-[0-9a-f]{10}$", folder):
            new_names.setdefault(folder, set()).add(
                names.get((row["fingerprint"], row["objective"]))
            )
    return {
        name: folder for folder, (name, *others) in sorted(new_names.items()) if name and not others
    }


def lacks_estimated_curves(points: pa.Table) -> bool:
    """Check whether curves.parquet has left its estimated curves empty, as it did at first."""
    names = points.column_names
    if "measure" not in names or "is_estimate" in names:
        return False
    return bool(pc.any(pc.starts_with(points["measure"], "estimated_")).as_py())


def upgrade_logged_command(command: str) -> str:
    """Spell a command of `command.txt` with today's job and settings."""
    text = "pixel-quorum " + command.removeprefix("jobs.").removeprefix("pixel-quorum ")
    metric = match[1] if (match := re.search(r" judge=(?:\S*:)?(\w+)", text)) else "regions"
    for old, new in {
        r"^pixel-quorum evaluate\b": "pixel-quorum run report=false",
        r" judge=([^\s,]+)(?!\S)": r" 'metrics=[\1]'",
        r"( '?\+*)judge\.": rf"\1metrics.{metric}.",
        r" masking@curve_masking=(\w+)(?!\S)": r" 'curve_maskings=[\1]'",
    }.items():
        text = re.sub(old, new, text)
    return text
