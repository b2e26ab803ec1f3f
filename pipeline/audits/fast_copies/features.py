"""The part of a model that a fast copy replaces: from images or tokens to the head's features."""

from collections.abc import Callable

import torch
from torch import Tensor, nn
from torch.utils.flop_counter import FlopCounterMode

from ...models import Model
from ...models.layers import make_example_image
from ...models.tokens import PlainTransformer

FeatureFunction = Callable[..., Tensor]
"""Maps the inputs of a `FeatureNetwork` to features (B, D), with float32 on both sides."""

EXAMPLE_ROWS = 2
"""The batch size of example tokens. An exporter would take a size of 1 for a constant."""


class FeatureNetwork(nn.Module):
    """A model without its head, as one module whose inputs are only tensors.

    `transformer` is the transformer inside `body` if the inputs are tokens, and None for images.
    """

    def __init__(self, body: nn.Module, transformer: PlainTransformer | None):
        super().__init__()
        self.body = body
        self.transformer = transformer
        self.training = False

    def forward(self, x: Tensor, patch_BL: Tensor | None = None) -> Tensor:
        """Compute the features.

        Args:
            x: Normalised images (B, C, H, W), or tokens (B, L, D).
            patch_BL: The grid index of each patch token, if the positions are rotary.

        Returns:
            The features (B, D).
        """
        if self.transformer is None:
            return self.body(x)
        return self.transformer.compute_features(x, patch_BL)


@torch.no_grad()
def build_example_inputs(model: Model, *, reads_tokens: bool) -> tuple[Tensor, ...]:
    """Build fixed inputs for the `FeatureNetwork` of a model.

    They are one image, or `EXAMPLE_ROWS` rows with a quarter of the patch tokens. For rotary
    positions, the indices of these patches follow.
    """
    x_1CHW = make_example_image(model.preprocessing["input_size"]).to(model.device)
    if not reads_tokens:
        return (x_1CHW,)
    transformer = model.transformer
    assert transformer is not None
    tokens_BLD = transformer.embed(x_1CHW).repeat(EXAMPLE_ROWS, 1, 1)
    n_patches = max(2, (tokens_BLD.shape[1] - transformer.n_prefix_tokens) // 4)
    tokens_BLD = tokens_BLD[:, : transformer.n_prefix_tokens + n_patches].contiguous()
    if not transformer.network.has_rotary_positions:
        return (tokens_BLD,)
    return tokens_BLD, torch.arange(n_patches, device=model.device).repeat(EXAMPLE_ROWS, 1)


def count_flops(model: Model) -> tuple[int, int]:
    """Count the FLOPs of one pass of a whole image: in total, and in the convolutions alone."""
    (x_1CHW,) = build_example_inputs(model, reads_tokens=False)
    counter = FlopCounterMode(display=False)
    # With gradients enabled, fused layers run as the plain operations that the counter knows.
    with torch.inference_mode(False), torch.enable_grad(), counter:
        model.encode(x_1CHW)
    flops_by_operation = counter.get_flop_counts().get("Global", {})
    conv_flops = sum(flops for name, flops in flops_by_operation.items() if "conv" in str(name))
    return counter.get_total_flops(), conv_flops
