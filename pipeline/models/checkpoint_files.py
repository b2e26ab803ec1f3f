"""Open checkpoint files of all common formats without running any code that they contain."""

import json
import pickletools
import zipfile
from collections import ChainMap, OrderedDict
from collections.abc import Sequence
from pathlib import Path
from pickle import UnpicklingError
from typing import Any

import torch
from safetensors.torch import load_file
from torch.serialization import get_unsafe_globals_in_checkpoint, safe_globals

from ..errors import UsageError
from ..system.error_messages import format_one_line
from ..system.torch_files import N_LEGACY_PICKLES, detect_torch_file_kind


def load_checkpoint_file(path: str) -> Any:
    """Load the content of a checkpoint onto the CPU.

    Args:
        path: A safetensors file, a file from `torch.save`, or the `.index.json` of a checkpoint
            that `save_pretrained` split into several files.

    Returns:
        The saved object. Instances of classes that PyTorch does not trust are replaced by inert
        placeholders.

    Raises:
        UsageError: If the file cannot be read, or if it is a saved program.
    """
    prefix = f"model.weights={path!r}"
    try:
        if path.endswith(".index.json"):
            return _load_sharded_checkpoint(Path(path))
        if path.lower().endswith(".safetensors"):
            return load_file(path)
        kind = detect_torch_file_kind(path)
        if kind == "export":
            raise UsageError(
                f"{prefix} is a program of torch.export, not a checkpoint. If you trust it, give "
                f"it as model={path}, without model.weights."
            )
        if kind == "torchscript":
            raise UsageError(
                f"{prefix} is a TorchScript program, not a checkpoint. If you trust it, give it as "
                f"model={path}, or extract its weights with "
                f"`torch.save(torch.jit.load({path!r}).state_dict(), 'weights.pth')`."
            )
        return _load_pickle_safely(path)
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


def _load_sharded_checkpoint(index_path: Path) -> dict[str, Any]:
    """Load and merge all files that an index lists. They must be in the index's directory."""
    weight_map = json.loads(index_path.read_text(encoding="utf-8"))["weight_map"]
    shards = [
        load_checkpoint_file(str(index_path.parent / Path(file_name).name))
        for file_name in sorted(set(weight_map.values()))
    ]
    return dict(ChainMap(*shards))


class _ObjectPlaceholder:
    """Replaces an instance of any pickled class, and discards its arguments and its state."""

    def __init__(self, *args: Any):
        pass

    def __setstate__(self, state: Any) -> None:
        pass


class _MappingPlaceholder:
    """Replaces an instance of any pickled class with a dict that keeps its items and attributes."""

    def __new__(cls, *args: Any) -> OrderedDict:  # type: ignore[misc]
        return OrderedDict()


def _load_pickle_safely(path: str) -> Any:
    """Load a file with PyTorch's weights-only unpickler, replacing the classes that it rejects.

    Rejected classes become placeholders, so their code never runs. The UnpicklingError is re-raised
    if the file names no class to replace.
    """
    try:
        return torch.load(path, map_location="cpu", weights_only=True)
    except UnpicklingError:
        class_names = _list_pickled_globals(path)
        if not class_names:
            raise
    try:
        return _load_with_placeholders(path, class_names, _MappingPlaceholder)
    except Exception:  # A dict cannot take the pickled state of some classes.
        return _load_with_placeholders(path, class_names, _ObjectPlaceholder)


def _load_with_placeholders(path: str, class_names: Sequence[str], placeholder: type) -> Any:
    """Load a file with `placeholder` in place of the named classes. NumPy objects are discarded."""
    replacements = [
        (_ObjectPlaceholder if name.startswith("numpy") else placeholder, name)
        for name in class_names
    ]
    with safe_globals(replacements):  # type: ignore[arg-type]
        return torch.load(path, map_location="cpu", weights_only=True)


def _list_pickled_globals(path: str) -> list[str]:
    """Return the dotted names of the classes and functions in a file that PyTorch may reject."""
    if zipfile.is_zipfile(path):
        return get_unsafe_globals_in_checkpoint(path)
    with open(path, "rb") as file:
        return [
            str(argument).replace(" ", ".").replace("__builtin__.", "builtins.")
            for _ in range(N_LEGACY_PICKLES)
            for opcode, argument, _ in pickletools.genops(file)
            if opcode.name == "GLOBAL"
        ]
