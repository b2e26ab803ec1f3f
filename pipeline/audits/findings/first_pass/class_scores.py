"""Describe an image by the score of every class, from which AUROC and thresholds are computed."""

import json

import numpy as np
from torch import Tensor

from ....analysis.statistics.classifications import UNKNOWN, convert_to_log_odds
from ....data.packers.list_labels import UNKNOWN_LABELS_FIELD
from ....inference.players import View
from ....studies.base.work import Row, Work

MAX_SCORED_CLASSES = 1024
"""The scores of a softmax over more classes would outweigh the rest of a row, so they are lost."""


def describe_scores(work: Work, image: View, logits_K: Tensor) -> Row:
    """Return an image's log-odds for every class, and its true labels for a multi-label model.

    The result is empty for a softmax over more than `MAX_SCORED_CLASSES` classes.
    """
    values_K = logits_K.float().numpy()
    if work.model.output == "sigmoid":
        return {"class_log_odds": values_K, "truth": _read_truth(work, image, len(values_K))}
    if len(values_K) > MAX_SCORED_CLASSES:
        return {}
    return {"class_log_odds": convert_to_log_odds(values_K[None])[0].astype(np.float32)}


def _read_truth(work: Work, image: View, n_outputs: int) -> np.ndarray:
    """Return an image's multi-label ground truth: 1, 0 or `UNKNOWN` for each model output."""
    sample = image.sample
    assert sample is not None
    truth_K = np.full(n_outputs, UNKNOWN, np.int8)
    if sample.label is None and work.data.get_folder_layout():
        return truth_K  # Only a list can say that an image has none of the labels.
    record = json.loads(sample.members.get("json", b"{}"))
    unknown = record.get(UNKNOWN_LABELS_FIELD, ()) if isinstance(record, dict) else ()
    to_outputs = work.classes.model_indices
    for label in work.data.list_annotated_classes(unknown, len(to_outputs or truth_K)):
        outputs = (label,) if to_outputs is None else to_outputs.get(label, ())
        truth_K[[output for output in outputs if output < n_outputs]] = 0
    if sample.label is not None:
        truth_K[np.isin(np.arange(n_outputs), [sample.label, *sample.other_labels])] = 1
    return truth_K
