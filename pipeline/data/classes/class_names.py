"""Read class names from a JSON list or object, or from a file with one name per line."""

import json
import re
from typing import Any

from ...errors import UsageError
from ..parsing.strings import (
    FIELD_PADDING,
    compose_accents,
    flatten_whitespace,
    normalize_name,
    strip_quotes,
)
from ..parsing.text_reading import read_required_text

CLASS_NAMES_ADVICE = (
    "Give a JSON list, a JSON object with a name for each number or folder, a text file with one "
    "name per line, 'imagenet' or null."
)
_HEADER_NAMES = frozenset(
    {"category", "class", "classes", "classname", "classnames", "label", "labels", "name", "names"}
)
"""A first line with one of these words is a column header, not the name of class 0."""
_NUMBERED_LINE = re.compile(r'"?([0-9]{1,9})"?\s*[,;:|\t]\s*(\S.*)')
_LOOSELY_NUMBERED_LINES = (
    re.compile(r"(?P<number>[0-9]{1,9})(?:[.)]|\s+[-=])?\s+(?P<name>[^\s,;:|].*)"),
    re.compile(r"(?P<name>\D.*?)[\s,;:|=]+(?P<number>[0-9]{1,9})"),
)
"""Match `0 cat`, `1. cat` and `cat 0`, but also names such as `2 stars` and `grade 1`."""
_MIN_DISTINCT_NAMES = 0.9
"""If a smaller share of the names differ without their numbers, the numbers belong to the names."""


def read_class_names(option: str, url: str, fix: str) -> list[str] | None:
    """Read the file of class names that a setting names. An empty file gives None."""
    text = _mark_line_numbers(read_required_text(option, url, fix))
    return parse_class_names(text, f"{option}={url}", is_json=url.lower().endswith(".json"))


def read_names_by_key(url: str) -> dict[str, str]:
    """Read a JSON object with the name of each number or folder. Any other file gives no names."""
    try:
        return _convert_json_object(json.loads(read_required_text("dataset.class_names", url, "")))
    except UsageError, ValueError, RecursionError:  # `read_class_names` reports this.
        return {}


def are_names_numbered_from_one(url: str) -> bool:
    """Check whether a file of class names has numbered lines that start at 1, such as `1,cat`."""
    if names_by_key := read_names_by_key(url):
        return "1" in names_by_key and "0" not in names_by_key
    try:
        text = read_required_text("dataset.class_names", url, CLASS_NAMES_ADVICE)
    except UsageError:  # `read_class_names` reports this.
        return False
    lines = [line.strip(FIELD_PADDING) for line in _mark_line_numbers(text).split("\n")]
    numbered = _parse_numbered_lines([line for line in lines if line.strip('"' + FIELD_PADDING)])
    return bool(numbered) and numbered[0][0] == 1


def parse_class_names(text: str, where: str, *, is_json: bool) -> list[str] | None:
    """Parse class names as JSON, or as a text with one name per line. An empty text gives None.

    Lines may be numbered, as in `0,cat`. The numbers may start at 0 or 1 and come in any order. A
    text that starts with a bracket is read as JSON. A header, an empty line or a gap in the
    numbering raises UsageError, because it would shift the names to the wrong classes.
    """
    if is_json or text.lstrip().startswith(("[", "{")):
        return _parse_json_names(text, where)
    lines = [line.strip(FIELD_PADDING) for line in compose_accents(text).split("\n")]
    while lines and not lines[-1].strip('"' + FIELD_PADDING):
        lines.pop()
    if not lines:
        return None
    if "" in lines:
        raise UsageError(
            f"{where}:{lines.index('') + 1}: The line is empty. Write one name per line, in the "
            "order of the class indices."
        )
    lines = _sort_numbered_lines(lines, where)
    if normalize_name(lines[0]) in _HEADER_NAMES:
        raise UsageError(
            f"{where}:1: {lines[0]!r} looks like a column header, not like the name of class 0. "
            "Remove the line, or give a JSON list."
        )
    return [flatten_whitespace(strip_quotes(line)) for line in lines]


