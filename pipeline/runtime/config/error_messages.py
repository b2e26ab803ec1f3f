"""Explain mistakes in a command line in one line, with the fix."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from ...core.components import find_similar_names, find_unknown_argument, suggest_names
from ...core.system.counts import join_words
from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from .yaml_files import CONF_DIR, LIST_GROUPS, read_text

_TYPE_DESCRIPTIONS = {"Integer": "a whole number", "Float": "a number", "Boolean": "true or false"}
_SHORTHAND_HINTS = {
    "model": " Give any model of timm, torchvision or the Hugging Face hub as model=<name>.",
    "dataset": " Give your own images as dataset=<folder>/.",
    "cluster": " To name an attribute of dependent images, give cluster= to the command aggregate.",
}


def read_experiment_jobs(experiment: Path) -> list[str]:
    """Read which jobs an experiment preset is for, from its comment `# jobs: run, plan`."""
    match = experiment.is_file() and re.search(r"^# jobs: (.+)$", read_text(experiment), re.M)
    return [job.strip() for job in match[1].split(",")] if match else []


def explain_hydra_error(error: Exception, job: str, settings: Mapping[str, Any]) -> UsageError:
    """Translate an exception of Hydra or OmegaConf into an error that names the key and the fix."""
    text = str(error)
    cause = error.__cause__ or error
    key_match = re.search(r"full_key: (\S+)", str(cause))
    key = key_match[1] if key_match else ""
    if match := re.search(r"In '(.+?)': .*Key '\w+' not in", text, re.DOTALL):
        return UsageError(f"{match[1]}.yaml: {explain_unknown_setting(key, settings)}")
    if match := re.search(
        r"Could not override 'experiment/(\w+)@|Multiple values for (\w+)\.", text
    ):
        group = match[1] or match[2]
        return UsageError(
            f"{group}: In the defaults of an experiment, write 'override /{group}: <name>'."
        )
    if match := re.search(r"Could not override '(.+)'", text):
        return explain_unknown_setting(match[1], settings)
    if match := re.search(r"Could not (?:find|load) '([^/=]+)/(.+)'", text):
        group, preset = match.groups()
        advice = _suggest_presets(group, preset, _list_available_presets(group, text, job))
        return UsageError(f"{group}/{preset} does not exist. {advice}")
    if key and (match := re.search(r"Value (.+) of type .* converted to (\w+)", str(cause))):
        expected = _TYPE_DESCRIPTIONS.get(match[2], match[2])
        return UsageError(f"{key}={match[1]}: The value must be {expected}.")
    if match := re.search(r"field '(.+)' is not Optional", str(cause)):
        return UsageError(f"{match[1]}=null: This setting cannot be null. Give it a value.")
    message = format_one_line(cause)
    return UsageError(re.split(r" reference_type=| object_type=| See https://hydra.cc", message)[0])


def explain_unknown_setting(key: str, settings: Mapping[str, Any], plus: str = "") -> UsageError:
    """Build the error for a key that does not exist, suggesting the keys that the user may mean.

    `plus` is "+" if the user wrote the key with that prefix.
    """
    if key == "submit.schedule":
        return UsageError(
            f"{plus}{key}: Only submit=cronjob, for Kubernetes, has a schedule. Elsewhere, put the "
            "submit command into your crontab, as in docs/clusters.md#on-a-schedule."
        )
    prefix = ""
    node = settings
    names = key.split(".")
    while len(names) > 1 and isinstance(node.get(names[0]), Mapping):
        prefix += f"{names[0]}."
        node = node[names.pop(0)]
    unknown_name = names[0]
    if len(names) > 1 and unknown_name in node:
        return _explain_single_value(f"{plus}{key}", f"{prefix}{unknown_name}")
    valid_names = [name for name in node if name != "_target_"]
    group = LIST_GROUPS.get(setting := prefix.removesuffix("."), setting)
    is_list = setting in ("methods", *LIST_GROUPS)
    if is_list and (CONF_DIR / group / f"{unknown_name}.yaml").is_file():
        return UsageError(
            f"{prefix}{unknown_name} is not among {setting}=[{','.join(valid_names)}]. Add it to "
            "that list."
        )
    is_similar = bool(find_similar_names(unknown_name, valid_names, min_similarity=0.8))
    owners = _name_owners(prefix, unknown_name)
    same_ending = [name for name in _list_keys(settings) if name.endswith(f".{names[-1]}")]
    # `method` is a misspelling of `methods`, but `seed` is none of `sweep`.
    if same_ending and not is_similar:
        shown_key, suggestion = key, f"Use {' or '.join(same_ending[:5])}."
    else:
        shown_key = f"{prefix}{unknown_name}"
        suggestion = suggest_names(unknown_name, valid_names) if is_similar or not owners else ""
    advice = " ".join(filter(None, [suggestion, owners]))
    return UsageError(f"{plus}{shown_key}: There is no such setting. {advice}")


def _name_owners(prefix: str, name: str) -> str:
    """Return a sentence with the commands that have a setting, or "" if there are none."""
    if prefix and (CONF_DIR / prefix.partition(".")[0]).is_dir():
        return ""  # The settings of a component depend on its preset, and not on the command.
    commands = [
        path.stem
        for path in sorted(CONF_DIR.glob("*.yaml"))
        if path.stem != "study" and f"{prefix}{name}" in _list_declared_keys(path)
    ]
    if not commands:
        return ""
    noun = "commands" if commands[1:] else "command"
    return f"The setting {prefix}{name} belongs to the {noun} {join_words(commands)}."


def _list_declared_keys(path: Path) -> list[str]:
    """Return the settings and groups of a command's file, without those that it inherits."""
    settings = yaml.safe_load(read_text(path))
    choices = (entry for entry in settings.pop("defaults") if isinstance(entry, dict))
    groups = (group.rpartition("@")[2] for choice in choices for group in choice)
    return [*groups, *_list_keys(settings)]


