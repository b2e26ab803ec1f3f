"""Read the choices that name a user's function, such as `methods=[mine.py:ours]`."""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any
from urllib.parse import unquote

from ...core.components import build_component
from ...core.components.user_code import build_function_settings, functions, is_reference
from ...errors import UsageError
from .override_values import split_at_commas

FUNCTION_METHOD = "pixel_quorum.attribution.methods.function.FunctionMethod"
METHOD_OBJECT = "pixel_quorum.attribution.methods.function.MethodObject"
FUNCTION_METRIC = "pixel_quorum.attribution.metrics.function.FunctionMetric"
MASK_SETTINGS = {
    "folder": "masks.folder",
    "member": "masks.member",
    "object_values": "masks.object",
    "ignored_values": "masks.ignore",
}
DIRECT_SETTINGS = ("_target_", "function", "arguments", "code_version", "snapshot")
"""The settings of a function's component that are never taken for the function's arguments."""


def is_function_choice(key: str, text: str) -> bool:
    """Check whether the choice of a group names a function, or gives a method a new name."""
    return key == "methods" and any(
        name or ":" in choice or choice.endswith(".py") for name, choice in _split(text)
    )


def build_function_metric(reference: str, name: str) -> dict[str, Any]:
    """Return the unresolved settings of a metric that is the user's function."""
    settings = build_function_settings(FUNCTION_METRIC, reference, name)
    settings |= {"seed": 0, "better": "declared", "heatmap_scale": None}
    return settings | {
        key: f"${{oc.select:{source},null}}" for key, source in MASK_SETTINGS.items()
    }


def locate_argument(key: str, settings: Mapping[str, Any]) -> str | None:
    """Turn `methods.ours.sigma` into `methods.ours.arguments.sigma`. Other keys give None."""
    for prefix, _ in functions.iter_function_settings(settings):
        name = key.removeprefix(f"{prefix}.")
        if name != key and (name not in DIRECT_SETTINGS or name == "arguments"):
            return key if name.partition(".")[0] == "arguments" else f"{prefix}.arguments.{name}"
    return None


def admit_named_functions(settings: dict[str, Any]) -> None:
    """Take the snapshots of a command's functions, and complete the settings that run them."""
    nodes = [node for _, node in functions.iter_function_settings(settings)]
    directory = None
    if any(functions.is_stored_reference(node["function"]) for node in nodes):
        from ...core.storage import Storage

        directory = Storage(settings["out"])
    functions.admit_functions(settings, directory)
    for node in nodes:
        snapshot = functions.get_snapshot(node)
        if node["_target_"] == FUNCTION_METHOD and snapshot.traits is not None:
            method = {name: node[name] for name in (*DIRECT_SETTINGS, "name")}
            method |= {"_target_": METHOD_OBJECT, "traits": snapshot.traits}
            node.clear()
            node |= snapshot.settings | method["arguments"] if snapshot.settings else method
        elif node["_target_"] == FUNCTION_METRIC:
            metric = build_component(node, node["name"])
            node["heatmap_scale"] = metric.choose_heatmap_scale()
            if settings.get("target") != "label":
                metric.check_targets_name()


def list_file_references(overrides: Sequence[str], settings: Mapping[str, Any]) -> list[str]:
    """List the functions in files that the settings or any cell of a sweep name."""
    choices = [node["function"] for _, node in functions.iter_function_settings(settings)]
    for key, _, text in (override.lstrip("+").partition("=") for override in overrides):
        if key in ("methods", "metrics"):
            choices += [choice for value in split_at_commas(text) for _, choice in _split(value)]
    references = filter(is_reference, dict.fromkeys(choices))
    return [text for text in references if not functions.is_stored_reference(text)]


def _split(text: str) -> list[tuple[str, str]]:
    """Return the new name, which may be empty, and the preset or function of each entry."""
    entries = [entry.strip("'\"") for entry in split_at_commas(re.sub(r"^\[|\]$", "", text))]
    matches = (re.fullmatch(r"(?:([^=:/]+)=)?['\"]?(.+)", entry) for entry in entries)
    return [(unquote(match[1] or ""), match[2]) for match in matches if match]


def build_listed_methods(
    text: str, load_method: Callable[[str], Mapping[str, Any]]
) -> dict[str, Any]:
    """Return the settings of `methods` for a list with functions or new names."""
    methods: dict[str, Any] = {}
    for new_name, choice in _split(text):
        if is_reference(choice):
            settings = build_function_settings(FUNCTION_METHOD, choice, new_name)
            chosen = {settings["name"]: settings | {"seed": 0, "fill": None, "optimises": "none"}}
        elif ":" in choice or choice.endswith(".py"):
            raise UsageError(
                f"methods: {choice} names no function. Write it as mine.py:ours or as "
                "package.module:ours."
            )
        else:
            chosen = load_method(choice)
        new_name = new_name if len(chosen) == 1 else ""  # The controls keep their own names.
        for name, settings in chosen.items():
            if methods.setdefault(new_name or name, settings) != settings:
                raise UsageError(
                    f"methods: Two methods are called {new_name or name}. Give one of them another "
                    f"name, as in methods=[other={choice}], or with a dictionary in Python."
                )
    return methods