def _mark_line_numbers(text: str) -> str:
    """Rewrite lines such as `0 cat` as `0,cat`, if the numbers count the classes from 0 or 1."""
    lines = [strip_quotes(line.strip(FIELD_PADDING)) for line in text.strip().split("\n")]
    for pattern in _LOOSELY_NUMBERED_LINES:
        matches = list(filter(None, map(pattern.fullmatch, lines)))
        numbers = [int(match["number"]) for match in matches]
        first = int(0 not in numbers)
        are_consecutive = sorted(numbers) == list(range(first, first + len(lines)))
        are_distinct = len({match["name"] for match in matches}) > _MIN_DISTINCT_NAMES * len(lines)
        # Sorted names of folders, such as `1 a`, `10 j`, `2 b`, are in the order of the outputs.
        are_folders = (
            lines[0][:1].isdigit() and lines == sorted(lines) and numbers != sorted(numbers)
        )
        if are_consecutive and are_distinct and not are_folders:
            return "\n".join(f"{match['number']},{match['name']}" for match in matches)
    return text


def _parse_json_names(text: str, where: str) -> list[str]:
    """Parse a JSON list of strings, or an object that numbers them, into cleaned class names."""
    try:
        names = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{where} is not valid JSON ({error}). {CLASS_NAMES_ADVICE}") from None
    if names_by_key := _convert_json_object(names):
        first = int("0" not in names_by_key)
        keys = [str(first + number) for number in range(len(names_by_key))]
        if names_by_key.keys() != set(keys):
            raise UsageError(
                f"{where}: The keys are neither the names of all class folders, nor the numbers "
                "from 0 or 1 without a gap. Add the missing classes."
            )
        return [names_by_key[key] for key in keys]
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise UsageError(f"{where} is not a list of names. {CLASS_NAMES_ADVICE}")
    return [flatten_whitespace(compose_accents(name)).strip() for name in names]


def _convert_json_object(content: object) -> dict[str, str]:
    """Return the names by number or folder from an object in one of its usual forms, if it is one.

    These are `id2label`, also inside a model's configuration, its inverse `label2id`, and Keras's
    index of ImageNet, whose values are an ID and a name.
    """
    if not isinstance(content, dict):
        return {}
    if "id2label" in content:
        return _convert_json_object(content["id2label"])
    if all(type(value) is int for value in content.values()):
        content = {str(number): name for name, number in content.items()}
    names: dict[str, Any] = {
        key: x[-1] if isinstance(x, list) and x else x for key, x in content.items()
    }
    if not all(isinstance(name, str) for name in names.values()):
        return {}
    return {key: flatten_whitespace(compose_accents(name)).strip() for key, name in names.items()}


def _sort_numbered_lines(lines: list[str], where: str) -> list[str]:
    """Sort lines such as `0,cat` by number and drop the numbers, if all lines are numbered.

    Of three or more lines, an unnumbered first line counts as a header and is dropped. If any other
    line has no number, all lines are returned unchanged, including the first. `lines` must not be
    empty. The numbers must be consecutive from 0 or 1.
    """
    numbered = _parse_numbered_lines(lines)
    if not numbered:
        return lines
    numbers = [number for number, _ in numbered]
    first = numbers[0]
    if first > 1 or numbers != list(range(first, first + len(numbers))):
        raise UsageError(
            f"{where}: The lines are numbered, but not consecutively from 0 or 1. Use each number "
            "exactly once."
        )
    return [name for _, name in numbered]


def _parse_numbered_lines(lines: list[str]) -> list[tuple[int, str]]:
    """Return the sorted numbers and names, or nothing if a line after the header has no number."""
    matches = [_NUMBERED_LINE.fullmatch(line) for line in lines]
    if len(matches) > 2 and matches[0] is None:  # The first line may name the two columns.
        matches = matches[1:]
    numbered = sorted((int(match[1]), match[2]) for match in matches if match)
    return numbered if len(numbered) == len(matches) else []
