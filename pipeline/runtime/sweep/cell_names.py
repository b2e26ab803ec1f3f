"""Give the cells of a sweep names that are short enough for the columns of a table."""

import posixpath
import re
from collections.abc import Callable, Mapping, Sequence

from ...core.system.share_links import hide_links
from .definition import format_value

MAX_WHOLE_LENGTH = 16
"""A longer value is shortened, if it stays distinct."""
SHORTENED_LENGTH = 12
_PLAIN_VALUE = re.compile(r"[-+]?[\d.]+(e[-+]?\d+)?|true|false|null", re.IGNORECASE)
_SEPARATOR = re.compile(r"[/_-]|\.(?!\d)")


def name_cells(cells: Sequence[Mapping[str, str]]) -> list[str]:
    """Name each cell by its options, as in `vit_tiny, grid=7`."""
    names = name_values(cells)
    return [", ".join(names[item] for item in cell.items()) for cell in cells]


def name_values(cells: Sequence[Mapping[str, str]]) -> dict[tuple[str, str], str]:
    """Give a short name to each option and value of some cells. A number keeps its setting."""
    names: dict[tuple[str, str], str] = {}
    for option in dict.fromkeys(option for cell in cells for option in cell):
        values = list(dict.fromkeys(cell[option] for cell in cells if option in cell))
        for value, name in zip(values, _shorten_values(option, values), strict=True):
            setting = option.lstrip("+").rpartition(".")[2]
            names[option, value] = f"{setting}={name}" if _PLAIN_VALUE.fullmatch(value) else name
    return names


def _shorten_values(option: str, values: Sequence[str]) -> list[str]:
    """Apply each abbreviation that keeps the values of one option distinct."""
    names = [hide_links(format_value(value, option)).strip("'\"").rstrip("/") for value in values]
    if len(names) > 1:
        while all("/" in name for name in names) and len(set(map(posixpath.basename, names))) == 1:
            if names == (directories := list(map(posixpath.dirname, names))):
                break
            names = directories
    abbreviations: list[Callable[[str], str]] = [_round, posixpath.basename, _keep_start, _keep_end]
    for abbreviate in abbreviations:
        shorter = list(map(abbreviate, names))
        if all(shorter) and len(set(shorter)) == len(names):
            names = shorter
    return names


def _round(name: str) -> str:
    return f"{float(name):.3g}" if re.fullmatch(r"-?\d+\.\d{6,}(e-?\d+)?", name) else name


def _keep_start(name: str) -> str:
    ends = [match.start() for match in _SEPARATOR.finditer(name)]
    if len(name) <= MAX_WHOLE_LENGTH or not ends:
        return name
    return name[: max((end for end in ends if end <= SHORTENED_LENGTH), default=ends[0])]


def _keep_end(name: str) -> str:
    starts = [match.end() for match in _SEPARATOR.finditer(name)]
    fitting = (start for start in (0, *starts) if len(name) - start <= MAX_WHOLE_LENGTH)
    return name[next(fitting, 0) :]
