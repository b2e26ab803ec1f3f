"""Collect the plain values that a checkpoint holds besides its weights."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import SafetensorError, safe_open
from torch import Tensor

from .checkpoint_files import INDEX_SUFFIX, is_safetensors, load_checkpoint_file
from .normalising_buffers import BUFFER_NAME, read_normalisation
from .numpy_values import PickledArray
from .weights import find_state_dicts

TRAINING_SECTIONS = ("args", "hyper_parameters", "hparams", "config", "cfg", "opt", "options")
DATA_SECTIONS = ("datamodule_hyper_parameters", "data", "dataset", "dataset_meta", "data_config")
OTHER_SECTIONS = ("meta", "metadata", "model", "init_args", "preprocessing", "normalization")
SECTIONS = (*TRAINING_SECTIONS, *DATA_SECTIONS, *OTHER_SECTIONS, "pretrained_cfg")
"""The nested entries that are searched. Other entries may describe an augmentation or a teacher."""
TRANSFORM_KEY = re.compile(r"((val|eval|test|train|data)_)?(transforms?|preprocess|normali[sz]e)")
"""The entries in which a `Normalize` of torchvision states the mean and the std."""
BUFFERS_KEY = "normalising buffers"
"""The entry for a mean and a std among the weights, with which a network normalises its input."""
MAX_DEPTH = 6
MAX_CHANNELS = 32
"""A larger tensor is not a mean or a standard deviation."""


@dataclass(frozen=True)
class Unreadable:
    """Stands for a value that only its own code could restore.

    If the value is itself a class or a function, `name` is its dotted name.
    """

    name: str = ""


def read_checkpoint_entries(path: str) -> dict[str, Any]:
    """Return the entries of a checkpoint as plain values. Code in the file is never run."""
    if path.endswith(INDEX_SUFFIX):
        return {}
    if is_safetensors(path):
        return _read_metadata(Path(path))
    content = load_checkpoint_file(path)
    if not isinstance(content, Mapping):
        return {}
    states = dict(find_state_dicts(content))
    weight_keys = {*states.get("", ()), *states.keys() & {"model"}}
    entries = {key: _make_plain(value) for key, value in content.items() if key not in weight_keys}
    return entries | _read_buffers(item for state in states.values() for item in state.items())


def _read_buffers(tensors: Iterable[tuple[str, Tensor]]) -> dict[str, Any]:
    """Return the entry `BUFFERS_KEY`, if some weights are a normalisation."""
    values = read_normalisation(tensors)
    return {BUFFERS_KEY: values} if values else {}


def iter_sections(entries: Mapping[Any, Any]) -> Iterator[dict[str, Any]]:
    """Yield the entries that are set, with keys in lower case, and then their nested sections."""
    section = {
        str(key).lower(): value for key, value in entries.items() if value not in (None, "", [], {})
    }
    yield section
    for key in SECTIONS:
        if isinstance(section.get(key), dict):
            yield from iter_sections(section[key])
    for key in sorted(filter(TRANSFORM_KEY.fullmatch, section), key=lambda key: "train" in key):
        yield from _iter_normalisations(section[key])


def _iter_normalisations(value: Any) -> Iterator[dict[str, Any]]:
    """Yield the mean and the std of each step of a transform that has both."""
    if isinstance(value, dict) and value.keys() >= {"mean", "std"}:
        yield {"mean": value["mean"], "std": value["std"]}
    elif isinstance(value, dict | list | tuple):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _iter_normalisations(item)


def is_readable(value: Any) -> bool:
    """Return whether a value was restored completely, and has the type that was saved."""
    if isinstance(value, _Attributes | _ArrayItems | Unreadable):
        return False
    if isinstance(value, dict | list | tuple):
        return all(map(is_readable, value.values() if isinstance(value, dict) else value))
    return True


class _Attributes(dict):
    """The content of an object such as an `argparse.Namespace`."""


class _ArrayItems(list):
    """The content of a NumPy array."""


def _make_plain(value: Any, depth: int = 0) -> Any:
    """Convert tensors and the placeholders of pickled objects to lists and dictionaries."""
    if isinstance(value, np.ndarray | np.generic):  # The caller's process has allowed NumPy.
        value = value.ravel().tolist() if value.ndim else value.item()
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, Tensor):
        return value.flatten().tolist() if value.numel() <= MAX_CHANNELS else Unreadable()
    if isinstance(value, type):
        return Unreadable(value.__name__)
    if depth > MAX_DEPTH:  # Objects can refer to each other.
        return Unreadable()
    if isinstance(value, PickledArray):
        content = Unreadable() if (items := value.decode()) is None else _make_plain(items, depth)
        return _ArrayItems(content) if isinstance(content, list) else content
    if isinstance(value, list | tuple):
        items = [_make_plain(item, depth + 1) for item in value]
        return tuple(items) if isinstance(value, tuple) else items
    if type(value) is dict or (isinstance(value, Mapping) and value):
        return {key: _make_plain(value[key], depth + 1) for key in value}
    attributes = getattr(value, "__dict__", {})
    if "_parameters" in attributes:  # A module is read only if it is a `Normalize` or a `Compose`.
        keys = ("mean", "std") if "inplace" in attributes else ("transforms",)
        attributes = {key: attributes[key] for key in keys if key in attributes}
    if not attributes:
        return Unreadable()
    # OmegaConf keeps a container's items in `_content`, and a single value in `_val`.
    content = _make_plain(attributes.get("_content", attributes.get("_val", attributes)), depth)
    return _Attributes(content) if isinstance(content, dict) else content


def _read_metadata(file: Path) -> dict[str, Any]:
    """Read the texts in the header of a safetensors file, and parse those that are JSON."""
    try:
        with safe_open(file, "pt") as stored:
            metadata = stored.metadata() or {}
            names = filter(BUFFER_NAME.fullmatch, stored.keys())
            buffers = _read_buffers((name, stored.get_tensor(name)) for name in names)
    except OSError, SafetensorError:  # Loading the weights reports the damaged file.
        return {}
    return {key: _parse_json_or_text(text) for key, text in metadata.items()} | buffers


def _parse_json_or_text(text: str) -> Any:
    """Return the value of a JSON text, or any other text unchanged."""
    try:
        return json.loads(text)
    except ValueError:
        return text
