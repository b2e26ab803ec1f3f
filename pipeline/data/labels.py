"""Text, numbers and labels, whatever program or person wrote them; every text file is read here.

Text is UTF-8, or says of itself what it is: by a byte-order mark, or by the NULs of UTF-16. A code
page says nothing: the same bytes are `é` in one and `й` in another, so it is named or refused. So
is what could be two numbers, 1.234 where commas may stand before decimals.
"""

import codecs
import json
import math
import re
import unicodedata
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from pipeline.data.class_matching import expand_class_spellings, match_class_names
from pipeline.errors import UsageError

_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins as UTF-16's mark does
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_WORKBOOKS = (b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
_LOOKED_AT = 4096
SAVE = "save it as UTF-8 (Excel: 'CSV UTF-8', Notepad: encoding 'UTF-8')"
"""What helps against any code page."""
UNKNOWN = frozenset(
    {"", "-", "--", "?", "-1", "-1.0", "-1,0", "<na>", "#n/a", "n/a", "n.a.", "na", "nan", "null"}
)
"""What programs and people write where there is no value, in lower case."""
TRUTH = ("false", "true")
MOST = 2**31 - 1
"""Rows hold labels as signed integers of 32 bits."""
PHRASE_SEPARATOR = " \u2026 "
"""Between parts of an answer that are explained together."""
_DIGITS = 9
"""A number of more is an id, whose place among all is the index."""
_WHOLE = re.compile(r"(-?[0-9]{1,18})(?:[.,]0{0,2}|\.0{4,})?")
_SCIENTIFIC = re.compile(r"-?[0-9]\.[0-9]{6,}[eE][+-][0-9]{2}")  # NumPy's, with every digit
_MARKED = re.compile(r"[+-]?([0-9]*)([.,])([0-9]*)(?:[eE][+-]?[0-9]+)?")
_PLAIN_LABEL = re.compile(rb"\s*-?[0-9]{1,18}\s*")


def decode_text(raw: bytes, where: str, *, encoding: str | None = None, option: str = "") -> str:
    """Text without marks, its lines ended by `\\n`. `where`: what names the file.

    `encoding`: how to read what has no mark, and `option` the setting that gives it, if any.
    Raises UsageError of one line with the line, its text and the way on.
    """
    found, start = next(
        ((name, len(mark)) for mark, name in _MARKS if raw.startswith(mark)), ("", 0)
    )
    first = raw[:_LOOKED_AT]
    if not found and b"\0" in first and not raw.startswith(_WORKBOOKS) and len(raw) % 2 == 0:
        low, high = first[::2].count(0), first[1::2].count(0)  # Latin letters, digits, line ends
        if min(low, high) == 0 and 20 * max(low, high) > len(first):
            found = "utf-16-le" if low == 0 else "utf-16-be"
    try:
        text = raw[start:].decode(found or encoding or "utf-8")
    except LookupError:
        raise UsageError(
            f"{option}={encoding}: no such encoding; cp1252 is that of Western Europe's Windows"
        ) from None
    except UnicodeDecodeError as error:
        raise _refused(raw[start:], where, error, option) from None
    if "\0" in text[:_LOOKED_AT]:
        raise UsageError(f"{where} is no text; {SAVE}")
    if "\ufeff" in text:  # also where files were put one behind the other
        text = re.sub(r"^\ufeff+", "", text, flags=re.M)
    if "\r" in text:  # twice where Windows has translated what was there already
        text = re.sub(r"\r\r?\n|\r", "\n", text)
    return text


def compose_accents(text: str) -> str:
    """Accents and letters as one character each, as all but macOS writes them."""
    return text if text.isascii() else unicodedata.normalize("NFC", text)


def strip_quotes(field: str) -> str:
    """A field without the quotes that tables put around it, once more where a spreadsheet took
    them for text."""
    field = field.strip()
    if len(field) > 1 and field[0] == field[-1] == '"' and '"' not in field[1:-1].replace('""', ""):
        return field[1:-1].replace('""', '"').strip()
    return field


def normalize_name(text: str) -> str:
    """Its letters and digits, without case: what spellings of one name have in common."""
    return re.sub(r"[\W_]+", "", text.casefold())


def flatten_whitespace(name: str) -> str:
    """A name whose line breaks, tabs and no-break spaces are blanks: it fits a line, and equals
    what is typed by hand."""
    return re.sub(r"[^\S ]+", " ", name)


def _refused(raw: bytes, where: str, error: UnicodeDecodeError, option: str) -> UsageError:
    if raw.startswith(_WORKBOOKS):
        return UsageError(f"{where} is a workbook, no text; save it as 'CSV UTF-8'")
    if error.encoding not in ("utf-8", "utf8"):
        return UsageError(f"{where} is no {error.encoding} text ({error.reason}); {SAVE}")
    begin = re.search(rb"[^,;|\t\r\n]*\Z", raw[: error.start])
    end = re.search(rb"[^,;|\t\r\n]*", raw[error.start :])
    assert begin and end  # of nothing, at least
    said = (begin[0][-40:] + end[0][:40]).decode("cp1252", errors="replace").strip()
    line = raw.count(b"\n", 0, error.start) + 1
    where = f"{where}:{line}: {said!r}"
    letters = [ord(letter) for letter in raw.decode(errors="surrogateescape") if letter > "\x7f"]
    if 3 * sum(0xDC80 <= letter <= 0xDCFF for letter in letters) <= len(letters):
        return UsageError(f"{where} has a letter that is no UTF-8, as the rest is; type it anew")
    way = f", or give {option}=cp1252 if it reads well here" if option else ""
    return UsageError(f"{where} is in a code page that the file does not name; {SAVE}{way}")


def is_missing_value(text: str) -> bool:
    """Whether a text says that there is no value."""
    return text.casefold() in UNKNOWN


def parse_integer(text: str) -> int:
    """A whole number in decimal digits, with nothing but zeros behind a point. Raises ValueError.

    `3.000` and `3,000` may be thousands and are refused.
    """
    said = text.strip()
    if found := _WHOLE.fullmatch(said):
        return int(found[1])
    if _SCIENTIFIC.fullmatch(said) and float(said).is_integer():
        return int(float(said))
    raise ValueError(text)


def parse_number(text: str, mark: str = ".") -> float:
    """A finite number with this mark before its decimals, the other between thousands, if any.
    Raises ValueError."""
    said = text.strip()
    other = "," if mark == "." else "."
    if other in said:
        if not re.fullmatch(rf"[+-]?[0-9]{{1,3}}(\{other}[0-9]{{3}})+(\{mark}[0-9]*)?", said):
            raise ValueError(text)
        said = said.replace(other, "")
    value = float(said.replace(",", "."))
    if not math.isfinite(value) or "_" in text:
        raise ValueError(text)
    return value


def detect_decimal_mark(texts: Iterable[str], *, points: bool) -> str:
    """`.` or `,`: what stands before the decimals of a file's numbers.

    `points`: a lone `1.234` has decimals, as in a file whose fields commas separate. Raises
    ValueError, with the text, where numbers contradict each other or could be read either way.
    """
    sure, doubtful = "", ""
    for text in texts:
        said = text.strip()
        if "." not in said and "," not in said:
            continue
        if found := _MARKED.fullmatch(said):
            before, mark, after = found.groups()
            if len(after) == 3 and 1 <= len(before) <= 3 and not before.startswith("0"):
                doubtful = doubtful or text
                continue
        else:
            marks = re.findall(r"[.,]", said)
            mark = marks[-1]
            if marks.count(mark) > 1:  # 1.234.567
                mark = "," if mark == "." else "."
        if sure and mark != sure:
            raise ValueError(text)
        sure = mark
    if not sure and doubtful and ("," in doubtful or not points):
        raise ValueError(doubtful)
    return sure or "."


class AmbiguousLabelError(ValueError):
    """A cell that could mean one thing or the other: the cell, and what was expected."""


@dataclass(frozen=True)
class LabelColumn:
    """`index`: class index by cell, None where the label is not known. `names`: by index, None
    where cells are indices themselves. `unknown`: cells that are not empty, but name no class."""

    index: Mapping[str, int | None]
    names: list[str] | None
    unknown: tuple[str, ...]


def format_cell(value: Any) -> str:
    """A value of a table or of JSON as the text that the same table has as CSV."""
    if value is None or value != value:
        return ""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value)


