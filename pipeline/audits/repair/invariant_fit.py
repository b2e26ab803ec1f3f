"""Fit last layers that ignore the shortcuts, and keep the outputs of unedited images.

These fits need no labels, and they protect the classes that have no images.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from math import log10

import torch
from torch import Tensor

from ...models import Model
from .cross_fitting import Candidate, Scores
from .cue_fit import CueRegression
from .features import ImageFeatures, PairFeatures
from .layer import Layer, compute_margins
from .options import DEFAULT_LIMITS
from .region_fit import fit_class_row

PENALTIES = (1.0, 0.1, 0.01, 0.001, 0.0001)
STRENGTHS = (0.6, 1.0, 1.3)
OFFSETS = (-2.0, -1.0, 0.0, 1.0, 2.0)
TOLERANCE_SHARE = 0.5
"""The share of a default tolerance that a candidate may use up, because other images may cost more.
The user's tolerances do not steer the search, or a stricter value could get a repair accepted."""
MAX_USEFUL_REMAINDER = 0.75
"""A candidate that leaves a larger fraction of the shortcuts is chosen only if all do."""
ACCURACY_WEIGHT = 5.0
RECALL_WEIGHT = 5.0
"""A point of accuracy or of recall is worth leaving this many percent of the shortcuts."""
RECALL_RESERVE = 0.05
"""A gain of recall counts up to this size, so that the recall is kept on other images too."""
PENALTY_WEIGHT = 0.05
"""A penalty that is ten times weaker must remove this much more of the shortcuts, times the
fraction of the classes that have no images. Cross-validation cannot see what it costs them."""


@dataclass(frozen=True, kw_only=True)
class InvariantSearch:
    """The `LayerSearch` that chooses by what is left of the shortcuts, and by the cost.

    Attributes:
        model: The model, which says what its logits mean.
        original: Its last layer.
        cues: The class of each cue that is repaired, by its ID.
        regions: The same for the contexts and concepts.
        unseen_fraction: The fraction of the model's classes that have no images.
    """

    model: Model
    original: Layer
    cues: Mapping[str, int]
    regions: Mapping[str, int]
    unseen_fraction: float

    def iter_candidates(self, images: ImageFeatures) -> Iterator[tuple[Candidate, Layer]]:
        """Undo the cues with each strength, and then refit the rows of the regions' classes."""
        region_ids = defaultdict[int, list[str]](list)
        for finding_id, target in self.regions.items():
            region_ids[target].append(finding_id)
        strengths = STRENGTHS if self.cues else (1.0,)
        offsets = OFFSETS if region_ids and self.original.bias_K is not None else (0.0,)
        regression = None
        if any(test == "cue" for _, test in images.pairs):
            is_softmax = self.model.output != "sigmoid"
            regression = CueRegression(self.original, images, self.cues, is_softmax=is_softmax)

        for penalty in PENALTIES:
            unchanged = [self.original] * len(strengths)
            layers = regression.solve(penalty, strengths) if regression else unchanged
            for strength, layer in zip(strengths, layers, strict=True):
                for target, ids in region_ids.items():
                    layer = fit_class_row(self.model, layer, images, ids, target, penalty)
                for offset in offsets:
                    offset_layer = _offset_biases(layer, list(region_ids), offset)
                    yield Candidate("invariant", penalty, strength, offset), offset_layer

    def build_judge(self, held_out: ImageFeatures) -> Callable[[Layer], Scores]:
        """Return the function that measures the remaining shortcuts and the losses."""
        return _Judge(self, held_out).measure

    def rank(self, candidate: Candidate, scores: Scores) -> tuple[float, ...]:
        """Prefer useful candidates, then those within `TOLERANCE_SHARE`, then the best trade."""
        means = [values.mean(1).tolist() for name, values in scores.items() if name[0] == "error"]
        fractions = [after / before for before, after in means if before > 1e-6]
        remainder = sum(fractions) / max(len(fractions), 1)
        losses = {
            kind: max(_average_loss(values) for name, values in scores.items() if name[0] == kind)
            for kind in ("accuracy", "recall")
        }
        is_costly = any(
            loss > TOLERANCE_SHARE * DEFAULT_LIMITS[kind] for kind, loss in losses.items()
        )
        cost = ACCURACY_WEIGHT * losses["accuracy"]
        cost += RECALL_WEIGHT * max(losses["recall"], -RECALL_RESERVE)
        cost -= PENALTY_WEIGHT * self.unseen_fraction * log10(candidate.penalty)
        return remainder > MAX_USEFUL_REMAINDER, is_costly, remainder + cost


