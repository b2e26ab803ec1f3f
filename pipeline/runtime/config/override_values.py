"""Parse the text after `key=` according to the type of the setting.

Hydra's grammar defines lists, mappings, quotes, null and numbers. But it rejects an accent, an
apostrophe, a bracket or `=` in a path, and it reads 1.10 as 1.1. Here, the value of a text setting
stays as the user typed it.
"""

import dataclasses
import re
from collections.abc import Iterator, Mapping, Sequence
from types import UnionType
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin

from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import ChoiceSweep, Override
from hydra.errors import HydraException

from ...core.components import get_argument_types
from ...errors import UsageError
from .class_fields import read_dataclass_fields

_QUOTED_VALUE = re.compile(r"""\s*(["']).*?(?<!\\)\1\s*(?=[,\]}]|$)""", re.DOTALL)
_SIMPLE_QUOTED_LIST = re.compile(r"\['[^'\\$]*'(,'[^'\\$]*')*\]")
"""A list that is split without Hydra's parser, which takes seconds for thousands of files."""
_CLOSING_BRACKETS = {"[": "]", "{": "}", "(": ")"}


class SettingKind(NamedTuple):
    """The forms of value that a setting accepts. With the defaults, Hydra's grammar decides.

    Attributes:
        accepts_number: Whether the value can be a number or a boolean.
        element: The kind of the list's elements, if it is known.
        accepts_any_key: Whether the setting is a mapping with arbitrary keys, or a new key of one.
    """

    accepts_text: bool = False
    accepts_number: bool = False
    accepts_list: bool = False
    element: SettingKind | None = None
    accepts_any_key: bool = False


def parse_override_value(text: str, kind: SettingKind, key: str = "") -> Any:
    """Convert the text after `key=` into the value of a setting.

    A setting that takes only text keeps numbers, booleans, commas and brackets as typed. For a
    setting that takes a list but no text, a single value becomes a list of one element, unless it
    is null, a mapping or an interpolation.
    """
    text = text.strip()
    if kind.accepts_list and _SIMPLE_QUOTED_LIST.fullmatch(text):
        return text[2:-2].split("','")
    needs_list = kind.accepts_list and not kind.accepts_text
    needs_text = kind.accepts_text and not kind.accepts_list and not kind.accepts_number
    override = parse_with_hydra(text)
    value: Any = override.value() if override else text

    if override and override.is_sweep_override():
        is_comma_separated = isinstance(value, ChoiceSweep) and value.simple_form
        if not (is_comma_separated and (kind.accepts_text or needs_list)):
            raise explain_multiple_values(key, text)
        return _parse_elements(text, kind) if needs_list else text
    if isinstance(value, list | dict) and needs_text:
        return text
    if isinstance(value, list):
        return _parse_elements(text[1:-1], kind)
    if not override and not needs_text:
        container = _parse_container(text, kind)
        if container is not None:
            return container
    if needs_list and not (value is None or isinstance(value, dict) or "${" in text):
        return _parse_elements(text, kind)
    if isinstance(value, bool | int | float) and kind.accepts_text and not kind.accepts_number:
        return text
    return value


def explain_multiple_values(key: str, text: str) -> UsageError:
    """Build the error for commas in a setting that takes a single value."""
    if re.fullmatch(r"\d{1,3}(,\d{3})+", text):
        return UsageError(f"{key}={text}: Write {key}={text.replace(',', '')}, without commas.")
    return UsageError(f"{key}={text}: Give one value, or add -m to run once for each value.")


def parse_with_hydra(text: str) -> Override | None:
    """Parse the text after `key=` with Hydra's grammar, or return None if it is rejected."""
    try:
        return OverridesParser.create().parse_override(f"x={text}")
    except HydraException:
        return None


def has_unclosed_bracket(text: str) -> bool:
    """Check whether a value opens a list or mapping without closing it."""
    if text[:1] not in ("[", "{"):
        return False
    *_, (_, _, final_depth) = _scan_brackets(text)
    return final_depth > 0


def split_at_commas(text: str) -> Sequence[str]:
    """Split text at the commas that are outside brackets and quotes.

    Unbalanced brackets count as part of a name, and then every comma separates.
    """
    characters = list(_scan_brackets(text))
    final_depth = characters[-1][2] if characters else 0
    if final_depth:
        return [part.strip() for part in text.split(",")]
    commas = [index for index, character, depth in characters if character == "," and not depth]
    starts = [0, *(comma + 1 for comma in commas)]
    ends = [*commas, len(text)]
    return [text[start:end].strip() for start, end in zip(starts, ends, strict=True)]


