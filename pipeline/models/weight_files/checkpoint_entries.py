"""Collect the plain values that a checkpoint holds besides its weights."""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from safetensors import SafetensorError, safe_open
from torch import Tensor

from .checkpoint_files import INDEX_SUFFIX, is_safetensors, load_checkpoint_file
from .weights import find_state_dicts

TRAINING_SECTIONS = ("args", "hyper_parameters", "hparams", "config", "cfg", "opt", "options")
DATA_SECTIONS = ("datamodule_hyper_parameters", "data", "dataset", "dataset_meta", "data_config")
OTHER_SECTIONS = ("meta", "metadata", "model", "init_args", "preprocessing", "normalization")
SECTIONS = (*TRAINING_SECTIONS, *DATA_SECTIONS, *OTHER_SECTIONS, "pretrained_cfg")
"""The nested entries that are searched. Other entries may describe an augmentation or a teacher."""
MAX_DEPTH = 6
MAX_CHANNELS = 32
"""A larger tensor is not a mean or a standard deviation."""
UNREADABLE = object()
"""Stands for a value that only its own class could restore, such as an array of NumPy."""


def read_checkpoint_entries(path: str) -> dict[str, Any]:
    """Return the entries of a checkpoint as plain values. Code in the file is never run."""
    if path.endswith(INDEX_SUFFIX):
        return {}
    if is_safetensors(path):
        return _read_metadata(Path(path))
    content = load_checkpoint_file(path)
    if not isinstance(content, Mapping):
        return {}
    # A `mean` among the weights is a buffer of a network that normalises its input itself.
    states = dict(find_state_dicts(content))
    weight_keys = {*states.get("", ()), *states.keys() & {"model"}}
    return {key: _make_plain(value) for key, value in content.items() if key not in weight_keys}


def iter_sections(entries: Mapping[Any, Any]) -> Iterator[dict[str, Any]]:
    """Yield the entries that are set, with keys in lower case, and then their nested sections."""
    section = {
        str(key).lower(): value for key, value in entries.items() if value not in (None, "", [], {})
    }
    yield section
    for key in SECTIONS:
        if isinstance(section.get(key), dict):
            yield from iter_sections(section[key])


def is_readable(value: Any) -> bool:
    """Return whether a value was restored completely, and has the type that was saved."""
    if isinstance(value, _Attributes):
        return False
    if isinstance(value, dict | list | tuple):
        return all(map(is_readable, value.values() if isinstance(value, dict) else value))
    return value is not UNREADABLE


class _Attributes(dict):
    """The content of an object such as an `argparse.Namespace`."""


def _make_plain(value: Any, depth: int = 0) -> Any:
    """Convert tensors and the placeholders of pickled objects to lists and dictionaries."""
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, Tensor):
        return value.flatten().tolist() if value.numel() <= MAX_CHANNELS else UNREADABLE
    if depth > MAX_DEPTH:  # Objects can refer to each other.
        return UNREADABLE
    if isinstance(value, list | tuple):
        items = [_make_plain(item, depth + 1) for item in value]
        return tuple(items) if isinstance(value, tuple) else items
    if type(value) is dict or (isinstance(value, Mapping) and value):
        return {key: _make_plain(value[key], depth + 1) for key in value}
    attributes = getattr(value, "__dict__", {})
    if not attributes or "_parameters" in attributes:
        return UNREADABLE
    # OmegaConf keeps a container's items in `_content`, and a single value in `_val`.
    content = _make_plain(attributes.get("_content", attributes.get("_val", attributes)), depth)
    return _Attributes(content) if isinstance(content, dict) else content


def _read_metadata(file: Path) -> dict[str, Any]:
    """Read the texts in the header of a safetensors file, and parse those that are JSON."""
    try:
        with safe_open(file, "pt") as stored:
            metadata = stored.metadata() or {}
    except (OSError, SafetensorError):  # Loading the weights reports the damaged file.
        return {}
    return {key: _parse_json_or_text(text) for key, text in metadata.items()}


def _parse_json_or_text(text: str) -> Any:
    """Return the value of a JSON text, or any other text unchanged."""
    try:
        return json.loads(text)
    except ValueError:
        return text
