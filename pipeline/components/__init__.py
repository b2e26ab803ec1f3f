"""Components: objects built from settings, and the addresses by which rows know them.

A whole tree of settings is checked before anything is imported, whether it comes from a command or
from the metadata of a Parquet file: a `_target_` names a class of this project or of a package that
the command in hand allows (`plugins`), and no other callable can be reached through one of those.
Nothing else imports what a `_target_` names.

An address is a hash of what was built (classes, their versions, their settings), never of how a
configuration file names it.
"""

import dataclasses
import hashlib
import inspect
import json
import re
from collections.abc import Mapping, Sequence
from difflib import get_close_matches
from importlib import import_module
from importlib.util import find_spec
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

from pipeline.compat import settings as aliases
from pipeline.compat.imports import resolve_module_name
from pipeline.compat.settings import lasting
from pipeline.errors import UsageError
from pipeline.system.failures import one_line

LATER = {"added": "later"}
"""Metadata of a dataclass's field that was added when rows of the class were already out there."""
SHOWN = 20
"""Names that are listed where none is like what was given."""

OURS = ("pipeline", "pixel_quorum")
_PUBLIC = re.compile(r"[A-Za-z]\w*(\.[A-Za-z]\w*)+", re.ASCII)  # no __main__, nothing private
_REFUSED = ("_args_", "_partial_", "_recursive_", "_convert_")  # what else Hydra would act upon
_WORDS = {int: "a whole number", float: "a number", bool: "true or false", str: "text"}
_WORDS |= {NoneType: "null", list: "a list", dict: "a mapping"}


def component(node: Mapping[str, Any], name: str = "", allowed: Sequence[str] = ()) -> Any:
    """The object that `_target_` and the arguments beside it describe, nested ones included.

    `name` is where `node` stands in the settings, for messages; `allowed` are the packages besides
    this one whose classes may be named. Raises UsageError for whatever cannot be built.
    """
    check_targets(node, allowed, name)
    node = aliases.current(node)
    if not isinstance(node, Mapping) or "_target_" not in node:
        raise UsageError(f"{name or 'component'}: no _target_ says what it is; choose one by name")
    return _built(node, name, allowed)


def part(settings: Mapping[str, Any], name: str) -> Any:
    """The component that stands at `name`."""
    return component(settings[name], name, settings.get("plugins", ()))


def check_targets(tree: Any, allowed: Sequence[str] = (), name: str = "") -> None:
    """Refuse a tree of settings that names anything but public classes of allowed packages.

    Imports nothing. Raises UsageError at the first offence.
    """
    if isinstance(tree, list | tuple):
        for place, value in enumerate(tree):
            check_targets(value, allowed, f"{name}.{place}".lstrip("."))
    if not isinstance(tree, Mapping):
        return
    for key, value in tree.items():
        where = f"{name}.{key}".lstrip(".")
        if key in _REFUSED:
            raise UsageError(f"{where}: only _target_ and constructor arguments count; remove it")
        if key != "_target_":
            check_targets(value, allowed, where)
        elif not isinstance(value, str) or not _PUBLIC.fullmatch(value):
            raise UsageError(f"{where}={value!r}: give a class as package.module.Class")
        elif value.split(".")[0] not in (*OURS, *allowed):
            raise UsageError(
                f"{where}: {value} is not part of pipeline; only its classes may be named, and "
                f"those of plugins={list(allowed)}"
            )


def check_plugins(names: Sequence[str]) -> None:
    """Refuse packages that are not there, without importing them."""
    for name in names:
        if not isinstance(name, str) or not name.isidentifier():
            raise UsageError(f"plugins: {name!r} is no package; give top-level names, no dots")
        if find_spec(name) is None:
            raise UsageError(
                f"plugins: {name} is not installed; pip install it, or name its folder in "
                "PYTHONPATH"
            )


def unknown(node: Mapping[str, Any], allowed: Sequence[str] = ()) -> tuple[str, list[str]] | None:
    """The first setting of a component that its class does not take, and those that it takes."""
    check_targets(node, allowed)
    known = inspect.signature(_class(node["_target_"], "", allowed)).parameters
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in known.values()):
        return None
    return next(((key, list(known)) for key in node if key not in (*known, "_target_")), None)


