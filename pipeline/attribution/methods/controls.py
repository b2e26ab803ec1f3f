"""Control methods that ignore the model.

A good method must beat these controls. If it does not, either the method is poor or the metric
rewards something other than faithfulness.
"""

from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from scipy.ndimage import gaussian_filter, sobel
from torch import Tensor

from ...core.components.limits import above, setting, up_to
from ...inference.game import Game
from .base import MethodCoroutine, ScoringMethod, use_for_all_objectives
from .heatmaps import HeatMap, HeatmapCoroutine, rank_players_by_heatmap


@dataclass(frozen=True, kw_only=True)
class CenterGaussian(HeatMap, place="center_gaussian"):
    """A control that gives every image the same Gaussian heatmap around the centre.

    Most images show their object near the centre. The heatmap is exp(-d^2 / 2), where d is the
    distance from the centre in units of `sigma`.
    """

    component_id: ClassVar[str] = "pipeline.methods.controls.CenterGaussian"

    # The standard deviation, as a fraction of the image's side.
    sigma: float = setting(0.25, above(0))

    forwards = 0
    is_control = True

    @property
    def description(self) -> str:
        """The control's name in a protocol."""
        return f"a Gaussian in the centre whose deviation is {self.sigma:g} of the side"

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return a Gaussian heatmap (H, W) around the image's centre, without running the model."""
        yield from ()
        profiles = []
        for side in image_CHW.shape[1:]:
            offsets = (torch.arange(side, dtype=torch.float64) + 0.5) / side - 0.5
            profiles.append((-((offsets / self.sigma) ** 2) / 2).exp())
        return torch.outer(*profiles)


@dataclass(frozen=True, kw_only=True)
class BlurredRandom(ScoringMethod, place="blurred_random"):
    """A control whose heatmap is blurred Gaussian noise.

    Metrics that retrain the model or inpaint the image reward smooth orders, even random orders
    (Song et al., 2023, arXiv:2304.13836). The class has no `heat` method, because the noise depends
    on the sample key, which `heat` does not receive. The same seed and sample key give the same
    noise.
    """

    component_id: ClassVar[str] = "pipeline.methods.controls.BlurredRandom"

    # The standard deviation of the blur, as a fraction of the image's side.
    sigma: float = setting(0.1, up_to(0.25))
    seed: int = 0  # The seed of the noise.

    forwards = 0
    is_control = True
    description = "blurred noise"
    has_pooled_heatmap = True

    def explain(self, game: Game) -> MethodCoroutine:
        """Draw one random number per pixel, blur the noise and rank the players by it."""
        yield from ()
        assert game.regions_HW is not None
        noise_HW = game.rng(self.seed).standard_normal(tuple(game.regions_HW.shape))
        attribution = rank_players_by_heatmap(self._blur(noise_HW), game.regions_HW, 0)
        return use_for_all_objectives(attribution, self.objectives)

    def _blur(self, noise_HW: np.ndarray) -> Tensor:
        """Apply a Gaussian blur that ends at three standard deviations and mirrors the border."""
        sigmas = [self.sigma * side for side in noise_HW.shape]
        return torch.from_numpy(gaussian_filter(noise_HW, sigmas, mode="mirror", truncate=3.0))


@dataclass(frozen=True, kw_only=True)
class PixelNoise(ScoringMethod, place="pixel_noise"):
    """A control with uniform noise in each pixel.

    Deleting scattered pixels destroys a prediction quickly, wherever they are.
    """

    component_id: ClassVar[str] = "pipeline.methods.controls.PixelNoise"

    seed: int = 0  # The seed of the noise.

    forwards = 0
    is_control = True
    description = "uniform noise in each pixel"
    has_pooled_heatmap = True

    def explain(self, game: Game) -> MethodCoroutine:
        """Draw one random number per pixel, and rank the players by their means."""
        yield from ()
        assert game.regions_HW is not None
        noise_HW = game.rng(self.seed).random(tuple(game.regions_HW.shape), np.float32)
        attribution = rank_players_by_heatmap(torch.from_numpy(noise_HW), game.regions_HW, 0)
        return use_for_all_objectives(attribution, self.objectives)


@dataclass(frozen=True, kw_only=True)
class AlmostFlat(HeatMap, place="almost_flat"):
    """A control that is 1 except in one corner pixel, so that multiplying by it hides nothing."""

    component_id: ClassVar[str] = "pipeline.methods.controls.AlmostFlat"

    forwards = 0
    is_control = True
    description = "a map that is flat except in one corner pixel"

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the heatmap (H, W), without running the model."""
        yield from ()
        heat_HW = torch.ones(image_CHW.shape[1:])
        heat_HW[0, 0] = 0
        return heat_HW


@dataclass(frozen=True, kw_only=True)
class SobelEdges(HeatMap, place="sobel_edges"):
    """A control that is the length of the Sobel gradient of the normalised channels' mean.

    Objects have more edges than backgrounds, and edges are what an interpolation cannot restore.
    """

    component_id: ClassVar[str] = "pipeline.methods.controls.SobelEdges"

    forwards = 0
    is_control = True
    description = "an edge detector"

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the heatmap (H, W), without running the model. The border is mirrored."""
        yield from ()
        grey_HW = image_CHW.float().mean(0).numpy(force=True)
        return torch.from_numpy(np.hypot(sobel(grey_HW, 0), sobel(grey_HW, 1)))
