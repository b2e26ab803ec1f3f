"""Refit one row of the last layer, so that its class follows the object instead of a region.

Each image gives a bound on the log-odds of the class. The region without the object should get no
more than its control. The images of the class should get no less than before, with the region and
without it. All other images should keep their log-odds. The change of the row minimises the squared
violations of these bounds plus a ridge penalty. The problem is convex, and L-BFGS solves it.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import torch
from torch import Tensor

from ...models import Model
from ..findings.editing.class_probe import compute_log_odds
from .features import ImageFeatures
from .layer import Layer, Standardiser, minimise

RIDGE_WEIGHT = 2.0
"""The weight of the row's squared change, for the penalty 1."""
CLASS_WEIGHT = 20.0
OBJECT_WEIGHT = 0.25
"""The weights of the class's images with and without the region. All other sets have weight 1."""
SAFE_LOG_ODDS = 3.0
"""Weak images of the class are raised to its median log-odds, but not beyond this value."""


class _Bounds(NamedTuple):
    """Images with a common weight, and the range in which the change of their log-odds is free."""

    features_BD: Tensor
    low_B: Tensor
    high_B: Tensor
    weight: float


def fit_class_row(
    model: Model, layer: Layer, fit: ImageFeatures, ids: Sequence[str], target: int, penalty: float
) -> Layer:
    """Refit the row of one class to the counter-examples of its contexts and concepts.

    `ids` names these contexts and concepts. The result is a new layer.
    """
    standardiser = Standardiser.from_features(fit.views_NVD.flatten(0, 1), layer)
    sets = [bounds for bounds in _iter_bounds(model, layer, fit, ids, target) if len(bounds.low_B)]
    features_BD = torch.cat([bounds.features_BD for bounds in sets])
    low_B = torch.cat([bounds.low_B for bounds in sets])
    high_B = torch.cat([bounds.high_B for bounds in sets])
    weight_B = torch.cat([torch.full_like(low, weight / len(low)) for _, low, _, weight in sets])
    inputs_BE = standardiser.standardise(features_BD)
    ridge = RIDGE_WEIGHT * penalty

    def compute_loss(change_E: Tensor) -> tuple[Tensor, Tensor]:
        """Return the loss of a change of the row, and its gradient."""
        change_B = inputs_BE @ change_E
        violation_B = change_B - change_B.clamp(low_B, high_B)
        loss = weight_B @ violation_B.square() + ridge * change_E @ change_E
        return loss, 2 * ((weight_B * violation_B) @ inputs_BE + ridge * change_E)

    change_EK = inputs_BE.new_zeros(inputs_BE.shape[1], len(layer.weight_KD))
    change_EK[:, target] = minimise(compute_loss, (len(change_EK),))
    return standardiser.change_layer(layer, change_EK)


def _iter_bounds(
    model: Model, layer: Layer, fit: ImageFeatures, ids: Sequence[str], target: int
) -> Iterator[_Bounds]:
    """Yield the bounds of the class's images, of the other images and of each set of pairs."""

    def measure(features_BD: Tensor) -> Tensor:
        """Return the log-odds of the class before the fit."""
        return compute_log_odds(model, layer.compute_logits(features_BD), target)

    is_member_N = fit.select_class(target)
    members_BD = fit.views_NVD[is_member_N].flatten(0, 1)
    log_odds_B = measure(members_BD)
    floor = min(float(log_odds_B.median()), SAFE_LOG_ODDS) if len(members_BD) else -torch.inf
    unbounded_B = torch.full_like(log_odds_B, torch.inf)
    yield _Bounds(members_BD, (floor - log_odds_B).clamp(min=0), unbounded_B, CLASS_WEIGHT)

    # Images with a cue are among the others, so that the new row does not undo their repair.
    with_cues = [pairs.edited_MD for (_, test), pairs in fit.pairs.items() if test == "cue"]
    for others_BD in (fit.views_NVD[~is_member_N].flatten(0, 1), *with_cues):
        yield _Bounds(others_BD, *others_BD.new_zeros(2, len(others_BD)), weight=1.0)

    for (finding_id, test), pairs in fit.pairs.items():
        if finding_id not in ids:
            continue
        edited_M, control_M = measure(pairs.edited_MD), measure(pairs.control_MD)
        unbounded_M = torch.full_like(edited_M, torch.inf)
        if test == "object":
            low_M = control_M.clamp(min=floor) - edited_M
            yield _Bounds(pairs.edited_MD, low_M, unbounded_M, OBJECT_WEIGHT)
        elif test in ("region", "foreign"):
            yield _Bounds(pairs.edited_MD, -unbounded_M, control_M - edited_M, 1.0)
