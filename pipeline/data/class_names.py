"""Names of classes by index, from a file: a JSON list, or a name a line."""

import json
import re

from pipeline.data.labels import compose_accents, flatten_whitespace, normalize_name, strip_quotes
from pipeline.data.shard_listing import read_required_text
from pipeline.errors import UsageError

_HEADERS = {"category", "class", "classes", "classname", "classnames", "label", "labels", "name"}
_HEADERS |= {"names"}
_NUMBERED = re.compile(r'"?([0-9]{1,9})"?\s*[,;:|\t]\s*(\S.*)')
_AROUND = " \t,;|"
CLASS_NAMES_ADVICE = "give a JSON list, a text file with one name a line, 'imagenet' or null"


def read_class_names(option: str, url: str, fix: str) -> list[str] | None:
    """What the file lists that a setting, `option`, names; `fix`: what to give instead of one that
    is not there. Raises UsageError as `listed_names`."""
    text = read_required_text(option, url, fix)
    return parse_class_names(text, f"{option}={url}", is_json=url.lower().endswith(".json"))


def parse_class_names(text: str, where: str, *, is_json: bool) -> list[str] | None:
    """What a file lists, None where it is empty. `where`: the setting and the file.

    Lines may be numbered, `0,cat`, from 0 or from 1, in any order. Raises UsageError for what would
    give classes the names of others: an empty line between names, a header.
    """
    if is_json or text.lstrip().startswith("["):
        try:
            names = json.loads(text)
        except (ValueError, RecursionError) as error:
            raise UsageError(f"{where} is no JSON ({error}); {CLASS_NAMES_ADVICE}") from None
        if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
            raise UsageError(f"{where} is no list of names; {CLASS_NAMES_ADVICE}")
        return [flatten_whitespace(compose_accents(name)).strip() for name in names]
    lines = [line.strip(_AROUND) for line in compose_accents(text).split("\n")]
    while lines and not lines[-1].strip('"' + _AROUND):
        lines.pop()
    if not lines:
        return None
    if "" in lines:
        at = lines.index("") + 1
        raise UsageError(f"{where}:{at}: an empty line; expected a name a line, by class index")
    lines = _in_order(lines, where)
    if normalize_name(lines[0]) in _HEADERS:
        raise UsageError(
            f"{where}:1: {lines[0]!r} reads as the name of a column, not of class 0; remove the "
            "line, or give a JSON list"
        )
    return [flatten_whitespace(strip_quotes(line)) for line in lines]


def _in_order(lines: list[str], where: str) -> list[str]:
    """Lines by the numbers before them, where they have such."""
    found = [_NUMBERED.fullmatch(line) for line in lines]
    if len(found) > 2 and found[0] is None:  # names of the two columns
        found = found[1:]
    numbered = sorted((int(said[1]), said[2]) for said in found if said)
    if len(numbered) < len(found):
        return lines
    first = numbered[0][0]
    if first > 1 or [n for n, _ in numbered] != list(range(first, first + len(numbered))):
        raise UsageError(f"{where}: its lines are numbered, but not from 0 or 1, each number once")
    return [name for _, name in numbered]
