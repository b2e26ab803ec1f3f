"""LIME (Ribeiro, Singh & Guestrin, KDD 2016): a linear model of coalitions near the whole image.

Weighted ridge regression of f(S) on which players are visible. Coalitions are uniform; their weight
is sqrt(exp(-d^2 / width^2)) with d = 1 - sqrt(|S| / n), the cosine distance to the whole, as for
images in the authors' package. The scores are the slopes.
"""

from dataclasses import dataclass
from typing import ClassVar

import torch
from torch import Tensor

from pipeline.components.limits import above, at_least, setting
from pipeline.game import Game, Read
from pipeline.methods import MethodCoroutine, ScoringMethod
from pipeline.methods.sampling import build_explanation, evaluate_unique_coalitions


@dataclass(frozen=True, kw_only=True)
class Lime(ScoringMethod, place="lime"):
    component_id: ClassVar[str] = "pipeline.methods.lime.Lime"

    forwards: int = setting(1000, at_least(1))  # coalitions at the most
    width: float = setting(0.25, above(0))  # of the kernel, in cosine distance
    ridge: float = setting(1.0, above(0))  # penalty of the slopes
    read: Read = "probability"  # probability | log_odds | logit
    seed: int = 0

    def explain(self, game: Game) -> MethodCoroutine:
        """Ask for random coalitions; the whole image, which is known, is one more."""
        n, rng = game.n_players, game.rng(self.seed)
        drawn_CN = torch.from_numpy(rng.random((self.forwards, n)) < 0.5)
        every_CN = torch.cat([torch.ones(1, n, dtype=torch.bool), drawn_CN])
        value_C, asked = yield from evaluate_unique_coalitions(every_CN, game, self.read)
        distance_C = 1 - (every_CN.double().mean(1)).sqrt()
        weight_C = (-((distance_C / self.width) ** 2) / 2).exp()
        return build_explanation(
            fit_ridge_regression(every_CN.double(), value_C, weight_C, self.ridge), asked
        )


def fit_ridge_regression(x_CN: Tensor, y_C: Tensor, weight_C: Tensor, ridge: float) -> Tensor:
    """Weighted ridge regression with an intercept that is not penalised: slopes (N,)."""
    share_C = weight_C / weight_C.sum()
    x_CN, y_C = x_CN - share_C @ x_CN, y_C - share_C @ y_C
    xw_NC = x_CN.T * weight_C
    return torch.linalg.solve(
        xw_NC @ x_CN + ridge * torch.eye(x_CN.shape[1], dtype=x_CN.dtype), xw_NC @ y_C
    )
