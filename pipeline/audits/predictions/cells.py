"""Read the cells of a table by column, and parse the numbers and lists that programs print."""

import json
import re
from contextlib import suppress
from itertools import islice

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...data.packers.table import SourceTable
from ...data.parsing.number_parsing import MISSING_VALUES
from ...errors import UsageError

ROWS_PER_CHUNK = 20_000
_WRAPPER = r"^(?:tensor|array|np\.\w+)\((\[.*\]|[^,]*).*\)$"
"""Matches what Python prints around a number, as in `tensor(0.9, device='cuda:0')`."""
_FIRST_ITEM = re.compile(r"""\[\s*(?:np\.\w+\()?('[^']*'|"(?:[^"\\]|\\.)*"|[^\s,;)\]]*)""")


def read_cells(table: SourceTable) -> list[pa.Array]:
    """Read each column of a table as an Arrow array of text, in chunks to bound the memory."""
    chunks: list[list[pa.Array]] = [[] for _ in table.header]
    rows = (fields for _, fields in table)
    while chunk := list(islice(rows, ROWS_PER_CHUNK)):
        for arrays, column in zip(chunks, zip(*chunk, strict=True), strict=True):
            arrays.append(pa.array(column, pa.large_string()))
    return [pa.chunked_array(arrays, pa.large_string()).combine_chunks() for arrays in chunks]


def unwrap(texts: pa.Array) -> pa.Array:
    """Remove what Python prints around a value, and make the empty cells null."""
    if pc.any(pc.ends_with(texts, ")")).as_py():
        texts = pc.replace_substring_regex(texts, f"(?s){_WRAPPER}", r"\1")
    missing = pa.array(sorted(MISSING_VALUES - {"-1", "-1.0", "-1,0"}), texts.type)
    return pc.if_else(pc.is_in(pc.utf8_lower(texts), missing), None, texts)


def get_first_cells(texts: pa.Array) -> list[str]:
    """Return some cells that are not empty, by which the kind of a column is judged."""
    return unwrap(texts[:ROWS_PER_CHUNK]).drop_null()[:200].to_pylist()


def holds_lists(texts: pa.Array) -> bool:
    """Return whether a column holds lists such as `[0.1, 0.9]`, judged by its first cells."""
    first = get_first_cells(texts)
    return bool(first) and all(cell.startswith("[") for cell in first)


def take_first_items(texts: pa.Array) -> pa.Array:
    """Replace each list, such as `[2 0]` or `['cat', 'dog']`, by its first item."""

    def take_first(cell: str | None) -> str | None:
        if not (match := _FIRST_ITEM.match(cell or "")):
            return cell
        with suppress(ValueError):
            return str(json.loads(match[1]))
        return match[1].strip("'")

    return pa.array(map(take_first, unwrap(texts).to_pylist()), texts.type)


def has_numbers(texts: pa.Array) -> bool:
    """Return whether most of a column's first cells are numbers, despite any stray word."""
    first = get_first_cells(texts)
    number = r"[-+]?(\d*[.,]?\d+([eE][-+]?\d+)?|inf) ?%?"
    return 2 * sum(bool(re.fullmatch(number, cell)) for cell in first) > len(first)


def has_fractions(texts: pa.Array) -> bool:
    """Return whether a column has numbers, of which some are not whole."""
    fraction = r"[.,]\d*[1-9]|[eE]-|%"
    return has_numbers(texts) and pc.any(pc.match_substring_regex(texts, fraction)).as_py()


def parse_numbers(texts: pa.Array, column: str) -> np.ndarray:
    """Convert a column of text to floats. Decimal commas and percent signs are accepted."""
    texts = pc.replace_substring(unwrap(texts), ",", ".")
    is_percent_N = pc.ends_with(texts, "%").fill_null(False).to_numpy(zero_copy_only=False)
    try:
        values_N = pc.utf8_rtrim(texts, "% \u00a0").cast(pa.float64())
    except pa.ArrowInvalid as error:
        cell = re.search(r"'(.*)' as", str(error))
        raise UsageError(
            f"model: The column {column} of the table should hold scores, but has "
            f"{cell[1] if cell else 'a text'!r}. Correct that cell, or name the right columns in "
            "'model.scores=[a,b]'."
        ) from None
    return values_N.to_numpy(zero_copy_only=False) / np.where(is_percent_N, 100, 1)


def parse_lists(texts: pa.Array, column: str) -> np.ndarray:
    """Parse cells such as `[0.1, 0.9]` or `[0.1 0.9]` into a matrix."""
    bare = pc.replace_substring_regex(unwrap(texts), r"np\.\w+\(|[)\[\]]", "")
    lists = pc.split_pattern_regex(pc.utf8_trim_whitespace(bare), r"[,;\s]+")
    lengths = pc.unique(pc.list_value_length(lists).drop_null()).to_pylist()
    if len(lengths) != 1 or pc.any(pc.match_substring(texts, "...")).as_py():
        raise UsageError(
            f"model: The lists in the column {column} are abridged, or differ in their length. "
            "Save the score of every class, best in a column for each."
        )
    values_NK = np.full((len(texts), lengths[0]), np.nan)
    values_NK[np.asarray(lists.is_valid())] = parse_numbers(lists.flatten(), column).reshape(
        -1, lengths[0]
    )
    return values_NK
