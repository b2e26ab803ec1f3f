"""Does an explanation stay the same when the image hardly changes?

e: the importance of the players of image x; e', x' the same after each pixel has moved by up to
`radius`, at random; |.| the Euclidean norm. Of all changed images the largest counts:
max_sensitivity (Yeh et al., NeurIPS 2019), as captum scales it: |e - e'| / |e|;
relative_stability (input stability of Agarwal et al., 2022), of images whose prediction stays the
same: (|e - e'| / |e|) / (|x - x'| / |x|). As in the authors' code norms are compared, since the
ratio of single values, as printed, has no end where a player's is 0.
"""

from collections.abc import Generator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, ClassVar, Literal, NamedTuple

import numpy as np
import torch
from torch import Tensor

from pipeline.components.limits import Component, above, at_least, setting
from pipeline.errors import UsageError
from pipeline.game import Game, Objective, Query, VariantGameQuery
from pipeline.methods import Attribution, Explanation, Method
from pipeline.metrics import Verdict, compute_player_importance, play_once
from pipeline.players import View


class _Changed(NamedTuple):
    """How far an image has moved, the prediction there, and what the method says of it."""

    distance: float
    prediction: int
    explanation: Explanation


@dataclass(frozen=True, kw_only=True)
class Stability(Component, place="judge"):
    component_id: ClassVar[str] = "pipeline.judges.stability.Stability"

    measure: Literal["max_sensitivity", "relative_stability"] = "max_sensitivity"
    samples: int = setting(10, at_least(1))  # changed images; the method explains each
    radius: float = setting(0.02, above(0))  # by which pixels move at most, 1 from black to white
    # forwards an image and method; dearer methods are refused
    most: int = setting(1000, at_least(1))
    seed: int = 0

    more_is_better: ClassVar[Mapping[str, bool]] = {
        "max_sensitivity": False,
        "relative_stability": False,
    }

    @property
    def explains_again(self) -> int:
        """How often a method is asked again."""
        return self.samples

    def forwards(self, n_players: int) -> int:
        """End points of the other games; the method's own come on top."""
        return 2 * self.samples

    def fits(self, methods: Mapping[str, Method], n_players: int) -> None:
        """Raise UsageError for methods that would take too long."""
        costs = {n: self.samples * (2 + m.most_forwards(n_players)) for n, m in methods.items()}
        if dear := [f"{name} {cost:,}" for name, cost in costs.items() if cost > self.most]:
            raise UsageError(
                f"judge.most={self.most}: {self.measure} explains each image {self.samples} times "
                f"again, which may take more forwards ({', '.join(dear)}); leave these methods "
                "out, or set judge.most or judge.samples"
            )

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """The largest change. Raises ValueError where no changed image has the same prediction."""
        if found.method is None or game.view is None:
            raise UsageError("judge: stability explains again, and needs the method and the image")
        self.fits({"this method": found.method}, game.n_players)
        place = (self, found.method, game.target)
        changed = yield from play_once(game.view, place, partial(self._changed, found, game))
        before_N = compute_player_importance(found, game.n_players)
        if not before_N.any():
            raise ValueError(f"{self.measure}: every player's importance is 0")
        ratios = []
        for one in changed:
            after_N = compute_player_importance(one.explanation[objective], game.n_players)
            change = float((after_N - before_N).norm() / before_N.norm())
            if self.measure == "max_sensitivity":
                ratios.append(change)
            elif one.prediction == int(game.ends.prediction_C[1]):
                ratios.append(change / one.distance)
        if not ratios:
            raise ValueError("relative_stability: every changed image is predicted otherwise")
        return {"measure": self.measure, "value": max(ratios)}

    def _changed(self, first: Attribution, game: Game) -> Generator[Query, Any, list[_Changed]]:
        assert game.view is not None and first.method is not None
        found, rng = [], game.rng(self.seed)
        play = partial(_explained, first.method)
        for _ in range(self.samples):
            noise_CHW = rng.uniform(-self.radius, self.radius, game.view.image_CHW.shape)
            noise_CHW = torch.from_numpy(noise_CHW.astype(np.float32))
            ask = VariantGameQuery(play, masking=first.masking, image=partial(add_noise, noise_CHW))
            prediction, explanation = yield ask
            distance = float(noise_CHW.norm() / denormalize_image(game.view).norm())
            found.append(_Changed(distance, prediction, explanation))
        return found


def _explained(method: Method, game: Game) -> Generator[Query, Any, tuple[int, Explanation]]:
    explanation = yield from method.explain(game)
    return int(game.ends.prediction_C[1]), explanation


def _std(view: View) -> Tensor:
    return torch.tensor(view.preprocessing["std"])[:, None, None]


def add_noise(noise_CHW: Tensor, view: View) -> Tensor:
    """The normalised image with noise in shares of white."""
    return view.image_CHW + noise_CHW / _std(view)


def denormalize_image(view: View) -> Tensor:
    """Pixels of an image, 0 black, 1 white (C, H, W)."""
    return view.image_CHW * _std(view) + torch.tensor(view.preprocessing["mean"])[:, None, None]
