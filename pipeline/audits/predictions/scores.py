"""Find the columns of a table that hold scores, and tell probabilities from logits."""

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from ...data.classes.class_matching import expand_class_spellings, match_class_names
from ...data.description import join_examples
from ...data.parsing.strings import normalize_name
from ...errors import UsageError
from .cells import has_fractions, has_numbers, holds_lists, parse_lists, parse_numbers

SUM_TOLERANCE = 0.03
"""Rounded probabilities may miss a sum of 1 by this much in most rows."""
MAX_SUM_ERROR = 0.25
"""They may miss it by this much in any row."""
FAILED_SCORE = -1
"""Loops write this, or zeros for all classes, instead of the probabilities of a failed image."""

PREDICTION_NAME = re.compile(
    r"(model|y|top1)?(pred|preds|predict|predicted|prediction|predictions)"
    r"(class|label|category)?(name|id|idx|index)?|(class|label)pred(icted)?|yhat|top1|argmax"
)
_SCORE_WORD = (
    r"(?:(?:y|pred|predicted|class)[_ ]?)?"
    r"(?:logits?|log_?probs?|probabilit(?:y|ies)|probas?|probs?|p|scores?|softmax|outputs?)"
)
_SCORE_NAME = re.compile(_SCORE_WORD, re.IGNORECASE)
_CLASS_SCORE_WORD = rf"(?P<word>{_SCORE_WORD}|conf(?:idence)?"
_CLASS_SCORE_NAMES = (
    re.compile(rf"{_CLASS_SCORE_WORD}|pred|class)(?:[_ .:(-]+|(?=\d))(?P<name>.+?)\)?", re.I),
    re.compile(rf"(?P<name>.+?)[_ .:-]+{_CLASS_SCORE_WORD})", re.IGNORECASE),
)
"""They match names such as `prob_cat`, `logit3`, `P(cat)` and `cat_score`."""
_DERIVED_NAME = re.compile(
    r"(is)?(correct|wrong|error)|loss|entropy|margin|(max|top1?)?(conf|confidence|prob|score)"
    r"|unnamed\d+|index\d*|indexlevel\d+"
)
"""Matches the columns that follow from the predictions or number the rows."""
_DERIVED_CLASS = re.compile(
    r"max|min|mean|sum|best|top\d*|score|conf(idence)?|(true|gt|correct|pred(icted)?)(class|label)?"
)
"""Matches what stands in the place of a class in a name such as `max_prob`."""


class Scores(NamedTuple):
    """The scores of a table.

    Attributes:
        values_NK: The numbers as they were written, with NaN for an empty cell or a failed image.
        names: The class of each column. It is empty if the columns do not name classes.
        is_guessed: Whether nothing but their being numbers says that the columns are scores.
    """

    values_NK: np.ndarray
    names: Sequence[str]
    columns: Sequence[str]
    is_guessed: bool = False

    @property
    def midpoint(self) -> float:
        """The value at which a single score means 50%, on the scales of `rescale_scores`."""
        name = normalize_name(self.columns[0])
        if "logprob" in name:
            return float(np.log(0.5))
        if are_probabilities(self.values_NK):
            return 0.5
        return 50.0 if "prob" in name and are_probabilities(self.values_NK / 100) else 0.0

    def format_setting(self) -> str:
        """Return the setting that names these columns, abridged if they are many."""
        return f"'model.scores=[{join_examples(self.columns, 10)}]'"

    def separates(self, class_N: np.ndarray) -> bool:
        """Return whether some threshold on the first score parts the classes 0 and 1."""
        score_N = self.values_NK[:, 0]
        first, second = (score_N[(class_N == x) & ~np.isnan(score_N)] for x in (0, 1))
        if not len(first) or not len(second):
            return False
        return first.max() <= second.min() or second.max() <= first.min()


def find_scores(cells: Mapping[str, pa.Array], class_names: Sequence[str]) -> Scores | None:
    """Try a column of lists, a family of columns, columns that sum to 1, and a single column."""
    lists = [name for name in cells if _is_plain_output_name(name) and holds_lists(cells[name])]
    for column in sorted(lists, key=lambda name: not _SCORE_NAME.fullmatch(name)):
        scores = parse_scores(cells, [column])
        is_whole = not (np.nan_to_num(scores.values_NK) % 1).any()
        if are_probabilities(scores.values_NK) or not is_whole:  # Otherwise they list classes.
            return scores
    family = _find_family(cells, class_names)
    if len(family) > 1:
        return _drop_stray_scores(parse_scores(cells, family), class_names)
    fractions = [name for name in cells if has_fractions(cells[name])]
    plain = [name for name in fractions if not _is_output_name(name)]
    shares = [name for name in plain if are_probabilities(parse_scores(cells, [name]).values_NK)]
    if len(shares) > 1 and has_unit_sums((scores := parse_scores(cells, shares)).values_NK):
        return scores
    single = [*filter(_is_plain_output_name, fractions), *(x for x in family if x in fractions)]
    if single:
        return parse_scores(cells, single[:1])
    return parse_scores(cells, plain)._replace(is_guessed=True) if len(plain) > 1 else None


