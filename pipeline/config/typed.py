"""What people mean by the text behind `key=`, given the type of the setting.

The type stands in a job's schema, or with a component's other settings in the source of its class:
to import that would take seconds where it needs PyTorch, and a command line is read before anything
is computed.

Hydra's grammar says what lists, mappings, quotes, null and numbers are. An accent, an apostrophe, a
bracket or `=` in a path it refuses, and 1.10 it takes for 1.1: where a setting is text, text stays
as it is typed.
"""

import ast
import builtins
import dataclasses
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Literal, NamedTuple, Union, get_args, get_origin

from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.core.override_parser.types import ChoiceSweep, Override
from hydra.errors import HydraException

from pipeline.components import accepted
from pipeline.errors import UsageError

_FOLDER = Path(__file__).resolve().parents[1]
_OURS = ("pipeline", "pixel_quorum")
_KNOWN: dict[str, Any] = {one.__name__: one for one in (Collection, Mapping, Sequence)}
_KNOWN |= {"Any": Any, "Literal": Literal}
NONE = object()
"""Stands for the default of a setting that has none, or one that is a component."""
_QUOTED = re.compile(r"""\s*(["']).*?(?<!\\)\1\s*(?=[,\]}]|$)""", re.DOTALL)
_QUICK = re.compile(r"\['[^'\\$]*'(,'[^'\\$]*')*\]")
"""A list of quoted texts: Hydra takes seconds over thousands of files."""
_CLOSED = {"[": "]", "{": "}", "(": ")"}


class SettingKind(NamedTuple):
    """`text`: any text; `plain`: a number, true or false; `many`: a list; `element`: the kind of
    what it holds; `free`: a mapping that may hold any name, or a new name in one."""

    text: bool = False
    plain: bool = False
    many: bool = False
    element: "SettingKind | None" = None
    free: bool = False


def meant(text: str, kind: SettingKind, key: str = "") -> Any:
    """The value of a setting. Raises UsageError for several values where one is asked for."""
    text = text.strip()
    if kind.many and _QUICK.fullmatch(text):
        return text[2:-2].split("','")
    found, listed = parsed(text), kind.many and not kind.text
    only = kind.text and not kind.many and not kind.plain
    value: Any = found.value() if found else text
    if found and found.is_sweep_override():
        if not (isinstance(value, ChoiceSweep) and value.simple_form and (kind.text or listed)):
            raise one_of(key, text)
        return _elements(text, kind) if listed else text
    if isinstance(value, list | dict) and only:
        return text
    if isinstance(value, list) or (not found and not only and _whole(text, "[")):
        return _elements(text[1:-1], kind)
    if not found and not only and _whole(text, "{"):
        pairs = [part.partition(":") for part in parts(text[1:-1])]
        if all(colon and re.fullmatch(r"\w+", name.strip()) for name, colon, _ in pairs):
            return {name.strip(): meant(one, SettingKind()) for name, _, one in pairs}
    if listed and not (value is None or isinstance(value, dict) or "${" in text):
        return _elements(text, kind)
    number = isinstance(value, bool | int | float)
    return text if number and kind.text and not kind.plain else value


def one_of(key: str, text: str) -> UsageError:
    """Values with a comma between them where one is asked for."""
    if re.fullmatch(r"\d{1,3}(,\d{3})+", text):
        return UsageError(f"{key}={text}: write {key}={text.replace(',', '')}, without commas")
    return UsageError(f"{key}={text}: give one value; with -m each is tried, a run for each")


def parsed(text: str) -> Override | None:
    """A value as Hydra's grammar has it; None where it is none of its."""
    try:
        return OverridesParser.create().parse_override(f"x={text}")
    except HydraException:
        return None


def unfinished(value: str) -> bool:
    """Whether a list or a mapping begins that does not end."""
    return value[:1] in ("[", "{") and [0, *(depth for *_, depth in _scanned(value))][-1] > 0


def parts(text: str) -> Sequence[str]:
    """What commas separate outside of brackets and quotes."""
    found = list(_scanned(text))
    if found and found[-1][2]:  # a bracket that is part of a name
        return [part.strip() for part in text.split(",")]
    ends = [place for place, character, depth in found if character == "," and not depth]
    starts = [0, *(end + 1 for end in ends)]
    return [text[a:b].strip() for a, b in zip(starts, [*ends, len(text)], strict=True)]


def _elements(text: str, kind: SettingKind) -> list[Any]:
    """Those of a list, each as it was typed."""
    return [meant(part, kind.element or SettingKind()) for part in parts(text) if part]


def _whole(value: str, opened: str) -> bool:
    """Whether a bracket opens at the beginning and is closed at the end, not before."""
    ends = [place for place, _, depth in _scanned(value) if depth == 0]
    return value[:1] == opened and value[-1] == _CLOSED[opened] and ends == [len(value) - 1]


def _scanned(text: str) -> Iterator[tuple[int, str, int]]:
    """Characters that are not within quoted values: place, character, brackets open after it."""
    place, depth, begins = 0, 0, True
    while place < len(text):
        if begins and (found := _QUOTED.match(text, place)):
            place, begins = found.end(), False
            continue
        character = text[place]
        depth += (character in "[{(") - (character in ")}]")
        yield place, character, depth
        begins = character in ",[{:" or (begins and character.isspace())
        place += 1


