"""The collaboration term of SMDL (ICLR 2024, eq. 8)."""

from dataclasses import dataclass
from typing import Any, ClassVar, Literal

from torch import Tensor

from ...components.limits import Component
from .base import TermInputs, compute_feature_cosine, get_target_probability


@dataclass(frozen=True, kw_only=True)
class Collaboration(Component, place="collaboration"):
    """Rewards a set S if little evidence remains when S is hidden (SMDL, ICLR 2024, eq. 8).

    Attributes:
        weight: The term's factor in the score.
        read: `probability` computes 1 - p_y(N - S), as the authors' code does. `cosine` computes
            1 - cos(F(N - S), F(N)) of the features F, as the paper prints it.
    """

    component_id: ClassVar[str] = "pipeline.scores.terms.collaboration.Collaboration"

    weight: float = 1.0
    read: Literal["probability", "cosine"] = "probability"

    @property
    def needs(self) -> set[Any]:
        """The outputs with the picked players hidden. The cosine also needs features."""
        return {"left"} if self.read == "probability" else {"left", "features", "whole"}

    def __call__(self, seen: TermInputs) -> Tensor:
        """Return 1 minus the probability or the cosine of the image without each set."""
        if self.read == "probability":
            return 1 - get_target_probability(seen.left)
        return 1 - compute_feature_cosine(seen.left, seen.whole_1D)
