"""Reduce the logits of all classes to the few values that leave the device."""

from collections.abc import Sequence

import numpy as np
import torch
from torch import Tensor

from ...models import OutputKind

PREDICTED_CLASS = -1
"""A placeholder for a class index. It stands for the class that is predicted for each row."""


def compute_readout(
    logits_BK: Tensor, index_BT: Tensor, *, entropy: bool = False, output: OutputKind = "softmax"
) -> Tensor:
    """Reduce the logits of a batch to the few values that `Outputs` holds.

    Under a softmax, the log-odds of class t are z_t - logsumexp_{j != t} z_j. Unlike
    log p - log(1 - p), this form does not saturate. For a sigmoid or scalar output, the log-odds
    equal the logits, and the entropy over classes is undefined (NaN).

    `index_BT` holds each row's classes, and may contain `PREDICTED_CLASS`. Each row of the result
    (B, 2T + 2) holds T logits, T log-odds, the predicted class and the entropy. Without `entropy`,
    the last column repeats the prediction.
    """
    prediction_B1 = logits_BK.argmax(1, keepdim=True)
    index_BT = torch.where(index_BT == PREDICTED_CLASS, prediction_B1, index_BT)
    logits_BT = logits_BK.gather(1, index_BT)
    prediction_B1 = prediction_B1.float()
    if output != "softmax":
        last_column_B1 = torch.full_like(prediction_B1, torch.nan) if entropy else prediction_B1
        return torch.cat([logits_BT, logits_BT, prediction_B1, last_column_B1], 1)
    log_odds = []
    for t in range(index_BT.shape[1]):
        other_logits_BK = logits_BK.scatter(1, index_BT[:, t : t + 1], -torch.inf)
        log_odds.append(logits_BT[:, t : t + 1] - other_logits_BK.logsumexp(1, keepdim=True))
    last_column_B1 = prediction_B1
    if entropy:
        log_p_BK = logits_BK.log_softmax(1)
        last_column_B1 = -(log_p_BK.exp() * log_p_BK).sum(1, keepdim=True)
    return torch.cat([logits_BT, *log_odds, prediction_B1, last_column_B1], 1)


def keep_classes(read_CR: np.ndarray, positions: Sequence[int]) -> np.ndarray:
    """Reduce the logits and log-odds of a readout to those of the classes at some positions."""
    n_read = (read_CR.shape[1] - 2) // 2
    return read_CR.take([*positions, *(n_read + position for position in positions), -2, -1], 1)
