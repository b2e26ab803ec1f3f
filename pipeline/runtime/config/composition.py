"""Compose a job's settings. Hydra chooses the YAML files, and the values are set afterwards.

Values bypass Hydra because their meaning depends on the type of the setting: see `override_values`.
"""

import copy
import dataclasses
import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Any

import hydra
from hydra.core.override_parser.types import Quote, QuotedString
from hydra.errors import HydraException
from omegaconf import DictConfig, OmegaConf, open_dict
from omegaconf.errors import (
    ConfigAttributeError,
    ConfigKeyError,
    MissingMandatoryValue,
    OmegaConfBaseException,
)

from ...core.components import check_plugins, check_targets, suggest_names
from ...core.components.limits import check_limits
from ...core.facts import RELEASE_CHOICE
from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from .error_messages import (
    explain_hydra_error,
    explain_missing_setting,
    explain_unknown_setting,
)
from .function_choices import (
    admit_named_functions,
    build_listed_methods,
    is_function_choice,
    locate_argument,
)
from .named_lists import expand_list, expand_masking_names, explain_unknown_metric
from .override_values import (
    SettingKind,
    explain_multiple_values,
    find_setting_kind,
    get_setting_kind,
    parse_override_value,
    parse_with_hydra,
    split_at_commas,
)
from .shorthands import SHORTHAND_GROUPS, Shorthand, resolve_shorthand
from .yaml_files import CONF_DIR, LIST_GROUPS, SEARCH_PATH_PREFIX, hydra_context

COMPOSITION_ERRORS = (HydraException, OmegaConfBaseException, ValueError)
IMPORTED_MODEL_SETTINGS = {
    "pixel_quorum.models.own_network.OwnNetwork": "model.name",
    "pixel_quorum.models.functions.FunctionModel": "model.function",
}
"""The model classes that import the user's code, and the setting that names that code."""
PROGRAM_MODEL = "pixel_quorum.models.saved_program.SavedProgram"
"""The model class that lets PyTorch run the code in the file that `model.name` names."""
MAX_PRESET_NAME_BYTES = 200
"""Longer text cannot be a file name, so it is not looked up as a preset."""


def compose_config(job: str, schema: type, overrides: Sequence[str]) -> DictConfig:
    """Compose a job's YAML files, and then assign the values. The result is unresolved."""
    choices, assignments = split_overrides(overrides, schema)
    if not any(choice.startswith("hydra/job_logging=") for choice in choices):
        choices.append("hydra/job_logging=stdout")
    search_paths = [choice for choice in choices if choice.startswith(SEARCH_PATH_PREFIX)]
    if search_paths:
        compose_cached.cache_clear()  # The user's own files may have changed since they were read.

    def compose(name: str | None, *chosen: str) -> DictConfig:
        try:
            return compose_cached(name, *chosen)
        except COMPOSITION_ERRORS as error:
            defaults = _convert_to_dict(compose_cached(job, *search_paths))
            raise explain_hydra_error(error, job, defaults) from None

    def load_method(preset: str) -> dict[str, Any]:
        chosen = compose(job, *choices, f"methods=[{quote_text(preset)}]")
        return _convert_to_dict(chosen)["methods"]

    def load_component(group: str, preset: str) -> dict[str, Any]:
        if not search_paths and preset not in (presets := list_presets(group)):
            if group == "metrics":
                raise explain_unknown_metric(preset, presets)
            raise UsageError(f"There is no {group} {preset}. {suggest_names(preset, presets)}")
        chosen = compose(None, *search_paths, f"+{group}={quote_text(preset)}")
        return _convert_to_dict(chosen)[group]

    config = copy.deepcopy(compose(job, *choices))
    lists = []
    for setting in filter(config.__contains__, LIST_GROUPS):
        listed, in_file = expand_list(config, setting, overrides, load_component)
        assignments = list(map(listed.use_keys, [*in_file, *assignments]))
        lists.append(listed)
    expand_masking_names(config, load_component)
    defaults = _convert_to_dict(config)
    for assignment in assignments:
        key, _, text = assignment.partition("=")
        if isinstance(defaults.get(key), dict) and is_function_choice(key, text):
            with open_dict(config):
                config.methods = build_listed_methods(text, load_method)
            defaults = _convert_to_dict(config)
        elif argument := locate_argument(key.lstrip("+"), defaults):
            value = parse_override_value(text, SettingKind(), key)
            OmegaConf.update(config, argument, value, force_add=True)
        else:
            _assign_value(config, assignment, schema, defaults)
            if key.endswith("masking"):
                expand_masking_names(config, load_component)
                defaults = _convert_to_dict(config)
    _allow_model_package(config, assignments)
    for listed in lists:
        listed.restore_names(config)
    return config


