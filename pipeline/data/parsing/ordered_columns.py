"""Read a column of numbers or dates, such as ages, in which a few cells may be something else."""

import re
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import date, datetime
from unicodedata import normalize

from ..description import join_examples
from .number_parsing import detect_decimal_mark, is_missing_value, parse_number

MIN_READABLE_SHARE = 2 / 3
"""A column is text unless this share of its distinct cells are numbers, or are dates."""
_QUANTITY = re.compile(
    r"(?:[<>]=?|[≤≥~'$€£])?\s*(?P<number>[+-]?[.,]?[0-9][0-9.,]*(?:e[+-]?[0-9]+)?)\+?"
    r"\s*(?P<unit>[^\W\d]*|[%$€£])",
    re.IGNORECASE,
)
"""Matches a number that may be a bound or have a unit, as in `90+`, `>89` and `045Y`."""
_TIME_OF_DAY = re.compile(r"[T ]+[0-9]{1,2}:[0-9]{2}.*")
_DATE_FIELDS = re.compile(r"\w{1,9} \w{1,9} [0-9]{1,4}|(19|20)[0-9]{6}")
_CLEAR_DATE_FORMATS = (
    "%Y %m %d",
    "%Y%m%d",
    "%d %b %Y",
    "%d %b %y",
    "%d %B %Y",
    "%b %d %Y",
    "%B %d %Y",
)
_DATE_NAME = re.compile(r"(?<![A-Za-z])(date|DATE)|Date")
_SERIAL_ORIGIN = date(1899, 12, 30).toordinal()
_SERIAL_DAYS = range(3_654, 73_051)
"""The numbers with which spreadsheets count the days of the years 1910 to 2099."""
_DAY_FIRST = ("%d %m %Y", "%d %m %y")
_MONTH_FIRST = ("%m %d %Y", "%m %d %y")


@dataclass(frozen=True)
class OrderedColumn:
    """The order of a column's cells.

    Attributes:
        numbers: The number of each readable cell, which for a date is its ordinal. It is empty for
            a column of text.
        has_dates: Whether the cells are dates.
        doubt: A sentence about the cells that were left out, or an empty string.
    """

    numbers: Mapping[str, float] = field(default_factory=dict)
    has_dates: bool = False
    doubt: str = ""


def parse_ordered_column(texts: Collection[str], name: str = "") -> OrderedColumn:
    """Read distinct cells. Placeholders such as `n/a` are left out, but -1 is a number here."""
    cells = sorted(text for text in texts if text.startswith("-1") or not is_missing_value(text))
    for parse, kind in ((_parse_dates, "dates"), (_parse_quantities, "numbers")):
        try:
            numbers = parse(cells)
        except ValueError as error:
            return OrderedColumn(doubt=f"It is treated as text, because {error}")
        if _are_most(numbers, cells):
            others = join_examples(repr(cell) for cell in cells if cell not in numbers)
            doubt = others and f"It holds {kind}, and these cells belong to no range: {others}."
            if _DATE_NAME.search(name) and all(
                int(day) in _SERIAL_DAYS for day in numbers.values()
            ):
                days = {cell: _SERIAL_ORIGIN + int(day) for cell, day in numbers.items()}
                return OrderedColumn(days, True, doubt)
            return OrderedColumn(numbers, parse is _parse_dates, doubt)
    return OrderedColumn()


def format_date(ordinal: float) -> str:
    """Write a value of a column of dates as 2024-01-31."""
    return date.fromordinal(int(ordinal)).isoformat()


def _are_most(readable: Collection[str], cells: Collection[str]) -> bool:
    """Return whether enough of a column's cells can be read."""
    return len(readable) >= max(1, MIN_READABLE_SHARE * len(cells))


def _parse_quantities(cells: Sequence[str]) -> dict[str, float]:
    """Read the cells with the most usual unit or none. An unclear decimal mark is a ValueError."""
    plain = {cell: normalize("NFKC", cell) for cell in cells}
    matches = {cell: match for cell in cells if (match := _QUANTITY.fullmatch(plain[cell]))}
    units = Counter(match["unit"].lower() for match in matches.values())
    accepted = ("", max(units, key=units.__getitem__, default=""))
    digits = {
        cell: match["number"]
        for cell, match in matches.items()
        if match["unit"].lower() in accepted
    }
    if not _are_most(digits, cells):
        return {}
    try:
        mark = detect_decimal_mark(digits.values(), points=True)
    except ValueError as error:
        raise ValueError(
            f"the decimal mark of {error.args[0]!r} is unclear. Write its numbers as 1234.5."
        ) from None
    numbers = {}
    for cell, text in digits.items():
        with suppress(ValueError):
            numbers[cell] = parse_number(text, mark)
    return numbers


def _parse_dates(cells: Sequence[str]) -> dict[str, float]:
    """Read the dates, or raise ValueError if no cell shows the order of day and month."""
    day_first, month_first = (
        {cell: day for cell in cells if (day := _parse_date(cell, formats))}
        for formats in (_DAY_FIRST, _MONTH_FIRST)
    )
    if len(day_first) == len(month_first) and _are_most(day_first, cells):
        for cell, day in day_first.items():
            if month_first.get(cell) != day and "." not in cell[:3]:  # 1.2.2024 is in February.
                raise ValueError(
                    f"{cell!r} may begin with the day or the month. Write its dates as 2024-01-31."
                )
    return max(day_first, month_first, key=len)


def _parse_date(cell: str, formats: Sequence[str]) -> float | None:
    """Return the ordinal of a date, whatever its separators and its time of day."""
    fields = re.sub(r"[-/., ]+", " ", _TIME_OF_DAY.sub("", cell)).strip()
    if _DATE_FIELDS.fullmatch(fields):
        for date_format in (*_CLEAR_DATE_FORMATS, *formats):
            with suppress(ValueError):
                return datetime.strptime(fields, date_format).toordinal()
    return None
