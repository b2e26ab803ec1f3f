"""Tell apart the rows that have the same labels, but explain different things.

The target and the preprocessing have no label column, although they change what an AUC measures.
"""

from collections.abc import Mapping, Sequence

from ...studies.base.description import ResultDescription
from ...studies.base.differences import (
    INCIDENTAL_FIELDS,
    find_differences,
    select_settings,
)
from ...studies.base.titles import GroupKey
from .row_settings import RowSettings

MODEL_COLUMNS = ("dataset", "model", "weights")
QUESTION_FIELDS = (
    *("quantity.target", "quantity.answer"),
    *("input.preprocessing", "input.decoding.window", "input.decoding.transparency"),
)
"""Results that differ in one of these fields never share a table."""
FREE_FIELDS = (
    *INCIDENTAL_FIELDS,
    *QUESTION_FIELDS,
    *("method", "metric", "model.loader", "model.name", "model.ranking"),
    "input.given_preprocessing",
)
"""The fields in which the results of one model may differ within a table."""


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
    tables: dict[tuple[str | None, ...], list[int]] = {}
    for index, (key, label) in enumerate(zip(keys, labels, strict=True)):
        tables.setdefault((*map(key.get, MODEL_COLUMNS), label), []).append(index)
    for indices in tables.values():
        results = [(keys[index]["method"], descriptions[index]) for index in indices]
        for index, conditions in zip(indices, _describe_unequal_conditions(results), strict=False):
            labels[index] = ", ".join(filter(None, [labels[index], conditions]))
    return [{**key, "question": label} for key, label in zip(keys, labels, strict=True)]


def _describe_unequal_conditions(results: Sequence[tuple[str, ResultDescription]]) -> list[str]:
    """Label each result of a table if two of its methods were never run alike, such as in fp32.

    If one method has run in both ways, its titles show the difference instead.
    """
    first_method, first = results[0]
    references = [result for method, result in results if method == first_method]
    others = dict(reversed(results)).values()
    if all(
        any(not find_differences(x, other, FREE_FIELDS) for x in references) for other in others
    ):
        return []
    differences = [find_differences(first, result, FREE_FIELDS) for _, result in results]
    usual = {x.setting: x.first for own in differences for x in own}
    conditions = (usual | {x.setting: x.second for x in own} for own in differences)
    return [", ".join(f"{name}={value}" for name, value in own.items()) for own in conditions]
