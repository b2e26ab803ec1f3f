"""Refit a linear layer in closed form, so that it ignores shortcuts and keeps its other outputs.

The change C of the weights minimises

    mean |C z - r|^2 over counter-examples + keep * mean |C z|^2 over views + ridge * |C|^2,

where z are the features and r is the change of the logits that an edited image needs to match its
control. The classes of the findings take their rows of C as they are. The rows of all other classes
are reduced to a low rank (Izenman, J. Multivar. Anal. 1975), because a shortcut disturbs them in
only a few directions, and the further directions mostly fit noise.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

import torch
from torch import Tensor

from ..findings.class_probe import compute_log_odds
from ..models import Model
from .features import PairFeatures, RoleFeatures
from .options import RepairTolerance

MAX_FEATURES = 4096
"""The fit takes time in proportion to the cube of the number of features."""
KEEP_WEIGHTS = (0.3, 3.0, 10.0, 30.0)
RIDGE_WEIGHTS = (0.001, 0.1, 1.0, 10.0, 40.0)
"""These are relative to the mean variance of a feature."""
RANKS = (0, 32)
STRENGTHS = (1.0, 1.3, 1.6, 2.0, 2.6)
"""Factors on the change. A strong regularisation finds its direction best, but shrinks it."""
CLASS_WEIGHT = 0.25
"""The weight of the views of a finding's class, besides the weight 1 of all views."""
TOLERANCE_SHARE = 0.5
"""The share of a tolerance that a candidate may use up, because other images may cost more."""
MAX_USEFUL_REMAINDER = 0.75
"""A candidate that leaves more of the shortcuts is chosen only if all candidates do."""
COST_WEIGHT = 0.05
"""The remainder that is accepted to save the whole share of a tolerance."""


class Layer(NamedTuple):
    """A linear layer in float64.

    Attributes:
        weight_KD: The weights.
        bias_K: The bias, or None if the layer has none.
    """

    weight_KD: Tensor
    bias_K: Tensor | None

    def compute_logits(self, features_BD: Tensor) -> Tensor:
        """Apply the layer.

        Args:
            features_BD: Features, with any number of leading axes.

        Returns:
            The logits (B, K).
        """
        return torch.nn.functional.linear(features_BD, self.weight_KD, self.bias_K)


class Regularisation(NamedTuple):
    """The values that define one candidate for the layer.

    Attributes:
        keep: The weight of keeping the logits of the views.
        ridge: The weight of keeping the layer's weights.
        rank: The rank of the change of the classes that no finding is about.
        strength: The factor on the whole change.
    """

    keep: float
    ridge: float
    rank: int
    strength: float


