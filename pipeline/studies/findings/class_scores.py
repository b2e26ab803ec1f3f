"""Describe an image by the score of every class, from which AUROC and thresholds are computed."""

import numpy as np
from torch import Tensor

from ...analysis.statistics.classifications import UNKNOWN, convert_to_log_odds
from ...inference.players import View
from ..base.work import Row, Work

MAX_SCORED_CLASSES = 1024
"""The scores of a softmax over more classes would outweigh the rest of a row, so they are lost."""


def describe_scores(work: Work, image: View, logits_K: Tensor) -> Row:
    """Return the `SCORE_COLUMNS`."""
    values_K = logits_K.float().numpy()
    if work.model.output == "sigmoid":
        return {"class_log_odds": values_K, "truth": _read_truth(work, image, len(values_K))}
    if len(values_K) > MAX_SCORED_CLASSES:
        return {}
    return {"class_log_odds": convert_to_log_odds(values_K[None])[0].astype(np.float32)}


def _read_truth(work: Work, image: View, n_outputs: int) -> np.ndarray:
    """Say for each output whether the image has its label. The dataset may lack some labels."""
    sample, indices = image.sample, work.classes.model_indices
    assert sample is not None
    outputs_K = np.arange(n_outputs)
    truth_K = np.isin(outputs_K, [sample.label, *sample.other_labels]).astype(np.int8)
    if indices is not None:
        annotated = [output for outputs in indices.values() for output in outputs]
        truth_K[~np.isin(outputs_K, annotated)] = UNKNOWN
    return truth_K
