"""Tell apart the rows that have the same labels, but explain different things.

The target and the preprocessing have no label column, although they change what an AUC measures.
"""

from collections.abc import Mapping, Sequence

from ...core.storage.provenance import StoredSettings
from ...studies.base.titles import GroupKey
from .row_settings import RowSettings


def add_question_labels(
    keys: Sequence[GroupKey], settings: Mapping[str, RowSettings]
) -> list[GroupKey]:
    """Add the label `question`, such as `target=label`. It is None if no model has several."""
    questions = [_select_question_settings(settings[key["fingerprint"]].stored) for key in keys]
    first_by_model: dict[tuple[str | None, ...], Mapping[str, object]] = {}
    varying: set[str] = set()
    for key, question in zip(keys, questions, strict=True):
        model = tuple(map(key.get, ("dataset", "model", "weights")))
        first = first_by_model.setdefault(model, question)
        varying |= {name for name in (*first, *question) if first.get(name) != question.get(name)}
    labels = [
        ", ".join(f"{name}={question.get(name)}" for name in sorted(varying)) or None
        for question in questions
    ]
    return [{**key, "question": label} for key, label in zip(keys, labels, strict=True)]


def _select_question_settings(stored: StoredSettings) -> dict[str, object]:
    """Return the settings that determine the model's input and the value that is explained."""
    answer = dict(stored.answer or {})
    return {
        "target": stored.target,
        "answer": answer.pop("_target_", "").rpartition(".")[2] or None,
        **{f"answer.{name}": value for name, value in answer.items()},
        **{f"model.preprocessing.{name}": value for name, value in stored.preprocessing.items()},
        "dataset.window": stored.dataset.get("window"),
    }
