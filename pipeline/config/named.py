"""What people call things instead of choosing a file of conf/: `model=resnet50`, `dataset=photos/`.

A command and `pixel_quorum.explain` read such a name alike.
"""

import os
import re
from collections.abc import Mapping, Sequence
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import Any, NamedTuple

from pipeline.config.typed import parts
from pipeline.errors import UsageError

GROUPS = ("model", "dataset")
"""Of conf/, in which people call things by names of their own."""
WEIGHTS = (".safetensors", ".pth", ".pt", ".bin", ".ckpt")
"""Endings of checkpoints."""
_REGISTERED = re.compile(r"^@register_model\b.*\n(?:[@ )].*\n)*def (\w+)\(", re.MULTILINE)


class Named(NamedTuple):
    """A file of conf/<group>, and the settings below it that the name stands for."""

    choice: str
    settings: Mapping[str, str]


def named(group: str, text: str) -> Named | None:
    """What a name stands for that no file of conf/ has, None where it is nobody's. Raises
    UsageError for a checkpoint that does not tell its network."""
    if group not in GROUPS or not re.match(r"\w|[./]|~/|\[.", text):
        return None
    return _model(text) if group == "model" else _data(text)


@cache
def architectures(package: str) -> frozenset[str]:
    """Networks that timm or torchvision has, read without importing it, which takes seconds."""
    found = find_spec(package)
    places = found.submodule_search_locations if found else None
    files = [path for place in places or () for path in Path(place, "models").rglob("*.py")]
    return frozenset(name for path in files for name in _REGISTERED.findall(path.read_text("utf8")))


def _model(text: str) -> Named | None:
    path, (owner, slash, name) = os.path.expanduser(text), text.rpartition("/")
    if text.startswith(("hf-hub:", "hf_hub:", "local-dir:")):
        return Named("timm", {"name": text})
    if os.path.isdir(path):
        config = Path(path, "config.json")
        of_timm = config.is_file() and '"architecture"' in config.read_text("utf8")
        return Named("timm", {"name": f"local-dir:{path}"}) if of_timm else _transformers(path)
    if text.lower().endswith(WEIGHTS):
        return _checkpoint(text)
    for package in ("timm", "torchvision") if owner in ("", "timm") else ():
        if name.partition(".")[0] in architectures(package):
            return Named(package, {"name": name})
    if owner == "timm":
        return Named("timm", {"name": f"hf-hub:{text}"})
    return _transformers(text) if slash else None


def _transformers(name: str) -> Named:
    return Named("transformers", {"name": name})


def _checkpoint(path: str) -> Named:
    """Released files are called by their network: resnet50-0676ba61.pth."""
    words = re.split(r"[-_.]", Path(path).name)
    starts = ["_".join(words[:count]) for count in range(len(words), 0, -1)]
    known = next((one for one in starts if one in architectures("timm")), None)
    if known is None:
        raise UsageError(
            f"model={path}: weights do not say which network they are of; give model=resnet50 "
            f"model.weights={path}, or for a class of your own model=module model.name=mypkg.Net "
            f"model.weights={path}"
        )
    return Named("timm", {"name": known, "weights": path})


def _data(text: str) -> Named | None:
    """Tars, or images as they lie: a folder, a pattern, a list, tables; or several of them."""
    listed = text.startswith("[")
    paths = [one.strip("'\"") for one in parts(text[1:-1])] if listed else [text]
    if not listed and not re.search(r"[/*?]|\.\w+$", text) and not os.path.exists(text):
        return None
    if all(map(_is_packed, paths)):
        return Named("webdataset", {"name": "${stem:${.shards}}", "shards": text})
    return Named("images", {"path": text})


def _is_packed(path: str) -> bool:
    """Whether it is a tar, or a folder that holds some."""
    place = os.path.expanduser(path)
    return path.endswith(".tar") or (os.path.isdir(place) and any(Path(place).glob("*.tar")))


def stem(path: Any) -> str:
    """The name of a file or folder, or of what a pattern begins with, for what has none else."""
    given = str(path[0] if isinstance(path, Sequence) and not isinstance(path, str) else path)
    parts = [part for part in given.split("/") if part and not re.search(r"[*?\[{]", part)]
    name = (
        re.sub(r"([-_]?\d+)?\.tar$|\.(csv|tsv|parquet|arrow|zip)$", "", parts[-1]) if parts else ""
    )
    return re.sub(r"[^\w.-]+", "-", name).strip("-.") or "images"
