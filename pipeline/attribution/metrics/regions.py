"""The default metric: the AUC of an insertion or deletion curve with one step per player."""

from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Literal

from ...core.components import get_component_name
from ...core.components.limits import Component, setting
from ...inference.game import Game, Objective, VariantGameQuery
from ...inference.masking import Masking
from ..methods import Attribution
from .curve_sampling import CurveSample, is_searched_curve
from .curves import AucRule, compute_curve_fractions, reverse_order
from .protocol import Verdict

CurveQuantity = Literal["probability", "log_odds", "logit", "top1"]


@dataclass(frozen=True, kw_only=True)
class Regions(Component, place="judge"):
    """Score an order by the AUC of a curve that inserts or deletes one player per step.

    For a model with a scalar output, `read` has no effect and the curve is that output.
    """

    component_id: ClassVar[str] = "pipeline.judges.regions.Regions"

    # most | least: whether the most or the least important players come first
    first: Literal["most", "least"] = setting("most", later=True)
    # The quantity whose AUC is the row's value: probability | log_odds | logit | top1
    read: CurveQuantity = setting("probability", later=True)
    # trapezoid: the trapezoid rule | mean: the mean of all points except the first
    area: AucRule = setting("trapezoid", later=True)
    # true sets the first top-1 value as some papers do: false when nothing is inserted, and true
    # when nothing is deleted.
    fixed_start: bool = setting(False, later=True)
    # The masking of the curve. null uses curve_masking.
    masking: Masking | None = setting(None, later=True)

    reads_pixels: ClassVar[bool] = False

    @property
    def measure(self) -> str:
        """The name of the result for a classifier, such as `auc_probability` or `mean_top1`."""
        prefix = "auc" if self.area == "trapezoid" else "mean"
        suffix = "" if self.first == "most" else "_least_first"
        return f"{prefix}_{self.read}{suffix}"

    def forwards(self, n_players: int) -> int:
        """Return the number of forward passes for one curve: one per point between its ends."""
        return n_players - 1

    def follows_order(self, objective: Objective) -> bool:
        """Return whether the curve takes the players in the order of the method."""
        return self.first == "most"

    def judge(
        self, attribution: Attribution, objective: Objective, game: Game, points: int | None = None
    ) -> Verdict:
        """Evaluate the curve, and return its columns with the AUC of `read` as `value`.

        For a scalar output, the raw output replaces `read`, also in the name in `measure`. With
        `area=mean`, the value is the mean of the curve's points after the first.
        """
        order = attribution.order
        path = attribution.path
        if self.first == "least":
            order = reverse_order(order, game.n_players)
            path = None
        elif self.masking is None and is_searched_curve(attribution, game):
            points = None
        sample = CurveSample.draw(order, game.n_players, points, game.key)
        if self.masking is None:
            outputs = yield from sample.play(objective, game, path)
        else:
            outputs = yield VariantGameQuery(partial(sample.play, objective), masking=self.masking)

        fraction_G = compute_curve_fractions(order, game.share_N)
        columns = sample.build_columns(outputs, fraction_G, objective, self.fixed_start)
        if self.masking is not None:
            columns["curve_masking"] = get_component_name(self.masking)
        measure = self.measure.replace(self.read, "output") if outputs.is_scalar else self.measure
        uses_raw_output = outputs.is_scalar or self.read == "logit"
        y_G = outputs.logits_CT[:, 0].numpy() if uses_raw_output else columns[self.read]
        return columns | {
            "measure": measure,
            "value": sample.estimate_auc(fraction_G, y_G, self.area),
        }
