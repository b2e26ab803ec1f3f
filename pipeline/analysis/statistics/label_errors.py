"""Rank the images whose label both the model and the labels of similar images contradict.

The model's probabilities alone cannot tell a wrong label from a kind of image on which the model is
confidently wrong. In the second case, the nearest neighbours have the same label as the image.
"""

from typing import NamedTuple

import numpy as np
from scipy.special import log_expit
from sklearn.preprocessing import normalize

from .classifications import Classifications

N_NEIGHBOURS = 10
MIN_SCORE = 5.0
MAX_CANDIDATES = 2000
"""Only this many of the most confident mistakes are compared with their neighbours."""
CANDIDATES_PER_BATCH = 256


class LabelError(NamedTuple):
    """The index of an image, the class that it seems to have, and the log-odds of that class."""

    image: int
    suggested_label: int
    score: float


def rank_label_errors(images: Classifications, embedding_nD: np.ndarray | None) -> list[LabelError]:
    """Return the misclassified images whose score reaches `MIN_SCORE`, the highest first.

    The score adds two log-ratios of the predicted class to the label: that of the model's
    probabilities, and that of the neighbours' labels. An image whose neighbours do not prefer the
    predicted class is left out. Without embeddings, or for a predicted class with too few images,
    the first ratio stands alone.
    """
    assert images.log_odds_nK is not None
    is_known_n = images.label_n < images.log_odds_nK.shape[1]
    index_m = np.flatnonzero(~images.is_right_n & is_known_n)
    label_m, prediction_m = images.label_n[index_m], images.prediction_n[index_m]
    log_p_2m = log_expit(images.log_odds_nK[index_m, [prediction_m, label_m]].astype(float))
    lead_m = log_p_2m[0] - log_p_2m[1]
    kept = np.argsort(-lead_m, kind="stable")[:MAX_CANDIDATES]
    index_m, prediction_m, score_m = index_m[kept], prediction_m[kept], lead_m[kept]
    if embedding_nD is not None and len(index_m):
        size_K = np.bincount(images.label_n, minlength=images.log_odds_nK.shape[1])
        neighbour_lead_m = _measure_neighbour_leads(images, embedding_nD, index_m)
        has_neighbours_m = size_K[prediction_m] >= N_NEIGHBOURS
        joint_m = np.where(neighbour_lead_m > 0, score_m + neighbour_lead_m, 0)
        score_m = np.where(has_neighbours_m, joint_m, score_m)
    return [
        LabelError(int(index_m[i]), int(prediction_m[i]), float(score_m[i]))
        for i in np.argsort(-score_m, kind="stable")
        if score_m[i] >= MIN_SCORE
    ]


def _measure_neighbour_leads(
    images: Classifications, embedding_nD: np.ndarray, index_m: np.ndarray
) -> np.ndarray:
    """Return the log-ratio of each image's neighbours with its prediction to those with its label.

    Images of its own unit are no neighbours, because they were often labelled together.
    """
    centred_nD = np.nan_to_num(embedding_nD).astype(np.float32)
    direction_nD = np.asarray(normalize(centred_nD - centred_nD.mean(0)))
    k = min(N_NEIGHBOURS, len(direction_nD) - 1)
    leads = []
    for index_b in np.array_split(index_m, 1 + len(index_m) // CANDIDATES_PER_BATCH):
        distance_bn = -direction_nD[index_b] @ direction_nD.T
        distance_bn[images.unit_n[index_b, None] == images.unit_n] = np.inf
        label_bk = images.label_n[distance_bn.argpartition(k, axis=1)[:, : max(1, k)]]
        votes_2b = [
            1 + (label_bk == class_n[index_b, None]).sum(1)
            for class_n in (images.prediction_n, images.label_n)
        ]
        leads.append(np.log(votes_2b[0] / votes_2b[1]))
    return np.concatenate(leads)
