"""Find the files and directories that a job's settings name."""

import os
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from .backend import Job

OUTPUT_SETTINGS = ("out", "to", "history", "picture", "file")
PATH_SETTING_PATTERN = re.compile(
    r"images|field|train|join|orders|shards|dataset\.(shards|keys|boxes|image_root)|"
    r".+\.(path|folder|checkpoint|prototypes)"
)
"""Matches the settings that hold a path even if their value is a plain word."""
TEXT_SETTING_PATTERN = re.compile(
    r"(cluster|tracking|published|table|display_names|where|keys?)(\..*)?|dataset\.(name|image)|"
    r".*\b(_target_|function|member|extension|label|identity|text)"
)
"""Matches the settings that may look like a path, but are none."""
PATH_VALUE_PATTERN = re.compile(
    r"(\.{0,2}/|~/|[\w:]+://).*|"
    r".*\.(pth?2?|safetensors|bin|ckpt|onnx|np[yz]|[ct]sv|txt|jsonl?|ya?ml|parquet|tar|png|jpe?g)",
    re.IGNORECASE,
)


class JobPath(NamedTuple):
    """A path, pattern or URL, and the dotted key of its setting."""

    setting: str
    path: str
    is_output: bool

    def __str__(self) -> str:
        return f"{self.setting}={self.path}"


def list_job_paths(job: Job) -> list[JobPath]:
    """List what any cell of a job reads or writes. Names on a hub are no paths."""
    return list(dict.fromkeys(path for cell in job.cells for path in _iter_paths(job.name, cell)))


def iter_texts(settings: Any, key: str = "") -> Iterator[tuple[str, str]]:
    """Yield each text in nested settings with its dotted key. The items of a list share a key."""
    if isinstance(settings, Mapping):
        for name, value in settings.items():
            yield from iter_texts(value, f"{key}.{name}" if key else str(name))
    elif isinstance(settings, list | tuple):
        for value in settings:
            yield from iter_texts(value, key)
    elif isinstance(settings, str) and settings:
        yield key, settings


def _iter_paths(job_name: str, settings: Mapping[str, Any]) -> Iterator[JobPath]:
    promotes = bool(settings.get("promote"))
    is_baseline_a_name = "/" not in str(settings.get("baseline"))
    for key, text in iter_texts(settings):
        if key.endswith(".weights"):  # A suffix such as :ema selects a part of the file.
            text = re.sub(r"(\.\w+):[^/]+$", r"\1", text)
        if key in OUTPUT_SETTINGS or (job_name, key) == ("select", "keys"):
            yield JobPath(key, text, is_output=True)
        elif key in ("baseline", "baselines"):
            if is_baseline_a_name == (key == "baselines"):
                yield JobPath(key, text, is_output=promotes)
        elif job_name == "pack" and text.startswith(str(settings["dataset"].get("shards"))):
            if key == "images":  # The other paths only say where the tars are looked for later.
                yield JobPath(key, text, is_output=False)
        elif (job_name, key) == ("compare", "against") or _is_input_path(key, text):
            yield JobPath(key, text.removeprefix("local-dir:"), is_output=False)


def _is_input_path(key: str, text: str) -> bool:
    if text == "none" or TEXT_SETTING_PATTERN.fullmatch(key):
        return False
    if key.startswith("source."):  # Relative paths lie below `images`.
        return key != "source.root" and os.path.isabs(text)
    return bool(
        PATH_SETTING_PATTERN.fullmatch(key)
        or PATH_VALUE_PATTERN.fullmatch(text)
        or text.startswith("local-dir:")
        or (key.endswith(".weights") and "/" in text)
        or (re.search(r"\.weights$|\.arguments\.", key) and os.path.exists(text))
        or any(os.path.isfile(f"{text}/{kind}config.json") for kind in ("", "adapter_"))
    )