def check_labels_setting(option: str, given: str | None) -> None:
    """Refuse what a setting `labels` cannot mean."""
    if given not in (None, "names", "numbers"):
        raise UsageError(f"{option}={given}: use names, numbers, or null to look at them")


def index_class_directories(
    names: Collection[str], option: str, labels: str | None
) -> dict[str, int]:
    """Class index of each folder: its place among all, sorted; with `labels=numbers` its number.

    Raises UsageError where folders are numbers that sort otherwise than they count.
    """
    ordered, numbers = sorted(set(names)), {name: _number_of(name) for name in names}
    if -1 not in numbers.values() and labels != "names":
        if labels == "numbers":
            return numbers
        if ordered != sorted(ordered, key=numbers.__getitem__):
            late, early = next((a, b) for a, b in pairwise(ordered) if numbers[a] > numbers[b])
            raise UsageError(
                f"folders of classes are numbers, of which {late!r} sorts before {early!r}: "
                f"{option}=numbers takes them as class indices, {option}=names their places in "
                "this order, as torchvision's ImageFolder does"
            )
    elif labels == "numbers":
        name = next(name for name, number in numbers.items() if number < 0)
        raise UsageError(f"{option}=numbers: the folder {name!r} is none")
    return {name: place for place, name in enumerate(ordered)}


