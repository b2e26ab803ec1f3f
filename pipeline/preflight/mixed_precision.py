"""Compare `engine.precision=mixed` with fp32 on a run's own images, maskings and device."""

import logging

from ..core.facts import Fact
from ..core.system.devices import has_native_bf16
from ..errors import UsageError
from ..inference.game.precision_trial import (
    CHECKED_IMAGES,
    PrecisionTrial,
    check_mixed_precision,
    time_mixed_precision,
)
from ..models import Model
from ..models.recorded_options import log_once
from ..studies.base.work import Work
from .timed_images import sample_passes

TIMED_IMAGES = 4


def check_precision(work: Work) -> dict[str, Fact]:
    """Compare mixed precision with fp32 on a few masked images, if the run uses it.

    Returns:
        The measured change of the output, for the run's protocol. It is empty in other precisions.

    Raises:
        UsageError: If the model overflows or drifts, or if it cannot be compared with fp32.
    """
    if not work.model.is_mixed:
        return {}
    if not _has_fast_format(work.model):
        log_once(
            logging.INFO,
            "This CPU has no bf16 instructions, so engine.precision=mixed is slower than fp32.",
        )
    if (sample := sample_passes(work, CHECKED_IMAGES)) is None:
        raise UsageError(
            "engine.precision=mixed: The model cannot be compared with fp32, because `answer` is "
            "set or no sampled image is readable. Use engine.precision=fp32."
        )
    return {"precision": check_mixed_precision(sample)}


def try_mixed_precision(work: Work) -> PrecisionTrial | None:
    """Time a work in both precisions, or return None if its device cannot gain."""
    if not _has_fast_format(work.model):
        return None
    sample = sample_passes(work, TIMED_IMAGES)
    return sample and time_mixed_precision(sample)


def _has_fast_format(model: Model) -> bool:
    return model.device.type != "cpu" or has_native_bf16()