@dataclass(frozen=True)
class LayerFit:
    """The fit of a model's last layer to counter-examples.

    Attributes:
        model: The model, which says what its logits mean.
        original: Its last layer.
        targets: The class of each finding that is repaired, by its ID.
    """

    model: Model
    original: Layer
    targets: Mapping[str, int]

    def fit_and_choose(
        self, fit: RoleFeatures, choice: RoleFeatures, tolerance: RepairTolerance
    ) -> tuple[Layer, Regularisation]:
        """Fit candidates on one set of images, and choose among them on another set.

        The choice is the candidate that leaves least of the shortcuts and changes clean outputs
        least, within `TOLERANCE_SHARE` of the tolerances. If no useful candidate stays within that
        share, a more costly one is chosen, and the report images decide whether it is refused.

        Args:
            fit: The features of the role `fit`.
            choice: The features of the role `choice`.
            tolerance: What the repair may cost.

        Returns:
            The new layer and the values that gave it.
        """
        judge = _Judge(self, choice, tolerance)
        return min(self.iter_candidates(fit), key=lambda candidate: judge.rank(candidate[0]))

    def iter_candidates(self, fit: RoleFeatures) -> Iterator[tuple[Layer, Regularisation]]:
        """Solve for the layer with each regularisation.

        Args:
            fit: The features of the role `fit`.

        Yields:
            Each candidate and its regularisation.
        """
        weight_KD, bias_K = self.original
        classes = sorted(set(self.targets.values()))
        # The views of images with a cue must change, unless there are no others.
        is_clean_N = ~fit.has_cue_N | fit.has_cue_N.all()
        views_BD = fit.views_NVD[is_clean_N].flatten(0, 1)
        centre_D = views_BD.mean(0) * (bias_K is not None)
        scale = (views_BD - centre_D).square().mean().sqrt().clamp(min=1e-12)

        def standardise(features_BD: Tensor) -> Tensor:
            """Return features of unit variance, followed by a constant for the bias."""
            constant_B1 = torch.full_like(features_BD[:, :1], 0 if bias_K is None else 1)
            return torch.cat([(features_BD - centre_D) / scale, constant_B1], 1)

        keep_DD = _average_products(standardise(views_BD))
        for target in classes:
            if (is_member_N := fit.select_class(target) & is_clean_N).any():
                members_BD = standardise(fit.views_NVD[is_member_N].flatten(0, 1))
                keep_DD += CLASS_WEIGHT * _average_products(members_BD)
        pairs_DD = torch.zeros_like(keep_DD)
        needed_DK = keep_DD.new_zeros(len(keep_DD), len(weight_KD))
        for (finding_id, test), pairs in fit.pairs.items():
            edited_MD = standardise(pairs.edited_MD)
            pairs_DD += _average_products(edited_MD)
            needed_MK = self.compute_needed_change(finding_id, test, pairs)
            needed_DK += _average_products(edited_MD, needed_MK)
        others_DK = needed_DK.index_fill(1, torch.tensor(classes), 0)
        max_rank = min(len(keep_DD), len(weight_KD) - len(classes)) if others_DK.any() else 0
        ranks = sorted({min(rank, max_rank) for rank in RANKS})

        for keep, ridge in product(KEEP_WEIGHTS, RIDGE_WEIGHTS):
            system_DD = pairs_DD + keep * keep_DD + ridge * torch.eye(len(keep_DD)).to(keep_DD)
            factor_DD = torch.linalg.cholesky(system_DD)
            rows_Dk = torch.cholesky_solve(needed_DK[:, classes], factor_DD)
            left_Dr, right_rK = _solve_by_rank(factor_DD, others_DK, ranks[-1])
            for rank, strength in product(ranks, STRENGTHS):
                change_DK = left_Dr[:, :rank] @ right_rK[:rank]
                change_DK[:, classes] = rows_Dk
                change_DK *= strength
                change_KD = change_DK[:-1].T / scale
                new_bias_K = (
                    None if bias_K is None else bias_K + change_DK[-1] - change_KD @ centre_D
                )
                layer = Layer(weight_KD + change_KD, new_bias_K)
                yield layer, Regularisation(keep, ridge, rank, strength)

    def compute_needed_change(self, finding_id: str, test: str, pairs: PairFeatures) -> Tensor:
        """Compute how the logits of edited images must change for a shortcut to be gone.

        An image with a cue needs all logits of the same image without it. The control of a region
        shows other things, so only the log-odds of the finding's class are taken from it.

        Args:
            finding_id: The ID of the finding.
            test: The test of the pairs.
            pairs: The counter-examples.

        Returns:
            The change (M, K).
        """
        edited_MK = self.original.compute_logits(pairs.edited_MD)
        control_MK = self.original.compute_logits(pairs.control_MD)
        if test == "cue":
            change_MK = control_MK - edited_MK
            if self.model.output == "sigmoid":
                return change_MK
            # A softmax ignores a change of all logits. Most classes should need no change.
            rivals = [k for k in range(change_MK.shape[1]) if k != self.targets[finding_id]]
            return change_MK - change_MK[:, rivals].mean(1, keepdim=True)
        target = self.targets[finding_id]
        gap_M = compute_log_odds(self.model, control_MK, target)
        gap_M = gap_M - compute_log_odds(self.model, edited_MK, target)
        change_MK = torch.zeros_like(edited_MK)
        change_MK[:, target] = gap_M.clamp(min=0) if test == "removed" else gap_M.clamp(max=0)
        return change_MK


