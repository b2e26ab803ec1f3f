"""Parse numbers from annotation files, which may use a point or a comma before the decimals.

Text that could be two different numbers is rejected. An example is `1.234` in a file that may use
decimal commas.
"""

import math
import re
from collections import Counter
from collections.abc import Iterable

MISSING_VALUES = frozenset(
    {"", "-", "--", "?", "-1", "-1.0", "-1,0", "<na>", "#n/a", "n/a", "n.a.", "na", "nan", "null"}
)
"""The texts, in lower case, that programs and people write in place of a missing value."""
_INTEGER = re.compile(r"(-?[0-9]{1,18})(?:[.,]0{0,2}|\.0{4,})?")
_NUMPY_SCIENTIFIC = re.compile(r"-?[0-9]\.[0-9]{6,}[eE][+-][0-9]{2}")
"""Matches the scientific notation of `numpy.savetxt`, which keeps every digit of a label."""
_NUMBER_WITH_ONE_MARK = re.compile(r"[+-]?([0-9]*)([.,])([0-9]*)(?:[eE][+-]?[0-9]+)?")
_OTHER_MARK = {".": ",", ",": "."}


def is_missing_value(text: str) -> bool:
    """Check whether a table cell is empty, or a placeholder such as `NaN`, `n/a` or `-1`."""
    return text.casefold() in MISSING_VALUES


def is_number(text: str) -> bool:
    """Check whether a cell holds one number with either decimal mark."""
    return bool(re.fullmatch(r"[+-]?([0-9]+[.,]?[0-9]*|[.,][0-9]+)([eE][+-]?[0-9]+)?", text))


def are_fractional(cells: Iterable[str]) -> bool:
    """Check whether all filled cells hold numbers, of which most are not whole.

    A comma may also separate two labels, as in `1,5`. Such numbers do not count as fractions.
    """
    counts = Counter(cell for cell in cells if not is_missing_value(cell))
    if not all(map(is_number, counts)):
        return False
    n_fractions = sum(n for cell, n in counts.items() if "," not in cell and float(cell) % 1)
    return n_fractions > counts.total() / 2


def parse_integer(text: str) -> int:
    """Parse an integer that a program may have written as a float, such as `3.0`.

    Raises:
        ValueError: With `text` as its only argument, if it is not an integer. `3.000` and `3,000`
            are rejected too, because they may mean three thousand.
    """
    stripped = text.strip()
    if match := _INTEGER.fullmatch(stripped):
        return int(match[1])
    if _NUMPY_SCIENTIFIC.fullmatch(stripped) and float(stripped).is_integer():
        return int(float(stripped))
    raise ValueError(text)


def parse_number(text: str, mark: str = ".") -> float:
    """Parse a finite number with the decimal mark "." or ",", or raise ValueError.

    The other of these two characters may separate thousands.
    """
    digits = text.strip()
    thousands = "," if mark == "." else "."
    if thousands in digits:
        grouped = rf"[+-]?[0-9]{{1,3}}(\{thousands}[0-9]{{3}})+(\{mark}[0-9]*)?"
        if not re.fullmatch(grouped, digits):
            raise ValueError(text)
        digits = digits.replace(thousands, "")
    value = float(digits.replace(",", "."))
    if not math.isfinite(value) or "_" in text:
        raise ValueError(text)
    return value


def detect_decimal_mark(texts: Iterable[str], *, points: bool) -> str:
    """Find out whether a file writes a point or a comma before decimals.

    `texts` are all its numbers. A file without decimals gives ".". With `points`, `1.234` is a
    decimal number if no other number settles the question, which is safe if commas separate the
    fields. Conflicting or ambiguous numbers raise ValueError, with the text as its only argument.
    """
    file_mark = ""
    first_ambiguous = ""
    for text in texts:
        if "." not in text and "," not in text:
            continue
        mark = _infer_decimal_mark(text.strip())
        if mark is None:
            first_ambiguous = first_ambiguous or text
        elif file_mark and mark != file_mark:
            raise ValueError(text)
        else:
            file_mark = mark
    if not file_mark and first_ambiguous and ("," in first_ambiguous or not points):
        raise ValueError(first_ambiguous)
    return file_mark or "."


def _infer_decimal_mark(text: str) -> str | None:
    """Return the decimal mark that a number with a point or comma implies, or None if unclear."""
    if match := _NUMBER_WITH_ONE_MARK.fullmatch(text):
        before, mark, after = match.groups()
        may_be_thousands = len(after) == 3 and 1 <= len(before) <= 3 and not before.startswith("0")
        return None if may_be_thousands else mark
    marks = re.findall(r"[.,]", text)
    last_mark = marks[-1]
    # A repeated mark, as in 1.234.567, separates thousands.
    return _OTHER_MARK[last_mark] if marks.count(last_mark) > 1 else last_mark
