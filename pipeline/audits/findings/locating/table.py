"""Write the located boxes as a table that users can correct and pass back as `dataset.boxes`."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

from ....core.storage import Storage
from ....core.system.csv_text import format_csv
from ....data.parsing.text_reading import read_optional_file
from ..rows import BOXES_FILE

COLUMNS: Sequence[str] = ("path", "class_name", "left", "top", "right", "bottom")

HASH_FILE = "findings/located_boxes.sha256"
"""The hash of the table as it was written. A table with another hash holds a user's corrections."""


def save_box_table(run: Storage, located: Mapping[str, Any], class_names: Sequence[str]) -> None:
    """Write the detected object boxes to a CSV file, unless the user has edited that file."""
    records = []
    for image_id, entry in sorted({**located["objects"], **located["mistakes"]}.items()):
        key, label = image_id.partition("\t")[2], int(entry["label"])
        name = class_names[label] if label < len(class_names) else str(label)
        records += [dict(zip(COLUMNS, [key, name, *box], strict=True)) for box in entry["boxes"]]
    table = run.location(BOXES_FILE)
    existing, written_hash = map(read_optional_file, (table, run.location(HASH_FILE)))
    if existing is not None and _hash_content(existing) != written_hash:
        print(
            f"warning: Your changes to {table} are kept, but not used. Add dataset.boxes={table}."
        )
    elif records:
        content = format_csv(COLUMNS, records).encode()
        run.write(run.path(BOXES_FILE), content)
        run.write(run.path(HASH_FILE), _hash_content(content))
    elif existing is not None:
        run.remove(run.path(BOXES_FILE))


def _hash_content(content: bytes) -> bytes:
    """Return the hexadecimal hash of a file's content."""
    return hashlib.sha256(content).hexdigest().encode()
