"""Consistency: how much the picked players alone say what the whole image says.

p_y(S), the probability of the target, as the authors compute it; or `cosine`, as they print it:
cos(F(S), F(N)) of features (SMDL, eq. 7).
"""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal

from torch import Tensor

from pipeline.components.limits import Component
from pipeline.scores.terms import TermInputs, compute_feature_cosine, get_target_probability


@dataclass(frozen=True, kw_only=True)
class Consistency(Component, place="consistency"):
    """`read`: `probability` or `cosine`."""

    component_id: ClassVar[str] = "pipeline.scores.terms.consistency.Consistency"

    weight: float = 1.0
    read: Literal["probability", "cosine"] = "probability"

    @property
    def needs(self) -> set[Any]:
        """Outputs of the picked, for the cosine with features."""
        return {"shown"} if self.read == "probability" else {"shown", "features", "whole"}

    def __call__(self, seen: TermInputs) -> Tensor:
        if self.read == "probability":
            return get_target_probability(seen.shown)
        return compute_feature_cosine(seen.shown, seen.whole_1D)
