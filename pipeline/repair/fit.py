"""Fit candidates for the last layer, and choose one by cross-validation on the fit images."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from math import log10
from typing import NamedTuple

import torch
from torch import Tensor

from ..models import Model
from .cue_fit import CueRegression
from .features import PairFeatures, RoleFeatures
from .layer import Layer
from .options import RepairTolerance
from .region_fit import fit_class_row

MAX_FEATURES = 4096
"""The fit of a cue takes time in proportion to the cube of the number of features."""
N_FOLDS = 3
PENALTIES = (1.0, 0.1, 0.01, 0.001, 0.0001)
STRENGTHS = (0.6, 1.0, 1.3)
OFFSETS = (-2.0, -1.0, 0.0, 1.0, 2.0)
TOLERANCE_SHARE = 0.5
"""The share of a tolerance that a candidate may use up, because other images may cost more."""
MAX_USEFUL_REMAINDER = 0.75
"""A candidate that leaves a larger fraction of the shortcuts is chosen only if all do."""
ACCURACY_WEIGHT = 5.0
RECALL_WEIGHT = 5.0
"""A point of accuracy or of recall is worth leaving this many percent of the shortcuts."""
RECALL_RESERVE = 0.05
"""A gain of recall counts up to this size, so that the recall is kept on other images too."""
PENALTY_WEIGHT = 0.05
"""A penalty that is ten times weaker must remove this much more of the shortcuts, times the
fraction of the classes that have no fit images. Cross-validation cannot see what it costs them."""


class Candidate(NamedTuple):
    """The values that define one candidate for the layer.

    Attributes:
        penalty: The factor on the regularisation.
        strength: The factor on the change that undoes the cues.
        offset: What is added to the bias of the class of each context or concept. It trades the
            class's recall against what is left of the shortcut.
    """

    penalty: float
    strength: float
    offset: float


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
        self, fit: RoleFeatures, tolerance: RepairTolerance
    ) -> tuple[Layer, Candidate]:
        """Choose a candidate by cross-validation, and fit it to all the images.

        The best candidate leaves least of the shortcuts for its cost, within `TOLERANCE_SHARE` of
        the tolerances. If no useful candidate stays within that share, a more costly one is chosen,
        and the report images decide whether it is refused.

        Args:
            fit: The features of the role `fit`.
            tolerance: What the repair may cost.

        Returns:
            The new layer and the values that gave it.
        """
        fold_N = fit.class_N.argsort(stable=True).argsort() % N_FOLDS
        scores = defaultdict[Candidate, _Score](_Score)
        for fold in range(N_FOLDS):
            judge = _Judge(self, fit.select(fold_N == fold))
            for layer, candidate in self._iter_candidates(
                fit.select(fold_N != fold), fit, PENALTIES
            ):
                judge.measure(layer, scores[candidate])
        unseen_fraction = 1 - len(fit.class_N.unique()) / len(self.original.weight_KD)
        best = min(scores, key=lambda key: scores[key].rank(key, tolerance, unseen_fraction))
        return next(
            entry for entry in self._iter_candidates(fit, fit, [best.penalty]) if entry[1] == best
        )

    def _iter_candidates(
        self, part: RoleFeatures, fit: RoleFeatures, penalties: Sequence[float]
    ) -> Iterator[tuple[Layer, Candidate]]:
        """Fit the layers to a part of the images. Which candidates exist depends on `fit`."""
        region_ids = defaultdict[int, list[str]](list)
        for finding_id in sorted({name for name, test in fit.pairs if test != "cue"}):
            region_ids[self.targets[finding_id]].append(finding_id)
        strengths = STRENGTHS if any(test == "cue" for _, test in fit.pairs) else (1.0,)
        offsets = OFFSETS if region_ids and self.original.bias_K is not None else (0.0,)
        regression = None
        if any(test == "cue" for _, test in part.pairs):
            is_softmax = self.model.output != "sigmoid"
            regression = CueRegression(self.original, part, self.targets, is_softmax=is_softmax)

        for penalty in penalties:
            unchanged = [self.original] * len(strengths)
            layers = regression.solve(penalty, strengths) if regression else unchanged
            for strength, layer in zip(strengths, layers, strict=True):
                for target, ids in region_ids.items():
                    layer = fit_class_row(self.model, layer, part, ids, target, penalty)
                for offset in offsets:
                    raised = _raise_classes(layer, list(region_ids), offset)
                    yield raised, Candidate(penalty, strength, offset)


class _Score:
    """The measurements of one candidate, with one value for each held-out image or pair."""

    def __init__(self) -> None:
        self.errors = defaultdict[tuple[str, ...], list[Tensor]](list)
        """The errors of each test, before the repair in row 0 and after it in row 1."""
        self.accuracy_losses: list[Tensor] = []
        self.recall_losses = defaultdict[int, list[Tensor]](list)

    def rank(
        self, candidate: Candidate, tolerance: RepairTolerance, unseen_fraction: float
    ) -> tuple[bool, bool, float]:
        """Return a key by which the best candidate comes first."""
        means = [torch.cat(errors, 1).mean(1).tolist() for errors in self.errors.values()]
        fractions = [after / before for before, after in means if before > 1e-6]
        remainder = sum(fractions) / max(len(fractions), 1)
        accuracy_loss = _average_loss(self.accuracy_losses)
        recall_loss = max(map(_average_loss, self.recall_losses.values()))
        is_costly = (
            accuracy_loss > TOLERANCE_SHARE * tolerance.accuracy
            or recall_loss > TOLERANCE_SHARE * tolerance.recall
        )
        cost = ACCURACY_WEIGHT * accuracy_loss + RECALL_WEIGHT * max(recall_loss, -RECALL_RESERVE)
        cost -= PENALTY_WEIGHT * unseen_fraction * log10(candidate.penalty)
        return remainder > MAX_USEFUL_REMAINDER, is_costly, remainder + cost


class _Judge:
    """Measures a layer's remaining shortcuts and its loss of accuracy on one held-out fold.

    Counts of so few images would be noisy, so a decision near the boundary counts partly.
    """

    def __init__(self, fit: LayerFit, held_out: RoleFeatures):
        self._fit, self._held_out = fit, held_out
        self._logits_NVK = fit.original.compute_logits(held_out.views_NVD)
        # With labels, a changed prediction costs what the model expects it to cost.
        self._credit_NVK = self._logits_NVK.softmax(2)
        if not held_out.has_label_N.any():
            self._credit_NVK = (self._logits_NVK == self._logits_NVK.amax(2, keepdim=True)).double()
        self._original_errors = dict(self._iter_errors(fit.original))

    def measure(self, layer: Layer, score: _Score) -> None:
        """Run a candidate last layer on the held-out images, and append its errors to `score`."""
        for name, error_M in self._iter_errors(layer):
            score.errors[name].append(torch.stack([self._original_errors[name], error_M]))
        images = self._held_out
        logits_NVK = layer.compute_logits(images.views_NVD)
        top_NV = logits_NVK.argmax(2)
        loss_NV = self._credit_NVK.amax(2) - self._credit_NVK.gather(2, top_NV[..., None])[..., 0]
        loss_NV[top_NV == images.class_N[:, None]] = 0
        score.accuracy_losses.append(loss_NV[images.is_sampled_N & ~images.has_cue_N].flatten())
        for target in set(self._fit.targets.values()):
            is_member_N = images.select_class(target)
            before_NV, after_NV = (
                _soften_decision(side[is_member_N], target)
                for side in (self._logits_NVK, logits_NVK)
            )
            # Without its cue, an image cannot be as certain as with it, so only a miss counts.
            has_cue_N1 = images.has_cue_N[is_member_N, None]
            miss_NV = before_NV.round() - after_NV.round()
            loss_NV = torch.where(has_cue_N1, miss_NV[:, :1], before_NV - after_NV)
            if all(test == "cue" for _, test in images.pairs):
                loss_NV = loss_NV.clamp(min=0)  # A cue's repair should leave these images alone.
            score.recall_losses[target].append(loss_NV.flatten())

    def _iter_errors(self, layer: Layer) -> Iterator[tuple[tuple[str, ...], Tensor]]:
        """Yield how far each edited image is from its control, for each test."""
        for (finding_id, test), pairs in self._held_out.pairs.items():
            if test != "object":
                for aspect, error_M in self._compare_sides(layer, finding_id, test, pairs).items():
                    yield (finding_id, test, aspect), error_M.clamp(min=0)

    def _compare_sides(
        self, layer: Layer, finding_id: str, test: str, pairs: PairFeatures
    ) -> dict[str, Tensor]:
        """Return the reliance on the shortcut, and for a cue also the loss of the top class."""
        edited_MK = layer.compute_logits(pairs.edited_MD)
        control_MK = self._fit.original.compute_logits(pairs.control_MD)
        target = self._fit.targets[finding_id]
        gap_M = _soften_decision(edited_MK, target) - _soften_decision(control_MK, target)
        errors = {"class": -gap_M if test == "removed" else gap_M}
        if test == "cue":
            top_M = control_MK.argmax(1)
            errors["top"] = _soften_decision(control_MK, top_M) - _soften_decision(edited_MK, top_M)
        return errors


def _raise_classes(layer: Layer, classes: list[int], offset: float) -> Layer:
    """Return a layer in which some classes have a larger bias."""
    if layer.bias_K is None:
        return layer
    bias_K = layer.bias_K.clone()
    bias_K[classes] += offset
    return Layer(layer.weight_KD, bias_K)


def _soften_decision(logits_BK: Tensor, class_B: Tensor | int) -> Tensor:
    """Return the sigmoid of a class's logit minus the largest other logit."""
    index_B1 = torch.as_tensor(class_B).expand(logits_BK.shape[:-1])[..., None]
    rival_B = logits_BK.scatter(-1, index_B1, -torch.inf).amax(-1)
    return (logits_BK.gather(-1, index_B1)[..., 0] - rival_B).sigmoid()


def _average_loss(losses: list[Tensor]) -> float:
    """Return the mean of all values, or 0 if there are none."""
    loss_B = torch.cat(losses)
    return float(loss_B.mean()) if len(loss_B) else 0.0