def _explain_single_value(key: str, parent: str) -> UsageError:
    """Build the error for a key below a setting that has a value instead of further settings."""
    if parent == "cluster":
        return UsageError(
            f"{key}: This command starts no workers, so leave this setting out. Here, cluster "
            "names an attribute of images that are not independent, as in cluster=label."
        )
    return UsageError(
        f"{key}: There is no such setting. {parent} takes a single value, as in {parent}=<value>."
    )


def explain_missing_setting(key: str, settings: Mapping[str, Any]) -> UsageError:
    """Build the error for a required setting that has no value.

    Returns:
        The error to raise. If the same component has an unknown key, the error is about that key,
        because it is probably a misspelling of the missing key.
    """
    *parents, _ = key.split(".")
    node: Any = settings
    for parent in parents:
        node = node[parent]
    is_component = isinstance(node.get("_target_"), str)
    if is_component and (unknown := find_unknown_argument(node, settings.get("plugins") or [])):
        unknown_name, valid_names = unknown
        full_key = ".".join([*parents, unknown_name])
        suggestion = suggest_names(unknown_name, valid_names)
        return UsageError(f"{full_key}: There is no such setting. {suggestion}")
    hint = _SHORTHAND_HINTS.get(key.partition(".")[0], "")
    return UsageError(f"{key} is not set: give it as {key}=<value>.{hint}")


def _list_available_presets(group: str, hydra_message: str, job: str) -> list[str]:
    """Return a group's presets as Hydra's message lists them, without other jobs' experiments.

    If the message lists none, the presets come from the group's built-in directory.
    """
    listing = re.search(r"Available options in .*?:\n((?:\t.+\n?)*)", hydra_message)
    directory = CONF_DIR / group
    presets = listing[1].split() if listing else [path.stem for path in directory.glob("*.yaml")]
    if group != "experiment":
        return presets
    return [
        preset
        for preset in presets
        if job in (read_experiment_jobs(directory / f"{preset}.yaml") or [job])
    ]


def _suggest_presets(group: str, name: str, presets: Sequence[str]) -> str:
    """Return a sentence with the presets that the user may mean by an unknown name."""
    if family := [preset for preset in presets if preset.startswith(f"{name}_")]:
        return f"Use one of {', '.join(sorted(family))}."
    # An unknown model or data set is more often a wrong shorthand than a misspelt preset.
    min_similarity = 0.8 if group in _SHORTHAND_HINTS else 0.5
    if similar := find_similar_names(name, presets, min_similarity):
        return f"Use {' or '.join(similar)}."
    if "/" not in name and (path := next(CONF_DIR.glob(f"*/{name}.yaml"), None)):
        other_group = path.parent.name
        return f"{name} belongs to the group {other_group}, so write {other_group}={name}."
    return f"Choose {group} from {', '.join(sorted(presets))}.{_SHORTHAND_HINTS.get(group, '')}"


def _list_keys(node: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """Yield the dotted keys of all settings, at any depth."""
    for name, value in node.items():
        yield f"{prefix}{name}"
        if isinstance(value, Mapping):
            yield from _list_keys(value, f"{prefix}{name}.")
