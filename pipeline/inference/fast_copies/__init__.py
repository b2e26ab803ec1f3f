"""Copies of a model in fast arithmetic, which guide an audit's search for evidence.

A fast copy only proposes candidates. The original model confirms them and computes every number
that is reported. A coroutine reaches the copy with a `ReducedPrecisionQuery`.

copies:
    `FastCopy`, and `attach_fast_copy`, which gives a model its copy.
selection:
    The trial that checks copies against the original and chooses one.
int8, quantization, calibration:
    Export to ONNX, quantisation, the cache of converted models, and ONNX Runtime.
half:
    Copies in bf16 or fp16, which PyTorch runs.
"""

from .copies import FAST_PRECISIONS, FastCopy, attach_fast_copy
from .selection import Choice, choose_ranking_precision, is_worth_a_copy

__all__ = [
    "FAST_PRECISIONS",
    "Choice",
    "FastCopy",
    "attach_fast_copy",
    "choose_ranking_precision",
    "is_worth_a_copy",
]