class _Judge:
    """Measures a layer's remaining shortcuts and its loss of accuracy on one held-out fold.

    Counts of so few images would be noisy, so a decision near the boundary counts partly.
    """

    def __init__(self, search: InvariantSearch, held_out: ImageFeatures):
        self._search, self._held_out = search, held_out
        self._targets = {**search.cues, **search.regions}
        self._logits_NVK = search.original.compute_logits(held_out.views_NVD)
        # With labels, a changed prediction costs what the model expects it to cost.
        self._credit_NVK = self._logits_NVK.softmax(2)
        if not held_out.has_label_N.any():
            self._credit_NVK = (self._logits_NVK == self._logits_NVK.amax(2, keepdim=True)).double()
        self._original_errors = dict(self._iter_errors(search.original))

    def measure(self, layer: Layer) -> Scores:
        """Return a layer's losses, and each error before (row 0) and after the repair (row 1)."""
        scores: dict[tuple, Tensor] = {
            ("error", *name): torch.stack([self._original_errors[name], error_M])
            for name, error_M in self._iter_errors(layer)
        }
        images = self._held_out
        logits_NVK = layer.compute_logits(images.views_NVD)
        top_NV = logits_NVK.argmax(2)
        loss_NV = self._credit_NVK.amax(2) - self._credit_NVK.gather(2, top_NV[..., None])[..., 0]
        loss_NV[top_NV == images.class_N[:, None]] = 0
        scores["accuracy",] = loss_NV[images.is_sampled_N & ~images.has_cue_N].flatten()
        for target in set(self._targets.values()):
            is_member_N = images.select_class(target)
            before_NV, after_NV = (
                _soften_decision(side[is_member_N], target)
                for side in (self._logits_NVK, logits_NVK)
            )
            # Without its cue, an image cannot be as certain as with it, so only a miss counts.
            has_cue_N1 = images.has_cue_N[is_member_N, None]
            miss_NV = before_NV.round() - after_NV.round()
            loss_NV = torch.where(has_cue_N1, miss_NV[:, :1], before_NV - after_NV)
            if not self._search.regions:
                loss_NV = loss_NV.clamp(min=0)  # A cue's repair should leave these images alone.
            scores["recall", target] = loss_NV.flatten()
        return scores

    def _iter_errors(self, layer: Layer) -> Iterator[tuple[tuple[str, ...], Tensor]]:
        """Yield how far each edited image is from its control, for each test."""
        for (finding_id, test), pairs in self._held_out.pairs.items():
            if test in ("cue", "region"):
                for aspect, error_M in self._compare_sides(layer, finding_id, test, pairs).items():
                    yield (finding_id, test, aspect), error_M.clamp(min=0)

    def _compare_sides(
        self, layer: Layer, finding_id: str, test: str, pairs: PairFeatures
    ) -> dict[str, Tensor]:
        """Return the reliance on the shortcut, and for a cue also the loss of the top class."""
        edited_MK = layer.compute_logits(pairs.edited_MD)
        control_MK = self._search.original.compute_logits(pairs.control_MD)
        target = self._targets[finding_id]
        gap_M = _soften_decision(edited_MK, target) - _soften_decision(control_MK, target)
        errors = {"class": gap_M}
        if test == "cue":
            top_M = control_MK.argmax(1)
            errors["top"] = _soften_decision(control_MK, top_M) - _soften_decision(edited_MK, top_M)
        return errors


def _offset_biases(layer: Layer, classes: list[int], offset: float) -> Layer:
    """Return a layer with an offset added to the biases of some classes."""
    if layer.bias_K is None:
        return layer
    bias_K = layer.bias_K.clone()
    bias_K[classes] += offset
    return Layer(layer.weight_KD, bias_K)


def _soften_decision(logits_BK: Tensor, class_B: Tensor | int) -> Tensor:
    """Return the sigmoid of a class's logit minus the largest other logit."""
    return compute_margins(logits_BK, class_B).sigmoid()


def _average_loss(loss_B: Tensor) -> float:
    """Return the mean of the values, or 0 if there are none."""
    return float(loss_B.mean()) if len(loss_B) else 0.0
