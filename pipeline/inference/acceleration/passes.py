"""Run a model's passes with the precision, the weights and the kernels that were prepared."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from typing import Any, cast

import torch
from torch import Tensor, nn

from ...models import Model
from .half_weights import MaskedParts
from .packed_convs import can_run_packed
from .packed_linears import PackedLinears
from .shared_passes import SharingNetwork

MIXED_DTYPES = {"cpu": torch.bfloat16}
"""The devices whose 16-bit format is not float16. CPUs compute fast only in the coarser format."""


@dataclass(frozen=True, kw_only=True)
class Acceleration:
    """What has been prepared to run one model faster. This is the model's `Accelerator`.

    Attributes:
        is_mixed: Whether masked images are computed in 16 bits.
        packed_body: The body with its convolutions packed for a CPU.
        packed_linears: The linear layers, packed for a CPU.
        shortened_body: A Vision Transformer's pass without the tokens that its head ignores.
        half_parts: The body with 16-bit weights, for a GPU in mixed precision.
        compiled_step: The `CompiledStep` that evaluates masked images on a GPU.
    """

    is_mixed: bool = False
    packed_body: nn.Module | None = None
    packed_linears: PackedLinears | None = None
    shortened_body: Callable[[Tensor], Tensor] | None = None
    half_parts: MaskedParts | None = None
    compiled_step: Any = None

    @property
    def replaces_body(self) -> bool:
        """Whether `encode` runs other layers than those of the model's module."""
        return self.packed_body is not None

    @property
    def shares_passes(self) -> bool:
        """Whether `encode` computes only once what the rows of a batch have in common."""
        return isinstance(self.packed_body, SharingNetwork)

    def copy_precision_only(self) -> Acceleration:
        """Return a copy with the same precision, but without packed weights or compiled code."""
        return Acceleration(is_mixed=self.is_mixed)

    def encode(self, model: Model, x_BCHW: Tensor) -> Tensor:
        """Compute the features (B, D) of images, in the precision of the model's weights."""
        if self.packed_body is not None and not torch.is_grad_enabled() and can_run_packed():
            return self.packed_body(x_BCHW)
        return model.body(x_BCHW)

    def encode_masked(self, model: Model, x_BCHW: Tensor) -> Tensor:
        """Compute the features (B, D) of masked images, in mixed precision if that is chosen."""
        if self.is_mixed and model.device.type == "cuda":  # Tensor cores need this layout.
            x_BCHW = x_BCHW.contiguous(memory_format=torch.channels_last)
        with self.autocast(model.device):
            if self.half_parts is not None:
                return self.half_parts.body(x_BCHW)
            return (self.shortened_body or model.encode)(x_BCHW)

    @contextmanager
    def autocast(self, device: torch.device) -> Iterator[None]:
        """Give the body the precision and the kernels for masked images. The head stays outside."""
        precision = kernels = nullcontext()
        if self.is_mixed:
            precision = torch.autocast(device.type, get_mixed_dtype(device))
        if self.packed_linears is not None:
            kernels = self.packed_linears.redirect()
        with precision, kernels:
            yield


def get_acceleration(model: Model) -> Acceleration:
    """Return what has been prepared for a model. For a model as it was loaded, that is nothing."""
    return cast(Acceleration, model.accelerator or Acceleration())


def get_masked_parts(model: Model) -> MaskedParts:
    """Return the body and its Vision Transformer for masked images. Run them under `autocast`."""
    return get_acceleration(model).half_parts or MaskedParts(model.body, model.transformer)


def get_mixed_dtype(device: torch.device) -> torch.dtype:
    """Return the 16-bit format in which a device computes in mixed precision."""
    return MIXED_DTYPES.get(device.type, torch.float16)
