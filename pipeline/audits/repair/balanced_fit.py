"""Refit the last layer to labelled images in which every group has the same weight.

This is deep feature reweighting (Kirichenko et al., ICLR 2023) with two additions. The
counter-examples join the images, because a rare group has few images or none. And the ridge penalty
can pull towards the original weights, which have seen a whole training set. The smallest
candidate keeps all weights, and moves only the biases.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import product
from statistics import mean

import torch
from torch import Tensor
from torch.nn.functional import one_hot

from ...analysis.statistics.biases import fit_bias_shifts
from .cross_fitting import Candidate, LayerSearch, Scores
from .features import ImageFeatures
from .groups import MIN_GROUP_IMAGES
from .layer import Layer, Standardiser, compute_margins, minimise

PENALTIES = (4e-3, 1e-3, 2.5e-4)
"""The weights of the ridge penalty, for features whose variances add up to 1."""
ANCHORS = (1.0, 0.3)
FIELD_ANCHORS = (*ANCHORS, 0.0)
"""The original weights may not suit the place of use at all."""
LABELLED_EDITS = ("cue", "object", "foreign")
LABELLED_EDIT_WEIGHT = 0.8
REGION_WEIGHT = 0.15
"""The total weights of the counter-examples with and without an object. Real images have 1.

A cue gives each image with the cue and without it. A background or a concept gives the object on
black and in the surroundings of another class, and another class's object on black and with this
region. All these should get their labels. The region alone should get the output of a blank image.
"""
N_RAKING_SWEEPS = 5
SOFTNESS = 0.15
"""In the choice of a candidate, a margin within about this share of the usual one counts partly."""
MEAN_WEIGHT = 0.5
"""The weight of the mean of the groups beside the worst group, which alone is a noisy measure."""
BIASES = Candidate("biases", 0.0)
TIE_MARGIN = 0.01
"""Moving only the biases is the smaller change, so it wins unless a refit leads by this much.

Biases cannot remove a shortcut, so with chosen findings they must lead by this much instead.
"""


@dataclass(frozen=True)
class BalancedSearch:
    """The `LayerSearch` that chooses by the accuracy of the worst group.

    Attributes:
        original: The model's last layer.
        blank_K: The probabilities of a blank image, which a region without an object should get.
        has_findings: Whether shortcuts are to be removed, which the biases alone cannot do.
        anchors: The values of `Candidate.anchor` to try.
        rival: A search whose candidates compete too, if any.
    """

    original: Layer
    blank_K: Tensor
    has_findings: bool = False
    anchors: tuple[float, ...] = ANCHORS
    rival: LayerSearch | None = None

    def iter_candidates(self, images: ImageFeatures) -> Iterator[tuple[Candidate, Layer]]:
        """Yield the rival's candidates, the moved biases, and each logistic regression."""
        if self.rival:
            yield from self.rival.iter_candidates(images)
        candidates = [] if self.original.bias_K is None else [BIASES]
        candidates += [
            Candidate("balanced", penalty, anchor=anchor)
            for anchor, penalty in product(self.anchors, PENALTIES)
        ]
        for candidate in candidates:
            yield candidate, self.fit_candidate(images, candidate)

    def fit_candidate(self, images: ImageFeatures, candidate: Candidate) -> Layer:
        """Fit one of this search's own candidates."""
        labelled = images.select(images.has_label_N)
        if candidate == BIASES:
            return self._move_biases(labelled)
        standardiser = Standardiser.from_features(images.views_NVD[:, 0], self.original)
        features_BD, target_BK, weight_B = map(
            torch.cat, zip(*self._iter_examples(labelled), strict=True)
        )
        start = self.original.scale(candidate.anchor)
        inputs_BE, start_BK = (
            standardiser.standardise(features_BD),
            start.compute_logits(features_BD),
        )
        ridge = candidate.penalty * features_BD.shape[1]
        change_EK = _fit_logistic_change(inputs_BE, start_BK, target_BK, weight_B, ridge)
        return standardiser.change_layer(start, change_EK)

    def build_judge(self, held_out: ImageFeatures) -> Callable[[Layer], Scores]:
        """Return the function that measures the margins of each group's labelled images."""
        return partial(_measure_margins, held_out.select(held_out.has_label_N))

    def rank(self, candidate: Candidate, scores: Scores) -> tuple[float, ...]:
        """Return a key by which the candidate with the best worst group comes first.

        Field images are too few to have a worst group, so their accuracy takes its place.
        """
        unit = SOFTNESS * torch.cat([scores["all",], scores["field",]]).abs().mean().clamp(min=1e-9)
        accuracies = {
            name: float((margin_B / unit).sigmoid().mean())
            for name, margin_B in scores.items()
            if len(margin_B) >= MIN_GROUP_IMAGES or (len(name) == 1 and len(margin_B))
        }
        first = accuracies.pop(("field",), min(accuracies.values()))
        score = (first + MEAN_WEIGHT * mean(accuracies.values() or [first])) / (1 + MEAN_WEIGHT)
        if candidate == BIASES:
            score += -TIE_MARGIN if self.has_findings else TIE_MARGIN
        return (-score,)

    def _move_biases(self, images: ImageFeatures) -> Layer:
        """Return the original weights with biases refitted to class-balanced images."""
        weight_KD, bias_K = self.original
        assert bias_K is not None
        if len(images.class_N.unique()) < len(bias_K):  # A class of one subject can miss a fit.
            return self.original
        logits_NK = self.original.compute_logits(images.views_NVD[:, 0])
        weight_N = _weigh_images(images, torch.zeros_like(images.group_NA))
        shift_K = fit_bias_shifts(logits_NK.numpy(), images.class_N.numpy(), weight_N.numpy())
        return Layer(weight_KD, bias_K + torch.from_numpy(shift_K))

    def _iter_examples(self, images: ImageFeatures) -> Iterator[tuple[Tensor, Tensor, Tensor]]:
        """Yield the features, the wanted probabilities and the weights of each set of examples."""
        n_classes = len(self.blank_K)
        weight_N = _weigh_images(images, images.group_NA)
        yield images.views_NVD[:, 0], one_hot(images.class_N, n_classes).double(), weight_N

        edits = [pairs for (_, test), pairs in images.pairs.items() if test in LABELLED_EDITS]
        if any((pairs.label_M >= 0).any() for pairs in edits):
            label_M = torch.cat([pairs.label_M for pairs in edits])
            edited_MD = torch.cat([pairs.edited_MD for pairs in edits])[label_M >= 0]
            label_M = label_M[label_M >= 0]
            weight_M = LABELLED_EDIT_WEIGHT * balance_groups(label_M, label_M[:, None])
            yield edited_MD, one_hot(label_M, n_classes).double(), weight_M

        if regions := [pairs for (_, test), pairs in images.pairs.items() if test == "region"]:
            sides_MD = torch.cat(
                [torch.cat([pairs.edited_MD, pairs.control_MD]) for pairs in regions]
            )
            weight_M = torch.full_like(sides_MD[:, 0], REGION_WEIGHT / len(sides_MD))
            yield sides_MD, self.blank_K.expand(len(sides_MD), -1), weight_M


