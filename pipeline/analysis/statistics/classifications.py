"""Hold what a classifier says about labelled images, with one class or several labels each."""

from dataclasses import dataclass, replace
from typing import NamedTuple, Self

import numpy as np
import pyarrow as pa
from scipy.special import logit, logsumexp

NO_CLASS = -1
"""Stands for a missing label or a missing prediction."""
UNKNOWN = -1
"""The truth of a label about which the dataset says nothing."""
DEFAULT_THRESHOLD = 0.5


class BinaryTask(NamedTuple):
    """One class against the rest, on the m images for which its truth is known."""

    is_known_n: np.ndarray
    is_true_m: np.ndarray
    is_predicted_m: np.ndarray
    log_odds_m: np.ndarray | None
    unit_m: np.ndarray


@dataclass(frozen=True, kw_only=True)
class Classifications:
    """The labels, scores and decisions for n images and K classes.

    Attributes:
        label_n: The class of each image. With several labels, it is the first or `NO_CLASS`.
        prediction_n: The predicted class. It is not used with several labels.
        unit_n: The number of the unit of each image.
        log_odds_nK: The score of each class, or None if the rows lack it.
        truth_nK: For a multi-label model, 1, 0 or `UNKNOWN` for each label. Otherwise None.
        threshold: The probability above which a label, or the second of two classes, is predicted.
    """

    label_n: np.ndarray
    prediction_n: np.ndarray
    unit_n: np.ndarray
    log_odds_nK: np.ndarray | None = None
    truth_nK: np.ndarray | None = None
    threshold: float = DEFAULT_THRESHOLD

    @classmethod
    def from_rows(cls, rows: pa.Table, unit_n: np.ndarray) -> Self:
        """Read `label`, `prediction`, and any `class_log_odds` and `truth`.

        A model with independent labels counts as multi-label unless every image has one label.
        """
        truth_nK = read_matrix(rows, "truth")
        if truth_nK is not None:
            n_labels_m = (truth_nK == 1).sum(1)[(truth_nK != UNKNOWN).any(1)]
            truth_nK = truth_nK if n_labels_m.any() and (n_labels_m != 1).any() else None
        if truth_nK is None:
            label_n = np.array(rows["label"].fill_null(NO_CLASS).to_pylist(), int)
        else:  # The stored label depends on the prediction.
            label_n = np.where((truth_nK == 1).any(1), truth_nK.argmax(1), NO_CLASS)
        return cls(
            label_n=label_n,
            prediction_n=np.array(rows["prediction"].to_pylist(), int),
            unit_n=unit_n,
            log_odds_nK=read_matrix(rows, "class_log_odds"),
            truth_nK=truth_nK,
        )

    @property
    def is_multi_label(self) -> bool:
        """Whether each label is decided on its own."""
        return self.truth_nK is not None

    @property
    def is_labelled_n(self) -> np.ndarray:
        """Whether anything is known about the truth of each image."""
        truth_nK = self.truth_nK
        return self.label_n != NO_CLASS if truth_nK is None else (truth_nK != UNKNOWN).any(1)

    @property
    def is_right_n(self) -> np.ndarray:
        """Whether each image gets its class, or else exactly its labels."""
        if self.truth_nK is None or self.log_odds_nK is None:
            return self.label_n == self.prediction_n
        is_predicted_nK = self.log_odds_nK > logit(self.threshold)
        return ((self.truth_nK == is_predicted_nK) | (self.truth_nK == UNKNOWN)).all(1)

    def list_classes(self) -> list[int]:
        """Return the classes that some image has, or else the labels with any known truth."""
        if self.truth_nK is None:
            return np.unique(self.label_n).tolist()
        return np.flatnonzero((self.truth_nK != UNKNOWN).any(0)).tolist()

    def list_thresholded_classes(self) -> list[int]:
        """Return the classes whose prediction a threshold decides."""
        if self.is_multi_label:
            return self.list_classes()
        return [1] if self.log_odds_nK is not None and self.log_odds_nK.shape[1] == 2 else []

    def apply_threshold(self, threshold: float | None) -> Self:
        """Decide again with another threshold. Without one, or without scores, nothing changes."""
        if threshold is None or self.log_odds_nK is None or not self.list_thresholded_classes():
            return self
        if self.is_multi_label:
            return replace(self, threshold=threshold)
        prediction_n = (self.log_odds_nK[:, 1] > logit(threshold)).astype(int)
        return replace(self, prediction_n=prediction_n, threshold=threshold)

    def select(self, selected: np.ndarray) -> Self:
        """Keep the images of a mask or of some indices."""
        arrays = {name: x[selected] for name, x in vars(self).items() if isinstance(x, np.ndarray)}
        return replace(self, **arrays)

    def build_task(self, label: int) -> BinaryTask:
        """Set one class against the rest."""
        log_odds_n = None
        if self.log_odds_nK is not None and label < self.log_odds_nK.shape[1]:
            log_odds_n = self.log_odds_nK[:, label]
        if self.truth_nK is None or log_odds_n is None:
            outcomes = (self.label_n == label, self.prediction_n == label)
            return BinaryTask(np.ones(len(self.unit_n), bool), *outcomes, log_odds_n, self.unit_n)
        is_known_n = self.truth_nK[:, label] != UNKNOWN
        log_odds_m = log_odds_n[is_known_n]
        outcomes = (self.truth_nK[is_known_n, label] == 1, log_odds_m > logit(self.threshold))
        return BinaryTask(is_known_n, *outcomes, log_odds_m, self.unit_n[is_known_n])


def read_matrix(rows: pa.Table, column: str) -> np.ndarray | None:
    """Stack a column of equally long lists, or return None unless every row has a list."""
    if column not in rows.column_names or rows[column].null_count or not len(rows):
        return None
    values = np.concatenate([np.asarray(chunk.flatten()) for chunk in rows[column].chunks])
    return values.reshape(len(rows), -1)


def convert_to_log_odds(logits_nK: np.ndarray) -> np.ndarray:
    """Return the log-odds of each class under a softmax, without saturating for a sure class."""
    logits_nK = logits_nK.astype(float)
    is_top_nK = np.arange(logits_nK.shape[1]) == logits_nK.argmax(1)[:, None]
    rivals_nK = np.where(is_top_nK, -np.inf, logits_nK)
    log_p_nK = rivals_nK - logsumexp(logits_nK, 1, keepdims=True)
    top_nK = logits_nK - logsumexp(rivals_nK, 1, keepdims=True)
    return np.where(is_top_nK, top_nK, log_p_nK - np.log1p(-np.exp(log_p_nK)))
