"""What one optimised mask says by itself, and the controls that it is held against: what else blurs
as much, and what that does to the target.

`random` puts the mask's values into cells drawn at random, `shifted` moves the mask as a whole
(round the edges), each DRAWS times, of which the mean is kept; `inverse_saliency` puts the
strongest blur where the target's gradient is least. All three keep the mask's area: cells at the
border cover fewer pixels, so what was moved is scaled to it. `full_blur` blurs everything. `greedy`
hides whole patches, the one that helps most at each step, as many as come nearest to the area."""

import numpy as np
import torch
from torch import Tensor

from pipeline.methods.undesirable import OptimisedMasks, Undesirable
from pipeline.studies.work import Row
from pipeline.undesirable.rows import BLUR_THRESHOLD, BLUR_THRESHOLDS

SAME_AREA_CONTROLS = ("random", "shifted", "inverse_saliency")
CELL_MASK_CONTROLS = (*SAME_AREA_CONTROLS, "full_blur")
"""Controls that are masks over the same cells."""
DRAWS_PER_CONTROL = {"random": 8, "shifted": 8}
"""How often a control is drawn; the others are what they are."""


def build_control_mask(
    name: str, mask_cc: Tensor, saliency_cc: Tensor, rng: np.random.Generator
) -> Tensor:
    """The mask (cells, cells) of one of MASKED."""
    if name == "random":
        return mask_cc.flatten()[torch.from_numpy(rng.permutation(mask_cc.numel()))].view_as(
            mask_cc
        )
    if name == "shifted":
        cells = len(mask_cc)
        down, right = divmod(int(rng.integers(1, cells * cells)), cells)  # never (0, 0)
        return mask_cc.roll((down, right), (0, 1))
    if name == "inverse_saliency":
        found = torch.empty_like(mask_cc).flatten()
        # the least salient cells get the smallest values: 0 is blurred
        found[saliency_cc.flatten().argsort(stable=True)] = mask_cc.flatten().sort().values
        return found.view_as(mask_cc)
    if name == "full_blur":
        return torch.zeros_like(mask_cc)
    raise ValueError(f"{name} is no mask")


def scale_to_area(mask_cc: Tensor, area: float, shares_cc: Tensor) -> Tensor:
    """The mask, its blur scaled so that it covers `area`, cells that would exceed 1 staying there.

    `area`: mean over pixels of 1 - M'; `shares_cc`: what each cell adds to it, the sum being 1.
    """
    blurred_c, shares_c = 1 - mask_cc.flatten().double(), shares_cc.flatten().double()
    order = blurred_c.argsort(descending=True)
    blurred_c, shares_c = blurred_c[order], shares_c[order]
    # scale_c[k]: what is asked of the other cells when the k most blurred ones are full
    full_c = shares_c.cumsum(0) - shares_c
    others_c = (shares_c * blurred_c).flip(0).cumsum(0).flip(0)
    scale_c = (area - full_c) / others_c
    fits = torch.nonzero((scale_c * blurred_c <= 1) & (others_c > 0))
    if not len(fits):  # full wherever it blurs at all, and still too little
        return (mask_cc == 1).to(mask_cc.dtype)
    return 1 - (float(scale_c[fits[0]]) * (1 - mask_cc)).clamp(max=1)


def compute_residual(logits_K: Tensor, target: int) -> float:
    """1 - f_k in float64, exact also where f_k rounds to 1."""
    logits_K = logits_K.double()
    others_K = logits_K.index_fill(0, torch.tensor(target), -torch.inf)
    return float((others_K.logsumexp(0) - logits_K.logsumexp(0)).exp())


def compute_phi(before: float, after: float) -> float:
    """Share of the residual that was recovered, in percent (eq. 8)."""
    return 100 * (before - after) / before if before else float("nan")


def measure_mask(
    found: OptimisedMasks, how: Undesirable, label: int | None, target: int, hw: tuple[int, int]
) -> Row:
    """Columns that one optimised mask gives."""
    blurred_HW = 1 - how.upsample_mask(found.mask_Bcc, hw)[0].double()
    logits = {"before": found.original_logits_BK[0].double(), "after": found.logits_BK[0].double()}
    losses_T = torch.cat([found.loss_BT[0], found.final_loss_B])
    row: Row = {
        "mask": _half(found.mask_Bcc),
        "mask_best": _half(found.best_mask_Bcc),
        "prediction_after": int(logits["after"].argmax()),
        "area": float(blurred_HW.mean()),
        "undesirable": float((blurred_HW > BLUR_THRESHOLD).double().mean()),
        "undesirable_normalised": float((_normalised(blurred_HW) > BLUR_THRESHOLD).double().mean()),
        "fractions": [float((blurred_HW > t).double().mean()) for t in BLUR_THRESHOLDS],
        "loss_ones": float(found.unmasked_loss_B[0]),
        "loss_after": float(found.final_loss_B[0]),
        "loss_best": float(found.best_loss_B[0]),
        "step_best": int(found.best_step_B[0]),
        "losses": losses_T.tolist(),
        "improved": bool(found.final_loss_B[0] < found.unmasked_loss_B[0]),
        "converged": has_converged(found.loss_BT[0]),
    }
    for when, logits_K in logits.items():
        left = compute_residual(logits_K, target)
        row[f"residual_{when}"], row[f"probability_{when}"] = left, 1 - left
        row[f"logit_{when}"] = float(logits_K[target])
        row[f"others_{when}"] = float((logits_K.sum() - logits_K[target]) / (len(logits_K) - 1))
        if label is not None and 0 <= label < len(logits_K):
            row[f"label_rank_{when}"] = 1 + int((logits_K > logits_K[label]).sum())
    row["phi"] = compute_phi(row["residual_before"], row["residual_after"])
    return row


def has_converged(losses_T: Tensor) -> bool:
    """Whether the mean loss of the last tenth of the steps is within 0.01 of the tenth before."""
    tenth = max(1, len(losses_T) // 10)
    before, last = losses_T[-2 * tenth : -tenth], losses_T[-tenth:]
    return len(before) > 0 and bool((last.mean() - before.mean()).abs() <= 0.01)


def _normalised(blurred_HW: Tensor) -> Tensor:
    """Stretched to 0..1, as published pictures are; a constant stays 0."""
    low, high = blurred_HW.min(), blurred_HW.max()
    return (blurred_HW - low) / (high - low).clamp_min(1e-12)


def _half(mask_Bcc: Tensor) -> np.ndarray:
    return mask_Bcc.flatten().half().numpy()
