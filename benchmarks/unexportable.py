"""A ResNet that no exporter accepts. `benchmarks.fast_runs` loads this file as a plugin."""

import timm
from torch import Tensor, nn


class Unexportable(nn.Module):
    """A pretrained timm model behind a branch that depends on the values of its input.

    Args:
        name: The model's name in timm.
    """

    def __init__(self, name: str):
        super().__init__()
        self.network = timm.create_model(name, pretrained=True)

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Classify images.

        Args:
            x_BCHW: Normalised images.

        Returns:
            The logits (B, K).
        """
        return self.network(x_BCHW if x_BCHW.isfinite().all() else x_BCHW.nan_to_num())
