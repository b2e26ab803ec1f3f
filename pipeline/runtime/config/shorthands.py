"""Expand shorthands such as `model=resnet50` and `dataset=photos/` into a preset and its settings.

Commands and `pixel_quorum.explain` read a model's name in the same way.
"""

import os
import re
from collections.abc import Mapping, Sequence
from functools import cache
from importlib.util import find_spec
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from ...core.system.credentials import REDACTED, hash_text, redact_secrets
from ...core.system.foreign_models import (
    FASTAI_WEIGHTS_ADVICE,
    are_fastai_weights,
    explain_trainer_file,
)
from ...core.system.share_links import list_link_keys
from ...core.system.torch_files import (
    detect_torch_file_kind,
    find_adapter_directory,
    list_checkpoint_texts,
)
from ...core.system.training_files import ARCHITECTURE_KEYS, read_options_beside, remove_hub_prefix
from ...data.archive_names import (
    COMPRESSED_TAR_SUFFIXES,
    is_archive,
    is_pipe,
    name_archive,
    remove_archive_suffix,
)
from ...data.folder_form import is_folder_of_tars
from ...errors import MultilineUsageError, UsageError
from .override_values import split_at_commas

SHORTHAND_GROUPS = ("model", "dataset")
CHECKPOINT_SUFFIXES = (".safetensors", ".pth", ".pt", ".bin", ".ckpt", ".pth.tar", ".pt.tar")
PREDICTION_SUFFIXES = (".csv", ".tsv", ".txt", ".jsonl", ".parquet", ".xlsx", ".xls", ".ods")
"""The reader of tables asks for CSV if it meets one of the last three."""
SAVED_MODEL_FILES = ("model.safetensors", "pytorch_model.bin")
"""The names under which timm and transformers save weights beside a `config.json`."""
TORCHVISION_KEYS = {"best_acc1", "val_resize_size"}
"""Keys in the checkpoints of PyTorch's scripts, which train the networks of torchvision."""
_TENSOR_OR_FILE = re.compile(r"\.(.*\.|(weight|bias|pth?|ckpt|ya?ml)$)")
_REGISTERED_MODEL = re.compile(r"^@register_model\b.*\n(?:[@ )].*\n)*def (\w+)\(", re.MULTILINE)


class Shorthand(NamedTuple):
    """The meaning of a shorthand.

    Attributes:
        choice: The name of a preset in the shorthand's group, such as `timm`.
        settings: The settings of that preset that the shorthand sets, such as `name`.
    """

    choice: str
    settings: Mapping[str, str]


def resolve_shorthand(group: str, text: str) -> Shorthand | None:
    """Interpret a value that is not the name of a preset as a model's name or a path to data.

    The result is None if the value is not recognised.
    """
    if group == "dataset" and re.match(r"[*?]|\{[^:]*\}", text):  # A mapping would have a colon.
        return _resolve_dataset(text)
    if group not in SHORTHAND_GROUPS or not re.match(r"\w|[./]|~/|\[.", text):
        return None
    return _resolve_model(text) if group == "model" else _resolve_dataset(text)


@cache
def list_architectures(package: str) -> frozenset[str]:
    """List a library's architectures by reading its source, because importing it takes seconds.

    `package` is `timm` or `torchvision`. The set is empty if it is not installed.
    """
    spec = find_spec(package)
    directories = spec.submodule_search_locations if spec else None
    return frozenset(
        name
        for directory in directories or ()
        for path in Path(directory, "models").rglob("*.py")
        for name in _REGISTERED_MODEL.findall(path.read_text("utf8"))
    )


