"""HSIC attribution (Novello, Fel & Vigouroux, NeurIPS 2022): how much the output depends on whether
a player is visible, whatever the direction.

Coalitions are a Sobol design, binarised at one half. With a kernel on {0, 1} that tells equal from
different and an RBF kernel L on outputs, its width their median distance, and H = I - 1/m:
HSIC_i = 2 x_i^T (H L H) x_i / (m - 1)^2, x_i the m bits of player i.
"""

import warnings
from dataclasses import dataclass
from typing import ClassVar

import torch
from scipy.stats import qmc
from torch import Tensor

from pipeline.components.limits import at_least, setting
from pipeline.game import Game, Read
from pipeline.methods import MethodCoroutine, ScoringMethod
from pipeline.methods.sampling import build_explanation, evaluate_unique_coalitions


@dataclass(frozen=True, kw_only=True)
class Hsic(ScoringMethod, place="hsic"):
    component_id: ClassVar[str] = "pipeline.methods.hsic.Hsic"

    forwards: int = setting(500, at_least(2))  # designs
    read: Read = "probability"  # probability | log_odds | logit
    seed: int = 0

    def explain(self, game: Game) -> MethodCoroutine:
        """Ask for the design. Raises ValueError where every design has one output."""
        design = qmc.Sobol(game.n_players, scramble=True, rng=game.rng(self.seed))
        with warnings.catch_warnings():  # balance at powers of two is not needed
            warnings.simplefilter("ignore", UserWarning)
            coalitions_CN = torch.from_numpy(design.random(self.forwards) > 0.5)
        value_C, asked = yield from evaluate_unique_coalitions(coalitions_CN, game, self.read)
        return build_explanation(compute_hsic(coalitions_CN.double(), value_C), asked)


def compute_hsic(x_CN: Tensor, y_C: Tensor) -> Tensor:
    """HSIC of each column of bits with the outputs, (N,)."""
    count = len(y_C)
    distance_CC = (y_C[:, None] - y_C).abs()
    width = distance_CC[torch.ones_like(distance_CC).triu(1).bool()].median()
    width = width if width > 0 else distance_CC.mean()
    if not width:
        raise ValueError("HSIC: the output is the same whatever is visible")
    kernel_CC = (-(distance_CC**2) / (2 * width**2)).exp()
    centred_CC = kernel_CC - kernel_CC.mean(0) - kernel_CC.mean(1, keepdim=True) + kernel_CC.mean()
    return 2 * (x_CN * (centred_CC @ x_CN)).sum(0) / (count - 1) ** 2
