"""A linear last layer, and the standardised features in which changes of it are fitted."""

from typing import NamedTuple, Self

import torch
from torch import Tensor


class Layer(NamedTuple):
    """A linear layer in float64.

    Attributes:
        weight_KD: The weights.
        bias_K: The bias, or None if the layer has none.
    """

    weight_KD: Tensor
    bias_K: Tensor | None

    def compute_logits(self, features_BD: Tensor) -> Tensor:
        """Apply the layer.

        Args:
            features_BD: Features, with any number of leading axes.

        Returns:
            The logits (B, K).
        """
        return torch.nn.functional.linear(features_BD, self.weight_KD, self.bias_K)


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
        """Build a standardiser from the mean and the spread of features.

        Args:
            features_BD: The features of unedited images.
            layer: The layer that reads them.

        Returns:
            The standardiser.
        """
        has_bias = layer.bias_K is not None
        centre_D = features_BD.mean(0) * has_bias
        return cls(centre_D, float((features_BD - centre_D).square().mean().sqrt()) or 1, has_bias)

    def standardise(self, features_BD: Tensor) -> Tensor:
        """Convert features to the inputs of a fit.

        Args:
            features_BD: Any features.

        Returns:
            The centred and scaled features, followed by the constant for the bias, (B, E).
        """
        constant_B1 = torch.full_like(features_BD[:, :1], self.has_bias)
        return torch.cat([(features_BD - self.centre_D) / self.scale, constant_B1], 1)

    def change_layer(self, layer: Layer, change_EK: Tensor) -> Layer:
        """Add a fitted change to a layer.

        Args:
            layer: The layer, which is not modified.
            change_EK: The map from standardised features to the change of the logits.

        Returns:
            The new layer, which reads the features as they are.
        """
        change_KD = change_EK[:-1].T / self.scale
        if layer.bias_K is None:
            return Layer(layer.weight_KD + change_KD, None)
        bias_K = layer.bias_K + change_EK[-1] - change_KD @ self.centre_D
        return Layer(layer.weight_KD + change_KD, bias_K)