def list_class_names(index: Mapping[str, int]) -> list[str]:
    """Names of classes in order; none where they are the indices themselves."""
    if all(_number_of(name) == place for name, place in index.items()):
        return []
    return sorted(index, key=index.__getitem__)


def interpret_label_column(cells: Mapping[str, int], *, names_only: bool = False) -> LabelColumn:
    """What the distinct cells of a column mean. `cells`: with the line where each is met first.

    Whole numbers are indices where all are, false is 0 and true 1; names count by their place among
    all, sorted. With `names_only` every cell that is not empty is a name. Raises UnclearError.
    """
    blank = {cell for cell in cells if (not cell if names_only else is_missing_value(cell))}
    rest = [cell for cell in cells if cell not in blank]
    found = {} if names_only else {cell: _number_of(cell) for cell in rest}
    numbers = {cell: number for cell, number in found.items() if number >= 0}
    no_class = [cell for cell in rest if cell.casefold() == "none" and not names_only]
    named = [cell for cell in rest if cell not in numbers and cell not in no_class]
    told = tuple(cell for cell in cells if cell and cell in blank)
    if named and {cell.casefold() for cell in rest} <= set(TRUTH):
        index = {cell: TRUTH.index(cell.casefold()) for cell in rest}
        return LabelColumn(dict.fromkeys(blank) | index, list(TRUTH), told)
    if not named:
        index = dict.fromkeys([*blank, *no_class]) | numbers
        return LabelColumn(index, None, (*told, *no_class))
    if not names_only and all(cell.isascii() and cell.isdigit() for cell in named):
        numbers = {}  # ids, some of which are short
    if numbers:
        number, name = min(numbers, key=cells.__getitem__), min(named, key=cells.__getitem__)
        first, later = sorted((number, name), key=cells.__getitem__)
        what = "a class index" if first == number else "a class's name"
        raise AmbiguousLabelError(later, f"{what}, as {first!r} on line {cells[first]}")
    if no_class:
        raise AmbiguousLabelError(
            no_class[0], "a class's name, or an empty cell where there is no label"
        )
    names = {cell: flatten_whitespace(cell) for cell in cells if cell not in blank}
    ordered = sorted(set(names.values()))
    place = {name: place for place, name in enumerate(ordered)}
    index = {cell: place[name] for cell, name in names.items()}
    return LabelColumn(dict.fromkeys(blank) | index, ordered, told)


