"""Compare mixed precision with fp32 on a few masked images, and decide whether it is safe."""

import math
import time
from typing import NamedTuple

import torch

from ...core.facts import GIVEN, Fact
from ...core.system.devices import may_fit_in_smaller_batch
from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import UsageError
from ..acceleration import get_mixed_dtype, pack_weights, use_mixed_precision
from .outputs import Outputs
from .pass_sample import PassSample, TimedPasses

CHECKED_IMAGES = 8
ROWS_PER_IMAGE = 8
TIMED_GPU_ROWS_PER_IMAGE = 32
"""A GPU shows its speed only in large batches."""
MAX_ROUNDS = 4
"""Each round times both precisions. The first is slow, because it chooses the kernels."""
MAX_TIMING_S = 5.0
"""No further round begins after this time, except for the second round of a GPU."""
MAX_MEAN_CHANGE = 0.012
"""A model drifts if its probability changes by more on average. For a scalar output, all limits are
fractions of the range. In bf16, MobileNetV3-Small measures 0.017 to 0.041 on eight images, and an
image's AUC can then change by 0.1. ResNet-18 and ViT-T measure less than 0.005."""
SMALL_MEDIAN_CHANGE = 0.003
"""Up to this median change of the probability, most masked images count as unaffected."""
MAX_MEAN_OF_RARE_CHANGES = 0.025
"""It replaces `MAX_MEAN_CHANGE` if most masked images are unaffected. In bf16, ResNet-50 has
means from 0.005 to 0.018, but medians near 0.001. Those of MobileNetV3-Small are near 0.01."""
FORMAT_NAMES = {torch.bfloat16: "bf16", torch.float16: "fp16"}


class PrecisionTrial(NamedTuple):
    """How much mixed precision changes a model's outputs and speed, compared with fp32.

    Attributes:
        format: The 16-bit format, `bf16` or `fp16`.
        n_passes: The number of masked images that were compared.
        mean_change: The mean absolute change of the explained probability, or of a scalar output.
            It is not finite if the model overflows.
        largest_change: The largest such change.
        median_change: The median of these changes.
        scalar_range: The range of a scalar output in fp32, or None for a classifier.
        speedup: The device time in fp32, divided by that in mixed precision.
        error: The message of an error that the model raises only in mixed precision.
    """

    format: str
    n_passes: int
    mean_change: float
    largest_change: float
    median_change: float
    scalar_range: float | None = None
    speedup: float = 1.0
    error: str = ""

    def describe_change(self) -> str:
        """Return a clause that states the measured change."""
        output = "explained probability" if self.scalar_range is None else "output"
        return (
            f"{self.format} changed the {output} of {self.n_passes} masked images by "
            f"{self.mean_change:.2g} on average, and by at most {self.largest_change:.2g}"
        )

    def describe_problem(self) -> str:
        """Return a sentence that says why the model needs fp32, or an empty text."""
        if self.error:
            return f"The model fails in {self.format}, but not in fp32: {end_sentence(self.error)}"
        if not math.isfinite(self.mean_change):
            return f"The model overflows in {self.format} on masked images of these data."
        scale = 1 if self.scalar_range is None else self.scalar_range
        is_rare = self.median_change <= SMALL_MEDIAN_CHANGE * scale
        limit = (MAX_MEAN_OF_RARE_CHANGES if is_rare else MAX_MEAN_CHANGE) * scale
        if self.mean_change <= limit:
            return ""
        return (
            f"The model drifts from fp32: {self.describe_change()}. The limit for the average is "
            f"{limit:.2g}."
        )


def check_mixed_precision(sample: PassSample) -> Fact:
    """Return the fact that states the measured change, or refuse a model that needs fp32."""
    trial = _run_round(sample, ROWS_PER_IMAGE)[0]
    if problem := trial.describe_problem():
        raise UsageError(f"engine.precision=mixed: {problem} Use engine.precision=fp32.")
    names = ("format", "n_passes", "mean_change", "largest_change")
    return Fact(
        value={name: getattr(trial, name) for name in names},
        text=f"in mixed precision (compared with fp32, {trial.describe_change()})",
        source=GIVEN.kind,
        origin=GIVEN.origin,
        settings=("engine.precision",),
    )


def time_mixed_precision(sample: PassSample) -> PrecisionTrial:
    """Measure the gain of mixed precision, together with its change of the outputs."""
    on_gpu = sample.model.device.type != "cpu"
    n_rows = TIMED_GPU_ROWS_PER_IMAGE if on_gpu else ROWS_PER_IMAGE
    deadline = time.monotonic() + MAX_TIMING_S
    rounds, min_rounds = [], 2 if on_gpu else 1
    while len(rounds) < (MAX_ROUNDS if time.monotonic() < deadline else min_rounds):
        rounds.append(_run_round(sample, n_rows))
        if not (trial := rounds[-1][0]).n_passes:
            return trial  # The failed passes are still in the sample's engine.
    trials, full_s, mixed_s = zip(*rounds, strict=True)
    return trials[-1]._replace(speedup=min(full_s) / min(mixed_s))


def _run_round(sample: PassSample, n_rows: int) -> tuple[PrecisionTrial, float, float]:
    """Return the changes, and the seconds of a pass in fp32 and in mixed precision."""
    model = use_mixed_precision(sample.model)
    if model.uses_gpu_batching:
        model = pack_weights(model)
    name = FORMAT_NAMES[get_mixed_dtype(model.device)]
    full = sample.time_passes(n_rows, use_mixed_precision(model, False))
    try:
        mixed = sample.time_passes(n_rows, model)
    except Exception as error:
        if may_fit_in_smaller_batch(error):
            raise
        # UsageError means that an output is NaN. PyTorch raises others, as for a constant of -1e9.
        message = "" if isinstance(error, UsageError) else format_one_line(error)
        trial = PrecisionTrial(name, 0, math.inf, math.inf, math.inf, error=message)
        return trial, full.seconds_per_forward, math.inf
    full_C, mixed_C = _read_explained_output(full), _read_explained_output(mixed)
    change_C = (mixed_C - full_C).abs()
    # Workers that agree in two digits store equal metadata with their rows.
    changes = (change_C.mean(), change_C.max(), change_C.median())
    mean, largest, median = (float(f"{x:.2g}") for x in changes)
    scalar_range = float(full_C.max() - full_C.min()) if model.output == "scalar" else None
    trial = PrecisionTrial(name, len(change_C), mean, largest, median, scalar_range)
    return trial, full.seconds_per_forward, mixed.seconds_per_forward


def _read_explained_output(passes: TimedPasses) -> torch.Tensor:
    def read(outputs: Outputs) -> torch.Tensor:
        return outputs.value_C if outputs.is_scalar else outputs.probability_C

    return torch.cat(list(map(read, passes.outputs)))
