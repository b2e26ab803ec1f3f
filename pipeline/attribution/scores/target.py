"""The score of MoXI (CVPR 2024, Algs. 1 and 2), which is the output of the target class."""

from collections.abc import Generator
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from torch import Tensor

from ...core.components.limits import Component, one_of, setting
from ...inference.game import Coalitions, Game, Objective, Outputs, Query
from .base import SetValues
from .curve import compute_sigmoid

TIE_TOLERANCES = {"log_odds": 1e-5, "probability": 1e-7}
"""The difference below which two values count as equal, for each kind of output.

The tolerances are just above the fp32 noise. Batching therefore cannot decide between players that
have no effect, such as patches that are equal to their fill.
"""


@dataclass(frozen=True, kw_only=True)
class Target(Component, place="score"):
    """Scores a set S by the target's output v, either as sign * v(S) or as sign * v(N - S).

    MoXI (CVPR 2024, Algs. 1 and 2) uses the log-odds as v. Its insertion score is v(S), and its
    deletion score is -v(N - S). The score +v(N - S) finds the players that work against the target.
    """

    component_id: ClassVar[str] = "pipeline.scores.target.Target"

    read: Literal["log_odds", "probability"] = "log_odds"
    # The players that the model sees: picked (insertion) | others (deletion)
    visible: Literal["picked", "others"] = "picked"
    sign: int = setting(1, one_of(1, -1))  # 1 maximises the output, and -1 minimises it.

    @property
    def objectives(self) -> tuple[Objective, ...]:
        """Insertion if the picked players are visible, and deletion if they are hidden."""
        return ("insertion",) if self.visible == "picked" else ("deletion",)

    def forwards(self, n_players: int) -> tuple[int, int]:
        """Return the number of forward passes for the set-up (0) and for each set (1)."""
        return 0, 1

    def open(self, game: Game) -> Generator[Query, Any, TargetValue]:
        """Build the set function from the game's end points, without running the model."""
        yield from ()
        empty_set_outputs = game.ends[:1] if self.visible == "picked" else game.ends[1:]
        return TargetValue(self, empty_set_outputs)


class TargetValue:
    """The set function of a `Target` score for one image.

    `empty` holds the model's outputs when no player is picked.
    """

    def __init__(self, score: Target, empty: Outputs):
        self._score = score
        self.tie = TIE_TOLERANCES[score.read]
        self.start = float(self._compute_values(empty)[0])
        # If hiding players is meant to raise a target that is already predicted, nothing can flip.
        raises_by_hiding = score.visible == "others" and score.sign > 0
        self._has_no_goal = raises_by_hiding and bool(empty.top1_C[0])

    def __call__(self, picked_CN: Tensor) -> Generator[Query, Any, SetValues]:
        """Return the score of each set, at the cost of one forward pass per set."""
        shows_picked = self._score.visible == "picked"
        visible_CN = picked_CN if shows_picked else torch.from_numpy(~picked_CN.numpy())
        outputs: Outputs = yield Coalitions(visible_CN)
        is_predicted_C = outputs.mark_predicted(outputs.classes[0])
        reached_C = is_predicted_C if self._score.sign > 0 else ~is_predicted_C
        if self._has_no_goal:
            reached_C = np.zeros_like(reached_C)
        if shows_picked:
            return SetValues(self._compute_values(outputs), reached_C, shown=outputs)
        return SetValues(self._compute_values(outputs), reached_C, left=outputs)

    def chance(self, scored: SetValues) -> float | None:
        """Return the target's probability p for one set, or 1 - p if the sign is -1.

        The result is None if the score is not a log-odds value, as with `read=probability` or a
        scalar output.
        """
        outputs = scored.left if scored.shown is None else scored.shown
        if self._score.read == "probability" or outputs is None or outputs.is_scalar:
            return None
        probability = compute_sigmoid(outputs.value_array_C.item(0))
        return probability if self._score.sign > 0 else 1 - probability

    def _compute_values(self, outputs: Outputs) -> np.ndarray:
        """Return the signed log-odds or probability of the target for each row (C,)."""
        value_C = outputs.value_array_C
        if self._score.read == "probability":
            value_C = outputs.probability_C.numpy().astype(value_C.dtype)
        return value_C if self._score.sign > 0 else -value_C
