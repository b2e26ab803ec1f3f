"""Does a method look at the model at all? Parameter randomisation (Adebayo et al., NeurIPS 2018).

The image is explained again on a model whose weights are shuffled, each tensor within itself, and
both explanations are compared by rank correlation. Near 1: the method explains one as the other.
"""

import copy
from collections.abc import Generator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, ClassVar
from weakref import WeakKeyDictionary

import numpy as np
import torch
from scipy.stats import spearmanr
from torch import nn

from pipeline.components.limits import Component
from pipeline.engine import ForwardCounter, ProgramWrapper
from pipeline.errors import UsageError
from pipeline.game import Game, Objective, Query, VariantGameQuery
from pipeline.methods import Attribution
from pipeline.metrics import Verdict, compute_player_importance, play_once
from pipeline.models import Model


@dataclass(frozen=True, kw_only=True)
class Sanity(Component):
    """`seed`: of the shuffle, the same for every image. What a method costs is spent again."""

    component_id: ClassVar[str] = "pipeline.judges.sanity.Sanity"

    seed: int = 0

    version: ClassVar[int] = 2
    more_is_better: ClassVar[Mapping[str, bool]] = {"sanity": False}
    explains_again: ClassVar[bool] = True

    def forwards(self, n_players: int) -> int:
        """End points of the other game; the method's own come on top."""
        return 2

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """Spearman's correlation of the players' importance; 0 where the other model's explanation
        ranks nothing."""
        if found.method is None or game.view is None:
            raise UsageError("judge: sanity explains again, and needs the method and the image")
        on = partial(ShuffledWeightsProgram, seed=self.seed)
        try:
            again = partial(
                _asked, VariantGameQuery(found.method.explain, masking=found.masking, through=on)
            )
            place = (self, found.method, game.target)
            other = (yield from play_once(game.view, place, again))[objective]
        except ValueError:  # a constant heat map, say
            return {"measure": "sanity", "value": 0.0}
        before_N, after_N = (
            compute_player_importance(one, game.n_players).numpy() for one in (found, other)
        )
        if np.ptp(before_N) == 0 or np.ptp(after_N) == 0:
            return {"measure": "sanity", "value": 0.0}
        agreement: Any = spearmanr(before_N, after_N)
        return {"measure": "sanity", "value": float(agreement.statistic)}


def _asked(question: Query) -> Generator[Query, Any, Any]:
    return (yield question)


@dataclass(frozen=True)
class ShuffledWeightsProgram(ProgramWrapper):
    """A program that runs the model with shuffled weights."""

    seed: int

    def launch(self, model: Model, pieces: list[Any], spent: ForwardCounter) -> Any:
        return self.program.launch(shuffle_model_weights(model, self.seed), pieces, spent)


_SHUFFLED: WeakKeyDictionary[nn.Module, dict[int, Model]] = WeakKeyDictionary()


def shuffle_model_weights(model: Model, seed: int) -> Model:
    """The model with the numbers of each of its parameters in another order; kept as long as the
    model itself, beside which it takes the same memory again."""
    known = _SHUFFLED.setdefault(model.module, {})
    if seed not in known:
        module, generator = copy.deepcopy(model.module), torch.Generator().manual_seed(seed)
        with torch.no_grad():
            for parameter in module.parameters():
                order = torch.randperm(parameter.numel(), generator=generator)
                flat = parameter.flatten()[order.to(parameter.device)]
                parameter.copy_(flat.view_as(parameter))
        known.clear()
        known[seed] = replace(model, module=module)
    return known[seed]
