"""Tell apart the rows that have the same labels, but explain different things.

The target and the preprocessing have no label column, although they change what an AUC measures.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ...studies.base.titles import GroupKey


def add_question_labels(
    keys: Sequence[GroupKey], provenance: Sequence[Mapping[str, Any]]
) -> list[GroupKey]:
    """Add the label `question`, such as `target=label`. It is None if no model has several."""
    settings_by_fingerprint = {
        fingerprint: _select_question_settings(metadata)
        for metadata in provenance
        for fingerprint in metadata.get("fingerprints", {}).values()
    }
    questions = [settings_by_fingerprint.get(key["fingerprint"], {}) for key in keys]
    first_by_model: dict[tuple[Any, ...], Mapping[str, Any]] = {}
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


def _select_question_settings(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings that determine the model's input and the value that is explained."""
    config = metadata.get("config", {})
    answer = dict(config.get("answer") or {})
    preprocessing = metadata.get("preprocessing") or {}
    return {
        "target": config.get("target"),
        "answer": answer.pop("_target_", "").rpartition(".")[2] or None,
        **{f"answer.{name}": value for name, value in answer.items()},
        **{f"model.preprocessing.{name}": value for name, value in preprocessing.items()},
        "dataset.window": config.get("dataset", {}).get("window"),
    }
