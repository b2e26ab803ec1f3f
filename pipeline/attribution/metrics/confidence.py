"""The average drop and the increase in confidence (Chattopadhay et al., WACV 2018).

Let p be the target's probability, and q its probability when the normalised image is multiplied by
the heatmap, scaled to the range 0 to 1. The drop is max(0, p - q) / p. The increase is 1 if q > p,
and otherwise 0. Papers report both means as percentages.
"""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

from torch import Tensor
from torch.nn.functional import logsigmoid

from ...core.components.limits import setting
from ...errors import UsageError
from ...inference.game import Game, Objective, Query, VariantGameQuery
from ...inference.masking import Masking
from ...inference.masking.adversarial import Adversarial
from ...inference.masking.donors import Donors
from ...inference.masking.linear_imputation import LinearImputation
from ...inference.masking.pixel_masking import PixelMasking
from ...inference.masking.zero import Zero
from ..methods import Attribution
from .importance import compute_pixel_importance, scale_heatmap
from .measures import UNIT_RANGE, BaseMetric, Measure, Measures
from .protocol import MetricTask


@dataclass(frozen=True, kw_only=True)
class Confidence(BaseMetric, place="metric"):
    """Score how the target's probability changes when the image is multiplied by its heatmap."""

    component_id: ClassVar[str] = "pipeline.judges.confidence.Confidence"

    # average_drop: the fraction of the probability that is lost | confidence_increase: whether the
    # probability rises
    measure: Literal["average_drop", "confidence_increase"] = "average_drop"
    # What the unimportant pixels fade to. null is zero, which multiplies the normalised image, and
    # black multiplies the image before its normalisation.
    masking: Masking | None = setting(None, later=True)

    measures: ClassVar[Measures] = {
        "average_drop": Measure(
            more_is_better=False,
            value_range=UNIT_RANGE,
            follows_confidence=True,
            needs_controls=True,
        ),
        "confidence_increase": Measure(
            more_is_better=True,
            value_range=UNIT_RANGE,
            follows_confidence=True,
            needs_controls=True,
        ),
    }
    has_curve: ClassVar[bool] = False
    reads_pixels: ClassVar[bool] = True

    def __post_init__(self) -> None:
        super().__post_init__()
        has_fill = isinstance(self.masking, PixelMasking | None)
        if not has_fill or isinstance(self.masking, Adversarial | Donors | LinearImputation):
            raise UsageError(
                f"metrics: The masking of {self.measure} has no fixed fill to which pixels could "
                "fade. Use zero, black, mean or blur."
            )

    def forwards(self, n_players: int) -> int:
        """Return 2 forward passes, for the two ends of the multiplied image's game."""
        return 2

    def judge(self, attribution: Attribution, objective: Objective, game: Game) -> MetricTask:
        """Return the drop or the increase as `value`. A constant heatmap hides the whole image."""
        if game.ends.is_scalar:
            raise UsageError(
                f"metrics: The measure {self.measure} needs probabilities, but this model has a "
                "scalar output. Choose another metric, such as regions."
            )
        weight_HW = scale_heatmap(compute_pixel_importance(attribution, game)).float()
        # Log-odds keep their precision where a probability rounds to 0 or 1.
        before = game.ends.value_C[1].double()
        after = yield VariantGameQuery(
            _read_log_odds, masking=self.masking or Zero(), opacity_HW=weight_HW
        )
        if self.measure == "confidence_increase":
            return {"measure": self.measure, "value": float(after > before)}
        kept_fraction = (logsigmoid(after) - logsigmoid(before)).exp()
        return {"measure": self.measure, "value": float((1 - kept_fraction).clamp_min(0))}


def _read_log_odds(game: Game) -> Generator[Query, Any, Tensor]:
    yield from ()
    return game.ends.value_C[1].double()