def split_overrides(overrides: Sequence[str], schema: type) -> tuple[list[str], list[str]]:
    """Separate the overrides that choose YAML files from those that set values.

    A shorthand such as `model=resnet50` is expanded into a choice and its values. A choice of a
    user's function counts as an assignment. The lists of `LIST_GROUPS` are left out.

    Returns:
        The overrides for Hydra (choices, removals and Hydra's own settings), and the assignments.
    """
    choices: list[str] = []
    assignments: list[str] = []
    shorthand_assignments: list[str] = []
    annotations = {field.name: field.type for field in dataclasses.fields(schema)}
    function_choices: dict[str, str] = {}
    for override in overrides:
        key, equals_sign, text = override.partition("=")
        name = key.lstrip("+")
        if not equals_sign or name.startswith(("~", "hydra.", "hydra/")):
            choices.append(override)
            continue
        if name in LIST_GROUPS and name in annotations:
            continue
        group, _, package = name.partition("@")  # As in `masking@second_masking`.
        kind = get_setting_kind(Any if package else annotations.get(group, Any))
        text = text.strip()
        # A job may have a plain setting with the name of a group, such as `cluster=label`.
        if (
            kind.accepts_text
            or kind.accepts_number
            or not (CONF_DIR / group).is_dir()
            or text == "null"
        ):
            assignments.append(override)
            continue
        text = re.sub(r"""^(['"])(.*)\1$""", r"\2", text)  # Remove a second layer of quotes.
        function_choices.pop(name, None)
        if is_function_choice(name, text):
            function_choices[name] = f"{name}={text}"
            continue
        if shorthand := _find_shorthand(group, text, overrides):
            text = shorthand.choice
            shorthand_assignments += [
                f"{package or group}.{field}={value}" for field, value in shorthand.settings.items()
            ]
        elif annotations.get(name) is Any and text.startswith("["):
            raise UsageError(
                f"{override}: Give one value. To run once for each value, use -m and write "
                f"{key}={text.strip('[]') or '<first>,<second>'}."
            )
        choices.append(f"{key}={_format_choice(name, text, kind)}")
    return choices, [*function_choices.values(), *shorthand_assignments, *assignments]


@lru_cache(maxsize=256)  # The cells of a sweep often differ only in their values.
def compose_cached(name: str | None, *choices: str) -> DictConfig:
    """Let Hydra compose a file with the chosen presets, and cache the result.

    The result is shared, so copy it before changing it. Without `name`, only the choices are
    composed. Hydra raises one of `COMPOSITION_ERRORS` if it fails.
    """
    with hydra_context(choices):
        overrides = [choice for choice in choices if not choice.startswith(SEARCH_PATH_PREFIX)]
        return hydra.compose(name, overrides, return_hydra_config=True)


def list_presets(group: str) -> list[str]:
    """List the sorted preset names of a group such as `masking`, or none for an unknown group."""
    return sorted(path.stem for path in (CONF_DIR / group).glob("*.yaml"))


def find_kind(job: str, schema: type, overrides: Sequence[str], key: str) -> SettingKind:
    """Return which forms of value a setting takes. The kind is empty if that is unknown."""
    with suppress(UsageError):  # The composition of the whole command explains the error.
        settings = _convert_to_dict(compose_config(job, schema, overrides))
        return find_setting_kind(key, schema, settings) or SettingKind()
    return SettingKind()


