"""Controls that know nothing of the model: a good method beats them, a flattering judge does not.

Heat at the centre, where photographs show what they are of; and blurred noise, since smooth orders
alone are rewarded by judges that retrain or fill in (Song et al., 2023, arXiv:2304.13836).
"""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from scipy.ndimage import gaussian_filter
from torch import Tensor

from pipeline.components.limits import above, setting, up_to
from pipeline.game import Game
from pipeline.methods import (
    HeatMap,
    HeatmapCoroutine,
    MethodCoroutine,
    ScoringMethod,
    rank_players_by_heatmap,
    use_for_all_objectives,
)


@dataclass(frozen=True, kw_only=True)
class CenterGaussian(HeatMap, place="center_gaussian"):
    """exp(-d^2 / 2), d the distance from the centre in units of `sigma` sides, for every image."""

    component_id: ClassVar[str] = "pipeline.methods.controls.CenterGaussian"

    sigma: float = setting(0.25, above(0))  # of a side

    forwards = 0

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        yield from ()
        falls = []
        for side in image_CHW.shape[1:]:
            place_S = (torch.arange(side, dtype=torch.float64) + 0.5) / side - 0.5
            falls.append((-((place_S / self.sigma) ** 2) / 2).exp())
        return torch.outer(*falls)


@dataclass(frozen=True, kw_only=True)
class BlurredRandom(ScoringMethod, place="blurred_random"):
    """Gaussian noise, a number a pixel, blurred by `sigma` sides of the image; the same for the
    same `seed` and sample key. It has no heat of its own: a key is not known to an image alone."""

    component_id: ClassVar[str] = "pipeline.methods.controls.BlurredRandom"

    sigma: float = setting(0.1, up_to(0.25))  # of a side
    seed: int = 0

    forwards = 0

    def explain(self, game: Game) -> MethodCoroutine:
        yield from ()
        assert game.regions_HW is not None
        noise_HW = game.rng(self.seed).standard_normal(tuple(game.regions_HW.shape))
        found = rank_players_by_heatmap(self._blurred(noise_HW), game.regions_HW, 0)
        return use_for_all_objectives(found, self.objectives)

    def _blurred(self, noise_HW: np.ndarray) -> Tensor:
        """Over three standard deviations each way, reflected at the border."""
        sigmas = [self.sigma * side for side in noise_HW.shape]
        return torch.from_numpy(gaussian_filter(noise_HW, sigmas, mode="mirror", truncate=3.0))
