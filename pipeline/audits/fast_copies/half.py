"""Run a copy of a model in bf16 or fp16, with PyTorch on the model's own device."""

import copy
from itertools import accumulate, pairwise

import torch
from torch import Tensor

from ...core.system.devices import choose_memory_format
from ...inference.engine.budget import get_size_step
from ...inference.masking.batch_budget import count_image_tokens
from ...models import Model
from ...models.loading import suits_channels_last
from ...models.tokens import find_plain_transformer
from .features import FeatureNetwork

HALF_DTYPES = {"bf16": torch.bfloat16, "fp16": torch.float16}
CPU_TOKENS_PER_CALL, MAX_CPU_ROWS_PER_CALL = 784, 8


class HalfNetwork:
    """Computes a model's features in a 16-bit format.

    PyTorch chooses its kernels by the batch size, and each kernel rounds differently. On a CPU, all
    calls for rows of one length are therefore padded to the same size, so that a row gets the same
    result in any batch. A GPU computes each of the engine's batches in one call, because the engine
    fits them to the device's memory. Their sizes are rounded, so that few kernels are needed.

    Args:
        model: The model in fp32, which is not changed.
        precision: `bf16` or `fp16`.
        reads_tokens: Whether the inputs are tokens instead of images.

    Raises:
        ValueError: If tokens are read, and the transformer does not run in this format.
    """

    def __init__(self, model: Model, precision: str, *, reads_tokens: bool):
        self._dtype = HALF_DTYPES[precision]
        body = copy.deepcopy(model.body).to(self._dtype)
        if suits_channels_last(model.module):  # On a GPU, the original has the default layout.
            layout = choose_memory_format(model.device, self._dtype)
            body.to(memory_format=layout)  # type: ignore[call-overload]
        transformer = None
        if reads_tokens:
            like = torch.empty(0, device=model.device, dtype=self._dtype)
            transformer = find_plain_transformer(body, model.preprocessing["input_size"], like)
            if transformer is None:
                raise ValueError(f"The transformer does not run in {precision}.")
        self._network = FeatureNetwork(body, transformer)
        self._image_tokens = None if reads_tokens else count_image_tokens(model)

    def __call__(self, x: Tensor, *patch_indices: Tensor) -> Tensor:
        """Return the float32 features (B, D) for the inputs of a `FeatureNetwork`."""
        n_rows = len(x)
        inputs = (x.to(self._dtype), *patch_indices)
        call_sizes = plan_call_sizes(n_rows, self._image_tokens or x.shape[1], x.device)
        features = []
        for start, stop in pairwise(accumulate(call_sizes, initial=0)):
            rows = torch.arange(start, stop, device=x.device).clamp(max=n_rows - 1)
            features.append(self._network(*(tensor[rows] for tensor in inputs)))
        return torch.cat(features)[:n_rows].float()


def plan_call_sizes(n_rows: int, n_tokens: int, device: torch.device) -> list[int]:
    """Return the rows of each call, including its padding, for rows of `n_tokens` each."""
    if device.type == "cpu":
        size = max(1, min(CPU_TOKENS_PER_CALL // n_tokens, MAX_CPU_ROWS_PER_CALL))
        return [size for _ in range(0, n_rows, size)]
    return [n_rows + -n_rows % get_size_step(n_rows)]
