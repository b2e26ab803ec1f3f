"""A linear last layer, and what the fits of changes to it share."""

from collections.abc import Callable
from typing import NamedTuple, Self

import numpy as np
import torch
from scipy import optimize
from torch import Tensor

MAX_FEATURES = 4096
"""The fit of a cue takes time in proportion to the cube of the number of features."""
MAX_ITERATIONS = 200
MIN_IMPROVEMENT = 1e-6


class Layer(NamedTuple):
    """A linear layer in float64."""

    weight_KD: Tensor
    bias_K: Tensor | None

    def compute_logits(self, features_BD: Tensor) -> Tensor:
        """Apply the layer to features with any number of leading axes."""
        return torch.nn.functional.linear(features_BD, self.weight_KD, self.bias_K)

    def scale(self, factor: float) -> Layer:
        """Return the layer whose logits are a multiple of this layer's."""
        return Layer(factor * self.weight_KD, None if self.bias_K is None else factor * self.bias_K)


class Standardiser(NamedTuple):
    """Centres and scales features, so that one penalty suits all models.

    It also appends a constant for the bias, so D features become E = D + 1 inputs of the fit.

    Attributes:
        centre_D: The mean feature vector. It is 0 for a layer without a bias.
        scale: The root mean square of the centred features.
        has_bias: Whether the last input is 1. Otherwise it is 0.
    """

    centre_D: Tensor
    scale: float
    has_bias: bool

    @classmethod
    def from_features(cls, features_BD: Tensor, layer: Layer) -> Self:
        """Build a standardiser from the mean and the spread of features."""
        has_bias = layer.bias_K is not None
        centre_D = features_BD.mean(0) * has_bias
        return cls(centre_D, float((features_BD - centre_D).square().mean().sqrt()) or 1, has_bias)

    def standardise(self, features_BD: Tensor) -> Tensor:
        """Centre and scale features, and append the constant for the bias, which gives (B, E)."""
        constant_B1 = torch.full_like(features_BD[:, :1], self.has_bias)
        return torch.cat([(features_BD - self.centre_D) / self.scale, constant_B1], 1)

    def change_layer(self, layer: Layer, change_EK: Tensor) -> Layer:
        """Return a copy of `layer` plus a change that was fitted to standardised features."""
        change_KD = change_EK[:-1].T / self.scale
        if layer.bias_K is None:
            return Layer(layer.weight_KD + change_KD, None)
        bias_K = layer.bias_K + change_EK[-1] - change_KD @ self.centre_D
        return Layer(layer.weight_KD + change_KD, bias_K)


def compute_margins(logits_BK: Tensor, class_B: Tensor | int) -> Tensor:
    """Return the logit of a class minus the largest other logit."""
    index_B1 = torch.as_tensor(class_B).expand(logits_BK.shape[:-1])[..., None]
    rival_B = logits_BK.scatter(-1, index_B1, -torch.inf).amax(-1)
    return logits_BK.gather(-1, index_B1)[..., 0] - rival_B


def minimise(
    compute_loss: Callable[[Tensor], tuple[Tensor, Tensor]], shape: tuple[int, ...]
) -> Tensor:
    """Run L-BFGS from zeros on a function that returns a loss and its gradient in float64."""

    def evaluate(values: np.ndarray) -> tuple[float, np.ndarray]:
        """Call the function with SciPy's flat arrays."""
        loss, gradient = compute_loss(torch.from_numpy(values).view(shape))
        return float(loss), gradient.flatten().numpy()

    options = {"maxiter": MAX_ITERATIONS, "ftol": MIN_IMPROVEMENT}
    start = np.zeros(shape).ravel()
    solution = optimize.minimize(evaluate, start, jac=True, method="L-BFGS-B", options=options)
    return torch.from_numpy(solution.x).view(shape)
