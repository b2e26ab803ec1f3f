"""Choose and fit the last layer, so that every image is judged by a layer that has not seen it.

Each fold gets a layer that is both chosen and fitted on the other folds (nested cross-validation).
The same procedure on all folds gives the layer that is saved.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, NamedTuple, Protocol

import torch
from torch import Tensor

from .features import ImageFeatures
from .layer import Layer
from .plan import N_FOLDS

Scores = Mapping[tuple[Any, ...], Tensor]
"""What a layer achieves on held-out images, by name. The last axis counts images or pairs."""


class Candidate(NamedTuple):
    """The values that define one candidate for the layer.

    Attributes:
        kind: `biases`, `balanced` or `invariant`.
        penalty: The factor on the regularisation.
        strength: The factor on the change that undoes the cues.
        offset: What is added to the bias of the class of each context or concept. It trades the
            class's recall against what is left of the shortcut.
        anchor: The regularisation pulls the weights towards this multiple of the original weights.
    """

    kind: str
    penalty: float
    strength: float = 1.0
    offset: float = 0.0
    anchor: float = 1.0


class LayerSearch(Protocol):
    """A family of candidates for the last layer, and the measure by which one is chosen."""

    def iter_candidates(self, images: ImageFeatures) -> Iterator[tuple[Candidate, Layer]]:
        """Fit every candidate. Which candidates exist must not depend on the images."""
        ...

    def build_judge(self, held_out: ImageFeatures) -> Callable[[Layer], Scores]:
        """Return the function that scores a layer on some images."""
        ...

    def rank(self, candidate: Candidate, scores: Scores) -> tuple[float, ...]:
        """Return a key by which the best candidate comes first."""
        ...


@dataclass(frozen=True)
class CrossFit:
    """The outcome of a search for the last layer.

    Attributes:
        layer: The new layer, which was fitted to all images.
        candidate: The values that gave `layer`.
        fold_layers: For each fold, the layer that was chosen and fitted without it.
    """

    original: Layer
    layer: Layer
    candidate: Candidate
    fold_layers: Sequence[Layer]

    def predict(self, features_BD: Tensor, fold_B: Tensor) -> Tensor:
        """Return the classes (2, B) that images of some folds get before and after the repair."""
        return self.compute_logits(features_BD, fold_B).argmax(2)

    def compute_logits(self, features_BD: Tensor, fold_B: Tensor) -> Tensor:
        """Return the logits (2, B, K) behind `predict`."""
        logits_2BK = self.original.compute_logits(features_BD).repeat(2, 1, 1)
        for fold, layer in enumerate(self.fold_layers):
            is_inside_B = fold_B == fold
            logits_2BK[1, is_inside_B] = layer.compute_logits(features_BD[is_inside_B])
        return logits_2BK


def cross_fit(search: LayerSearch, original: Layer, images: ImageFeatures) -> CrossFit:
    """Choose and fit a layer for each fold, and one for all images."""
    folds = range(N_FOLDS)
    judges = [search.build_judge(images.select(images.fold_N == fold)) for fold in folds]

    def fit_without(*left_out: int) -> Iterator[tuple[Candidate, Layer]]:
        """Fit the candidates to the images outside some folds."""
        is_left_out_N = torch.isin(images.fold_N, torch.tensor(left_out))
        return search.iter_candidates(images.select(~is_left_out_N))

    # A fit without two folds is scored on each of them, for the choice of the other's layer.
    inner_scores = [defaultdict[Candidate, list[Scores]](list) for _ in folds]
    for first, second in combinations(folds, 2):
        for candidate, layer in fit_without(first, second):
            inner_scores[first][candidate].append(judges[second](layer))
            inner_scores[second][candidate].append(judges[first](layer))

    outer_scores = defaultdict[Candidate, list[Scores]](list)
    fold_layers = []
    for fold in folds:
        best = _choose_candidate(search, inner_scores[fold])
        for candidate, layer in fit_without(fold):
            outer_scores[candidate].append(judges[fold](layer))
            if candidate == best:
                fold_layers.append(layer)
    best = _choose_candidate(search, outer_scores)
    layer = next(layer for candidate, layer in fit_without() if candidate == best)
    return CrossFit(original, layer, best, fold_layers)


def _choose_candidate(search: LayerSearch, scores: Mapping[Candidate, list[Scores]]) -> Candidate:
    """Return the candidate that ranks first once its scores on several folds are pooled."""

    def rank(candidate: Candidate) -> tuple[float, ...]:
        """Pool the scores of one candidate, and return its key."""
        parts = defaultdict[tuple[Any, ...], list[Tensor]](list)
        for fold_scores in scores[candidate]:
            for name, values in fold_scores.items():
                parts[name].append(values)
        return search.rank(candidate, {name: torch.cat(parts[name], -1) for name in parts})

    return min(scores, key=rank)
