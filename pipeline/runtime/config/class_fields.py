"""Read the fields of our component classes from their source, without importing them.

Most components import PyTorch, which takes seconds. Reading the source lets `--help` and errors in
a command line answer at once, while each default is still written only once, in its class.
"""

import ast
import builtins
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from importlib.resources import files
from importlib.util import resolve_name
from pathlib import Path
from types import NoneType
from typing import Any, Literal, NamedTuple, get_args, get_origin

NO_DEFAULT = object()
"""Marks a field that is required, or whose default is not a plain value."""
_TYPING_NAMES: dict[str, Any] = {
    "Any": Any,
    "Collection": Collection,
    "Literal": Literal,
    "Mapping": Mapping,
    "Sequence": Sequence,
}


class FieldInfo(NamedTuple):
    """One constructor argument of a component.

    Attributes:
        annotation: Its type. Classes other than builtins and collections appear as `object`.
        default: Its default value, or `NO_DEFAULT`.
        comment: The comment above or behind it, or else its `Literal` choices.
    """

    annotation: Any
    default: Any
    comment: str


class _ModuleSource(NamedTuple):
    """A parsed module. `names` maps each name to its class, its value or its import path."""

    lines: Sequence[str]
    names: Mapping[str, ast.AST | str]


@cache
def read_dataclass_fields(target: str) -> Mapping[str, FieldInfo] | None:
    """Read the constructor arguments of one of our dataclasses from its source file.

    Returns:
        The fields by name, inherited fields first. It is None for a class of another package, an
        unknown class, or a class with its own `__init__`. The result is cached, so do not modify
        it.
    """
    module_name, class_node = _find_definition(target)
    if not isinstance(class_node, ast.ClassDef):
        return None
    if any(getattr(statement, "name", "") == "__init__" for statement in class_node.body):
        return None
    fields: dict[str, FieldInfo] = {}
    for base in reversed(class_node.bases):
        base_name = ast.unparse(base).partition("[")[0]  # Drop the arguments of a generic class.
        fields |= read_dataclass_fields(f"{module_name}.{base_name}") or {}
    if not any("dataclass" in ast.unparse(decorator) for decorator in class_node.decorator_list):
        return fields
    for statement in class_node.body:
        if not isinstance(statement, ast.AnnAssign):
            continue
        name = ast.unparse(statement.target)
        if "init=False" in ast.unparse(statement):
            fields.pop(name, None)
        elif "ClassVar" not in ast.unparse(statement.annotation):
            fields[name] = _read_field(statement, module_name)
    return fields


def _read_field(statement: ast.AnnAssign, module_name: str) -> FieldInfo:
    """Read the type, default and comment of one field declaration."""
    annotation = _evaluate(statement.annotation, fallback=object, module_name=module_name)
    comment = _read_comment(statement, _parse_module(module_name).lines)
    return FieldInfo(
        annotation, _read_default(statement.value), comment or _list_choices(annotation)
    )


def _read_default(expression: ast.expr | None) -> Any:
    """Return the plain default in the right side of a field declaration, or `NO_DEFAULT`."""
    if isinstance(expression, ast.Call) and ast.unparse(expression.func) in ("setting", "field"):
        keywords = {keyword.arg: keyword.value for keyword in expression.keywords}
        factory = keywords.get("default_factory")
        if isinstance(factory, ast.Name):
            return {"list": [], "dict": {}}.get(factory.id, NO_DEFAULT)
        if isinstance(factory, ast.Lambda):
            expression = factory.body
        else:
            expression = expression.args[0] if expression.args else None
    if expression is None:
        return NO_DEFAULT
    value = _evaluate(expression, fallback=NO_DEFAULT)
    elements = value if isinstance(value, list | tuple) else [value]
    is_plain = all(isinstance(element, str | int | float | NoneType) for element in elements)
    return value if is_plain else NO_DEFAULT


def _read_comment(statement: ast.stmt, lines: Sequence[str]) -> str:
    """Join the comment lines directly above a statement with the comment behind it."""
    statement_start = statement.lineno - 1
    comment_start = statement_start
    while lines[comment_start - 1].lstrip().startswith("#"):
        comment_start -= 1
    last_line = lines[(statement.end_lineno or statement.lineno) - 1]
    trailing_text = last_line.encode()[statement.end_col_offset :].decode()
    comments = [*lines[comment_start:statement_start], trailing_text]
    return " ".join(filter(None, (comment.strip().lstrip("# ") for comment in comments)))


def _list_choices(annotation: Any) -> str:
    """Return the values of the first `Literal` in a type as `a | b`, or an empty string."""
    for member in (annotation, *get_args(annotation)):
        if get_origin(member) is Literal:
            return " | ".join(map(str, get_args(member)))
    return ""


def _evaluate(expression: ast.expr, fallback: Any, module_name: str = "") -> Any:
    """Evaluate an annotation or a default of our own source, returning `fallback` on failure.

    Builtins and common typing names have their usual meaning, and type aliases are looked up in
    `module_name`. Every other name stands for `object`.
    """
    namespace = dict(_TYPING_NAMES)
    for name in {node.id for node in ast.walk(expression) if isinstance(node, ast.Name)}:
        if name not in _TYPING_NAMES and not hasattr(builtins, name):
            _, definition = _find_definition(f"{module_name}.{name}")
            is_alias = isinstance(definition, ast.expr)
            namespace[name] = _evaluate(definition, fallback=object) if is_alias else object
    try:
        return eval(compile(ast.Expression(expression), "", "eval"), namespace)
    except TypeError, AttributeError, NameError:
        return fallback


def _find_definition(path: str) -> tuple[str, ast.AST | None]:
    """Follow imports from a dotted path, and return the defining module and the definition.

    The definition is None if the name is not found in Pixel Quorum's source.
    """
    module_name, _, name = path.rpartition(".")
    definition = _parse_module(module_name).names.get(name)
    if isinstance(definition, str):
        return _find_definition(definition) if definition != path else (module_name, None)
    return module_name, definition


@cache
def _parse_module(module_name: str) -> _ModuleSource:
    """Parse one of our modules. The result is empty for any other module."""
    top_level, *parts = module_name.split(".")
    if top_level != "pixel_quorum" or not all(map(str.isidentifier, parts)):
        return _ModuleSource([], {})
    if parts[:1] == ["jobs"]:  # In a checkout, that folder lies beside the library's.
        top_level = f"{top_level}.{parts.pop(0)}"
    path = Path(str(files(top_level)), *parts)
    package = module_name if path.is_dir() else module_name.rpartition(".")[0]
    file = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    if not file.is_file():
        return _ModuleSource([], {})
    text = file.read_text(encoding="utf-8")
    names: dict[str, ast.AST | str] = {}
    for statement in ast.parse(text).body:
        if isinstance(statement, ast.ClassDef):
            names[statement.name] = statement
        elif isinstance(statement, ast.Assign):
            names[ast.unparse(statement.targets[0])] = statement.value
        elif isinstance(statement, ast.ImportFrom):
            source = resolve_name("." * statement.level + (statement.module or ""), package)
            for alias in statement.names:
                names[alias.asname or alias.name] = f"{source}.{alias.name}"
    return _ModuleSource(text.splitlines(), names)