class _Judge:
    """Measures what a candidate leaves of the shortcuts and what it costs, on the choice images."""

    def __init__(self, fit: LayerFit, choice: RoleFeatures, tolerance: RepairTolerance):
        self._fit, self._choice, self._tolerance = fit, choice, tolerance
        self._wanted = {
            name: fit.original.compute_logits(pairs.edited_MD)
            + fit.compute_needed_change(*name, pairs)
            for name, pairs in choice.pairs.items()
        }
        self._original_errors = self._measure_errors(fit.original)
        self._views_NVD = choice.views_NVD.float()
        self._probability_NVK = self._compute_view_probabilities(fit.original)
        # With labels, a changed prediction costs what the model expects it to cost. This estimate
        # of the loss of accuracy has far less noise than a count of the few choice images.
        self._credit_NVK = self._probability_NVK
        if not choice.has_label_N.any():
            top_NV1 = self._probability_NVK.argmax(2, keepdim=True)
            self._credit_NVK = torch.zeros_like(self._probability_NVK).scatter(2, top_NV1, 1)

    def rank(self, layer: Layer) -> tuple[bool, bool, float]:
        """Return a key by which the best candidate comes first."""
        is_present = self._original_errors > 1e-6
        fractions = self._measure_errors(layer)[is_present] / self._original_errors[is_present]
        remainder = float(fractions.mean()) if len(fractions) else 0.0
        probability_NVK = self._compute_view_probabilities(layer)
        cost = self._measure_cost(probability_NVK.argmax(2))
        # Few predictions change, so the total variation distance decides among similar candidates.
        distance_NV = (probability_NVK - self._probability_NVK).abs().sum(2) / 2
        is_clean_N = ~self._choice.has_cue_N
        # A change that overshoots shows first in the images of the findings' own classes.
        class_drift = max(
            _average(distance_NV[is_clean_N & self._choice.select_class(target)])
            for target in self._fit.targets.values()
        )
        drift = _average(distance_NV[is_clean_N]) + class_drift
        return remainder > MAX_USEFUL_REMAINDER, cost > 1, remainder + COST_WEIGHT * cost + drift

    def _compute_view_probabilities(self, layer: Layer) -> Tensor:
        """Return the softmax (N, V, K) of each view."""
        bias_K = None if layer.bias_K is None else layer.bias_K.float()
        return Layer(layer.weight_KD.float(), bias_K).compute_logits(self._views_NVD).softmax(2)

    def _measure_cost(self, prediction_NV: Tensor) -> float:
        """Return the largest loss of accuracy or recall, where 1 is its share of the tolerance."""
        is_clean_N = ~self._choice.has_cue_N
        credit_NV = self._credit_NVK.gather(2, prediction_NV[..., None])[..., 0]
        loss_NV = self._credit_NVK.amax(2) - credit_NV
        losses = [(_average(loss_NV[is_clean_N]), self._tolerance.accuracy)]
        for target in set(self._fit.targets.values()):
            is_counted_NV = self._choice.select_class(target)[:, None].repeat(1, loss_NV.shape[1])
            # Only the cue may have given the class to a mirrored or cropped image that has it.
            is_counted_NV[:, 1:] &= is_clean_N[:, None]
            was_recalled_NV = self._probability_NVK.argmax(2) == target
            recall_loss = _average((loss_NV * was_recalled_NV)[is_counted_NV])
            losses.append((recall_loss, self._tolerance.recall))
        return max(loss / max(TOLERANCE_SHARE * limit, 1e-6) for loss, limit in losses)

    def _measure_errors(self, layer: Layer) -> Tensor:
        """Return two errors for each test: wrong decisions on its class, and wrong top classes.

        The second error is soft: it is the shortfall of the agreement with the wanted softmax.
        """
        errors: list[Tensor] = []
        for (finding_id, test), wanted_MK in self._wanted.items():
            logits_MK = layer.compute_logits(self._choice.pairs[finding_id, test].edited_MD)
            target = self._fit.targets[finding_id]
            has_class_M, wants_class_M = (
                side.argmax(1) == target for side in (logits_MK, wanted_MK)
            )
            is_wrong_M = (has_class_M != wants_class_M) & (wants_class_M == (test == "removed"))
            share_MK = wanted_MK.softmax(1)
            agreement_M = (share_MK * logits_MK.softmax(1)).sum(1) / share_MK.square().sum(1)
            errors += [is_wrong_M.double().mean(), (1 - agreement_M).clamp(min=0).mean()]
        return torch.stack(errors)


def _average(values: Tensor) -> float:
    """Return the mean of a tensor, or 0 if it is empty."""
    return float(values.mean()) if values.numel() else 0.0


def _average_products(left_BD: Tensor, right_BK: Tensor | None = None) -> Tensor:
    """Return the mean outer product of the rows of two matrices, or of one matrix with itself."""
    return left_BD.T @ (left_BD if right_BK is None else right_BK) / len(left_BD)


def _solve_by_rank(factor_DD: Tensor, needed_DK: Tensor, rank: int) -> tuple[Tensor, Tensor]:
    """Return two factors whose first r columns and rows give the best solution of rank r.

    `factor_DD` is the Cholesky factor of the normal equations, and `needed_DK` their right side.
    """
    if not rank:
        return needed_DK[:, :0], needed_DK[:0]
    whitened_DK = torch.linalg.solve_triangular(factor_DD, needed_DK, upper=False)
    left_Dr, value_r, right_rK = torch.linalg.svd(whitened_DK, full_matrices=False)
    left_Dr = torch.linalg.solve_triangular(factor_DD.T, left_Dr[:, :rank], upper=True)
    return left_Dr * value_r[:rank], right_rK[:rank]