def derive_dataset_name(path: Any) -> str:
    """Derive a data set's default name from its path. Presets use this as `${stem:...}`.

    Returns:
        The last part of the path that has no wildcard, without its extension and shard number. It
        is `images` if no usable name remains, and `link-<hash>` in place of the key of a link.
    """
    is_list = isinstance(path, Sequence) and not isinstance(path, str)
    text = str(path[0] if is_list else path)
    link_keys = list_link_keys(text)
    if is_archive(text):
        file_name = name_archive(text)
        if file_name.lower().endswith(COMPRESSED_TAR_SUFFIXES):
            file_name = f"{remove_archive_suffix(file_name)}.tar"
        text = file_name if is_pipe(text) else f"{text.rpartition('/')[0]}/{file_name}"
    text = redact_secrets(text).replace(f"{REDACTED}@", "") if "://" in text else text
    parts = [part for part in text.split("/") if part and not re.search(r"[*?\[{]", part)]
    last_part = parts[-1] if parts else ""
    name = re.sub(r"([-_]?\d+)?\.tar$|\.(csv|tsv|parquet|arrow|zip)$", "", last_part)
    if any(key in last_part for key in link_keys):
        return f"link-{hash_text(name)[:8]}"
    return re.sub(r"[^\w.-]+", "-", name).strip("-.") or "images"


def _resolve_model(text: str) -> Shorthand | None:
    """Recognise a hub name, a directory, an adapter, a program, a checkpoint or an architecture.

    The result is None for any other text without a slash.
    """
    if text.startswith(("hf-hub:", "hf_hub:", "local-dir:")):
        return Shorthand("timm", {"name": text})
    if "://" in text and not text.lower().endswith((".onnx", ".pt2")):
        raise UsageError(
            f"model={redact_secrets(text)}: Name the architecture of a model in an object store, "
            "as in model=resnet50 model.weights=<url>, or model=transformers model.name=<url> for "
            "a saved folder."
        )
    path = os.path.expanduser(text)
    if adapter_directory := find_adapter_directory(path):
        return Shorthand("transformers", {"name": str(adapter_directory)})
    if not os.path.isfile(f"{path}/config.json") and (advice := explain_trainer_file(path)):
        raise MultilineUsageError(f"model={text}: {advice}")
    if os.path.isdir(path):
        return _resolve_model_directory(path)
    if text.lower().endswith(PREDICTION_SUFFIXES):
        return Shorthand("predictions", {"name": path})
    if text.lower().endswith(".onnx"):
        return Shorthand("onnx", {"name": path})
    file_kind = detect_torch_file_kind(path)
    if file_kind == "export" or text.lower().endswith(".pt2"):
        return Shorthand("program", {"name": path})
    if file_kind == "checkpoint" or text.lower().endswith(CHECKPOINT_SUFFIXES):
        return _resolve_checkpoint(text)
    if os.path.isfile(path) and Path(path).suffix:
        raise UsageError(
            f"model={text}: This file is damaged, or is no model of PyTorch or ONNX. Export the "
            "model to ONNX with the tool that trained it, and give the .onnx file."
        )
    owner, slash, name = text.rpartition("/")
    if owner in ("", "timm"):
        for package in ("timm", "torchvision"):
            if name.partition(".")[0] in list_architectures(package):
                return Shorthand(package, {"name": name})
    if owner == "timm":
        return Shorthand("timm", {"name": f"hf-hub:{text}"})
    return Shorthand("transformers", {"name": text}) if slash else None


def _resolve_model_directory(path: str) -> Shorthand:
    """Decide by a directory's `config.json` whether timm or transformers saved it."""
    config_file = Path(path, "config.json")
    if config_file.is_file() and '"architecture"' in config_file.read_text("utf8"):
        weights = Path(path, SAVED_MODEL_FILES[0])
        config = read_options_beside(weights).get(config_file, {})
        # transformers saves a network of timm with a null here, on which timm's own loader fails.
        if config.get("model_args", {}) is None and weights.is_file():
            return Shorthand("timm", {"name": config["architecture"], "weights": str(weights)})
        return Shorthand("timm", {"name": f"local-dir:{path}"})
    if not config_file.is_file():
        _refuse_training_directory(Path(path))
    return Shorthand("transformers", {"name": path})


