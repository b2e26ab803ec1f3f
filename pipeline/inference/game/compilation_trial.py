"""Compile the step of a GPU, and accept it only if it reproduces the plain step and is faster."""

import numpy as np

from ...core.system.error_messages import end_sentence, format_one_line
from ...models import Model
from ...models.customisation import has_customised_layers
from ..acceleration import use_compiled_step
from .outputs import Outputs
from .pass_sample import PassSample, TimedPasses
from .step import CompiledStep

TIMED_ROUNDS = 3
"""The fastest round counts, because other workers may be using the device."""
MAX_FP32_ERROR = 1e-4
MAX_16_BIT_ERROR = 0.02
"""The largest change of a logit or of log-odds, as a fraction of their largest magnitude. Fused
kernels round less often, which in 16 bits changes the outputs about as much as the format does."""


class CompilationError(Exception):
    """The compiled step cannot be used. The message is a sentence with the reason."""


def compile_step(sample: PassSample, rows_per_image: int) -> Model:
    """Return the sample's model with a compiled step that has passed the trial on its images.

    Raises:
        CompilationError: If the step does not compile, gives other results or is not faster. The
            sample must not be used again.
    """
    plain_model = sample.model
    if has_customised_layers(plain_model.module):
        raise CompilationError("The network has hooks or patched methods, which must keep running.")
    step = CompiledStep()
    compiled_model = use_compiled_step(plain_model, step)
    try:
        sample.time_passes(rows_per_image, compiled_model)
        step.freeze()
        rounds = [
            [sample.time_passes(rows_per_image, model) for model in (plain_model, compiled_model)]
            for _ in range(TIMED_ROUNDS)
        ]
    except Exception as error:  # A missing compiler and an untraceable network raise many classes.
        raise CompilationError(f"It does not compile: {_describe_cause(error)}") from error
    if not step.has_run:
        raise CompilationError("It does not apply to the maskings and the batches of this run.")
    plain, compiled = zip(*rounds, strict=True)
    is_fp32 = plain_model.dtype.itemsize >= 4 and not plain_model.is_mixed
    limit = MAX_FP32_ERROR if is_fp32 else MAX_16_BIT_ERROR
    if not (change := _measure_change(plain[-1].outputs, compiled[-1].outputs)) <= limit:
        raise CompilationError(f"It changes the outputs by {change:.2g} of their magnitude.")
    if _get_fastest_seconds(compiled) >= _get_fastest_seconds(plain):
        raise CompilationError("It is not faster.")
    return compiled_model


def _describe_cause(error: Exception) -> str:
    """Return the first line of an error. The compiler continues with advice on debugging."""
    cause = getattr(error, "inner_exception", error)
    return end_sentence(str(cause).strip().partition("\n")[0] or format_one_line(cause))


def _measure_change(expected: list[Outputs], actual: list[Outputs]) -> float:
    """Return the largest relative change of the logits and the log-odds. It may be NaN."""
    expected_V, actual_V = (
        np.concatenate([outputs.read_CR[:, :-2].ravel() for outputs in own])
        for own in (expected, actual)
    )
    return float(np.abs(actual_V - expected_V).max() / np.abs(expected_V).max())


def _get_fastest_seconds(rounds: tuple[TimedPasses, ...]) -> float:
    return min(passes.seconds_per_forward for passes in rounds)
