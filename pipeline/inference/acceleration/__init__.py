"""The ways in which the step runs a network faster than its module does.

None of them changes the module, and passes with gradients are not affected.

passes:
    `Acceleration`, which holds what has been prepared for a model, and runs its passes.
preparation:
    The functions that give a model packed weights, mixed precision or a compiled step.
packed_convs, packed_linears, shared_passes, shared_maps:
    Packed layers for a CPU, and passes that compute the common parts of a batch once.
half_weights:
    The 16-bit weights of a GPU in mixed precision.
"""

from .passes import Acceleration, get_acceleration, get_masked_parts, get_mixed_dtype
from .preparation import (
    pack_weights,
    supports_mixed_precision,
    use_compiled_step,
    use_mixed_precision,
)

__all__ = [
    "Acceleration",
    "get_acceleration",
    "get_masked_parts",
    "get_mixed_dtype",
    "pack_weights",
    "supports_mixed_precision",
    "use_compiled_step",
    "use_mixed_precision",
]