def kind_at(key: str, schema: type, settings: Mapping[str, Any]) -> SettingKind | None:
    """The kind of a setting, by its whole name, where these are chosen; an empty one where nobody
    says, None where the schema has no such setting."""
    kind: Any = schema
    node: Any = settings
    names = key.split(".")
    for place, name in enumerate(names):
        known: Mapping[str, Any] = {}
        if dataclasses.is_dataclass(kind):
            known = {field.name: field.type for field in dataclasses.fields(kind)}
            if name not in known:
                return None
        elif "_target_" in node:
            said = stated(str(node["_target_"]))
            with suppress(UsageError):  # told with the setting's name once all is composed
                known = (
                    accepted(node, settings.get("plugins") or ())
                    if said is None
                    else {name: one.kind for name, one in said.items()}
                )
        elif (
            get_origin(kind) is dict
            and name not in node
            and not any(isinstance(one, Mapping) and "_target_" in one for one in node.values())
        ):
            return SettingKind(free=True)  # components have files
        kind = known.get(name, Any)
        if kind is Any and len(names) == 1:
            return kind_of(str | list[str])  # a path or several, as of orders
        node = node.get(name)
        if place + 1 < len(names) and not isinstance(node, Mapping):
            return SettingKind()
    return kind_of(kind)


def kind_of(annotation: Any) -> SettingKind:
    """What a type says of the values that it takes."""
    union = get_origin(annotation) in (Union, UnionType)
    options = get_args(annotation) if union else (annotation,)
    lists = [o for o in options if (get_origin(o) or o) in (list, tuple, Sequence)]
    held = [get_args(one)[0] for one in lists if get_args(one)]
    return SettingKind(
        text=any(o is str or get_origin(o) is Literal for o in options),
        plain=any(o in (int, float, bool) for o in options),
        many=bool(lists),
        element=kind_of(held[0]) if held else None,
        free=any((get_origin(o) or o) in (dict, Mapping) for o in options),
    )


class Stated(NamedTuple):
    """A setting: what it may be, other than plain types being `object`; its default or NONE; what
    it means."""

    kind: Any
    default: Any
    comment: str


@cache
def stated(target: str) -> Mapping[str, Stated] | None:
    """The arguments of a dataclass of ours, those of its bases first; None for another class."""
    place, _, name = target.rpartition(".")
    lines, names = _module(place)
    made = names.get(name)
    if not isinstance(made, ast.ClassDef):
        return None
    if any(getattr(one, "name", "") == "__init__" for one in made.body):
        return None
    found = dict[str, Stated]()
    for base in reversed(made.bases):
        known = ast.unparse(base).partition("[")[0]  # Generic[T]
        imported = names.get(known)
        found |= stated(imported if isinstance(imported, str) else f"{place}.{known}") or {}
    for one in made.body if "dataclass" in "".join(map(ast.unparse, made.decorator_list)) else ():
        if not isinstance(one, ast.AnnAssign) or "ClassVar" in ast.unparse(one.annotation):
            continue
        if "init=False" in ast.unparse(one):
            found.pop(ast.unparse(one.target), None)
            continue
        kind, written, value = _evaluated(one.annotation, object, place), one.value, NONE
        if isinstance(written, ast.Call) and ast.unparse(written.func) in ("setting", "field"):
            factory = next((o.value for o in written.keywords if o.arg == "default_factory"), None)
            if isinstance(factory, ast.Name):
                value = {"list": [], "dict": {}}.get(factory.id, NONE)
            written = factory.body if isinstance(factory, ast.Lambda) else [*written.args, None][0]
        if written is not None:
            value = _evaluated(written, NONE)
            held = value if isinstance(value, list | tuple) else [value]
            if not all(isinstance(each, str | int | float | NoneType) for each in held):
                value = NONE

        first, end = one.lineno - 1, one.end_lineno or one.lineno  # comments above and behind it
        while lines[first - 1].lstrip().startswith("#"):
            first -= 1
        behind = lines[end - 1].encode()[one.end_col_offset :].decode()
        said = [line.strip().lstrip("# ") for line in [*lines[first : one.lineno - 1], behind]]
        options = [get_args(o) for o in (kind, *get_args(kind)) if get_origin(o) is Literal]
        comment = " ".join(filter(None, said)) or " | ".join(map(str, [*options, ()][0]))
        found[ast.unparse(one.target)] = Stated(kind, value, comment)
    return found


def _evaluated(written: ast.expr, unclear: Any, place: str = "") -> Any:
    """What Python makes of an expression with plain types and, where it is of our module `place`,
    with choices of words that this names; any other name is `object`."""
    names = dict(_KNOWN)
    for name in {one.id for one in ast.walk(written) if isinstance(one, ast.Name)}:
        if name not in _KNOWN and not hasattr(builtins, name):
            found = _module(place)[1].get(name)
            if isinstance(found, str):
                there, _, imported = found.rpartition(".")
                found = _module(there)[1].get(imported)
            names[name] = _evaluated(found, object) if isinstance(found, ast.expr) else object
    try:
        return eval(compile(ast.Expression(written), "", "eval"), names)
    except (TypeError, AttributeError, NameError):
        return unclear


@cache
def _module(place: str) -> tuple[Sequence[str], Mapping[str, ast.AST | str]]:
    """Lines of one of our modules, and what its names stand for: a class, an expression, or the
    path that they are imported from. Nothing of other modules."""
    package, *parts = place.split(".")
    file = _FOLDER.joinpath(*parts)
    file = file / "__init__.py" if file.is_dir() else file.with_suffix(".py")
    if package not in _OURS or not all(map(str.isidentifier, parts)) or not file.is_file():
        return [], {}
    text, names = file.read_text(encoding="utf-8"), dict[str, ast.AST | str]()
    for one in ast.parse(text).body:
        if isinstance(one, ast.ClassDef):
            names[one.name] = one
        elif isinstance(one, ast.Assign):
            names[ast.unparse(one.targets[0])] = one.value
        elif isinstance(one, ast.ImportFrom):
            names |= {each.asname or each.name: f"{one.module}.{each.name}" for each in one.names}
    return text.splitlines(), names