def load_preset(group: str, name: str) -> dict[str, Any]:
    """Load the settings of one preset, outside any job.

    Returns:
        A new dictionary. If the preset refers to other settings of a run, its interpolations are
        left unresolved.
    """
    node = compose_cached(None, f"+{group}={name}")[group]
    try:
        return OmegaConf.to_container(node, resolve=True)  # type: ignore[return-value]
    except OmegaConfBaseException:
        return OmegaConf.to_container(node)  # type: ignore[return-value]


def compose_group(group: str, choice: str, assignments: Sequence[str]) -> dict[str, Any]:
    """Resolve `<group>=<choice>` and assignments below that group, outside any job."""
    schema = dataclasses.make_dataclass("Group", [(group, Any)])
    choices, assignments = split_overrides([f"+{group}={choice}", *assignments], schema)
    config = copy.deepcopy(compose_cached(None, *choices))
    defaults = _convert_to_dict(config)
    for assignment in assignments:
        _assign_value(config, assignment, schema, defaults)
    return resolve_settings(config, schema)


def compose_dataset(path: str) -> dict[str, Any]:
    """Return the settings of the further dataset that a setting such as `train=<path>` names."""
    location = path if "/" in path else f"./{path}"  # A plain word could be taken for a preset.
    return compose_group("dataset", location, [])["dataset"]


def resolve_settings(config: DictConfig, schema: type, *, here: bool = True) -> dict[str, Any]:
    """Resolve the interpolations of a configuration, and validate it.

    With `here=False`, the job runs on another machine, so local paths and addresses are neither
    expanded nor checked.
    """
    settings = _resolve_interpolations(config)
    if not str(settings.get("out", "-")).strip():
        raise UsageError("out is empty. Give the run directory as out=<directory>.")
    if here:
        settings = expand_home_paths(settings)
    check_limits(settings, schema=schema, anywhere=not here)
    plugins = settings.get("plugins", [])
    check_plugins(plugins)
    check_targets(settings, plugins)
    admit_named_functions(settings)
    return settings


def expand_home_paths(value: Any, name: str = "") -> Any:
    """Expand a leading `~` in all text values, as a shell would in an unquoted word.

    The result is a copy. `name` is the dotted key of `value`, for error messages.
    """
    if isinstance(value, Mapping):
        return {
            key: expand_home_paths(item, f"{name}.{key}" if name else key)
            for key, item in value.items()
        }
    if isinstance(value, list):
        return [expand_home_paths(item, name) for item in value]
    return _expand_path(value, name) if isinstance(value, str) else value


def _expand_path(text: str, name: str) -> str:
    """Expand a leading `~` or `~user` in one value. Other text is returned unchanged."""
    if re.match(r"~[^/\s]*(/|$)", text):
        expanded = os.path.expanduser(text)
        if expanded == text and text.partition("/")[0] == "~":
            raise UsageError(f"{name}={text}: There is no home directory. Give an absolute path.")
        return expanded
    if os.name == "posix" and (drive := re.match(r"([A-Za-z]):\\", text)):
        wsl_path = f"/mnt/{drive[1].lower()}" + text[2:].replace("\\", "/")
        raise UsageError(f"{name}={text}: This is a Windows path. In WSL, write {wsl_path}.")
    return text


def _assign_value(
    config: DictConfig, assignment: str, schema: type, defaults: Mapping[str, Any]
) -> None:
    """Parse one `key=value` according to the setting's type, and store it in `config`."""
    key, _, text = assignment.partition("=")
    name = key.lstrip("+")
    has_plus = key != name
    kind = find_setting_kind(name, schema, defaults)
    if kind is None:
        raise explain_unknown_setting(name, defaults, "+" if has_plus else "")
    value = parse_override_value(text, kind, name)
    if name == "model.preprocessing" and value == RELEASE_CHOICE:
        value = {RELEASE_CHOICE: True}
    may_add = kind.accepts_any_key or has_plus
    try:
        OmegaConf.update(config, name, value, merge=True, force_add=may_add)
    except ConfigAttributeError, ConfigKeyError:
        raise explain_unknown_setting(name, defaults) from None
    except (OmegaConfBaseException, ValueError, TypeError) as error:
        raise explain_hydra_error(error, "", defaults) from None


