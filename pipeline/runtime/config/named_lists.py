"""Read the settings that list named presets, such as `metrics=[regions,strict=pointing]`."""

import re
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple
from urllib.parse import unquote

from omegaconf import DictConfig, OmegaConf, open_dict

from ...core.components import compute_fingerprint, suggest_names
from ...core.components.building import PROJECT_PACKAGE
from ...core.components.user_code import is_reference
from ...errors import UsageError
from .function_choices import build_function_metric
from .override_values import split_at_commas
from .yaml_files import LIST_GROUPS, LIST_KEY

RECOMMENDED_METRICS = ("mosaic", "imputed")
"""The presets for which `recommended` stands. They read only the order of a heatmap's values."""

LoadPreset = Callable[[str, str], dict[str, Any]]
"""Returns the unresolved settings of a preset, given its group and its name."""


class Entry(NamedTuple):
    """A component's name with all its characters, and its preset or function."""

    name: str
    choice: str


class NamedList(NamedTuple):
    """The entries of one setting, by keys that a dotted path can hold."""

    setting: str
    entries: dict[str, Entry]

    @classmethod
    def read(cls, setting: str, overrides: Sequence[str]) -> NamedList | None:
        """Read the last list that some arguments give, or return None if they give none."""
        pairs = (override.lstrip("+").partition("=") for override in overrides)
        texts = [text for key, _, text in pairs if key == setting]
        return cls(setting, _parse_entries(setting, texts[-1])) if texts else None

    def use_keys(self, assignment: str) -> str:
        """Replace the name of an entry in an assignment with its key."""
        for key, entry in self.entries.items():
            name = re.compile(rf"^(\+*{self.setting})\.{re.escape(entry.name)}\.")
            assignment = name.sub(rf"\1.{key}.", assignment)
        return assignment

    def restore_names(self, config: DictConfig) -> None:
        """Replace the keys in a configuration with the user's names."""
        names = {key: entry.name for key, entry in self.entries.items()}
        if list(names) != list(names.values()):
            with open_dict(components := config[self.setting]):
                for key in list(components):
                    components[names.get(key, key)] = components.pop(key)


def expand_list(
    config: DictConfig, setting: str, overrides: Sequence[str], load_preset: LoadPreset
) -> tuple[NamedList, list[str]]:
    """Give a setting the components that it lists. The arguments' list replaces that of a file.

    Returns:
        The list, and the assignments with which a file's list changes its entries.
    """
    in_files: Any = OmegaConf.to_container(config[setting], resolve=False)
    own_list, *assignments = in_files.pop(LIST_KEY, [f"{setting}=[]"])
    if listed := NamedList.read(setting, overrides):
        in_files = {key: in_files[key] for key in in_files.keys() & listed.entries.keys()}
        assignments = []
    else:
        listed = NamedList(setting, _parse_entries(setting, own_list.partition("=")[2]))
    components = {
        key: build_function_metric(choice, key)
        if setting == "metrics" and is_reference(choice)
        else load_preset(LIST_GROUPS[setting], choice)
        for key, (_, choice) in listed.entries.items()
    }
    config[setting] = OmegaConf.merge(components, in_files)
    return listed, assignments


def expand_masking_names(config: DictConfig, load_preset: LoadPreset) -> None:
    """Replace a name such as `black` in one of our metrics with the settings of that masking."""
    settings: Any = OmegaConf.to_container(config, resolve=False)
    for key, node in settings.get("metrics", {}).items():
        if isinstance(node, dict) and str(node.get("_target_")).split(".")[0] == PROJECT_PACKAGE:
            for name, value in node.items():
                if name.endswith("masking") and isinstance(value, str) and "${" not in value:
                    masking = load_preset("masking", value)
                    OmegaConf.update(config, f"metrics.{key}.{name}", masking, merge=False)


def explain_unknown_metric(name: str, presets: Sequence[str]) -> UsageError:
    """Build the error for a name that is no preset of a metric."""
    if name in ("insertion", "deletion"):
        return UsageError(
            f"metrics: There is no metric {name}. For insertion and deletion, use regions (over "
            "patches) or rise (over pixels)."
        )
    if name == "recommended":
        return UsageError(
            f"metrics: recommended stands for {' and '.join(RECOMMENDED_METRICS)}. Rename these "
            "one by one."
        )
    advice = suggest_names(name, [*presets, "recommended"])
    return UsageError(f"metrics: There is no metric {name}. {advice}")


def _parse_entries(setting: str, text: str) -> dict[str, Entry]:
    unbracketed = re.sub(r"^\[|\]$", "", text.strip(" '\""))
    words = [word.strip("'\"") for word in split_at_commas(unbracketed)]
    if setting == "metrics":
        words = [
            x for word in words for x in (RECOMMENDED_METRICS if word == "recommended" else [word])
        ]
    entries: dict[str, Entry] = {}
    for word in filter(None, words):
        match = re.fullmatch(r"([^=:/]+)=(.+)", word)
        quoted_name, choice = match.groups() if match else (word.rpartition(":")[2], word)
        entry = Entry(unquote(quoted_name), choice)
        key = re.sub(r"^(?=\d)|\W", "_", entry.name, flags=re.ASCII)
        if entries.get(key, entry).name != entry.name:
            key += f"_{compute_fingerprint(entry.name)[:6]}"
        if entries.setdefault(key, entry) != entry:
            raise UsageError(
                f"{setting}: Both {entries[key].choice} and {choice} are called {entry.name}. "
                f"Give one of them another name, as in {setting}=[other={choice}]."
            )
    return entries
