"""Find the credentials that a user's code holds itself, in its source or in its pickled values."""

import pickletools
import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import batched
from typing import NamedTuple

from .credentials import ASSIGNMENT
from .secret_values import ISSUED_TOKEN, is_credential, looks_generated

MAX_VALUES_PER_NAME = 8
"""More values under one name are a column of data, such as the `token` of each scene."""
_LITERAL = re.compile(
    r"""#[^\n]*|(?:(?<!\w)(?P<name>\w+)(?:\s*:\s*\w+)?\s*=\s*)?(?P<prefix>(?<!\w)[a-zA-Z]{1,2})?"""
    r"""(?P<quote>\"""|'''|"|')(?P<text>(?:\\.|[^\\])*?)(?P=quote)"""
    r"(?P<link>(?:\]\s*=|\s*[:,])\s*)?",
    re.DOTALL,
)
"""A comment, or a string with the name that it is assigned to, and its link to the next string."""
_KEY = re.compile(r"(?=.*\d)\S{20,}")
"""Only such a value takes its name from its neighbour in a pair, which may be a plain list."""
_URL_PASSWORD = re.compile(r"://[^\s/@:]*:(?!\d+/)([^\s@]+)@")
_URL_PARAMETER = re.compile(r"[?&](\w+)=([\w%+/=.~-]+)")
_PLACEHOLDER = re.compile(r"[{<$]|%[s(]")


class Text(NamedTuple):
    """A string of the code, with its position, and the name that it is stored under, if any."""

    start: int
    value: str
    name: str = ""


def list_source_texts(source: str) -> list[Text]:
    """List the string literals and the comments of a module."""
    texts: list[Text] = []
    previous = None
    for match in _LITERAL.finditer(source):
        if match["quote"] is None:
            texts.append(Text(match.start(), match[0]))
            continue
        name = match["name"] or ""
        follows = previous and previous["link"] and previous.end() == match.start() and not name
        if previous and follows and ("," not in previous["link"] or _KEY.fullmatch(match["text"])):
            name = previous["text"]
        is_template = "f" in (match["prefix"] or "").lower()
        texts.append(Text(match.start("text"), match["text"], "" if is_template else name))
        previous = match
    return texts


def list_pickled_texts(content: bytes) -> list[Text]:
    """List the strings of a pickle of protocol 2. A dictionary's values get their keys as names."""
    texts: dict[int, Text] = {}
    stack: list[Text | None] = []
    marks: list[int] = []
    memo: dict[object, Text | None] = {}
    for opcode, argument, start in pickletools.genops(content):
        if opcode.name == "MARK":
            marks.append(len(stack))
        elif opcode.name.endswith("PUT"):
            memo[argument] = stack[-1]
        elif opcode.name.endswith("GET"):
            stack.append(memo[argument])
        elif opcode.name == "BINUNICODE" and start is not None:
            stack.append(texts.setdefault(start, Text(start, str(argument))))
        else:
            first = len(stack) - len(opcode.stack_before)
            if pickletools.markobject in opcode.stack_before:
                first = marks.pop() - opcode.stack_before.index(pickletools.markobject)
            for key, text in _list_entries(opcode.name, stack[first:]):
                if key and text and is_credential(key.value, text.value):
                    texts[text.start] = text._replace(name=key.value)
            stack[first:] = [None] * len(opcode.stack_after)
    return list(texts.values())


def find_credentials(texts: Sequence[Text]) -> dict[Text, dict[str, str]]:
    """Map each text that holds credentials to their values, each with a name for it."""
    found = {text: own for text in texts if (own := dict(_iter_credentials(text)))}
    values_by_name = defaultdict(set)
    for own in found.values():
        for value, name in own.items():
            values_by_name[name].add(value)
    return {
        text: {
            value: name
            for value, name in own.items()
            if len(values_by_name[name]) <= MAX_VALUES_PER_NAME or ISSUED_TOKEN.search(value)
        }
        for text, own in found.items()
    }


def _list_entries(opcode: str, operands: list[Text | None]) -> list[tuple[Text | None, ...]]:
    """List the keys and values that an opcode puts together."""
    if opcode.startswith("SETITEM"):
        return list(batched(operands[1:], 2, strict=True))
    pair = {"TUPLE2": operands, "APPENDS": operands[1:]}.get(opcode, [])
    if len(pair) == 2 and pair[1] and _KEY.fullmatch(pair[1].value):
        return [tuple(pair)]
    return []


def _iter_credentials(text: Text) -> Iterator[tuple[str, str]]:
    value = text.value
    if "\0" in value:  # These are the bytes of an array or of a function.
        return
    if "<pixel-quorum " not in value and (
        is_credential(text.name, value) or looks_generated(value)
    ):
        yield value, text.name or "secret"
        return
    yield from ((token, "token") for token in ISSUED_TOKEN.findall(value))
    parts = [(match["value"], match["name"]) for match in ASSIGNMENT.finditer(value)]
    if "://" in value:
        parts += [(password, "password") for password in _URL_PASSWORD.findall(value)]
        parts += [(x, "key") for _, x in _URL_PARAMETER.findall(value) if looks_generated(x)]
    for part, name in parts:
        if is_credential(name, part) and not _PLACEHOLDER.search(part):
            yield part, name
