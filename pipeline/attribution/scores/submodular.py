"""The score of SMDL (ICLR 2024, eq. 9), which is a weighted sum of terms."""

from collections.abc import Generator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

import torch
from torch import Tensor

from ...core.components.limits import Component
from ...errors import UsageError
from ...inference.game import Coalitions, Game, Objective, Outputs, Query
from ...models import Model
from .base import SetValues
from .terms.base import Term, TermInputs, TermRequirement
from .terms.collaboration import Collaboration
from .terms.confidence import Confidence
from .terms.consistency import Consistency
from .terms.effectiveness import Effectiveness, compute_angular_distances

TIE_TOLERANCE_PER_TERM = 2e-6
"""The tie tolerance of a term with weight 1. It is just above the fp32 noise of a probability."""


def build_iclr_terms() -> dict[str, Term]:
    """Build the four terms of the SMDL paper, as the authors' code computes them."""
    return {
        "confidence": Confidence(),
        "effectiveness": Effectiveness(),
        "consistency": Consistency(),
        "collaboration": Collaboration(),
    }


@dataclass(frozen=True, kw_only=True)
class Submodular(Component):
    """Scores a set S by a weighted sum of terms (SMDL, ICLR 2024, eq. 9).

    A term can evaluate the image with only S visible or with S hidden. If the terms use both
    images, one search serves both insertion and deletion.

    The name follows the paper. With these terms, the score is in general neither monotone nor
    submodular, so greedy search has no approximation guarantee. The names in `terms` are freely
    chosen. A term with the weight 0 costs nothing.
    """

    component_id: ClassVar[str] = "pipeline.scores.submodular.Submodular"
    explains = "several"

    terms: Mapping[str, Term] = field(default_factory=build_iclr_terms)

    def __post_init__(self):
        """Raise UsageError if every term has the weight 0."""
        if not self.active_terms:
            raise UsageError(
                "score.terms: Every weight is 0. Give at least one term a weight other than 0, as "
                "in methods.<method>.score.terms.consistency.weight=1."
            )

    @property
    def active_terms(self) -> list[Term]:
        """The terms whose weight is not 0."""
        return [term for term in self.terms.values() if term.weight]

    @property
    def needs(self) -> set[TermRequirement]:
        """The inputs that at least one active term needs."""
        return {requirement for term in self.active_terms for requirement in term.needs}

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """The objectives whose images the terms evaluate. All of them share one order."""
        if "left" not in self.needs:
            return ("insertion",)
        return ("insertion", "deletion") if "shown" in self.needs else ("deletion",)

    def of_model(self, model: Model) -> dict[str, str]:
        """Return the fingerprint's entry on the model's features, if a term reads them."""
        return model.feature_identity if self.needs & {"features", "singles", "whole"} else {}

    def forwards(self, n_players: int) -> tuple[int, int]:
        """Return the number of forward passes for the set-up, and the number for each set.

        The set-up evaluates the single players and the whole image if a term needs their features.
        A set costs two forward passes if the terms need it both visible and hidden.
        """
        setup_forwards = n_players * ("singles" in self.needs) + ("whole" in self.needs)
        forwards_per_set = max(1, len({"shown", "left"} & self.needs))
        return setup_forwards, forwards_per_set

    def open(self, game: Game) -> Generator[Query, Any, SubmodularValue]:
        """Return the image's set function, after computing the features that its terms need."""
        needs = self.needs
        needs_entropy = "entropy" in needs
        distances_NN = None
        if "singles" in needs:
            singles_NN = torch.eye(game.n_players, dtype=torch.bool)
            singles: Outputs = yield Coalitions(singles_NN, needs_entropy, features=True)
            assert singles.features_CD is not None
            distances_NN = compute_angular_distances(singles.features_CD)
        whole_1D = None
        if "whole" in needs:
            full_1N = torch.ones(1, game.n_players, dtype=torch.bool)
            full: Outputs = yield Coalitions(full_1N, needs_entropy, features=True)
            whole_1D = full.features_CD
        empty_set_inputs = TermInputs(
            picked_CN=torch.zeros(1, game.n_players, dtype=torch.bool),
            shown=game.ends[:1],
            left=game.ends[1:],
            distances_NN=distances_NN,
            whole_1D=whole_1D,
        )
        return SubmodularValue(self, empty_set_inputs)


class SubmodularValue:
    """The set function of a `Submodular` score for one image.

    `empty` holds the inputs of the terms when no player is picked.
    """

    def __init__(self, score: Submodular, empty: TermInputs):
        self._terms = score.active_terms
        self._needs = score.needs
        self._empty_set_inputs = empty
        self.tie = TIE_TOLERANCE_PER_TERM * sum(abs(term.weight) for term in self._terms)
        # The game's end points have no features, so terms that need features have no start value.
        self.start = None if "features" in self._needs else float(self._sum_terms(empty)[0])

    def __call__(self, picked_CN: Tensor) -> Generator[Query, Any, SetValues]:
        """Return each set's weighted sum of terms, with the set visible, hidden or both."""
        needs_left = "left" in self._needs
        needs_shown = "shown" in self._needs or not needs_left
        coalitions = []
        if needs_shown:
            coalitions.append(picked_CN)
        if needs_left:
            coalitions.append(~picked_CN)
        outputs: Outputs = yield Coalitions(
            torch.cat(coalitions),
            entropy="entropy" in self._needs,
            features="features" in self._needs,
        )
        n_sets = len(picked_CN)
        shown = outputs[:n_sets] if needs_shown else None
        left = outputs[-n_sets:] if needs_left else None
        inputs = replace(self._empty_set_inputs, picked_CN=picked_CN, shown=shown, left=left)
        reached_C = shown.top1_C if shown is not None else ~outputs.top1_C
        return SetValues(
            self._sum_terms(inputs), reached_C, _drop_features(shown), _drop_features(left)
        )

    def _sum_terms(self, inputs: TermInputs) -> Tensor:
        """Return the weighted sum of the terms for each set (C,)."""
        values = [term.weight * term(inputs) for term in self._terms]
        return torch.stack(values).sum(0)


def _drop_features(outputs: Outputs | None) -> Outputs | None:
    """Return the outputs without features, so that their memory is freed. None stays None."""
    return None if outputs is None else replace(outputs, features_CD=None)