def _allow_model_package(config: DictConfig, assignments: Sequence[str]) -> None:
    """Add to `config.plugins` the package of a model that the command line names by import path.

    For a saved program, the package is torch. Only the command line can grant this trust. Files in
    a run directory may come from anyone.
    """
    model_class = OmegaConf.select(config, "model._target_")
    import_setting = IMPORTED_MODEL_SETTINGS.get(model_class)
    for assignment in assignments:
        key, _, import_path = assignment.partition("=")
        package, dot, _ = import_path.partition(".")
        names_package = key == import_setting and dot and package.isidentifier()
        if model_class == PROGRAM_MODEL and key == "model.name":
            package, names_package = "torch", True
        if names_package and package not in config.plugins:
            config.plugins = [*config.plugins, package]


def _find_shorthand(group: str, text: str, overrides: Sequence[str]) -> Shorthand | None:
    """Interpret a group's value as a model name or data path, unless a preset has that name.

    The result is None for a preset, for a group without shorthands, and for unrecognised text.
    """
    if group not in SHORTHAND_GROUPS:
        return None
    is_short = len(text.encode(errors="replace")) < MAX_PRESET_NAME_BYTES
    if is_short and not re.search(r"[/\0]|\.ya?ml$", text):
        with hydra_context(overrides) as loader:
            if any(source.is_config(f"{group}/{text}") for source in loader.get_sources()):
                return None
    return resolve_shorthand(group, text)


def _format_choice(name: str, text: str, kind: SettingKind) -> str:
    """Write the chosen preset or presets so that Hydra's grammar reads them as names.

    For a group that takes several presets, the text is put in brackets.
    """
    if kind.accepts_any_key and text[:1] not in ("[", "~"):  # `methods` takes a list of presets.
        text = f"[{text}]"
    override = parse_with_hydra(text)
    if override and override.is_sweep_override():
        raise explain_multiple_values(name, text)
    value = override.value() if override else None
    if isinstance(value, list) and not all(isinstance(item, str) for item in value):
        # Hydra crashes on a name in a list that its grammar reads as a number, boolean or list.
        return f"[{','.join(map(quote_text, split_at_commas(text[1:-1])))}]"
    return text if isinstance(value, str | list) else quote_text(text)


def quote_text(text: str) -> str:
    """Quote text so that Hydra's grammar reads it as one string."""
    return QuotedString(text=text, quote=Quote.double).with_quotes()


def _convert_to_dict(config: DictConfig) -> dict[str, Any]:
    """Return the job's settings without Hydra's own, leaving interpolations unresolved."""
    settings: Any = OmegaConf.to_container(config, resolve=False)
    settings.pop("hydra", None)
    return settings


def _resolve_interpolations(config: DictConfig) -> dict[str, Any]:
    """Return the job's settings as resolved dictionaries, or raise UsageError."""
    job_config = OmegaConf.masked_copy(config, [str(key) for key in config if key != "hydra"])
    try:
        # A missing value is reported first, because interpolations that use it fail less clearly.
        OmegaConf.to_container(job_config, throw_on_missing=True)
        return OmegaConf.to_container(job_config, resolve=True)  # type: ignore[return-value]
    except MissingMandatoryValue as error:
        raise explain_missing_setting(str(error.full_key), _convert_to_dict(config)) from None
    except OmegaConfBaseException as error:
        if match := re.search(r"node `(.+?)` is not a container", str(error)):
            raise UsageError(
                f"{match[1]} is empty. Give its settings as {match[1]}.<name>=<value>."
            ) from None
        raise UsageError(format_one_line(error).split(" full_key:")[0]) from None