def find_setting_kind(key: str, schema: type, settings: Mapping[str, Any]) -> SettingKind | None:
    """Look up which forms of value a setting accepts, in the job's schema or a component's class.

    Returns:
        The kind, which is empty if the type is unknown, or None if the schema has no such setting.
    """
    annotation: Any = schema
    node: Any = settings
    names = key.split(".")
    for depth, name in enumerate(names, start=1):
        annotations: Mapping[str, Any] = {}
        if dataclasses.is_dataclass(annotation):
            annotations = {field.name: field.type for field in dataclasses.fields(annotation)}
            if name not in annotations:
                return None
        elif "_target_" in node:
            annotations = _get_component_annotations(node, settings.get("plugins") or ())
        elif get_origin(annotation) is dict and name not in node and not _holds_components(node):
            return SettingKind(accepts_any_key=True)
        annotation = annotations.get(name, Any)
        if annotation is Any and len(names) == 1:
            return get_setting_kind(str | list[str])  # Such as `orders`, which is one path or many.
        node = node.get(name)
        if depth < len(names) and not isinstance(node, Mapping):
            return None if _is_single_value(annotation) else SettingKind()
    return get_setting_kind(annotation)


def _is_single_value(annotation: Any) -> bool:
    """Check whether a type annotation is a scalar, such as `str`, which has no nested settings."""
    is_union = get_origin(annotation) in (Union, UnionType)
    members = get_args(annotation) if is_union else (annotation,)
    return all(member in (str, int, float, bool, type(None)) for member in members)


def get_setting_kind(annotation: Any) -> SettingKind:
    """Derive the accepted forms of value from a type annotation."""
    is_union = get_origin(annotation) in (Union, UnionType)
    members = get_args(annotation) if is_union else (annotation,)
    list_types = [item for item in members if (get_origin(item) or item) in (list, tuple, Sequence)]
    element_types = [get_args(list_type)[0] for list_type in list_types if get_args(list_type)]
    return SettingKind(
        accepts_text=any(item is str or get_origin(item) is Literal for item in members),
        accepts_number=any(item in (int, float, bool) for item in members),
        accepts_list=bool(list_types),
        element=get_setting_kind(element_types[0]) if element_types else None,
        accepts_any_key=any((get_origin(item) or item) in (dict, Mapping) for item in members),
    )


def _get_component_annotations(
    node: Mapping[str, Any], plugins: Sequence[str]
) -> Mapping[str, Any]:
    """Return the types of a component's settings, without importing its class if possible.

    The result is empty if the class is not allowed or cannot be imported.
    """
    fields = read_dataclass_fields(str(node["_target_"]))
    if fields is not None:
        return {name: field.annotation for name, field in fields.items()}
    try:
        return get_argument_types(node, plugins)
    except UsageError:  # It is reported with the setting's full key when the component is built.
        return {}


def _holds_components(node: Mapping[str, Any]) -> bool:
    """Return whether a mapping's values are components, so that new keys must come from presets."""
    return any(isinstance(value, Mapping) and "_target_" in value for value in node.values())


def _parse_elements(text: str, kind: SettingKind) -> list[Any]:
    """Parse comma-separated values as the elements of a list setting."""
    element_kind = kind.element or SettingKind()
    return [parse_override_value(part, element_kind) for part in split_at_commas(text) if part]


def _parse_container(text: str, kind: SettingKind) -> list[Any] | dict[str, Any] | None:
    """Parse a list or mapping that Hydra's grammar rejects. Return None if the text is neither."""
    if _is_enclosed(text, "["):
        return _parse_elements(text[1:-1], kind)
    if not _is_enclosed(text, "{"):
        return None
    pairs = [part.partition(":") for part in split_at_commas(text[1:-1])]
    if not all(colon and re.fullmatch(r"\w+", name.strip()) for name, colon, _ in pairs):
        return None
    return {name.strip(): parse_override_value(value, SettingKind()) for name, _, value in pairs}


def _is_enclosed(text: str, bracket: str) -> bool:
    """Return whether the text starts with `bracket` and only its last character closes it."""
    if text[:1] != bracket or text[-1] != _CLOSING_BRACKETS[bracket]:
        return False
    return [index for index, _, depth in _scan_brackets(text) if depth == 0] == [len(text) - 1]


def _scan_brackets(text: str) -> Iterator[tuple[int, str, int]]:
    """Yield the index, the character and the bracket depth after it, skipping quoted values."""
    index = 0
    depth = 0
    at_value_start = True
    while index < len(text):
        if at_value_start and (quoted := _QUOTED_VALUE.match(text, index)):
            index = quoted.end()
            at_value_start = False
            continue
        character = text[index]
        depth += (character in "[{(") - (character in ")}]")
        yield index, character, depth
        at_value_start = character in ",[{:" or (at_value_start and character.isspace())
        index += 1
