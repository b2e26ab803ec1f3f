"""Collaboration: how little is left of the decision without the picked players.

1 - p_y(N - S), as the authors compute it; or `cosine`, as they print it: 1 - cos(F(N - S), F(N))
of features (SMDL, eq. 8).
"""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal

from torch import Tensor

from pipeline.components.limits import Component
from pipeline.scores.terms import TermInputs, compute_feature_cosine, get_target_probability


@dataclass(frozen=True, kw_only=True)
class Collaboration(Component, place="collaboration"):
    """`read`: `probability` or `cosine`."""

    component_id: ClassVar[str] = "pipeline.scores.terms.collaboration.Collaboration"

    weight: float = 1.0
    read: Literal["probability", "cosine"] = "probability"

    @property
    def needs(self) -> set[Any]:
        """Outputs of all others, for the cosine with features."""
        return {"left"} if self.read == "probability" else {"left", "features", "whole"}

    def __call__(self, seen: TermInputs) -> Tensor:
        if self.read == "probability":
            return 1 - get_target_probability(seen.left)
        return 1 - compute_feature_cosine(seen.left, seen.whole_1D)
