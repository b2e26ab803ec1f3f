"""Score a curve at some of its points, with an unbiased estimate of the whole curve's AUC.

A curve keeps both ends and every k-th inner point, from a random offset. The estimate is the area
under the straight line between the ends, plus k times the kept points' share of the area above that
line. Each inner point is kept for exactly one of the k offsets, so the mean over the offsets is the
whole curve's AUC. A trapezoid over the kept points would be biased instead.
"""

from collections.abc import Generator
from typing import Any, NamedTuple

import numpy as np
import torch

from ...inference.game import Coalitions, Game, Objective, Outputs, Query
from ...inference.game.definition import create_sample_rng
from ...inference.players import build_prefix_coalitions
from ..methods import Attribution
from ..methods.base import MethodTraits
from .curves import AucRule, build_curve_columns, compute_auc, play_curve

OFFSET_STREAM = 1_000_003
"""It makes the offset independent of the random numbers that methods draw for the same image."""


def choose_stride(n_inner_points: int, points: int | None) -> int:
    """Return the spacing that samples a curve at about `points` points, or 1 for None."""
    return 1 if points is None else max(1, round(n_inner_points / points))


def is_searched_curve(attribution: Attribution, game: Game) -> bool:
    """Check whether a search method has found the order under the masking that now scores it.

    Such a curve is never subsampled, because the search has evaluated it already. A stored order is
    treated alike, so that a row does not depend on earlier commands.
    """
    return MethodTraits(attribution.method).searches and attribution.masking == game.masking


class CurveSample(NamedTuple):
    """The points at which the curve of an order is scored. A stride of 1 gives the whole curve."""

    order: list[int]
    n_players: int
    stride: int = 1
    offset: int = 0

    @classmethod
    def draw(cls, order: list[int], n_players: int, points: int | None, key: str) -> CurveSample:
        """Select about `points` evenly spaced points, from an offset seeded by the image's key."""
        stride = choose_stride(n_players - 1, points)
        if stride == 1:
            return cls(order, n_players)
        offset = int(create_sample_rng(0, key, OFFSET_STREAM).integers(stride))
        return cls(order, n_players, stride, offset)

    @property
    def anchors(self) -> list[int]:
        """The points that are always scored: the ends, and the last step of an incomplete order."""
        n_steps = len(self.order)
        return sorted({0, n_steps, n_steps + (n_steps < self.n_players)})

    @property
    def kept(self) -> list[int]:
        """The indices of the scored points in the whole curve."""
        return sorted({*self.anchors, *range(1 + self.offset, len(self.order), self.stride)})

    def play(
        self, objective: Objective, game: Game, path: Outputs | None = None
    ) -> Generator[Query, Outputs, Outputs]:
        """Return the model's outputs at the kept points. `path` is as for `play_curve`."""
        if self.stride == 1 or not self.order:
            return (yield from play_curve(self.order, self.n_players, objective, game.ends, path))
        steps_C = torch.tensor(self.kept[1:-1]) - 1
        picked_CN = build_prefix_coalitions(self.order, self.n_players)[steps_C]
        empty, full = game.ends[:1], game.ends[1:]
        if objective == "insertion":
            return Outputs.cat([empty, (yield Coalitions(picked_CN)), full])
        return Outputs.cat([full, (yield Coalitions(~picked_CN)), empty])

    def build_columns(
        self,
        outputs: Outputs,
        fraction_G: np.ndarray,
        objective: Objective,
        fixed_start: bool = False,
    ) -> dict[str, Any]:
        """Convert the result of `play` to columns. `fraction_G` belongs to the whole curve."""
        columns = build_curve_columns(outputs, fraction_G[self.kept], objective, fixed_start)
        if self.stride == 1:
            return columns
        return (
            columns
            | dict.fromkeys(("auc_probability", "auc_top1", "flip"))
            | {"stride": self.stride}
        )

    def estimate_auc(
        self,
        fraction_G: np.ndarray,
        kept_values: np.ndarray,
        area: AucRule = "trapezoid",
        end: float = 1,
    ) -> float:
        """Estimate the AUC from the x values of all points and the y values of the kept points."""
        if self.stride == 1:
            return compute_auc(fraction_G, kept_values, area, end)
        kept, anchors = self.kept, self.anchors
        y_G = np.interp(fraction_G, fraction_G[anchors], kept_values[np.isin(kept, anchors)])
        y_G[kept] += self.stride * (kept_values - y_G[kept])
        return compute_auc(fraction_G, y_G, area, end)