def _find_family(cells: Mapping[str, pa.Array], class_names: Sequence[str]) -> list[str]:
    """Return the largest set of columns with names such as `prob_cat` and `prob_dog`."""
    spellings = expand_class_spellings(class_names)
    families: dict[str, list[str]] = {}
    for column, texts in cells.items():
        parts = None if _is_plain_output_name(column) else _split_score_name(column)
        if not parts or not has_numbers(texts):
            continue
        word, name = parts
        is_derived = _DERIVED_CLASS.fullmatch(normalize_name(name))
        if not is_derived or any(match_class_names([name], spellings)):
            families.setdefault(word, []).append(column)
    has_graded_values = {x: any(has_fractions(cells[y]) for y in families[x]) for x in families}
    # Whole numbers are one-hot labels in `class_cat`, and ranked classes in `pred_1`.
    words = [
        word
        for word, columns in families.items()
        if has_graded_values[word]
        or word not in ("class", "pred")
        or (word == "pred" and are_probabilities(parse_scores(cells, columns).values_NK))
    ]
    word = max(
        words,
        key=lambda x: (len(families[x]) > 1, has_graded_values[x], len(families[x]), "logit" in x),
        default=None,
    )
    return families[word] if word else []


def _drop_stray_scores(scores: Scores, class_names: Sequence[str]) -> Scores:
    """Drop columns such as `quality_score` if the classes' probabilities sum to 1 without them."""
    matches = match_class_names(scores.names, expand_class_spellings(class_names))
    own = [k for k, name in enumerate(scores.names) if matches[k] or name.isdecimal()]
    values_Nk = scores.values_NK[:, own]
    if len(own) < 2 or has_unit_sums(scores.values_NK) or not has_unit_sums(values_Nk):
        return scores
    return Scores(values_Nk, [scores.names[k] for k in own], [scores.columns[k] for k in own])


def parse_scores(cells: Mapping[str, pa.Array], columns: Sequence[str]) -> Scores:
    """Parse a column of lists, or a column for each class."""
    if len(columns) == 1 and holds_lists(cells[columns[0]]):
        return Scores(_blank_failures(parse_lists(cells[columns[0]], columns[0])), [], columns)
    values_NK = np.column_stack([parse_numbers(cells[name], name) for name in columns])
    parts = [_split_score_name(name) for name in columns]
    names = [part[1] for part in parts if part] if all(parts) else list(columns)
    is_unnamed = len(columns) == 1 and _is_plain_output_name(columns[0])
    return Scores(_blank_failures(values_NK), [] if is_unnamed else names, columns)


def _blank_failures(values_NK: np.ndarray) -> np.ndarray:
    """Replace placeholder rows among probabilities or percentages (all -1 or all 0) by NaN."""
    is_failed_N = (values_NK == FAILED_SCORE).all(1)
    is_empty_N = is_failed_N | ~values_NK.any(1)
    has_shares = any(has_unit_sums(values_NK[~is_empty_N] / total) for total in (1, 100))
    if values_NK.shape[1] > 1 and has_shares:
        is_failed_N = is_empty_N
    elif not are_probabilities(values_NK[~is_failed_N]):
        return values_NK
    return np.where(is_failed_N[:, None], np.nan, values_NK)


def rescale_scores(scores: Scores) -> np.ndarray:
    """Convert percentages and a single log-probability to probabilities, and keep other scores.

    Raises:
        UsageError: If a single score is neither a probability nor, by its name or signs, a logit.
    """
    values_NK, name = scores.values_NK, normalize_name(scores.columns[0])
    if values_NK.shape[1] > 1:
        return values_NK / 100 if has_unit_sums(values_NK / 100) else values_NK
    if "logprob" in name:
        return np.exp(values_NK)
    if are_probabilities(values_NK) or "logit" in name or (values_NK < 0).any():
        return values_NK
    if "prob" in name and are_probabilities(values_NK / 100):
        return values_NK / 100
    raise UsageError(
        f"model: The scores in the column {scores.columns[0]} exceed 1 and are never negative, so "
        "their threshold is unknown. Call the column `probability` for percentages, or `logit` for "
        "logits. Otherwise, add the predicted class and name it in model.prediction."
    )


def has_unit_sums(values_NK: np.ndarray) -> bool:
    """Return whether the complete rows have probabilities whose sum is 1, but for rounding."""
    error_N = np.abs(values_NK.sum(1) - 1)
    error_n = error_N[~np.isnan(error_N)]
    is_close = 2 * (error_n <= SUM_TOLERANCE).sum() > len(error_n)
    return bool(is_close and error_n.max() <= MAX_SUM_ERROR and are_probabilities(values_NK))


def are_probabilities(values: np.ndarray) -> bool:
    """Return whether no value lies outside the range from 0 to 1."""
    return not ((values < 0) | (values > 1 + 1e-6)).any()


def follows_from_outputs(column: str, scores: Scores | None) -> bool:
    """Recognise further outputs by their names. `gleason_score` is none, unless it is a class."""
    parts = _split_score_name(column)
    if not parts or _is_plain_output_name(column):
        return _is_output_name(column)
    word, name = parts
    if name.isdecimal() or _DERIVED_CLASS.fullmatch(normalize_name(name)):
        return True
    return name in scores.names if scores else "prob" in word


def _is_plain_output_name(column: str) -> bool:
    """Return whether a name is one such as `prediction` or `logits`, which mentions no class."""
    return bool(_SCORE_NAME.fullmatch(column) or PREDICTION_NAME.fullmatch(normalize_name(column)))


def _is_output_name(column: str) -> bool:
    is_derived = _DERIVED_NAME.fullmatch(normalize_name(column))
    return bool(is_derived or _is_plain_output_name(column) or _split_score_name(column))


def _split_score_name(column: str) -> tuple[str, str] | None:
    """Return the word for a score and the class in a name such as `prob_cat`."""
    match = next(filter(None, (pattern.fullmatch(column) for pattern in _CLASS_SCORE_NAMES)), None)
    return (match["word"].casefold(), match["name"]) if match else None
