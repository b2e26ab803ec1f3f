"""Build candidate sets and choose among their values, with the lowest index winning ties."""

import numpy as np
import torch
from torch import Tensor


def build_candidate_sets(picked_N: np.ndarray, candidates: np.ndarray) -> Tensor:
    """Build one set for each candidate, which holds the picked players and that candidate.

    Args:
        picked_N: True for the players that all sets contain.
        candidates: The C player indices to add.

    Returns:
        Boolean sets (C, N).
    """
    sets_CN = picked_N[None].repeat(len(candidates), 0)
    if len(candidates) == 1:  # Most requests have one set, and scalar indices are much faster.
        sets_CN[0, candidates[0]] = True
    else:
        sets_CN[np.arange(len(candidates)), candidates] = True
    return torch.from_numpy(sets_CN)


def argmax_with_ties(value_C: Tensor | np.ndarray, tie: float) -> int:
    """Return the lowest index whose value is within `tie` of the maximum."""
    values = np.asarray(value_C)
    threshold = values[values.argmax()] - values.dtype.type(tie)
    return int((values >= threshold).argmax())


def argsort_descending(value_C: Tensor | np.ndarray) -> np.ndarray:
    """Sort indices by descending value.

    Args:
        value_C: The values to sort.

    Returns:
        The indices. Among equal values, the lowest index comes first.
    """
    return np.argsort(-np.asarray(value_C), kind="stable")
