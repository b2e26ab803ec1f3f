"""Open checkpoint files of all common formats without running any code that they contain."""

import json
from collections import ChainMap, OrderedDict
from collections.abc import Sequence
from pathlib import Path
from pickle import UnpicklingError
from typing import Any, NamedTuple

import torch
from safetensors.torch import load_file
from torch.serialization import get_unsafe_globals_in_checkpoint, safe_globals

from ...core.system.error_messages import format_one_line
from ...core.system.foreign_models import explain_trainer_file
from ...core.system.torch_files import detect_torch_file_kind
from ...errors import MultilineUsageError, UsageError
from .legacy_format import load_tensors, repack_legacy_file
from .numpy_values import NUMPY_REPLACEMENTS

INDEX_SUFFIX = ".index.json"
MAX_FINAL_ZEROS = 256 * 1024
"""A download that has reserved its space and then stopped leaves more zeros at the file's end."""


class LoadedPickle(NamedTuple):
    """The content of a file of `torch.save`, and its storages in the order of their first use."""

    content: Any
    storages: list[torch.UntypedStorage]


def load_checkpoint_file(path: str) -> Any:
    """Load the content of a checkpoint onto the CPU.

    The file is in safetensors format, comes from `torch.save`, or is the `.index.json` of a split
    checkpoint. Objects that PyTorch does not trust are replaced by inert placeholders.
    """
    prefix = f"model.weights={path!r}"
    if advice := explain_trainer_file(path):
        raise MultilineUsageError(f"{prefix}: {advice}")
    try:
        if path.endswith(INDEX_SUFFIX):
            shards = [load_checkpoint_file(str(file)) for file in list_shard_files(Path(path))]
            return dict(ChainMap(*shards))
        if is_safetensors(path):
            return _load_safetensors(path)
        kind = detect_torch_file_kind(path)
        if kind == "export":
            raise UsageError(
                f"{prefix} is a program of torch.export, not a checkpoint. If you trust it, give "
                f"it as model={path}, without model.weights."
            )
        return load_pickle_safely(path).content
    except UsageError:
        raise
    except UnpicklingError:
        raise UsageError(
            f"{prefix} is not a readable checkpoint that holds only tensors, without objects or "
            "code. Save the model's state_dict() and use that file. If the file already is a state "
            "dict, it may be damaged, so copy or download it again."
        ) from None
    except Exception as error:
        raise UsageError(
            f"{prefix} is not a readable checkpoint ({format_one_line(error)}). Check that the "
            "file is complete and was written by torch.save or safetensors."
        ) from None


def is_safetensors(path: str) -> bool:
    """Return whether a path names a safetensors file."""
    return path.lower().endswith(".safetensors")


def list_shard_files(index_path: Path) -> list[Path]:
    """Return the files that an index lists. They must be in the index's directory."""
    weight_map = json.loads(index_path.read_text(encoding="utf-8"))["weight_map"]
    return [index_path.parent / Path(name).name for name in sorted(set(weight_map.values()))]


def _load_safetensors(path: str) -> dict[str, torch.Tensor]:
    """Load a file, unless it is unfinished. The format has no checksum that would reveal that."""
    tensors = load_file(path)
    with Path(path).open("rb") as file:
        file.seek(max(0, Path(path).stat().st_size - MAX_FINAL_ZEROS))
        if not any(file.read()):
            raise ValueError("it ends in zeros, like an unfinished download")
    return tensors


class _ObjectPlaceholder:
    """Replaces an instance of any pickled class, and keeps only its plain attributes."""

    def __init__(self, *args: Any):
        pass

    def __setstate__(self, state: Any) -> None:
        if isinstance(state, dict):
            vars(self).update(state)


class _MappingPlaceholder:
    """Replaces an instance of any pickled class with a dict that keeps its items and attributes."""

    def __new__(cls, *args: Any) -> OrderedDict:  # type: ignore[misc]
        return OrderedDict()


def load_pickle_safely(path: str) -> LoadedPickle:
    """Load a file with PyTorch's weights-only unpickler, replacing the classes that it rejects.

    Rejected classes become placeholders, so their code never runs. The UnpicklingError is re-raised
    if the file names no class to replace.
    """
    try:
        return _load_weights_only(path)
    except UnpicklingError:
        class_names = _list_pickled_globals(path)
        if not class_names:
            raise
    try:
        return _load_with_placeholders(path, class_names, _MappingPlaceholder)
    except Exception:  # A dict cannot take the pickled state of some classes.
        return _load_with_placeholders(path, class_names, _ObjectPlaceholder)


def _load_with_placeholders(
    path: str, class_names: Sequence[str], placeholder: type
) -> LoadedPickle:
    """Load a file with subclasses of `placeholder` that have the names of the replaced classes."""

    def replace(name: str) -> Any:
        base = _ObjectPlaceholder if name.startswith("numpy") else placeholder
        return NUMPY_REPLACEMENTS.get(name) or type(name, (base,), {})

    with safe_globals([(replace(name), name) for name in set(class_names)]):
        return _load_weights_only(path)


def _load_weights_only(path: str) -> LoadedPickle:
    """Load a file onto the CPU with PyTorch's weights-only unpickler."""
    storages = []

    def keep_on_cpu(storage: Any, location: str) -> Any:
        """Record a storage, which PyTorch has created on the CPU."""
        storages.append(storage)
        return storage

    with open(path, "rb") as file:
        return LoadedPickle(load_tensors(file, keep_on_cpu), storages)


def _list_pickled_globals(path: str) -> list[str]:
    """Return the dotted names of the classes and functions in a file that PyTorch may reject."""
    with open(path, "rb") as file:
        return get_unsafe_globals_in_checkpoint(repack_legacy_file(file))
