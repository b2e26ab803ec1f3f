"""Compose settings: Hydra chooses files, values are set afterwards, in one place for all.

What is given beside files is text; what it means depends on the kind of setting (`typed`).
"""

import copy
import dataclasses
import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

import hydra
from hydra.core.override_parser.types import Quote, QuotedString
from hydra.errors import HydraException
from omegaconf import DictConfig, OmegaConf
from omegaconf.errors import (
    ConfigAttributeError,
    ConfigKeyError,
    MissingMandatoryValue,
    OmegaConfBaseException,
)

from pipeline.compat import settings as aliases
from pipeline.components import check_plugins, check_targets, limits, suggestion, unknown
from pipeline.config import mistakes, named
from pipeline.config.files import CONF, SEARCHED, reading
from pipeline.config.typed import kind_at, kind_of, meant, one_of, parsed
from pipeline.errors import UsageError
from pipeline.system.failures import one_line

OmegaConf.register_new_resolver("stem", named.stem, replace=True)
NAME = "command.txt"
ERRORS = (HydraException, OmegaConfBaseException, ValueError)
"""What Hydra says of a composition that fails."""
OWN = {
    "pipeline.models.own_network.OwnNetwork": "model.name",
    "pipeline.models.functions.FunctionModel": "model.function",
}
"""Models of one's own, and the setting that names what is imported."""


def compose(
    job: str, schema: type, given: Sequence[str], *, earlier: bool | None = False
) -> DictConfig:
    """A job's settings, and in the node `hydra` Hydra's own. `earlier`: with the defaults of
    earlier releases; None: where the run directory was begun with these, or a method of then is
    set. Raises UsageError."""
    usual = job == "evaluate" and not any(one.startswith("methods=") for one in given)
    if earlier is None and usual and any(map(aliases.THEN.match, given)):
        earlier = True
    choices, values = chosen(given, schema)
    if not any(one.startswith("hydra/job_logging=") for one in choices):
        choices.append("hydra/job_logging=stdout")
    own = [one for one in choices if one.startswith(SEARCHED)]
    if own:
        composed.cache_clear()  # somebody may have changed these files
    try:
        config = copy.deepcopy(composed(job, *choices, earlier=bool(earlier)))
    except ERRORS as error:
        raise mistakes.explained(error, job, plain(composed(job, *own))) from None
    settings = plain(config)
    for one in values:
        key, _, text = one.partition("=")
        name = key.lstrip("+")
        kind = kind_at(name, schema, settings)
        if kind is None:
            raise mistakes.misspelt(name, settings, "+" if key != name else "")
        value = meant(text, kind, name)
        new = kind.free or key != name or aliases.GONE.fullmatch(name) is not None
        try:
            OmegaConf.update(config, name, value, merge=True, force_add=new)
        except (ConfigAttributeError, ConfigKeyError):
            raise mistakes.misspelt(name, settings) from None
        except (OmegaConfBaseException, ValueError, TypeError) as error:
            raise mistakes.explained(error, "", settings) from None
    # who names a class or a function of a package in a command allows the package: not so the
    # files of a run directory, which may be anybody's
    imported = OWN.get(OmegaConf.select(config, "model._target_"))
    for one in values:
        key, _, path = one.partition("=")
        package, dot, _ = path.partition(".")
        if key == imported and dot and package.isidentifier() and package not in config.plugins:
            config.plugins = [*config.plugins, package]

    before = ""
    with suppress(Exception):  # a setting that is missing, a store that does not answer: told later
        if earlier is None and "model" in config and "out" in config:
            before = commands(str(config.out))
    if before and aliases.begun_earlier(before):
        return compose(job, schema, given, earlier=True)
    return config


def commands(out: str) -> str:
    """What has made a run directory so far, a line a command."""
    if "://" not in out:  # without what a store takes a second to import
        try:
            return Path(out, NAME).expanduser().read_text("utf8", "surrogateescape")
        except (OSError, RuntimeError):
            return ""
    from pipeline.storage import Storage

    run = Storage(out)
    there = run.fs.exists(run.path(NAME))
    return run.fs.cat_file(run.path(NAME)).decode("utf8", "surrogateescape") if there else ""


