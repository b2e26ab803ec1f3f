"""Build components from settings in which `_target_` names a class.

Settings also come from the metadata of Parquet files, which anyone may have written. The whole tree
is therefore checked before anything is imported: a `_target_` must name a class of this project or
of a package that the current command lists in `plugins`. No other module imports a `_target_`.
"""

import inspect
import re
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.util import find_spec
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin

from ...errors import UsageError
from ..system.error_messages import format_one_line
from ..system.hidden_settings import restore_settings
from ..system.signatures import read_parameters
from .suggestions import suggest_names

PROJECT_PACKAGE = "pixel_quorum"
# No part of the path may start with an underscore, which excludes `__main__` and private names.
_PUBLIC_CLASS_PATH = re.compile(r"[A-Za-z]\w*(\.[A-Za-z]\w*)+", re.ASCII)
_FORBIDDEN_HYDRA_KEYS = ("_args_", "_partial_", "_recursive_", "_convert_")
_TYPE_DESCRIPTIONS = {
    int: "a whole number",
    float: "a number",
    bool: "true or false",
    str: "text",
    NoneType: "null",
    list: "a list",
    dict: "a mapping",
}


def build_component(node: Mapping[str, Any], name: str = "", allowed: Sequence[str] = ()) -> Any:
    """Build a component, and any nested components, from its settings.

    `name` is the dotted key of `node`, for error messages. `allowed` lists the plugin packages
    whose classes may be named. Under the names `dataset` and `model`, stored settings get their
    credentials back. A report builds the other components only to describe them.

    Raises:
        UsageError: If the class is not allowed or not found, or if an argument is invalid.
    """
    check_targets(node, allowed, name)
    if not isinstance(node, Mapping) or "_target_" not in node:
        raise UsageError(
            f"{name or 'component'}: The settings have no _target_, so their class is unknown. "
            "Choose a preset by name (--help-all lists the presets), or set "
            f"{_join_keys(name, '_target_')} to a class, as package.module.Class."
        )
    if name in ("dataset", "model"):
        node = restore_settings(node, name)
    return _build_tree(node, name, allowed)


def build_from_settings(settings: Mapping[str, Any], name: str) -> Any:
    """Build the component of a top-level setting such as `masking`, allowing the `plugins`."""
    return build_component(settings[name], name, settings.get("plugins", ()))


def check_targets(tree: Any, allowed: Sequence[str] = (), name: str = "") -> None:
    """Check, without importing anything, that every `_target_` is in an allowed package.

    `name` is the dotted key of `tree`, for error messages.

    Raises:
        UsageError: If a `_target_` is malformed, private or in another package, or if the settings
            use any other of Hydra's special keys.
    """
    if isinstance(tree, list | tuple):
        for index, value in enumerate(tree):
            check_targets(value, allowed, _join_keys(name, index))
    if not isinstance(tree, Mapping):
        return
    for key, value in tree.items():
        full_key = _join_keys(name, key)
        if key in _FORBIDDEN_HYDRA_KEYS:
            raise UsageError(
                f"{full_key}: Only _target_ and constructor arguments are supported. Remove this "
                "key."
            )
        if key == "_target_":
            _check_class_path(value, allowed, full_key)
        else:
            check_targets(value, allowed, full_key)


def check_plugins(names: Sequence[str]) -> None:
    """Raise `UsageError` unless each name is an installed top-level package. None is imported."""
    for name in names:
        if not isinstance(name, str) or not name.isidentifier():
            raise UsageError(
                f"plugins: {name!r} is not a top-level package name. Give the name without dots."
            )
        if find_spec(name) is None:
            raise UsageError(
                f"plugins: {name} is not installed. Install it with pip, or add its parent "
                "directory to PYTHONPATH."
            )


def import_component_class(node: Mapping[str, Any], name: str, allowed: Sequence[str]) -> type:
    """Check the settings of the component with the dotted key `name`, and import its class."""
    check_targets(node, allowed, name)
    return _import_class(node["_target_"], name, allowed)


def get_argument_types(node: Mapping[str, Any], allowed: Sequence[str] = ()) -> dict[str, Any]:
    """Import a component's class and return the annotations of its constructor.

    An argument without an annotation has `inspect.Parameter.empty`.
    """
    parameters = read_parameters(import_component_class(node, "", allowed))
    return {name: parameter.annotation for name, parameter in parameters.items()}


def find_unknown_argument(
    node: Mapping[str, Any], allowed: Sequence[str] = ()
) -> tuple[str, list[str]] | None:
    """Return the first setting that a component rejects and the accepted names, or else None."""
    parameters = read_parameters(import_component_class(node, "", allowed))
    unknown_key = _find_unknown_key([key for key in node if key != "_target_"], parameters)
    return None if unknown_key is None else (unknown_key, list(parameters))


def _join_keys(prefix: str, key: object) -> str:
    """Append a key to a dotted prefix, which may be empty."""
    return f"{prefix}.{key}".lstrip(".")


def _check_class_path(path: Any, allowed: Sequence[str], full_key: str) -> None:
    """Raise UsageError unless `path` is a public dotted name in an allowed package."""
    if not isinstance(path, str) or not _PUBLIC_CLASS_PATH.fullmatch(path):
        raise UsageError(f"{full_key}={path!r}: Give a public class as package.module.Class.")
    if path.split(".")[0] not in (PROJECT_PACKAGE, *allowed):
        raise UsageError(
            f"{full_key}: {path} is not part of Pixel Quorum or of plugins={list(allowed)}. If you "
            "trust its package, add the package to plugins."
        )


