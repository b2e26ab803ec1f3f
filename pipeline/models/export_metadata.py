"""Read what a file of ONNX or torch.export records about its classes and its preprocessing."""

import json
import zipfile
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ..data.classes.label_sets import parse_literal
from ..errors import UsageError
from .recorded_options import RecordedOptions
from .weight_files.checkpoint_entries import iter_sections

ULTRALYTICS_PREPROCESSING = {
    "interpolation": "bilinear",
    "mean": [0.0],
    "std": [1.0],
    "crop_pct": 1.0,
    "crop_mode": "center",
}
"""Its classifiers read the central square with values from 0 to 1, which exports do not state."""
MAX_METADATA_BYTES = 1 << 24


def interpret_export_metadata(path: str, metadata: Mapping[str, Any]) -> RecordedOptions:
    """Read the keys of checkpoints and of Ultralytics. Its other tasks raise UsageError."""
    entries = {key: _parse_value(value) for key, value in metadata.items()}
    entries.setdefault("class_names", entries.get("names"))
    if entries.get("author") == "Ultralytics":
        if entries.get("task", "classify") != "classify":
            raise UsageError(
                f"model={path}: This export of Ultralytics has the task {entries['task']}, but "
                "only its classifiers can be read. Give a model of the task classify."
            )
        entries = ULTRALYTICS_PREPROCESSING | {"in_chans": entries.get("channels")} | entries
    return RecordedOptions(list(iter_sections(entries)))


def read_program_metadata(path: str) -> dict[str, Any]:
    """Return the JSON object in a program's extra file `config.txt`, if there is one."""
    with zipfile.ZipFile(path) as archive, suppress(ValueError):
        for name in archive.namelist():
            if name.endswith("/extra/config.txt"):
                with archive.open(name) as file:
                    content = json.loads(file.read(MAX_METADATA_BYTES))
                return content if isinstance(content, dict) else {}
    return {}


def _parse_value(value: Any) -> Any:
    """Restore a list or dictionary from the text that ONNX stores."""
    with suppress(ValueError):
        return parse_literal(value)
    return value
