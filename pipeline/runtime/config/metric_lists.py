"""Expand `metrics=[a,b]` into one choice of the group `judge` for each metric."""

import re
from collections.abc import Sequence
from urllib.parse import unquote

from ...core.components import suggest_names
from ...errors import UsageError
from .override_values import split_at_commas
from .yaml_files import CONF_DIR, SEARCH_PATH_PREFIX


def expand_metric_list(overrides: Sequence[str]) -> list[str]:
    """Replace `metrics=[pointing]` with `+judge@metrics.pointing=pointing`. The last list counts.

    An entry such as `strict=pointing` gives a metric another name.
    """
    lists = [override for override in overrides if re.match(r"\+*metrics=", override)]
    others = [override for override in overrides if override not in lists]
    text = lists[-1].partition("=")[2].strip(" '\"") if lists else ""
    entries = [entry.strip("'\"") for entry in split_at_commas(re.sub(r"^\[|\]$", "", text))]
    has_own_presets = any(override.startswith(SEARCH_PATH_PREFIX) for override in overrides)
    choices: dict[str, str] = {}
    for entry in filter(None, entries):
        name, choice = _split_entry(entry)
        if ":" not in choice and not has_own_presets:
            _check_preset(choice)
        if choices.setdefault(name, choice) != choice:
            raise UsageError(
                f"metrics: Both {choices[name]} and {choice} are called {name}. Give one of them "
                f"another name, as in metrics=[other={choice}]."
            )
    for override in others if choices else ():
        if re.match(r"\+*judge[.=]", override):
            raise UsageError(
                f"{override}: The list metrics replaces judge. Name every metric in that list, and "
                "change its settings as in metrics.pointing.tolerance=0."
            )
    return [*(f"+judge@metrics.{name}={choice}" for name, choice in choices.items()), *others]


def _split_entry(entry: str) -> tuple[str, str]:
    """Return the name of an entry, as a key that Hydra accepts, and its preset or function."""
    match = re.fullmatch(r"([\w%.~ -]+)=(.+)", entry)
    name, choice = match.groups() if match else (entry.rpartition(":")[2], entry)
    return re.sub(r"^(?=\d)|\W", "_", unquote(name), flags=re.ASCII), choice


def _check_preset(name: str) -> None:
    presets = sorted(path.stem for path in (CONF_DIR / "judge").glob("*.yaml"))
    if name in ("insertion", "deletion"):
        raise UsageError(
            f"metrics: There is no metric {name}. For insertion and deletion, use regions (over "
            "patches) or rise (over pixels)."
        )
    if name not in presets:
        raise UsageError(f"metrics: There is no metric {name}. {suggest_names(name, presets)}")