def _weigh_images(images: ImageFeatures, group_NA: Tensor) -> Tensor:
    """Return weights with the sum 1. Field images get half of it, and keep their class mix."""
    is_field_N = images.is_field_N
    weight_N = is_field_N.double() / is_field_N.sum().clamp(min=1)
    if not is_field_N.all():
        weight_N[~is_field_N] = balance_groups(images.class_N[~is_field_N], group_NA[~is_field_N])
    return weight_N / weight_N.sum()


def balance_groups(class_N: Tensor, group_NA: Tensor) -> Tensor:
    """Return weights with the sum 1 that are equal for all classes, and for the groups of a class.

    Several groupings are balanced in turn (raking). A group with fewer than `MIN_GROUP_IMAGES` gets
    a smaller share, so that no single image decides the fit.
    """
    weight_N = torch.ones(len(class_N), dtype=torch.float64)
    for _, group_N in product(range(N_RAKING_SWEEPS), group_NA.T):
        cell_N = group_N * (class_N.max() + 1) + class_N
        share_N = cell_N.bincount()[cell_N].clamp(max=MIN_GROUP_IMAGES)
        weight_N *= share_N / cell_N.bincount(weight_N)[cell_N]
    weight_N /= class_N.bincount(weight_N)[class_N]
    return weight_N / weight_N.sum()


def _fit_logistic_change(
    inputs_BE: Tensor, start_BK: Tensor, target_BK: Tensor, weight_B: Tensor, ridge: float
) -> Tensor:
    """Return the change (E, K) with the least cross-entropy plus penalty. The bias is free."""
    inputs_BE = inputs_BE.float()
    ridge_E1 = torch.full((inputs_BE.shape[1], 1), ridge, dtype=torch.float64)
    ridge_E1[-1] = 0

    def compute_loss(change_EK: Tensor) -> tuple[Tensor, Tensor]:
        """Return the loss of a change, and its gradient."""
        log_p_BK = (start_BK + inputs_BE @ change_EK.float()).log_softmax(1)
        loss = (ridge_E1 * change_EK.square()).sum() / 2 - weight_B @ (target_BK * log_p_BK).sum(1)
        error_BK = weight_B[:, None] * (log_p_BK.exp() - target_BK)
        return loss, (error_BK.T.float() @ inputs_BE).T + ridge_E1 * change_EK

    return minimise(compute_loss, (inputs_BE.shape[1], start_BK.shape[1]))


def _measure_margins(images: ImageFeatures, layer: Layer) -> Scores:
    """Return the margins of the labels in all images, in each group and in each kind of edit."""
    margin_N = compute_margins(layer.compute_logits(images.views_NVD[:, 0]), images.class_N)
    is_audited_N = ~images.is_field_N
    scores: dict[tuple, Tensor] = {
        ("all",): margin_N[is_audited_N],
        ("field",): margin_N[~is_audited_N],
    }
    for grouping, group_N in enumerate(images.group_NA.T):
        for label, group in sorted(
            set(zip(images.class_N.tolist(), group_N.tolist(), strict=True))
        ):
            scores[grouping, label, group] = margin_N[
                is_audited_N & (images.class_N == label) & (group_N == group)
            ]
    for (finding_id, test), pairs in images.pairs.items():
        if test in LABELLED_EDITS:
            is_labelled_M = pairs.label_M >= 0
            logits_MK = layer.compute_logits(pairs.edited_MD[is_labelled_M])
            scores[finding_id, test] = compute_margins(logits_MK, pairs.label_M[is_labelled_M])
    return scores
