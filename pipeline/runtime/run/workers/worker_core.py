"""What a worker does for a run, whether it is an actor of Ray or the command's own process."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import torch

from ....core.components.options import Settings
from ....core.storage import RunDir, Writer
from ....core.system.devices import read_busy_fraction, release_cached_memory
from ....core.system.torch_state import set_float32_precision
from ....inference.acceleration import pack_weights
from ....inference.engine import Engine
from ....inference.engine.image_limit import count_fitting_images, measure_usable_memory
from ....inference.game.precision_trial import PrecisionTrial
from ....models import Model
from ....preflight.mixed_precision import check_precision, try_mixed_precision
from ....studies.base.registry import build_checks, build_costs
from ....studies.base.work import build_provenance
from ..schedule import ActorReport
from ..settings import EngineOptions, RunOptions
from ..user_code.examiner import Examiner
from ..user_code.trial_calls import TrialCalls
from .gpu_usage import BusyMeter
from .image_pipeline import EngineThread, ImagePipeline
from .pace import Pace
from .placement import ActorLayout
from .step_tuning import StepTuner

TENSOR_MEMORY_FRACTION = 0.75
"""The part of a worker's share of a GPU that its tensors may take. CUDA itself needs the rest."""


@dataclass(frozen=True, kw_only=True)
class WorkerShare:
    """The part of its machine that a worker may use.

    Attributes:
        node_cores: The CPU cores of the whole machine.
        of_node: The worker's fraction of the machine's cores, or of its GPUs if it has one.
        of_gpu: Its fraction of its own GPU.
        gpu: A name of that GPU that is unique in the cluster.
    """

    node_cores: float
    of_node: float = 1.0
    of_gpu: float = 1.0
    gpu: str = ""