def _refuse_training_directory(directory: Path) -> None:
    """Raise UsageError with the choices if a directory holds the checkpoints of a training."""
    names = sorted(
        entry.name
        for entry in directory.glob("*")
        if entry.name.startswith("checkpoint-") or entry.name.endswith(CHECKPOINT_SUFFIXES)
        if entry.name != "training_args.bin"
    )
    if names:
        raise UsageError(
            f"model={directory}: This directory has no config.json, so it is not a saved model. "
            f"Give one of its checkpoints, such as model={directory / names[-1]}."
        )


def _resolve_checkpoint(text: str) -> Shorthand:
    """Find a checkpoint's architecture in its content, in its file name or in a file beside it.

    A file name must start with the architecture, as `resnet50-0676ba61.pth` does.
    """
    path = Path(os.path.expanduser(text))
    words = re.split(r"[-_.]", path.name)
    stored_texts = list_checkpoint_texts(str(path))
    if are_fastai_weights(stored_texts):
        raise UsageError(f"model={text}: {FASTAI_WEIGHTS_ADVICE}")
    names = _list_recorded_architectures(stored_texts)
    names += ["_".join(words[:n_words]) for n_words in range(len(words), 0, -1)]
    is_saved_model = path.name in SAVED_MODEL_FILES and path.with_name("config.json").is_file()
    if not is_saved_model:
        for options in read_options_beside(path).values():
            names += [remove_hub_prefix(str(options.get(key))) for key in ARCHITECTURE_KEYS]
    is_torchvision = TORCHVISION_KEYS.intersection(stored_texts)
    for name in names:
        for package in ("torchvision", "timm") if is_torchvision else ("timm", "torchvision"):
            if name.partition(".")[0] in list_architectures(package):
                return Shorthand(package, {"name": name, "weights": text})
    if is_saved_model:
        return _resolve_model_directory(str(path.parent))
    raise UsageError(
        f"model={text}: The architecture of this checkpoint is unknown. Name it, as in "
        f"model=resnet50 model.weights={text}. For a class of your own, give model=module "
        f"model.name=mypkg.Net model.weights={text}. In Python, load the weights into your module "
        "and pass the module."
    )


def _list_recorded_architectures(stored_texts: Sequence[str]) -> list[str]:
    """Return the architectures under the usual keys, or else the only one that a file mentions.

    A value may not follow its key, because a pickle stores a repeated text such as `model` once.
    """
    known = list_architectures("timm") | list_architectures("torchvision")
    pairs = [(key.lower(), remove_hub_prefix(value)) for key, value in pairwise(stored_texts)]
    pairs = [(key, name) for key, name in pairs if not _TENSOR_OR_FILE.search(name)]
    named = [
        name for key, name in pairs if key in ARCHITECTURE_KEYS and name.split(".")[0] in known
    ]
    mentioned = {name for key, name in pairs if name in known and "teacher" not in key}
    return named or (list(mentioned) if len(mentioned) == 1 else [])


def _resolve_dataset(text: str) -> Shorthand | None:
    """Recognise one path or a list of paths, either to tars or to unpacked images and tables.

    The result is None for a plain word that is not an existing path. The preset is `webdataset`
    only if all paths lead to tars, and otherwise `images`.
    """
    if text.startswith("["):
        paths = [path.strip("'\"") for path in split_at_commas(text[1:-1])]
    elif is_pipe(text) or re.search(r"[/*?{]|::|\.\w+$", text) or os.path.exists(text):
        paths = [text]
    else:
        return None
    if all(map(_is_packed, paths)):
        return Shorthand("webdataset", {"name": "${stem:${.shards}}", "shards": text})
    return Shorthand("images", {"path": text})


def _is_packed(path: str) -> bool:
    """Return whether a path is an archive, a command, or a directory whose data is in tars."""
    from ...data.patterns import expand_braces

    if is_archive(path) and not os.path.isdir(os.path.expanduser(path)):
        return True
    expanded = os.path.expanduser(expand_braces(path, "dataset")[0])
    return is_folder_of_tars(expanded) if os.path.isdir(expanded) else is_archive(expanded)
