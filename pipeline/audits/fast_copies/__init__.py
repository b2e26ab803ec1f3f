"""Copies of a model in fast arithmetic, which guide an audit's search for evidence.

A fast copy only proposes candidates. The original model confirms them and computes every number
that is reported. A coroutine reaches the copy with a `ReducedPrecisionQuery`.

copies:
    `FastCopy`, and `open_fast_copy`, through which consecutive runs share a copy.
selection:
    The trial that checks copies against the original and chooses one.
int8, quantization, calibration:
    Export to ONNX, quantisation, the cache of converted models, and ONNX Runtime.
half:
    Copies in bf16 or fp16, which PyTorch runs.
"""

from .copies import FAST_PRECISIONS, FastCopy, open_fast_copy
from .selection import Choice, choose_ranking_precision, is_worth_a_copy

__all__ = [
    "FAST_PRECISIONS",
    "Choice",
    "FastCopy",
    "choose_ranking_precision",
    "is_worth_a_copy",
    "open_fast_copy",
]