def _find_unknown_key(
    keys: Sequence[str], parameters: Mapping[str, inspect.Parameter]
) -> str | None:
    """Return the first key that a constructor with these parameters would reject, if any."""
    if any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values()):
        return None
    return next((key for key in keys if key not in parameters), None)


def _build_tree(node: Any, name: str, allowed: Sequence[str]) -> Any:
    """Replace every mapping that has a `_target_` with an instance, innermost first.

    Tuples become lists. `name` is the dotted key of `node`, and `allowed` lists the plugin
    packages.
    """
    if isinstance(node, list | tuple):
        return [
            _build_tree(value, _join_keys(name, index), allowed) for index, value in enumerate(node)
        ]
    if not isinstance(node, Mapping):
        return node
    arguments = {
        key: _build_tree(value, _join_keys(name, key), allowed)
        for key, value in node.items()
        if key != "_target_"
    }
    if "_target_" not in node:
        return arguments
    component_class = _import_class(node["_target_"], name, allowed)
    _check_arguments(component_class, arguments, name)
    try:
        return component_class(**arguments)
    except UsageError as error:
        raise UsageError(_qualify_setting_name(str(error), arguments, name)) from error
    except (TypeError, ValueError) as error:
        raise UsageError(f"{name or node['_target_']}: {format_one_line(error)}") from error


def _qualify_setting_name(message: str, arguments: Mapping[str, Any], name: str) -> str:
    """Replace the field name that starts a component's error message with its full dotted key.

    Only a leading `field=` or `field:` is replaced. Any other message is returned unchanged.
    """
    match = re.match(r"(?:\w+\.)*(\w+)(?=[=:])", message)
    if not name or match is None or match[1] not in arguments:
        return message
    return _join_keys(name, match[1]) + message[match.end() :]


def _import_class(target: str, name: str, allowed: Sequence[str]) -> type:
    """Import and return the class that a `_target_` names.

    Raises:
        UsageError: If it cannot be imported, is not a class, or is defined outside Pixel Quorum and
            the packages in `allowed`.
    """
    full_key = _join_keys(name, "_target_")
    module_name, _, class_name = target.rpartition(".")
    try:
        module = import_module(module_name)
    except ImportError as error:
        raise UsageError(
            f"{full_key}: {target} cannot be imported ({format_one_line(error)}). Check the "
            "spelling, and that the module and its dependencies are installed."
        ) from error
    attribute = getattr(module, class_name, None)
    if attribute is None:
        class_names = [
            key
            for key, value in vars(module).items()
            if isinstance(value, type) and value.__module__ == module.__name__
        ]
        suggestion = suggest_names(class_name, class_names)
        raise UsageError(f"{full_key}: {module_name} has no class {class_name}. {suggestion}")
    packages = (PROJECT_PACKAGE, *allowed)
    if not isinstance(attribute, type) or attribute.__module__.split(".")[0] not in packages:
        raise UsageError(
            f"{full_key}: {target} is not a class that {target.split('.')[0]} defines. Name one of "
            "that package's own classes."
        )
    return attribute


def _check_arguments(component_class: type, arguments: Mapping[str, Any], name: str) -> None:
    """Raise UsageError for an unknown, missing or wrongly typed constructor argument."""
    class_name = component_class.__name__
    parameters = read_parameters(component_class)
    unknown_key = _find_unknown_key(list(arguments), parameters)
    if unknown_key is not None:
        suggestion = suggest_names(unknown_key, list(parameters))
        raise UsageError(
            f"{_join_keys(name, unknown_key)}: {class_name} has no such setting. {suggestion}"
        )
    for key, parameter in parameters.items():
        full_key = _join_keys(name or class_name, key)
        if key in arguments:
            _check_value(arguments[key], parameter.annotation, full_key)
        elif parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD:
            raise UsageError(f"{full_key} is not set: give it a value, as {class_name} needs one.")


def _check_value(value: Any, annotation: Any, full_key: str) -> None:
    """Raise UsageError if a value has none of the types that its annotation allows."""
    is_union = get_origin(annotation) in (Union, UnionType)
    allowed_types = get_args(annotation) if is_union else (annotation,)
    if any(_has_type(value, allowed_type) for allowed_type in allowed_types):
        return
    expected = " or ".join(map(_describe_type, allowed_types))
    hint = ""
    if str in allowed_types and not isinstance(value, list | dict | NoneType):
        hint = f' Put it in quotes: "{value}".'
    raise UsageError(f"{full_key}={value!r}: The value must be {expected}.{hint}")


def _has_type(value: Any, annotation: Any) -> bool:
    """Return whether a value fits a type. Only types that YAML can express are checked.

    Every other type accepts any value. An int fits `float`, a bool fits neither `int` nor `float`,
    and the elements of containers are not checked.
    """
    base_type = get_origin(annotation) or annotation
    if base_type is Literal:
        return value in get_args(annotation)
    if base_type is float:
        return type(value) in (int, float)
    return type(value) is base_type or base_type not in _TYPE_DESCRIPTIONS


def _describe_type(annotation: Any) -> str:
    """Describe a type for an error message, such as "a whole number"."""
    if get_origin(annotation) is Literal:
        return f"one of {', '.join(map(str, get_args(annotation)))}"
    return _TYPE_DESCRIPTIONS[get_origin(annotation) or annotation]