def accepted(node: Mapping[str, Any], allowed: Sequence[str] = ()) -> dict[str, Any]:
    """What each argument of a component may be: its annotation. Raises UsageError."""
    check_targets(node, allowed)
    known = inspect.signature(_class(node["_target_"], "", allowed)).parameters
    return {name: parameter.annotation for name, parameter in known.items()}


def suggestion(name: str, known: Sequence[str]) -> str:
    """What may have been meant, as the end of a sentence."""
    close = nearest(name, known) or sorted(known)
    more = f" and {len(close) - SHOWN} more" if len(close) > SHOWN else ""
    return f"use one of {', '.join(close[:SHOWN])}{more}" if close else "there are none"


def nearest(name: str, known: Sequence[str], alike: float = 0.5) -> list[str]:
    """Up to three names, at least so much `alike`, best first; one that differs by capitals, dashes
    and blanks only is meant."""
    plain = {_plain(one): one for one in known}
    if _plain(name) in plain:
        return [plain[_plain(name)]]
    return [plain[close] for close in get_close_matches(_plain(name), plain, 3, alike)]


def _plain(name: str) -> str:
    return re.sub(r"[-_\s]", "", name.casefold())


def _built(node: Any, name: str, allowed: Sequence[str]) -> Any:
    if isinstance(node, list | tuple):
        return [
            _built(value, f"{name}.{place}".lstrip("."), allowed)
            for place, value in enumerate(node)
        ]
    if not isinstance(node, Mapping):
        return node
    arguments = {
        key: _built(value, f"{name}.{key}".lstrip("."), allowed)
        for key, value in node.items()
        if key != "_target_"
    }
    if "_target_" not in node:
        return arguments
    made = _class(node["_target_"], name, allowed)
    _check_arguments(made, arguments, name)
    try:
        return made(**arguments)
    except UsageError as error:
        raise UsageError(_placed(str(error), arguments, name)) from error
    except (TypeError, ValueError) as error:
        raise UsageError(f"{name or node['_target_']}: {one_line(error)}") from error


def _placed(said: str, arguments: Mapping[str, Any], name: str) -> str:
    """An object does not know where it stands: the setting that it names, by its whole key."""
    found = re.match(r"(?:\w+\.)*(\w+)(?=[=:])", said)
    if not name or found is None or found[1] not in arguments:
        return said
    return f"{name}.{found[1]}".lstrip(".") + said[found.end() :]


def _class(target: str, name: str, allowed: Sequence[str]) -> type:
    """The class of an allowed package that is found in one of its modules."""
    where = f"{name}._target_".lstrip(".")
    place, _, attribute = target.rpartition(".")
    try:
        module = import_module(resolve_module_name(place))
    except ImportError as error:
        raise UsageError(f"{where}: {target} cannot be imported: {one_line(error)}") from error
    found = getattr(module, attribute, None)
    if found is None:
        classes = [n for n, value in vars(module).items() if isinstance(value, type)]
        own = [n for n in classes if vars(module)[n].__module__ == module.__name__]
        raise UsageError(f"{where}: {place} has no {attribute}; {suggestion(attribute, own)}")
    if not isinstance(found, type) or found.__module__.split(".")[0] not in (*OURS, *allowed):
        raise UsageError(
            f"{where}: {target} is no class of {target.split('.')[0]}; only those may be named"
        )
    return found


def _check_arguments(made: type, arguments: Mapping[str, Any], name: str) -> None:
    """Names and plain types of constructor arguments; what is no plain type passes."""
    every = inspect.signature(made).parameters
    known = {key: one for key, one in every.items() if one.kind is not one.VAR_KEYWORD}
    if len(known) == len(every) and (others := [key for key in arguments if key not in known]):
        where, meant = f"{name}.{others[0]}".lstrip("."), suggestion(others[0], list(known))
        raise UsageError(f"{where}: {made.__name__} has no such setting; {meant}")
    for key, parameter in known.items():
        where, kind = f"{name or made.__name__}.{key}".lstrip("."), parameter.annotation
        if key not in arguments:
            if parameter.default is parameter.empty:
                raise UsageError(f"{where} is not set: {made.__name__} needs it")
            continue
        value = arguments[key]
        options = get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,)
        for option in options:
            plain = get_origin(option) or option
            if plain is Literal:
                fits = value in get_args(option)
            elif plain is float:
                fits = type(value) in (int, float)
            else:
                fits = type(value) is plain or plain not in _WORDS
            if fits:
                break
        else:
            raise _misfit(value, options, where)


