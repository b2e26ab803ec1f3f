"""Tell apart the rows that have the same labels, but explain different things.

The target and the preprocessing have no label column, although they change what an AUC measures.
"""

import logging
from collections.abc import Mapping, Sequence

from ...studies.base.description import ResultDescription
from ...studies.base.differences import (
    INCIDENTAL_FIELDS,
    find_differences,
    format_differences,
    select_settings,
)
from ...studies.base.titles import GroupKey
from .row_settings import RowSettings

logger = logging.getLogger(__name__)

MODEL_COLUMNS = ("dataset", "model", "weights")
QUESTION_FIELDS = (
    *("quantity.target", "quantity.answer"),
    *("input.preprocessing", "input.decoding.window"),
)
"""Results that differ in one of these fields never share a table."""
FREE_FIELDS = (
    *INCIDENTAL_FIELDS,
    *QUESTION_FIELDS,
    *("method", "metric", "model.loader", "model.name", "model.ranking"),
    "input.given_preprocessing",
)
"""The fields in which the results of one model may differ without a warning."""


def add_question_labels(
    keys: Sequence[GroupKey], settings: Mapping[str, RowSettings]
) -> list[GroupKey]:
    """Add the label `question`, such as `target=label`. It is None if no model has several."""
    descriptions = [settings[key["fingerprint"]].description for key in keys]
    questions = [select_settings(x, QUESTION_FIELDS) for x in descriptions]
    first_by_model: dict[tuple[str | None, ...], Mapping[str, object]] = {}
    varying: set[str] = set()
    for key, question in zip(keys, questions, strict=True):
        model = tuple(map(key.get, MODEL_COLUMNS))
        first = first_by_model.setdefault(model, question)
        varying |= {name for name in (*first, *question) if first.get(name) != question.get(name)}
    labels = [
        ", ".join(f"{name}={question.get(name)}" for name in sorted(varying)) or None
        for question in questions
    ]
    labelled: list[GroupKey] = [
        {**key, "question": label} for key, label in zip(keys, labels, strict=True)
    ]
    _warn_of_unequal_methods(labelled, descriptions)
    return labelled


def _warn_of_unequal_methods(
    keys: Sequence[GroupKey], descriptions: Sequence[ResultDescription]
) -> None:
    """Warn if methods share a table although they have not explained the same thing.

    If one method has run in both ways, its titles show the difference.
    """
    tables: dict[tuple[str | None, ...], dict[str, list[ResultDescription]]] = {}
    for key, description in zip(keys, descriptions, strict=True):
        table = tables.setdefault(tuple(map(key.get, (*MODEL_COLUMNS, "question"))), {})
        table.setdefault(key["method"], []).append(description)
    for table in tables.values():
        (first_method, first_results), *others = table.items()
        for method, (result, *_) in others:
            candidates = [find_differences(first, result, FREE_FIELDS) for first in first_results]
            if all(candidates):
                clauses = format_differences(candidates[0], f"for {first_method}", f"for {method}")
                logger.warning("The methods of one table were not run alike: %s.", clauses)
                break