def chosen(given: Sequence[str], schema: type) -> tuple[list[str], list[str]]:
    """What Hydra is given, to choose files or to leave settings out, and what sets values."""
    choices, values, implied = list[str](), list[str](), list[str]()
    types = {field.name: field.type for field in dataclasses.fields(schema)}
    for one in given:
        key, equals, text = one.partition("=")
        name = key.lstrip("+")
        group, _, place = name.partition("@")  # masking@curve_masking
        kind, text = kind_of(types.get(group, Any)), text.strip()
        if not equals or name.startswith(("~", "hydra.", "hydra/")):
            choices.append(one)
            continue
        if kind.text or kind.plain or not (CONF / group).is_dir() or text == "null":
            values.append(one)  # such as cluster=label, where that is a setting of the job's own
            continue
        text = re.sub(r"""^(['"])(.*)\1$""", r"\2", text)  # quoted once too often
        if group in named.GROUPS:
            word = len(text.encode(errors="replace")) < 200 and not re.search(
                r"[/\0]|\.ya?ml$", text
            )
            with reading(given) as loader:
                files = loader.get_sources() if word else ()
                is_choice = any(source.is_config(f"{group}/{text}") for source in files)
            if own := None if is_choice else named.named(group, text):
                text = own.choice
                below = place or group
                implied += [f"{below}.{name}={value}" for name, value in own.settings.items()]
        found = parsed(text)
        if kind.free and text[:1] not in ("[", "~"):  # several, as methods
            text = f"[{text}]"
        elif found and found.is_sweep_override():
            raise one_of(name, text)
        elif not found or not isinstance(found.value(), str | list):
            text = QuotedString(text=text, quote=Quote.double).with_quotes()
        choices.append(f"{key}={text}")
    return choices, implied + values


@lru_cache(maxsize=256)  # a sweep's cells often differ in values alone
def composed(name: str | None, *choices: str, earlier: bool = False) -> DictConfig:
    """What Hydra makes of a file and these choices, shared: copy it to change it. Raises one of
    ERRORS."""
    with reading(choices, earlier=earlier):
        others = [one for one in choices if not one.startswith(SEARCHED)]
        return hydra.compose(name, others, return_hydra_config=True)


def offered(group: str) -> list[str]:
    """Names of a group's files in conf/."""
    return sorted(path.stem for path in (CONF / group).glob("*.yaml"))


def preset(group: str, name: str) -> dict[str, Any]:
    """Settings of a file of conf/, the caller's own to change; what refers to a run's others stays
    as it is written."""
    node = composed(None, f"+{group}={name}")[group]
    try:
        return OmegaConf.to_container(node, resolve=True)  # type: ignore[return-value]
    except OmegaConfBaseException:
        return OmegaConf.to_container(node)  # type: ignore[return-value]


def plain(config: DictConfig) -> dict[str, Any]:
    """Settings without Hydra's, interpolations as they are written."""
    found: Any = OmegaConf.to_container(config, resolve=False)
    found.pop("hydra", None)
    return found


def resolve(config: DictConfig, schema: type, *, here: bool = True) -> dict[str, Any]:
    """Plain settings, interpolations resolved, for a job that runs `here` or elsewhere.

    Raises UsageError where a required value is missing, where a value is beyond its field's limit,
    and for what may not be instantiated.
    """
    own = OmegaConf.masked_copy(config, [str(name) for name in config if name != "hydra"])
    try:
        OmegaConf.to_container(own, throw_on_missing=True)  # before interpolations stumble
        settings: Any = OmegaConf.to_container(own, resolve=True)
    except MissingMandatoryValue as error:
        raise _lacking(plain(config), str(error.full_key)) from None
    except OmegaConfBaseException as error:
        if found := re.search(r"node `(.+?)` is not a container", str(error)):
            raise UsageError(f"{found[1]} is empty: give its settings, {found[1]}.<name>") from None
        raise UsageError(one_line(error).split(" full_key:")[0]) from None
    if not str(settings.get("out", "-")).strip():
        raise UsageError("out is empty: give out=<directory>")
    if here:
        settings = at_home(settings)
    limits.check(settings, schema=schema, anywhere=not here)
    if plugins := settings.get("plugins", []):
        check_plugins(plugins)
    check_targets(settings, plugins)
    return aliases.current(settings)


def _lacking(settings: Mapping[str, Any], name: str) -> UsageError:
    """How to give a value that is missing; a key of the same component that its class does not know
    probably means it."""
    *parents, _ = name.split(".")
    node: Any = settings
    for parent in parents:
        node = node[parent]
    if isinstance(node.get("_target_"), str) and (
        found := unknown(node, settings.get("plugins") or [])
    ):
        key, known = found
        where = ".".join([*parents, key])
        return UsageError(f"{where}: no such setting; {suggestion(key, known)}")
    return UsageError(f"{name} is not set: give {name}=<value>{mistakes.own(name)}")


def at_home(value: Any, name: str = "") -> Any:
    """Settings with ~ expanded in each path, as a shell does it that sees one.

    Raises UsageError for a path of Windows, which nobody finds here.
    """
    if isinstance(value, Mapping):
        return {key: at_home(one, f"{name}.{key}" if name else key) for key, one in value.items()}
    if isinstance(value, list):
        return [at_home(one, name) for one in value]
    if isinstance(value, str):
        if re.match(r"~[^/\s]*(/|$)", value):
            there = os.path.expanduser(value)
            if there == value and value.partition("/")[0] == "~":
                raise UsageError(f"{name}={value}: there is no home folder here; give a whole path")
            return there
        if os.name == "posix" and (found := re.match(r"([A-Za-z]):\\", value)):
            there = value[2:].replace("\\", "/")
            raise UsageError(
                f"{name}={value}: a path of Windows; WSL has it as /mnt/{found[1].lower()}{there}"
            )
    return value
