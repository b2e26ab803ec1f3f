"""Read the sweep in Hydra's own settings, and report the others, because Hydra runs no job."""

import json
import logging
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial, reduce
from typing import Any

from omegaconf import DictConfig, OmegaConf

from ...core.system.command_caches import cache_for_command
from ...errors import UsageError
from .composition import compose_cached, compose_config, find_kind, list_presets
from .override_values import SettingKind, split_at_commas
from .yaml_files import CONF_DIR

logger = logging.getLogger(__name__)

ADVICE = {
    "launcher": "To run on a cluster, use `pixel-quorum submit submit=slurm -- <command>`, or "
    "submit=ray or submit=kuberay. On this machine, a command uses all GPUs or cores by itself.",
    "sweeper": "A sweep needs the flag -m or `hydra.mode: MULTIRUN`. Add sweep=optuna for an "
    "adaptive search.",
    "run.dir": "The run directory is out=<directory>.",
    "sweep.dir": "The run directory is out=<directory>.",
    "job.chdir": "The job stays in the current directory.",
    "job.env_set": "Export the variables before the command.",
    "callbacks": "Run such code before or after the command.",
}
"""What to do instead of changing each setting below `hydra`."""
REFUSED_SETTINGS = ("job.env_set", "callbacks")
"""Ignoring these could change the results."""
HARMLESS_PLUGINS = {"launcher": ("basic", "joblib", "submitit_local"), "sweeper": ("basic",)}
"""The plugins with which Hydra would run the same cells on the same machine as we do."""


def reject_hydra_plugins(overrides: Sequence[str]) -> None:
    """Raise `UsageError` if a sweep's overrides choose a launcher or sweeper, installed or not."""
    for override in overrides:
        key, _, choice = override.lstrip("+").partition("=")
        for group, harmless in HARMLESS_PLUGINS.items():
            if key == f"hydra/{group}" and choice not in harmless:
                raise UsageError(f"{override}: Hydra's {group}s are not supported. {ADVICE[group]}")


def expand_configured_sweep(
    job: str, schema: type, overrides: Sequence[str], *, is_sweep: bool
) -> tuple[bool, list[str]]:
    """Turn `hydra.mode` and `hydra.sweeper.params` into the command line that says the same.

    As in Hydra, the parameters count only in a sweep, and an override replaces the parameter with
    its key. Unlike in Hydra, a YAML list gives the swept values of a setting that takes no list.

    Returns:
        Whether the command is a sweep, and its overrides.
    """
    choices = [x for x in overrides if _get_key(x).startswith(("experiment", "hydra."))]
    given: Any = {"mode": None, "sweeper": {}}
    if choices or not (CONF_DIR / f"{job}.yaml").is_file():
        with suppress(UsageError):  # The composition of the whole command explains the error.
            given = _read_hydra_settings(compose_config(job, schema, choices))
    if not (is_sweep or given["mode"] == "MULTIRUN"):
        return False, list(overrides)
    typed = {_get_key(override): override for override in overrides}
    parameters = dict(_iter_parameters(given["sweeper"].get("params") or {}))
    keys = set(map(_get_key, parameters))
    expanded = [override for override in overrides if _get_key(override) not in keys]
    # The chosen presets come first, because they determine the types of their settings.
    written: dict[str, str] = {}
    for key, value in sorted(parameters.items(), key=lambda item: "." in item[0]):
        text = _format_value(value)
        if value and isinstance(value, list):
            presets = _choose_presets([*expanded, *written.values()], _get_key(key))
            if _lists_swept_values(_get_key(key), value, partial(find_kind, job, schema, presets)):
                text = text[1:-1]
        written[key] = typed.get(_get_key(key), f"{key}={text}")
    return True, [*expanded, *(written[key] for key in parameters)]


def _choose_presets(overrides: Sequence[str], setting: str) -> list[str]:
    """Return the overrides that determine a setting's type, each with its first swept value."""
    group = setting.rpartition(".")[0].partition(".")[0]
    return [
        f"{key}={first}"
        for key, _, text in (override.partition("=") for override in overrides)
        if _get_key(key) in (group, "experiment", "hydra.searchpath", "plugins")
        for first in split_at_commas(text)[:1]
        if not first.endswith(")")  # A function such as glob(*) names no preset.
    ]


def _lists_swept_values(
    key: str, values: Sequence[Any], get_kind: Callable[[str], SettingKind]
) -> bool:
    """Check whether a YAML list cannot be one value of its setting, as a list of methods can."""
    if key.endswith("masking") or all(isinstance(value, list) for value in values):
        return True
    if key == "dataset":  # A list of paths is one data set.
        return all(value in list_presets(key) for value in values)
    if (CONF_DIR / key).is_dir():
        return key not in ("experiment", "methods", "metrics")
    kind = get_kind(key)
    return not kind.accepts_list and (kind.accepts_text or kind.accepts_number)


def check_hydra_settings(config: DictConfig, overrides: Sequence[str], *, is_sweep: bool) -> None:
    """Refuse a sweep that would run elsewhere or over other values, and warn of other settings."""
    given, defaults = map(_read_hydra_settings, (config, compose_cached(None)))
    if is_sweep:
        choices = given["runtime"]["choices"]
        reject_hydra_plugins([f"{group}={choice}" for group, choice in choices.items()])
        parameters = dict(_iter_parameters(given["sweeper"].get("params") or {}))
        if unused := sorted(set(map(_get_key, parameters)) - set(map(_get_key, overrides))):
            raise UsageError(
                f"hydra.sweeper.params: The values of {', '.join(unused)} come from a file that "
                "only some cells read. Choose one experiment, or give them on the command line."
            )
        given["sweeper"]["params"] = defaults["sweeper"].get("params")
    elif given["mode"] == "MULTIRUN":
        raise UsageError("hydra.mode=MULTIRUN: This call takes one run. Add hydra.mode=RUN.")
    for key in ADVICE:
        value, default = (reduce(dict.get, key.split("."), tree) for tree in (given, defaults))
        if value and value != default:
            if key in REFUSED_SETTINGS:
                raise UsageError(f"hydra.{key} is not supported. {ADVICE[key]}")
            _warn_once(key)


def _read_hydra_settings(config: DictConfig) -> Any:
    return OmegaConf.to_container(config.hydra, enum_to_str=True)


def _get_key(override: str) -> str:
    return override.partition("=")[0].lstrip("+~")


def _iter_parameters(parameters: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the dotted key and the value of each entry of `hydra.sweeper.params`."""
    for key, value in parameters.items():
        if isinstance(value, Mapping):
            yield from _iter_parameters(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value


def _format_value(value: object) -> str:
    if isinstance(value, list):
        return f"[{','.join(map(_format_value, value))}]"
    return value if isinstance(value, str) else json.dumps(value)


@cache_for_command
def _warn_once(key: str) -> None:
    """Warn of an ignored setting only once, although every cell of a sweep has it."""
    logger.info("hydra.%s has no effect. %s", key, ADVICE[key])