def group_similar_names(names: Sequence[str]) -> list[list[str]]:
    """Names that differ in letter case, width or punctuation alone: probably one class each."""
    found: dict[str, list[str]] = {}
    for name in names:
        same = normalize_name(unicodedata.normalize("NFKC", name)) or name
        found.setdefault(same, []).append(name)
    return [same for same in found.values() if len(same) > 1]


def _number_of(cell: str) -> int:
    """The number that a cell is, -1 where it is none."""
    try:
        found = parse_integer(cell)
    except ValueError:
        return -1
    return found if 0 <= found < 10**_DIGITS else -1


def parse_label(raw: bytes, where: str, names: Sequence[str] = ()) -> int:
    """A class index from a member's bytes, -1 where it says that there is none; `where`: `cls`, or
    `json.<field>`; `names`: of classes by index, which may stand there instead.

    Whole numbers from -1 to MOST; 3.0 is one, true is 1. Raises ValueError that names what was
    found.
    """
    field = where.partition(".")[2]
    if field:
        try:
            held = json.loads(raw)
        except (ValueError, RecursionError) as error:
            shown = raw[:40].decode(errors="replace")
            raise ValueError(_no_index(where, shown, f"no JSON: {error}")) from None
        if not isinstance(held, dict):
            raise ValueError(_no_index(where, str(held)[:40], "no JSON object"))
        if field not in held:
            fields = ", ".join(list(held)[:20]) or "none"
            raise ValueError(f"label {where!r}: no field {field!r}; the fields there are: {fields}")
        value = parse_label_value(held[field], where, names)
    elif _PLAIN_LABEL.fullmatch(raw):
        value = int(raw)
    else:
        value = parse_label_value(decode_text(raw, where), where, names)
    if not -1 <= value <= MOST:
        raise ValueError(_no_index(where, str(value), f"not within -1 to {MOST}"))
    return value


def parse_label_value(value: object, where: str = "json", names: Sequence[str] = ()) -> int:
    """The class index that a text or a field's value is, as `parse_label` has it."""
    if value is None or value != value:
        return -1
    text = format_cell(value).strip()
    if text and is_missing_value(text):
        return -1
    if text.casefold() in TRUTH:
        return TRUTH.index(text.casefold())
    try:
        return parse_integer(text)
    except ValueError:
        if names and len(found := match_class_names([text], expand_class_spellings(names))[0]) == 1:
            return found[0]
        fix = "" if names else ", and dataset.class_names names no classes"
        raise ValueError(_no_index(where, text[:40], f"no plain integer{fix}")) from None


def _no_index(where: str, found: str, why: str) -> str:
    return f"label member {where!r} holds no class index: {found!r} ({why})"


def find_phrase_span(reply: str, phrase: str) -> tuple[int, int] | None:
    """Its first character and the one behind its last, None where it is not there. Whole words go
    before parts of others, and after these what is written in another case: models begin an answer
    with a capital."""
    written = r"\s+".join(map(re.escape, phrase.split()))
    if not written:
        return None
    for pattern in (rf"(?<!\w){written}(?!\w)", written):
        for case in (re.NOFLAG, re.IGNORECASE):
            if found := re.search(pattern, reply, case):
                return found.span()
    return None


def split_at_phrase(reply: str, phrase: str) -> list[str]:
    """The reply in parts, of which every second one is explained: a phrase, or all that a `GAP`
    separates, in their order."""
    parts, rest = [], reply
    for one in [phrase] if find_phrase_span(reply, phrase) else phrase.split(PHRASE_SEPARATOR):
        start, end = find_phrase_span(rest, one) or (0, 0)
        parts += [rest[:start], rest[start:end]]
        rest = rest[end:]
    return [*parts, rest]
