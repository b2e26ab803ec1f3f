"""Measure what one optimised mask does, as the columns of its row."""

import numpy as np
import torch
from torch import Tensor

from ...attribution.methods.undesirable import OptimisedMasks, Undesirable
from ..base.work import Row
from .rows import BLUR_THRESHOLD, BLUR_THRESHOLDS

CONVERGED_LOSS_CHANGE = 0.01


def compute_residual(logits_K: Tensor, target: int) -> float:
    """Compute 1 minus the target's probability, accurately even if that would round to 1."""
    logits_K = logits_K.double()
    others_K = logits_K.index_fill(0, torch.tensor(target), -torch.inf)
    return float((others_K.logsumexp(0) - logits_K.logsumexp(0)).exp())


def compute_phi(before: float | np.ndarray, after: float | np.ndarray) -> np.ndarray:
    """Compute the percentage of the residual that a mask removes (eq. 8 of the paper).

    The residual is 1 minus the probability of the target class. The result is negative if the mask
    lowers the probability, and NaN if `before` is 0.
    """
    return 100 * (before - after) / np.where(before, before, np.nan)


def measure_mask(
    result: OptimisedMasks,
    variant: Undesirable,
    label: int | None,
    target: int,
    input_hw: tuple[int, int],
) -> Row:
    """Compute the columns that describe an optimised mask, without those of the controls.

    `result` must have a batch size of 1.
    """
    blur_HW = 1 - variant.upsample_mask(result.mask_Bcc, input_hw)[0].double()
    logits_after_K = result.logits_BK[0].double()
    row: Row = {
        "mask": result.mask_Bcc.flatten().half().numpy(),
        "mask_best": result.best_mask_Bcc.flatten().half().numpy(),
        "prediction_after": int(logits_after_K.argmax()),
        "area": float(blur_HW.mean()),
        "undesirable": _measure_fraction_above(blur_HW, BLUR_THRESHOLD),
        "undesirable_normalised": _measure_fraction_above(_stretch(blur_HW), BLUR_THRESHOLD),
        "fractions": [_measure_fraction_above(blur_HW, threshold) for threshold in BLUR_THRESHOLDS],
        "loss_ones": float(result.unmasked_loss_B[0]),
        "loss_after": float(result.final_loss_B[0]),
        "loss_best": float(result.best_loss_B[0]),
        "step_best": int(result.best_step_B[0]),
        "losses": torch.cat([result.loss_BT[0], result.final_loss_B]).tolist(),
        "improved": bool(result.final_loss_B[0] < result.unmasked_loss_B[0]),
        "converged": has_converged(result.loss_BT[0]),
    }
    row |= _measure_logits(result.original_logits_BK[0].double(), label, target, "before")
    row |= _measure_logits(logits_after_K, label, target, "after")
    row["phi"] = float(compute_phi(row["residual_before"], row["residual_after"]))
    return row


def has_converged(losses_T: Tensor) -> bool:
    """Return whether the mean loss of the last tenth of the steps is near the tenth before.

    The result is False if there are fewer than two steps.
    """
    tenth = max(1, len(losses_T) // 10)
    previous_T = losses_T[-2 * tenth : -tenth]
    if len(previous_T) == 0:
        return False
    return bool((losses_T[-tenth:].mean() - previous_T.mean()).abs() <= CONVERGED_LOSS_CHANGE)


def _measure_logits(logits_K: Tensor, label: int | None, target: int, suffix: str) -> Row:
    """Return the columns that describe one output of the model, with `suffix` in their names."""
    residual = compute_residual(logits_K, target)
    columns: Row = {
        f"residual_{suffix}": residual,
        f"probability_{suffix}": 1 - residual,
        f"logit_{suffix}": float(logits_K[target]),
        f"others_{suffix}": float((logits_K.sum() - logits_K[target]) / (len(logits_K) - 1)),
    }
    if label is not None and 0 <= label < len(logits_K):
        columns[f"label_rank_{suffix}"] = 1 + int((logits_K > logits_K[label]).sum())
    return columns


def _measure_fraction_above(blur_HW: Tensor, threshold: float) -> float:
    """Return the fraction of pixels whose blur is above the threshold."""
    return float((blur_HW > threshold).double().mean())


def _stretch(blur_HW: Tensor) -> Tensor:
    """Stretch the values to 0..1, as in the paper's figures. A constant map becomes 0."""
    lowest = blur_HW.min()
    return (blur_HW - lowest) / (blur_HW.max() - lowest).clamp_min(1e-12)
