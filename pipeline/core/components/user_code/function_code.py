"""Read what a function computes and which names it uses, without its comments and formatting.

Bytecode changes with line breaks and with the version of Python, so the syntax tree is preferred.
The file may have been edited since its import, so it counts only if it compiles to that bytecode.
"""

import ast
import copy
import dis
import linecache
import warnings
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import takewhile
from types import CodeType
from typing import Any

Definition = ast.FunctionDef | ast.AsyncFunctionDef


def normalize_code(code: CodeType) -> str:
    """Return a text that changes with a function's body, but not with its defaults."""
    definition = copy.deepcopy(_find_definition(code)[0])
    if definition is None:
        return _format_bytecode(code)
    definition.decorator_list, definition.args.defaults = [], []
    definition.args.kw_defaults = [None] * len(definition.args.kwonlyargs)
    return format_without_documentation(definition)


def is_stale(code: CodeType) -> bool:
    """Check whether a function has been edited in its file since it was imported."""
    definition, is_named = _find_definition(code)
    return is_named and definition is None


def format_without_documentation(tree: ast.AST) -> str:
    """Remove the docstrings and the types of signatures from a tree, and return it as text."""
    for node in ast.walk(tree):
        if isinstance(node, Definition | ast.ClassDef | ast.Module) and ast.get_docstring(node):
            node.body = node.body[1:]
        if isinstance(node, Definition):
            node.returns = None
        elif isinstance(node, ast.arg):
            node.annotation = None
    return ast.unparse(tree)


def list_global_reads(code: CodeType) -> list[tuple[str, ...]]:
    """List each global name that a function reads, followed by the attributes read from it."""
    reads = set()
    for instructions in map(_list_instructions, _iter_nested_code(code)):
        for index, instruction in enumerate(instructions):
            if instruction.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                attributes = takewhile(
                    lambda following: following.opname in ("LOAD_ATTR", "LOAD_METHOD"),
                    instructions[index + 1 :],
                )
                reads.add((instruction.argval, *(attribute.argval for attribute in attributes)))
    return sorted(reads)


def iter_imports(code: CodeType) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the module of each import statement, with any leading dots, and the imported names."""
    for instructions in map(_list_instructions, _iter_nested_code(code)):
        for index, instruction in enumerate(instructions):
            if instruction.opname == "IMPORT_NAME":
                level, names = instructions[index - 2 : index]
                yield "." * level.argval + instruction.argval, names.argval or ()


def _find_definition(code: CodeType) -> tuple[Definition | None, bool]:
    """Return the syntax of a function, and whether its file defines any function of that name."""
    linecache.checkcache(code.co_filename)
    source = "".join(linecache.getlines(code.co_filename))
    candidates = _compile_definitions(source).get(code.co_qualname, ())
    bytecode = _format_bytecode(code)
    matches = (syntax for compiled, syntax in candidates if _format_bytecode(compiled) == bytecode)
    return next(matches, None), bool(candidates)


@lru_cache(maxsize=64)
def _compile_definitions(source: str) -> dict[str, list[tuple[CodeType, Definition]]]:
    """Return the bytecode and the syntax of the functions in a text, by their qualified names."""
    found: dict[str, list[tuple[CodeType, Definition]]] = {}
    with suppress(SyntaxError, ValueError), warnings.catch_warnings(action="ignore"):
        tree = ast.parse(source)
        definitions = {
            (node.name, [*node.decorator_list, node][0].lineno): node
            for node in ast.walk(tree)
            if isinstance(node, Definition)
        }
        # A notebook compiles each statement alone, which can give other instructions.
        for unit in (tree, *(ast.Module([statement], []) for statement in tree.body)):
            for code in _iter_nested_code(compile(unit, "", "exec", dont_inherit=True)):
                if definition := definitions.get((code.co_name, code.co_firstlineno)):
                    found.setdefault(code.co_qualname, []).append((code, definition))
    return found


def _format_bytecode(code: CodeType) -> str:
    """Return the signature and the instructions, without any position in the file."""
    instructions = _list_instructions(code)
    offsets = [instruction.offset for instruction in instructions]
    lines: list[Any] = [code.co_argcount, code.co_kwonlyargcount, code.co_varnames]
    for instruction in instructions:
        argument = instruction.argval
        if instruction.opcode in dis.hasjrel:
            argument = bisect_left(offsets, argument)
        elif instruction.opcode in dis.hasconst and instruction.arg is not None:
            argument = code.co_consts[instruction.arg]
        if isinstance(argument, frozenset):
            argument = sorted(map(repr, argument))
        text = _format_bytecode(argument) if isinstance(argument, CodeType) else repr(argument)
        lines.append(f"{instruction.opname} {text}")
    for handler in getattr(dis.Bytecode(code), "exception_entries", ()):
        lines.append([bisect_left(offsets, offset) for offset in handler[:3]])
    return "\n".join(map(str, lines))


def _list_instructions(code: CodeType) -> list[dis.Instruction]:
    return [
        instruction
        for instruction in dis.get_instructions(code)
        if instruction.opname not in ("NOP", "EXTENDED_ARG")
    ]


def _iter_nested_code(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _iter_nested_code(constant)
