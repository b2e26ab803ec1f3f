"""Insertion and deletion curves along the players' order, one step a player."""

from dataclasses import dataclass
from typing import ClassVar, Literal

from pipeline.components import get_component_name
from pipeline.components.limits import Component, setting
from pipeline.game import Game, Objective
from pipeline.masking import Masking
from pipeline.methods import Attribution
from pipeline.metrics import Verdict
from pipeline.metrics.curves import (
    AucRule,
    build_curve_columns,
    compute_auc,
    compute_curve_fractions,
    play_curve,
    request_curve_in_other_game,
    reverse_order,
)

Read = Literal["probability", "log_odds", "logit", "top1"]


@dataclass(frozen=True, kw_only=True)
class Regions(Component, place="judge"):
    """One step a player. `value` is the area under what is `read` of the target, or under a scalar
    output, which is no class's."""

    component_id: ClassVar[str] = "pipeline.judges.regions.Regions"

    # most | least important players first
    first: Literal["most", "least"] = setting("most", later=True)
    # what `value` is the area of: probability | log_odds | logit | top1
    read: Read = setting("probability", later=True)
    area: AucRule = setting(
        "trapezoid", later=True
    )  # trapezoid | mean: of all points but the first
    # true: the first point's top-1 is set as papers do: never with nothing inserted, always with
    # nothing deleted
    fixed_start: bool = setting(False, later=True)
    masking: Masking | None = setting(None, later=True)  # to judge under; null: curve_masking

    @property
    def measure(self) -> str:
        """What `value` is called; of a scalar output nothing else can be read."""
        measure = f"{'auc' if self.area == 'trapezoid' else 'mean'}_{self.read}"
        return measure if self.first == "most" else f"{measure}_least_first"

    def forwards(self, n_players: int) -> int:
        return n_players - 1

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        order, path = found.order, found.path
        if self.first == "least":
            order, path = reverse_order(order, game.n_players), None
        if self.masking is None:
            outputs = yield from play_curve(order, game.n_players, objective, game.ends, path)
        else:
            outputs = yield request_curve_in_other_game(order, objective, self.masking)
        row = build_curve_columns(
            outputs, compute_curve_fractions(order, game.share_N), objective, self.fixed_start
        )
        measure = self.measure
        if outputs.is_scalar:
            measure = measure.replace(self.read, "output")
        as_given = outputs.is_scalar or self.read == "logit"
        y_G = outputs.logits_CT[:, 0].numpy() if as_given else row[self.read]
        if self.masking is not None:
            row["curve_masking"] = get_component_name(self.masking)
        return row | {"measure": measure, "value": compute_auc(row["fraction"], y_G, self.area)}
