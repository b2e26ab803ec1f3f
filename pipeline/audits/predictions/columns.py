"""Decide which columns of a table hold the images, the predicted classes and the splits."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...data.description import join_examples
from ...data.file_types import IMAGE_SUFFIXES
from ...data.folders.path_conventions import is_training_split
from ...data.packers.column_names import find_label_column
from ...data.packers.list_tables import find_list_header
from ...data.packers.table import MissingHeaderError, SourceTable
from ...data.parsing.strings import normalize_name
from ...data.split_columns import MAX_SPLITS, find_split_column, name_split
from ...errors import UsageError
from .cells import get_first_cells, has_fractions, read_cells, unwrap
from .scores import PREDICTION_NAME, Scores, find_scores, follows_from_outputs, parse_scores

_INDEX_COLUMNS = ("__index_level_0__", "Unnamed: 0", "-")
"""The names under which pandas saves an index. Since punctuation is ignored, `-` finds no name."""
_LOOSE_PREDICTION_NAME = re.compile(
    r"(.+ )?(pred|preds|predicted|predictions?|top ?1)( .+)?|(model )?(outputs?|guess)"
)
"""Matches the words of a name such as `predicted_species`."""
_OTHER_OUTPUT_NAME = re.compile(
    r".*\b(correct|wrong|ok|time|date|ms|prob\w*|conf\w*|scores?|(top ?)?([2-9]|\d\d))\b.*"
)
"""Matches the words of a name such as `pred_correct`, and of a lower rank such as `pred_2`."""


@dataclass(frozen=True, kw_only=True)
class PredictionColumns:
    """The content of a table of predictions, with one entry for each of its N rows.

    Attributes:
        images: The path or the ID of each row's image.
        predicted: The cells of the column with the predicted class, if there is one.
        prediction_column: The name of that column.
        scores: The scores, if there are any.
        output_columns: All columns that come from the model, and say nothing about the images.
        is_training_N: Whether the table's own column of splits marks a row as training data.
    """

    images: list[str]
    predicted: pa.DictionaryArray | None
    prediction_column: str | None
    scores: Scores | None
    output_columns: Sequence[str]
    is_training_N: np.ndarray


def open_prediction_table(path: Path, path_column: str | None, encoding: str | None) -> SourceTable:
    """Open a table and find its image column, preferring file names to numeric IDs by default."""
    find_header = partial(find_list_header, path, encoding=encoding, group="model")
    try:
        table = find_header(path_column=path_column)
    except MissingHeaderError:
        for column in () if path_column else _INDEX_COLUMNS:
            with suppress(MissingHeaderError):
                if not _has_numbered_images(table := find_header(path_column=column)):
                    return table
        raise
    if _has_numbered_images(table) and path_column is None:
        for place, cell in enumerate(_read_first_row(table)):
            if cell.lower().endswith(IMAGE_SUFFIXES):
                return replace(table, known_columns={**table.known_columns, "path": place})
    return table


def _read_first_row(table: SourceTable) -> list[str]:
    if (row := next(iter(table), None)) is None:
        raise UsageError(f"model={table.path}: The table has no rows below its header.")
    return row[1]


def _has_numbered_images(table: SourceTable) -> bool:
    return _read_first_row(table)[table.known_columns["path"]].isdecimal()


def read_prediction_columns(
    table: SourceTable,
    prediction: str | None,
    scores: Sequence[str] | None,
    class_names: Sequence[str],
    n_labels: int,
) -> PredictionColumns:
    """Read the columns that the settings name, or else those that are recognised.

    A column such as `label` is the prediction only if the table has no other candidate.
    `class_names` and `n_labels` describe the classes of the dataset.

    Raises:
        UsageError: If there are no predictions or several rival ones, or if a score is no number.
    """
    texts, place = read_cells(table), table.known_columns["path"]
    images = texts[place].to_pylist()
    cells = {name: texts[k] for k, name in enumerate(table.header) if name and k != place}
    column = prediction and _find_named_column(cells, prediction, "prediction")
    if scores is not None:
        columns = [_find_named_column(cells, name, "scores") for name in scores]
        found = parse_scores(cells, columns) if columns else None
        column = column or _find_prediction_column(cells, found)
    elif column:
        found = None
    else:
        column, found = _recognise_outputs(cells, class_names, n_labels)
    if not column and not found:
        raise UsageError(
            f"model={table.path}: No column holds predictions. Name the column with the predicted "
            "class in model.prediction, or those with the scores in 'model.scores=[a,b]'. The "
            f"columns are: {join_examples(list(table.header), 12)}."
        )
    used = {column, *(found.columns if found else ())}
    outputs = [
        name
        for name in cells
        if name in used or follows_from_outputs(name, found) or _mentions_prediction(name)
    ]
    return PredictionColumns(
        images=images,
        predicted=unwrap(cells[column]).dictionary_encode() if column else None,
        prediction_column=column,
        scores=found,
        output_columns=outputs,
        is_training_N=_mark_training_rows(
            {name: cells[name] for name in cells if name not in outputs}, len(images)
        ),
    )


def _find_named_column(cells: Mapping[str, pa.Array], name: object, setting: str) -> str:
    similar = (column for column in cells if normalize_name(column) == normalize_name(str(name)))
    if (column := str(name) if str(name) in cells else next(similar, None)) is None:
        raise UsageError(
            f"model.{setting}={name}: The table has no such column. Use one of: "
            f"{join_examples(list(cells), 12)}."
        )
    return column


def _recognise_outputs(
    cells: Mapping[str, pa.Array], class_names: Sequence[str], n_labels: int
) -> tuple[str | None, Scores | None]:
    """Return the column with the predicted class and the scores, either of which may be missing."""
    scores = find_scores(cells, class_names)
    if column := _find_prediction_column(cells, scores):
        is_usable = scores and not (scores.is_guessed or _are_ranked(scores, cells[column]))
        return column, scores if is_usable else None
    label = find_label_column(cells)
    if label is None or (scores and not _is_confidence(scores, n_labels)):
        return None, scores
    if has_fractions(cells[label]):  # A competition's `target` is a probability.
        return None, parse_scores(cells, [label])._replace(names=[])
    _check_no_rival_of_label(cells, label)
    return label, None


def _find_prediction_column(cells: Mapping[str, pa.Array], scores: Scores | None) -> str | None:
    """Prefer the usual names, and raise UsageError if equally good columns disagree."""
    taken = scores.columns if scores else ()
    free = [name for name in cells if name not in taken and not has_fractions(cells[name])]
    candidates = [name for name in free if PREDICTION_NAME.fullmatch(normalize_name(name))]
    if not candidates and (not scores or scores.is_guessed or _never_ascend(scores)):
        loose = filter(_mentions_prediction, free)
        candidates = [name for name in loose if not _OTHER_OUTPUT_NAME.fullmatch(_spell(name))]
    # An index and a name of the same classes are encoded alike.
    codes = [cells[name].dictionary_encode().indices for name in candidates]
    if not scores and not all(code.equals(codes[0]) for code in codes):
        raise UsageError(
            f"model: The columns {join_examples(candidates, 4)} hold different predictions. Name "
            f"the one to judge, as in model.prediction={candidates[0]}."
        )
    return next(iter(candidates), None)


def _mentions_prediction(column: str) -> bool:
    return bool(_LOOSE_PREDICTION_NAME.fullmatch(_spell(column)))


def _spell(column: str) -> str:
    """Return the words of a name in lower case, with spaces between them."""
    return " ".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", column))).casefold()


def _never_ascend(scores: Scores) -> bool:
    """Return whether the scores descend in every row, which holds for a single score too."""
    return not (np.diff(scores.values_NK, axis=1) > 0).any()


def _are_ranked(scores: Scores, predicted: pa.Array) -> bool:
    """Return whether the scores are sorted in each row, and so belong to no fixed classes."""
    is_varied = len(pc.unique(unwrap(predicted).drop_null())) > 1
    return scores.values_NK.shape[1] > 1 and _never_ascend(scores) and is_varied


def _is_confidence(scores: Scores, n_labels: int) -> bool:
    """Return whether a single score is that of each row's own class, not that of a fixed class."""
    if scores.values_NK.shape[1] > 1 or scores.names:
        return False
    return n_labels > 2 or not ((scores.values_NK < 0.5) | (scores.values_NK > 1 + 1e-6)).any()


def _check_no_rival_of_label(cells: Mapping[str, pa.Array], label: str) -> None:
    """Raise UsageError if a second column holds classes, since either may be the prediction."""
    classes = set(get_first_cells(cells[label]))
    for name, texts in cells.items():
        values = set(get_first_cells(texts))
        if len(values) > 1 and values <= classes and not texts.equals(cells[label]):
            raise UsageError(
                f"model: The columns {label} and {name} both hold classes. Name the one with the "
                f"predictions, as in model.prediction={name}."
            )


def _mark_training_rows(cells: Mapping[str, pa.Array], n_rows: int) -> np.ndarray:
    distinct = {
        name: pc.unique(texts)[: 2 * MAX_SPLITS].to_pylist() for name, texts in cells.items()
    }
    splits = {name: {name_split(name, x) for x in distinct[name]} - {""} for name in distinct}
    if (column := find_split_column(splits)) is None:
        return np.zeros(n_rows, bool)
    training = [x for x in distinct[column] if is_training_split(name_split(column, x))]
    return np.asarray(pc.is_in(cells[column], pa.array(training, cells[column].type)))
