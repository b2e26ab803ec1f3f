"""Foresee from stored scores and features whether a simple remedy would help, by cross-validation.

Each forecast compares the balanced accuracy of the model with that of a small fit, which has not
seen the unit that it judges. The verdict suggests only remedies whose gain these images can show.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np
from scipy.special import log_expit
from sklearn.linear_model import LogisticRegression

from ...analysis.statistics.biases import fit_bias_shifts
from ...analysis.statistics.paired_proportions import estimate_group_rates
from .accuracy import LabelledImages
from .group_kinds import MIN_SPLIT_IMAGES

MIN_REPAIR_UNITS = 20
"""With fewer units, an interval is too unreliable to accept a repair."""
MAX_REFIT_CLASSES = 40
"""The time of a refit grows with the number of classes, and each class needs its own images."""
MAX_IMAGES = 2000
N_FOLDS = 4
MIN_GAIN = 0.02
PROBE_PENALTY = 1e-3
"""The ridge penalty of a probe, for the mean loss and features whose variances add up to 1."""


class Forecast(NamedTuple):
    """The balanced accuracy of the model and of a remedy. It is stored as a JSON list.

    Attributes:
        before: That of the model.
        after: That of the remedy.
        low: The lower bound of the gain.
        high: Its upper bound.
        accuracy_change: The change of the plain accuracy.
    """

    before: float
    after: float
    low: float
    high: float
    accuracy_change: float

    @property
    def is_clear(self) -> bool:
        """Whether the gain is shown, and large enough to act on."""
        return self.low > 0 and self.after - self.before >= MIN_GAIN


def has_all_classes(images: LabelledImages) -> bool:
    """Return whether a layer can be fitted to the labels: few classes, and images of each."""
    scores_nK = images.outcomes.log_odds_nK
    if scores_nK is None or images.outcomes.is_multi_label or images.label_n.min(initial=0) < 0:
        return False
    size_K = np.bincount(images.label_n, minlength=scores_nK.shape[1])
    return bool(
        len(size_K) == scores_nK.shape[1] <= MAX_REFIT_CLASSES and min(size_K) >= MIN_SPLIT_IMAGES
    )


def forecast_biases(images: LabelledImages) -> Forecast | None:
    """Move only the biases. A model with two classes has `estimate_thresholds` instead."""
    if (log_odds_nK := images.outcomes.log_odds_nK) is None:
        return None

    def predict(fitted_m: np.ndarray, judged_p: np.ndarray) -> np.ndarray:
        label_m = images.label_n[fitted_m]
        fitted_mK, judged_pK = (
            log_expit(log_odds_nK[x].astype(float)) for x in (fitted_m, judged_p)
        )
        shift_K = fit_bias_shifts(fitted_mK, label_m, 1 / np.bincount(label_m)[label_m])
        return (judged_pK + shift_K).argmax(1)

    return _cross_validate(images, predict)


def forecast_probe(
    images: LabelledImages, features_fD: np.ndarray | None, has_features_n: np.ndarray | None = None
) -> Forecast | None:
    """Fit a balanced logistic regression to the features of all or of the f marked images."""
    if features_fD is None:
        return None
    row_n = np.arange(len(images.names)) if has_features_n is None else has_features_n.cumsum() - 1

    def predict(fitted_m: np.ndarray, judged_p: np.ndarray) -> np.ndarray:
        fitted_mD, judged_pD = (
            np.nan_to_num(features_fD[row_n[x]]).astype(float) for x in (fitted_m, judged_p)
        )
        centre_D, scale = fitted_mD.mean(0), float(np.sqrt(fitted_mD.var(0).sum())) or 1.0
        probe = LogisticRegression(
            alpha=PROBE_PENALTY * len(fitted_m), class_weight="balanced", max_iter=500
        )
        probe.fit((fitted_mD - centre_D) / scale, images.label_n[fitted_m])
        return np.asarray(probe.predict((judged_pD - centre_D) / scale))

    return _cross_validate(images, predict, has_features_n)


def _cross_validate(
    images: LabelledImages,
    predict: Callable[[np.ndarray, np.ndarray], np.ndarray],
    is_usable_n: np.ndarray | None = None,
) -> Forecast | None:
    """Judge a remedy on a sample of each class, or return None if the images cannot do that.

    `predict` takes the indices of the images to fit and of the images to classify.
    """
    if not images.is_wrong_n.any() or not has_all_classes(images):
        return None
    size_K, rng = np.bincount(images.label_n), np.random.default_rng(0)
    usable_label_n = (
        images.label_n if is_usable_n is None else np.where(is_usable_n, images.label_n, -1)
    )
    members = (np.flatnonzero(usable_label_n == label) for label in range(len(size_K)))
    sample_s = np.concatenate([rng.permutation(x)[: MAX_IMAGES // len(size_K)] for x in members])
    label_s, unit_s = images.label_n[sample_s], images.unit_n[sample_s]
    if len(np.unique(unit_s)) < MIN_REPAIR_UNITS:
        return None
    fold_s = images.draw_folds(N_FOLDS)[sample_s]
    hit_2s = np.tile(~images.is_wrong_n[sample_s], (2, 1))
    for is_judged_s in (fold_s == fold for fold in np.unique(fold_s)):
        if len(np.unique(label_s[~is_judged_s])) < len(size_K):
            return None
        class_p = predict(sample_s[~is_judged_s], sample_s[is_judged_s])
        hit_2s[1, is_judged_s] = class_p == label_s[is_judged_s]
    is_member_Ks = label_s == np.arange(len(size_K))[:, None]
    _, (before, after, gain) = estimate_group_rates(hit_2s, is_member_Ks, images.confidence, unit_s)
    change_K = is_member_Ks @ np.diff(hit_2s.astype(float), axis=0)[0] / is_member_Ks.sum(1)
    accuracy_change = float(np.average(change_K, weights=size_K))
    return Forecast(before.value, after.value, gain.low, gain.high, accuracy_change)
