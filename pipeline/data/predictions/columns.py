"""Find and parse the columns of a table that hold predicted classes or scores."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...errors import UsageError
from ..description import join_examples
from ..packers.column_names import find_label_column
from ..packers.table import SourceTable
from ..parsing.number_parsing import MISSING_VALUES
from ..parsing.strings import normalize_name

ROWS_PER_CHUNK = 20_000
SUM_TOLERANCE = 0.03
"""Rounded probabilities may miss a sum of 1 by this much."""

_PREDICTION_NAME = re.compile(
    r"(model|y|top1)?(pred|preds|predict|predicted|prediction|predictions)"
    r"(class|label|category)?(name|id|idx|index)?|(class|label)pred(icted)?|yhat|top1|argmax"
)
_SCORE_WORD = (
    r"(?:(?:y|pred|predicted|class)[_ ]?)?"
    r"(?:logits?|log_?probs?|probabilit(?:y|ies)|probas?|probs?|p|scores?|softmax|outputs?)"
)
_SCORE_NAME = re.compile(_SCORE_WORD, re.IGNORECASE)
_CLASS_SCORE_NAMES = (
    re.compile(rf"(?P<word>{_SCORE_WORD}|pred|class)(?:[_ .:(-]+|(?=\d))(?P<name>.+?)\)?", re.I),
    re.compile(rf"(?P<name>.+?)[_ .:-]+(?P<word>{_SCORE_WORD})", re.IGNORECASE),
)
"""They match names such as `prob_cat`, `logit3`, `P(cat)` and `cat_score`."""
_DERIVED_NAME = re.compile(
    r"(is)?(correct|wrong|error)|loss|entropy|margin|(max|top1?)?(conf|confidence|prob|score)"
    r"|unnamed\d+|index|indexlevel\d+"
)
"""Matches the columns that follow from the predictions or number the rows."""
_WRAPPER = r"^(?:tensor|array|np\.\w+)\((\[.*\]|[^,]*).*\)$"
"""Matches what Python prints around a number, as in `tensor(0.9, device='cuda:0')`."""


class Scores(NamedTuple):
    """The scores of a table.

    Attributes:
        values_NK: The numbers as they were written, with NaN for an empty cell.
        names: The class of each column. It is empty if the columns do not name classes.
        columns: The names of the columns.
        is_guessed: Whether nothing but their being numbers says that the columns are scores.
    """

    values_NK: np.ndarray
    names: Sequence[str]
    columns: Sequence[str]
    is_guessed: bool = False


@dataclass(frozen=True, kw_only=True)
class PredictionColumns:
    """The content of a table of predictions, with one entry for each of its N rows.

    Attributes:
        images: The path or the ID of each row's image.
        predicted: The cells of the column with the predicted class, if there is one.
        prediction_column: The name of that column.
        scores: The scores, if there are any.
        output_columns: All columns that come from the model, and say nothing about the images.
    """

    images: list[str]
    predicted: pa.DictionaryArray | None
    prediction_column: str | None
    scores: Scores | None
    output_columns: Sequence[str]


def read_prediction_columns(
    table: SourceTable, prediction: str | None, scores: Sequence[str] | None
) -> PredictionColumns:
    """Read the columns that the settings name, or else those that are recognised.

    A column such as `label` is the prediction only if the table has no other candidate.

    Raises:
        UsageError: If there are no predictions, or if a score is no number.
    """
    cells = _read_cells(table)
    images = cells.pop(table.header[table.known_columns["path"]]).to_pylist()
    if not images:
        raise UsageError(f"model={table.path}: The table has no rows below its header.")
    column = prediction and _find_named_column(cells, prediction, "prediction")
    if scores is not None:
        columns = [_find_named_column(cells, name, "scores") for name in scores]
        found = _parse_scores(cells, columns) if columns else None
    else:
        found = None if prediction else _find_scores(cells)
    candidates = [x for x in cells if _PREDICTION_NAME.fullmatch(normalize_name(x))]
    candidates = [x for x in candidates if not found or x not in found.columns]
    column = column or next(iter(candidates), None)
    if column and found and found.is_guessed:
        found = None
    if not column and not found:
        column = find_label_column(cells)
    if not column and not found:
        raise UsageError(
            f"model={table.path}: No column holds predictions. Name the column with the predicted "
            "class in model.prediction, or those with the scores in 'model.scores=[a,b]'. The "
            f"columns are: {join_examples(list(table.header), 12)}."
        )
    used = {column, *(found.columns if found else ())}
    return PredictionColumns(
        images=images,
        predicted=_unwrap(cells[column]).dictionary_encode() if column else None,
        prediction_column=column,
        scores=found,
        output_columns=[
            name for name in cells if name in used or _follows_from_outputs(name, found)
        ],
    )


def _read_cells(table: SourceTable) -> dict[str, pa.Array]:
    """Return each named column. The rows pass through Python in chunks, which bounds the memory."""
    chunks: list[list[pa.Array]] = [[] for _ in table.header]
    rows = (fields for _, fields in table)
    while chunk := list(islice(rows, ROWS_PER_CHUNK)):
        for arrays, column in zip(chunks, zip(*chunk, strict=True), strict=True):
            arrays.append(pa.array(column, pa.large_string()))
    return {
        name: pa.chunked_array(arrays, pa.large_string()).combine_chunks()
        for name, arrays in zip(table.header, chunks, strict=True)
        if name
    }


def _find_named_column(cells: Mapping[str, pa.Array], name: object, setting: str) -> str:
    similar = (column for column in cells if normalize_name(column) == normalize_name(str(name)))
    if (column := str(name) if str(name) in cells else next(similar, None)) is None:
        raise UsageError(
            f"model.{setting}={name}: The table has no such column. Use one of: "
            f"{join_examples(list(cells), 12)}."
        )
    return column


def _is_plain_output_name(column: str) -> bool:
    """Return whether a name is one such as `prediction` or `logits`, which mentions no class."""
    return bool(_SCORE_NAME.fullmatch(column) or _PREDICTION_NAME.fullmatch(normalize_name(column)))


def _is_output_name(column: str) -> bool:
    is_derived = _DERIVED_NAME.fullmatch(normalize_name(column))
    return bool(is_derived or _is_plain_output_name(column) or _split_score_name(column))


def _follows_from_outputs(column: str, scores: Scores | None) -> bool:
    """Recognise further outputs by their names. `gleason_score` is none, unless it is a class."""
    parts = _split_score_name(column)
    if parts and not _is_plain_output_name(column):
        return parts[1].isdecimal() or (parts[1] in scores.names if scores else "prob" in parts[0])
    return _is_output_name(column)


def _split_score_name(column: str) -> tuple[str, str] | None:
    """Return the word for a score and the class in a name such as `prob_cat`."""
    match = next(filter(None, (pattern.fullmatch(column) for pattern in _CLASS_SCORE_NAMES)), None)
    return (match["word"].casefold(), match["name"]) if match else None


def _find_scores(cells: Mapping[str, pa.Array]) -> Scores | None:
    """Try a column of lists, a family of columns, columns that sum to 1, and a single column."""
    for column, texts in cells.items():
        if _is_plain_output_name(column) and _holds_lists(texts):
            return _parse_scores(cells, [column])
    families: dict[str, list[str]] = {}
    for column in cells:
        parts = None if _is_plain_output_name(column) else _split_score_name(column)
        if parts and _has_numbers(cells[column]):
            families.setdefault(parts[0], []).append(column)
    word = max(families, key=lambda x: (len(families[x]), "logit" in x), default=None)
    if word and len(families[word]) > 1:
        return _parse_scores(cells, families[word])
    plain = [name for name in cells if not _is_output_name(name) and _has_fractions(cells[name])]
    shares = [name for name in plain if _are_probabilities(_parse_numbers(cells[name], name))]
    if len(shares) > 1 and has_unit_sums((scores := _parse_scores(cells, shares)).values_NK):
        return scores
    single = [name for name in cells if _is_plain_output_name(name) and _has_fractions(cells[name])]
    if single or (word and _has_fractions(cells[families[word][0]])):
        return _parse_scores(cells, single[:1] or families[str(word)])
    return _parse_scores(cells, plain)._replace(is_guessed=True) if len(plain) > 1 else None


def _parse_scores(cells: Mapping[str, pa.Array], columns: Sequence[str]) -> Scores:
    if len(columns) == 1 and _holds_lists(cells[columns[0]]):
        return Scores(_parse_lists(cells[columns[0]], columns[0]), [], columns)
    values_NK = np.column_stack([_parse_numbers(cells[name], name) for name in columns])
    parts = [_split_score_name(name) for name in columns]
    names = [part[1] for part in parts if part] if all(parts) else list(columns)
    is_unnamed = len(columns) == 1 and _is_plain_output_name(columns[0])
    return Scores(values_NK, [] if is_unnamed else names, columns)


def has_unit_sums(values_NK: np.ndarray) -> bool:
    """Return whether each complete row has probabilities whose sum is 1."""
    is_off_N = np.abs(values_NK.sum(1) - 1) > SUM_TOLERANCE
    return _are_probabilities(values_NK) and not is_off_N.any()


def _are_probabilities(values: np.ndarray) -> bool:
    return not ((values < 0) | (values > 1 + 1e-6)).any()


def _unwrap(texts: pa.Array) -> pa.Array:
    """Remove what Python prints around a value, and make the empty cells null."""
    if pc.any(pc.ends_with(texts, ")")).as_py():
        texts = pc.replace_substring_regex(texts, f"(?s){_WRAPPER}", r"\1")
    missing = pa.array(sorted(MISSING_VALUES - {"-1", "-1.0", "-1,0"}), texts.type)
    return pc.if_else(pc.is_in(pc.utf8_lower(texts), missing), None, texts)


def _get_first_cells(texts: pa.Array) -> list[str]:
    return _unwrap(texts[:ROWS_PER_CHUNK]).drop_null()[:200].to_pylist()


def _holds_lists(texts: pa.Array) -> bool:
    first = _get_first_cells(texts)
    return bool(first) and all(cell.startswith("[") for cell in first)


def _has_numbers(texts: pa.Array) -> bool:
    """Judge by most of the first cells, so that a stray word is reported and not overlooked."""
    first = _get_first_cells(texts)
    number = r"[-+]?(\d*[.,]?\d+([eE][-+]?\d+)?|inf) ?%?"
    return 2 * sum(bool(re.fullmatch(number, cell)) for cell in first) > len(first)


def _has_fractions(texts: pa.Array) -> bool:
    fraction = r"[.,]\d*[1-9]|[eE]-|%"
    return _has_numbers(texts) and pc.any(pc.match_substring_regex(texts, fraction)).as_py()


def _parse_numbers(texts: pa.Array, column: str) -> np.ndarray:
    """Parse scores, which have no marks for thousands, so a comma is a decimal comma."""
    texts = pc.replace_substring(_unwrap(texts), ",", ".")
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


def _parse_lists(texts: pa.Array, column: str) -> np.ndarray:
    """Parse cells such as `[0.1, 0.9]` or `[0.1 0.9]` into a matrix."""
    bare = pc.replace_substring_regex(_unwrap(texts), r"np\.\w+\(|[)\[\]]", "")
    lists = pc.split_pattern_regex(pc.utf8_trim_whitespace(bare), r"[,;\s]+")
    lengths = pc.unique(pc.list_value_length(lists).drop_null()).to_pylist()
    if len(lengths) != 1 or pc.any(pc.match_substring(texts, "...")).as_py():
        raise UsageError(
            f"model: The lists in the column {column} are abridged, or differ in their length. "
            "Save the score of every class, best in a column for each."
        )
    values_NK = np.full((len(texts), lengths[0]), np.nan)
    values_NK[np.asarray(lists.is_valid())] = _parse_numbers(lists.flatten(), column).reshape(
        -1, lengths[0]
    )
    return values_NK