class WorkerCore:
    """Computes images with one model, for one run after another.

    Between `begin` and `close`, images go to its `pipeline`. With `on_fatal_error`, one
    `EngineThread` serves all runs. Without it, the owner steps the pipeline's engine.
    """

    def __init__(
        self,
        model: Model,
        engine_options: EngineOptions,
        on_fatal_error: Callable[[BaseException], None] | None,
    ):
        self.model = pack_weights(model)
        self.engine = Engine(self.model, tokens_per_batch=engine_options.tokens_per_batch)
        self.is_running = False
        self.calls = TrialCalls()
        self.trial_warnings: list[str] = []
        self._examiner: Examiner | None = None
        self._engine_thread = EngineThread(on_fatal_error) if on_fatal_error else None
        self._tuner = StepTuner()
        self._has_memory_limit = False
        self._checked_trials: set[str] = set()

    def examine(self, study: str, settings: Settings, question: Callable[[Examiner], Any]) -> Any:
        """Answer a question of the driver between two runs."""
        reply = question(self._open_examiner(study, settings))
        release_cached_memory(self.model.device)  # A Python caller may need the GPU next.
        return reply

    def try_mixed_precision(self, study: str, settings: Settings) -> PrecisionTrial | None:
        """Time some images of the next run in fp32 and in mixed precision, if that can gain."""
        return self.examine(study, settings, lambda examiner: try_mixed_precision(examiner.work))

    def measure_pace(
        self, study: str, settings: Settings, n_forwards: float, start_s: float = 0.0
    ) -> Pace | None:
        """Time the GPU and the host, for a run in which this GPU has about so many passes."""
        return self.examine(
            study,
            settings,
            lambda examiner: self._tuner.measure_pace(examiner.work, n_forwards, start_s),
        )

    def begin(
        self,
        study: str,
        settings: Settings,
        options: RunOptions,
        writer_name: str,
        layout: ActorLayout,
        share: WorkerShare,
    ) -> None:
        """Start the `pipeline` of a run, which stages its rows under a registered writer's name."""
        on_cpu = self.model.device.type == "cpu"
        examiner = self._open_examiner(study, settings)
        work = examiner.work
        self.engine.model = work.model
        work.load_helper_networks()
        if not on_cpu:  # The driver can run this check only on a CPU.
            build_checks(work).check_settings()
        run = RunDir(options.out, work.kind)
        if not layout.is_in_process:
            self.trial_warnings = examiner.check_stored_trials(self._checked_trials)
        # The import of a plugin may have changed it.
        set_float32_precision(self.model.device.type)
        if share.of_gpu < 1 and self.model.device.type == "cuda":
            self._limit_gpu_memory(share.of_gpu, layout.free_gpu_bytes)
        writer = Writer(run, writer_name, build_provenance(settings, work, check_precision(work)))
        if self.model.uses_gpu_batching:
            self.engine.model = self._tuner.apply(work, layout.step_plan)
            self.engine.enlarge_batches(layout.step_plan.tokens_per_batch or 0)
        self._step_problem = self._tuner.problem if layout.step_plan.compiles else ""
        images_in_engine = options.engine.images_in_flight
        max_images = None
        if not images_in_engine:
            n_rows, n_tokens = build_costs(work).measure_smallest_request()
            images_in_engine = self.engine.choose_images_in_flight(n_rows, n_tokens)
            if work.adapts_to_load:
                free_bytes = measure_usable_memory(self.model, share.of_node, share.of_gpu)
                max_images = count_fitting_images(self.model, free_bytes)
        self.pipeline = ImagePipeline(
            work.with_kept_heatmaps(run),
            self.engine,
            writer,
            images_in_engine=images_in_engine,
            threads=layout.threads,
            deadline_s=options.cluster["image_deadline_s"],
            engine_thread=self._engine_thread,
            cores=layout.threads if on_cpu else int(share.of_node * share.node_cores),
            max_images=max_images,
            on_out_of_memory=self._lift_memory_limits,
            gpu="" if on_cpu else share.gpu,
        )
        self._busy_meter = BusyMeter(partial(read_busy_fraction, self.model.device))
        self.is_running = True

    def close(self) -> ActorReport:
        """Seal all staged rows, abandon the images in flight, and return the last report."""
        self.is_running = False
        gpu_busy = self._busy_meter.stop()
        report = replace(self.pipeline.close(), patches=self._list_late_patches())
        self._examiner = None  # The next run may have equal settings, but other input files.
        if self.model.device.type != "cpu":  # The next run's batches need the memory.
            self.pipeline.work.release_device_memory()
            self.engine.forget_programs_with_networks()
            self._lift_memory_limits()
            release_cached_memory(self.model.device)
        return replace(report, gpu_busy=gpu_busy, step_problem=self._step_problem)

    def _open_examiner(self, study: str, settings: Settings) -> Examiner:
        """Let a run use the work of its trials, in which the user's code is already loaded."""
        examiner = self._examiner
        if examiner is None or (examiner.study, examiner.settings) != (study, settings):
            examiner = self._examiner = Examiner(study, settings, self.model, self.calls)
        return examiner

    def _list_late_patches(self) -> list[str]:
        """Look for harmful patches again if the run has called code that has had no trial."""
        examiner = self._examiner
        if examiner is None:
            return []
        if not any(result.uses_gradients for result in examiner.work.identity.list_results()):
            return []
        subjects = build_checks(examiner.work).iter_trial_subjects()
        is_untried = any(subject.has_declared_version for subject in subjects)
        return examiner.list_harmful_patches() if is_untried else []

    def _limit_gpu_memory(self, share: float, free_bytes: int | None) -> None:
        """Keep this worker to a share of the memory that was free, or else of its whole GPU."""
        total_bytes = torch.cuda.get_device_properties(self.model.device).total_memory
        free_fraction = (free_bytes or total_bytes) / total_bytes
        torch.cuda.set_per_process_memory_fraction(TENSOR_MEMORY_FRACTION * share * free_fraction)
        self._has_memory_limit = True

    def _lift_memory_limits(self) -> bool:
        """Allow whole batches and the whole GPU again, so that no row fails for our own limits.

        The result says whether this worker was limited to a part of its GPU.
        """
        self.engine.restore_budgets()
        had_limit, self._has_memory_limit = self._has_memory_limit, False
        if had_limit:
            torch.cuda.set_per_process_memory_fraction(1.0)
        return had_limit
