"""Time a worker's GPU and its host on a few real images, and compile its step for a long run."""

import time
from contextlib import suppress
from dataclasses import replace

import psutil
import torch

from ....inference.acceleration import get_acceleration, use_compiled_step
from ....inference.engine import Engine
from ....inference.engine.budget import count_spare_rows
from ....inference.engine.image_limit import measure_usable_memory
from ....inference.game.compilation_trial import CompilationError, compile_step
from ....inference.game.pass_sample import MAX_GPU_ROWS, PassSample
from ....inference.masking import count_image_tokens
from ....models import Model
from ....preflight.timed_images import draw_timed_images, sample_passes
from ....studies.base.registry import build_costs
from ....studies.base.work import Work
from .pace import Pace, StepPlan

SAMPLED_IMAGES = 8
MIN_ROWS_PER_IMAGE = 4
BATCH_S = 0.025
"""A batch should keep the GPU busy this long, which is several times the cost of launching it."""
MIN_PLAIN_S_FOR_COMPILATION = 90.0
"""Compiling takes about 40 s, and saves up to half of the time that the plain step takes."""
REHEARSED_IMAGES = 4
MAX_REHEARSAL_S = 5.0
"""If the images take longer, the GPU is so slow that the host's time hardly matters."""


class StepTuner:
    """Keeps a worker's compiled step, which is tried at most once.

    Attributes:
        problem: Why the step could not be compiled, or an empty text.
    """

    def __init__(self) -> None:
        self.problem = ""
        self._step = None

    def apply(self, work: Work, plan: StepPlan) -> Model:
        """Return the work's model, with the compiled step if the plan and the trial allow it."""
        is_untried = self._step is None and not self.problem
        if plan.compiles and is_untried and (sample := sample_passes(work, SAMPLED_IMAGES)):
            n_rows = (plan.tokens_per_batch or 0) // count_image_tokens(work.model)
            try:
                model = compile_step(sample, max(MIN_ROWS_PER_IMAGE, n_rows // SAMPLED_IMAGES))
                self._step = get_acceleration(model).compiled_step
            except CompilationError as error:
                self.problem = str(error)
        return use_compiled_step(work.model, self._step)

    def measure_pace(self, work: Work, n_forwards: float, start_s: float) -> Pace | None:
        """Time a work of which this GPU has so many passes, or return None if it cannot be timed.

        The step is compiled first if the plain step would take long enough.
        """
        sample = sample_passes(work, SAMPLED_IMAGES) if work.model.uses_gpu_batching else None
        if sample is None:
            return None
        plan, device_s, launch_s = _time_batches(sample, work.model)
        if n_forwards * device_s >= MIN_PLAIN_S_FOR_COMPILATION:
            model = self.apply(work, replace(plan, compiles=True))
            if get_acceleration(model).compiled_step is not None:
                plan, device_s, launch_s = _time_batches(sample, model)
        del sample
        on_cuda = work.model.device.type == "cuda"
        return Pace(
            plan=plan,
            device_s=device_s,
            host_s=launch_s + _time_host(work) if build_costs(work).can_share_gpu else None,
            start_s=start_s,
            host_bytes=psutil.Process().memory_info().rss,
            gpu_bytes=torch.cuda.max_memory_allocated(work.model.device) if on_cuda else 0,
            usable_gpu_bytes=measure_usable_memory(work.model),
            compilation_problem=self.problem,
        )


def _time_batches(sample: PassSample, model: Model) -> tuple[StepPlan, float, float]:
    """Enlarge the batches until they take `BATCH_S`.

    Returns:
        The plan with that size, and the seconds in which a pass is computed and launched.
    """
    n_rows = MIN_ROWS_PER_IMAGE * SAMPLED_IMAGES
    while True:
        sample.time_passes(n_rows // SAMPLED_IMAGES, model)  # A new size chooses its kernels.
        passes = sample.time_passes(n_rows // SAMPLED_IMAGES, model)
        n_wanted = min(MAX_GPU_ROWS, round(BATCH_S / min(passes.seconds_by_masking.values())))
        if n_wanted <= n_rows:
            break
        n_rows = n_wanted + count_spare_rows(n_wanted)
    plan = StepPlan(
        tokens_per_batch=n_rows * count_image_tokens(model),
        compiles=get_acceleration(model).compiled_step is not None,
    )
    return plan, passes.seconds_per_forward, passes.launch_s_per_forward


def _time_host(work: Work) -> float:
    """Compute a few images, and return the seconds of decoding and searching for each pass."""
    engine = Engine(work.model, counts_flops=False)
    refs = draw_timed_images(work, REHEARSED_IMAGES)
    started_at = time.perf_counter()
    for ref in refs:
        with suppress(ValueError):  # The image will get failed rows.
            image = work.prepare_image(ref, work.expected_rows, {})
            engine.add(work.compute_rows(image, work.expected_rows, {}), lambda rows: None)
    while engine.step() and time.perf_counter() - started_at < MAX_REHEARSAL_S:
        pass
    counters = engine.counters
    # So few images make small batches, whose launches say nothing about a whole run.
    host_s = time.perf_counter() - started_at - counters.waited_seconds - counters.launch_seconds
    return host_s / max(1, counters.forwards)
