"""Explain any class, even a class that the model does not predict (MoXI, CVPR 2024, Fig. 5)."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch

from ...core.components.limits import Component
from ...inference.game import Coalitions, Game, Objective, Outputs
from ...inference.game.outputs import THRESHOLD_RULE
from ...models import Model
from ..scores.target import TIE_TOLERANCES
from ..searches import argmax_with_ties, build_candidate_sets
from .base import Attribution, MethodCoroutine


@dataclass(frozen=True, kw_only=True)
class ClassTargeted(Component):
    """Deletes players until the target is predicted, and then until it is no longer predicted.

    This is the two-phase deletion of MoXI (CVPR 2024, Fig. 5). Let t be the target, c0 the
    prediction on the whole image, and d(b) = z(V) - z(V - b) the drop of a logit z when player b is
    hidden from the visible players V.

    - Phase A runs until t is the prediction. It hides the player that lowers z_c0 - z_t most, among
      the players that support c0 and hurt t (d_c0 > 0 and d_t < 0). If no player meets both
      conditions, it chooses among all players. For a multi-label model, it raises z_t most.
    - Phase B runs while t is the prediction. It hides the player that lowers the target's log-odds
      most. The players of phase B are the players that support t.

    The order lists the players of phase A and then the players of phase B. If the target is already
    the prediction, phase A is empty, and the method is greedy deletion until the prediction flips.

    The method has no settings. Its `Attribution.details` has these keys:

    - `reached`: whether t became the prediction.
    - `phase_a`, `phase_b`: the number of players hidden in each phase.
    - `without_candidate`: the number of steps of phase A in which no player met both conditions.
    """

    component_id: ClassVar[str] = "pipeline.methods.class_targeted.ClassTargeted"
    explains = "log_odds"
    reads_logits = True

    searches = True
    scored = False
    objectives: ClassVar[tuple[Objective, ...]] = ("deletion",)

    def of_model(self, model: Model) -> Mapping[str, str]:
        """Add to the fingerprint how a multi-label model's prediction ends a phase."""
        return THRESHOLD_RULE if model.is_multi_label else {}

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes: n(n+1)/2 for n players.

        Each step evaluates all players that are still visible.
        """
        return n_players * (n_players + 1) // 2

    def explain(self, game: Game) -> MethodCoroutine:
        """Return a deletion order that ends when the target stops being the prediction.

        The order holds all players if that never happens. There is no insertion order.
        """
        hidden_N = np.zeros(game.n_players, dtype=bool)
        current = game.ends[1:]
        order: list[int] = []
        path: list[Outputs] = []
        evaluations = n_phase_a = n_without_candidate = 0
        in_phase_b = bool(current.top1_C[0])
        while len(order) < game.n_players:
            visible = np.flatnonzero(~hidden_N)
            outputs = yield Coalitions(~build_candidate_sets(hidden_N, visible))
            evaluations += len(visible)
            if in_phase_b:
                best = argmax_with_ties(-outputs.value_C, TIE_TOLERANCES["log_odds"])
            else:
                best, has_candidate = _select_phase_a_removal(current, outputs)
                n_without_candidate += int(not has_candidate)
                n_phase_a += 1
            order.append(int(visible[best]))
            hidden_N[visible[best]] = True
            current = outputs[best : best + 1]
            path.append(current)
            if current.top1_C[0]:
                in_phase_b = True
            elif in_phase_b:
                break
        details = {
            "reached": in_phase_b,
            "phase_a": n_phase_a,
            "phase_b": len(order) - n_phase_a,
            "without_candidate": n_without_candidate,
        }
        attribution = Attribution(
            order=order, evaluations=evaluations, path=Outputs.cat(path), details=details
        )
        return {"deletion": attribution}


def _select_phase_a_removal(current: Outputs, removals: Outputs) -> tuple[int, bool]:
    """Choose the removal that most reduces the original prediction's lead over the target.

    Also return whether any removal both lowers the logit of the original prediction and raises the
    logit of the target. The target of a multi-label model has no rival, and only has to rise.
    """
    if current.is_multi_label:
        best = argmax_with_ties(removals.value_C, TIE_TOLERANCES["log_odds"])
        return best, bool(removals.value_C[best] > current.value_C[0])
    target_drop_C = current.logits_CT[0, 0] - removals.logits_CT[:, 0]
    rival_drop_C = current.logits_CT[0, 1] - removals.logits_CT[:, 1]
    is_candidate_C = (rival_drop_C > 0) & (target_drop_C < 0)
    has_candidate = bool(is_candidate_C.any())
    lead_drop_C = rival_drop_C - target_drop_C
    if has_candidate:
        lead_drop_C = lead_drop_C.where(is_candidate_C, -torch.inf)
    return argmax_with_ties(lead_drop_C, TIE_TOLERANCES["log_odds"]), has_candidate
