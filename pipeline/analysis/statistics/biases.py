"""Move the biases of a classifier so that its classes count equally. For two, this is a threshold.

The fit is a logistic regression on the logits, with one scale and one bias for each class. It
varies far less with the images than the threshold with the fewest mistakes does.
"""

import numpy as np
from scipy.optimize import minimize
from scipy.special import log_softmax

MIN_SCALE = 0.05
"""Without this limit, logits that say nothing about the labels would need infinite biases."""
SCALE_PENALTY = 1e-3
"""It keeps the scale finite where the logits separate the classes."""


def fit_bias_shifts(logits_nK: np.ndarray, label_n: np.ndarray, weight_n: np.ndarray) -> np.ndarray:
    """Return what to add to each logit. Every class must have an image, and the shifts sum to 0."""
    spread = float((logits_nK - logits_nK.mean(1, keepdims=True)).std()) or 1.0
    unit_nK, share_n = logits_nK / spread, weight_n / weight_n.sum()
    is_label_nK = label_n[:, None] == np.arange(logits_nK.shape[1])

    def compute_loss(values: np.ndarray) -> tuple[float, np.ndarray]:
        """Return the cross-entropy for a scale followed by the biases, and its gradient."""
        scale, bias_K = values[0], values[1:]
        log_p_nK = log_softmax(scale * unit_nK + bias_K, axis=1)
        error_nK = share_n[:, None] * (np.exp(log_p_nK) - is_label_nK)
        loss = SCALE_PENALTY * scale**2 / 2 - share_n @ log_p_nK[is_label_nK]
        return loss, np.r_[(error_nK * unit_nK).sum() + SCALE_PENALTY * scale, error_nK.sum(0)]

    start = np.r_[1.0, np.zeros(logits_nK.shape[1])]
    bounds = [(MIN_SCALE, None)] + [(None, None)] * logits_nK.shape[1]
    values = minimize(compute_loss, start, jac=True, method="L-BFGS-B", bounds=bounds).x
    return spread * (values[1:] - values[1:].mean()) / values[0]