def _misfit(value: Any, options: Sequence[Any], where: str) -> UsageError:
    """What to give instead of a value that is of none of these types."""
    hint = ""
    if str in options and not isinstance(value, list | dict | NoneType):
        hint = f', in quotes: "{value}"'
    return UsageError(f"{where}={value!r}: give {' or '.join(map(_word, options))}{hint}")


def _word(option: Any) -> str:
    if get_origin(option) is Literal:
        return f"one of {', '.join(map(str, get_args(option)))}"
    return _WORDS[get_origin(option) or option]


def fingerprint(content: Any) -> str:
    """Content address of a JSON-like value: SHA-256 of its canonical form, 16 hex digits.

    Key order does not matter, nor whether a whole number is written 1 or 1.0.
    """

    def canonical(value: Any) -> Any:
        if isinstance(value, Mapping):
            return {str(k): canonical(v) for k, v in value.items()}
        if isinstance(value, list | tuple):
            return [canonical(v) for v in value]
        if isinstance(value, float) and value.is_integer():
            return int(value)
        return value

    text = json.dumps(canonical(content), sort_keys=True, separators=(",", ":"))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def get_component_id(component_class: type) -> str:
    """Return the ID that stands for a component class in fingerprints.

    The ID is the `component_id` that the class itself declares. It is not inherited, because a
    subclass computes something else. A class without one is identified by its import path.

    Args:
        component_class: The class of a method, masking, metric or other component.

    Returns:
        The ID. Stored rows stay valid for as long as it does not change.
    """
    import_path = lasting(f"{component_class.__module__}.{component_class.__qualname__}")
    return vars(component_class).get("component_id", import_path)


def content(component: Any, model: Any = None) -> Any:
    """What a component is: its class, the class's `version` and its settings, nested ones too; and
    what it says it does otherwise on this `model` (`of_model`)."""
    if dataclasses.is_dataclass(component):
        kind = type(component)
        own = getattr(component, "identity", None)  # of files, what they hold
        # settings that came later only where they differ from their default: rows made before keep
        # their address
        settings = (
            dict(own)
            if own is not None
            else {
                f.name: content(getattr(component, f.name), model)
                for f in dataclasses.fields(component)
                if f.init
                if not LATER.items() <= f.metadata.items()
                or getattr(component, f.name) != f.default
            }
        )
        if model is not None and hasattr(kind, "of_model"):
            settings |= component.of_model(model)
        version = getattr(kind, "version", 1)
        return {"class": get_component_id(kind), "version": version} | settings
    if isinstance(component, list | tuple):
        return [content(value, model) for value in component]
    if isinstance(component, Mapping):
        return {str(key): content(value, model) for key, value in component.items()}
    return component


def name_of(component: Any) -> str:
    """What rows call a component: what it says itself (`__str__`), or its class in lower case with
    the settings that differ from their defaults, such as blur(sigma=3)."""
    kind = type(component)
    if kind.__str__ is not object.__str__:
        return str(component)
    name = re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", kind.__name__).lower()
    return with_changes(component, name) if dataclasses.is_dataclass(component) else name


def with_changes(component: Any, name: str, said: Sequence[str] = ()) -> str:
    """`name` with the settings of a dataclass that differ from their defaults, but for those that
    are `said` in it."""
    changed = []
    for one in dataclasses.fields(component):
        value, default = getattr(component, one.name, None), one.default
        if one.default_factory is not dataclasses.MISSING:
            default = one.default_factory()
        if one.init and one.name not in said and value != default:
            changed.append(f"{one.name}={_said(value)}")
    return f"{name}({', '.join(changed)})" if changed else name


def _said(value: Any) -> str:
    if dataclasses.is_dataclass(value):
        return name_of(value)
    return f"{value:g}" if type(value) is float else str(value)
