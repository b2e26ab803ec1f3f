"""The Ray actor that computes rows. The driver calls it through `ActorPool`.

A worker process imports this module first. PyTorch is imported only when the worker is constructed.
"""

import asyncio
import gc
import os
import socket
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import ray

from ...core.components.options import read_options
from ...core.components.user_code.functions import admit_stored_functions
from ...core.storage import RunDir, Storage, Writer
from ...core.system.files import ensure_writable_cache_dirs
from ...errors import UsageError
from .gpu_usage import BusyMeter
from .placement import ActorLayout
from .schedule import ActorReport, Image, Lease
from .settings import ClusterSettings

TENSOR_MEMORY_FRACTION = 0.75
"""The part of a worker's share of a GPU that its tensors may take. CUDA itself needs the rest."""


@dataclass(frozen=True)
class _EngineOptions:
    """The `engine` settings that size the batches. None lets the engine choose."""

    tokens_per_batch: int | None = None
    images_in_flight: int | None = None


@dataclass(frozen=True)
class _WorkerOptions:
    """The settings that a worker reads itself. The other settings describe components."""

    out: str
    engine: _EngineOptions
    cluster: ClusterSettings


class Worker:
    """Loads a model once, and then computes images with it for one run after another.

    For each run the driver calls `begin`, then `exchange` repeatedly, and finally `close`.

    The constructor changes the working directory, the environment and the settings of PyTorch for
    its whole process.
    """

    def __init__(
        self,
        settings: Mapping[str, Any],
        threads: int,
        working_directory: str,
        variables: Mapping[str, str] | None = None,
    ):
        os.environ.update(variables or {})
        options = read_options(_WorkerOptions, settings)
        # This must precede the imports below, because those libraries read the cache variables.
        ensure_writable_cache_dirs()
        has_gpu = bool(ray.get_gpu_ids())
        if not has_gpu:  # Otherwise every such worker could load Segment Anything onto GPU 0.
            os.environ.update(CUDA_VISIBLE_DEVICES="", HIP_VISIBLE_DEVICES="")
        gc.disable()  # Garbage collection would take a fifth of the import time and free nothing.
        import torch

        from ...core.system.devices import choose_device, describe_missing_gpu
        from ...data.listings import share_listings
        from ...inference.engine import Engine
        from ...studies.base.work import load_configured_model

        gc.freeze()  # Later collections skip the imported objects, so they do not stall the device.
        gc.enable()
        _enter_working_directory(working_directory, options.out)
        device = choose_device() if has_gpu else "cpu"
        self.gpu_problem = describe_missing_gpu() if has_gpu and device == "cpu" else ""
        torch.set_num_threads(threads)
        self._has_memory_limit = False
        self._lifetime = ExitStack()  # It ends with this process, which serves one command.
        self._lifetime.enter_context(share_listings())
        self.model = load_configured_model(settings, device).with_packed_convolutions()
        self.engine = Engine(self.model, tokens_per_batch=options.engine.tokens_per_batch)

    async def begin(
        self, study: str, settings: Mapping[str, Any], writer_name: str, layout: ActorLayout
    ) -> tuple[int, str, str, str, int | None]:
        """Prepare for the images of a run. The driver makes no other call until this returns.

        Args:
            study: The name of the study, such as `evaluate`.
            settings: The complete settings of the run.
            writer_name: The registered writer under whose name this worker stages its rows.
            layout: The workers of this run.

        Returns:
            The number of images that can be in flight here, the ID of this Ray node, the name of
            this host, the reason why this worker cannot use its GPU, which is usually empty, and
            the number of workers for which this host has memory, or None for any number.
        """
        from ...core.system.allocation import measure_free_memory
        from ...core.system.devices import read_busy_fraction
        from ...inference.engine.image_limit import count_fitting_images, measure_usable_memory
        from ...inference.engine.memory import release_freed_memory
        from ...studies.base import registry
        from ...studies.base.work import build_provenance
        from .image_pipeline import ImagePipeline

        options = read_options(_WorkerOptions, settings)
        on_cpu = self.model.device.type == "cpu"
        node_share, node_cores = _measure_node_share("CPU" if on_cpu else "GPU")
        gpu_share = min(1, ray.get_runtime_context().get_assigned_resources().get("GPU", 1))
        admit_stored_functions(settings, Storage(options.out))
        work = registry.build_work(study, settings, model=self.model)
        self.model = self.engine.model = work.model  # It has the fast copy of this run, if any.
        if self.model.fast_copy is not None:
            self.model.fast_copy.load()
        if not on_cpu:  # The driver has run the same check on a CPU.
            work.check_settings()
        if gpu_share < 1 and self.model.device.type == "cuda":
            self._limit_gpu_memory(gpu_share, layout.free_gpu_bytes)
        writer = Writer(
            RunDir(options.out, work.kind), writer_name, build_provenance(settings, work)
        )
        images_in_engine = options.engine.images_in_flight
        max_images = None
        if not images_in_engine:
            images_in_engine = self.engine.choose_images_in_flight(*work.measure_smallest_request())
            if work.adapts_to_load:
                free_bytes = measure_usable_memory(self.model, node_share, gpu_share)
                max_images = count_fitting_images(self.model, free_bytes)
        node = ray.get_runtime_context().get_node_id()
        self.pipeline = ImagePipeline(
            work,
            self.engine,
            writer,
            images_in_engine=images_in_engine,
            threads=layout.threads,
            deadline_s=options.cluster["image_deadline_s"],
            on_fatal_error=_exit_process,
            cores=layout.threads if on_cpu else int(node_share * node_cores),
            max_images=max_images,
            on_out_of_memory=self._lift_memory_limits,
            gpu="" if on_cpu else f"{node}/{ray.get_gpu_ids()[0]}",
        )
        # glibc keeps the previous run's memory in the arenas of threads that have ended.
        gc.collect()
        release_freed_memory()
        n_bytes = work.estimate_worker_bytes()
        max_workers = max(1, measure_free_memory() // n_bytes) if n_bytes else None
        self._busy_meter = BusyMeter(partial(read_busy_fraction, self.model.device))
        return self.pipeline.window, node, socket.gethostname(), self.gpu_problem, max_workers

    async def exchange(
        self, leases: Sequence[Lease], low_watermark: int, timeout_s: float
    ) -> ActorReport:
        """Accept more images, and report progress when this worker is about to need more.

        Args:
            leases: The new images.
            low_watermark: Report once an image is done and at most this many images are left.
            timeout_s: Report after this time at the latest.

        Returns:
            The progress since the previous report.
        """
        self.pipeline.add_leases(leases)
        return await asyncio.to_thread(self.pipeline.wait_for_report, low_watermark, timeout_s)

    async def drain(self) -> list[Image]:
        """Give back the images that have not been started. The images in flight are finished.

        Returns:
            The images that this worker will not compute.
        """
        return self.pipeline.drain()

    async def close(self) -> ActorReport:
        """End the run here: seal all staged rows, and abandon the images in flight.

        Returns:
            The last report.
        """
        from ...core.system.devices import release_cached_memory

        gpu_busy = self._busy_meter.stop()
        report = await asyncio.to_thread(self.pipeline.close)
        if self.model.device.type != "cpu":  # The next run's batches need the memory.
            self.pipeline.work.release_device_memory()
            self.engine.forget_programs_with_networks()
            self._lift_memory_limits()
            release_cached_memory(self.model.device)
        return replace(report, gpu_busy=gpu_busy)

    def _limit_gpu_memory(self, share: float, free_bytes: int | None) -> None:
        """Keep this worker to a share of the memory that was free, or else of its whole GPU."""
        import torch

        total_bytes = torch.cuda.get_device_properties(self.model.device).total_memory
        free_fraction = (free_bytes or total_bytes) / total_bytes
        torch.cuda.set_per_process_memory_fraction(TENSOR_MEMORY_FRACTION * share * free_fraction)
        self._has_memory_limit = True

    def _lift_memory_limits(self) -> bool:
        """Allow whole batches and the whole GPU again, so that no row fails for our own limits.

        The result says whether this worker was limited to a part of its GPU.
        """
        import torch

        self.engine.restore_budgets()
        had_limit, self._has_memory_limit = self._has_memory_limit, False
        if had_limit:
            torch.cuda.set_per_process_memory_fraction(1.0)
        return had_limit


def _measure_node_share(resource: str) -> tuple[float, float]:
    """Return this worker's share of its node's `CPU` or `GPU`, and the cores of that node."""
    context = ray.get_runtime_context()
    node = next(node for node in ray.nodes() if node["NodeID"] == context.get_node_id())
    share = context.get_assigned_resources().get(resource, 1) / node["Resources"].get(resource, 1)
    return share, node["Resources"].get("CPU", 0)


def _enter_working_directory(directory: str, out: str) -> None:
    """Change to the driver's directory, so that relative paths mean the same as in the driver.

    A host without that directory can still work if `out` is an absolute path or a URL.
    Otherwise `UsageError` is raised.
    """
    try:
        os.chdir(directory)
    except OSError:
        if "://" not in out and not os.path.isabs(out):
            raise UsageError(
                f"out={out}: This path is relative to {directory}, which does not exist on the "
                f"host {socket.gethostname()}. Use a URL, or an absolute path that all nodes share."
            ) from None


def _exit_process(error: BaseException) -> None:
    """End this worker after a fatal error. The driver then sees a dead actor and replaces it."""
    time.sleep(0.1)  # This gives the log message time to be written.
    os._exit(1)
