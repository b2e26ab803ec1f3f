"""The Ray actor that computes rows. The driver calls it through `ActorPool`.

A worker process imports this module first. PyTorch is imported only when the worker is constructed.
"""

from __future__ import annotations  # Ray would evaluate them, and some names are not imported.

import asyncio
import gc
import os
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import ray

from ....core.components.options import Settings
from ....core.components.user_code.debugging import skip_breakpoints
from ....core.components.user_code.functions import admit_snapshots, iter_function_settings
from ....core.system.command_caches import clear_command_caches
from ....errors import UsageError
from ..child_signals import give_sigterm_to_children
from ..schedule import ActorReport, Image, Lease
from ..settings import RunOptions
from .pace import Pace
from .placement import ActorLayout
from .worker_output import capture_output

if TYPE_CHECKING:
    from ....core.components.user_code.snapshot import Snapshot
    from ....inference.game.precision_trial import PrecisionTrial
    from ..user_code.examiner import Examiner


class Worker:
    """Loads a model once, and then computes images with it for one run after another.

    For each run the driver calls `begin`, then `exchange` repeatedly, and finally `close`. Before
    that, it may call `examine`, `try_mixed_precision` and `measure_pace` on one worker.

    The constructor changes the working directory, the environment, the output streams and the
    settings of PyTorch for its whole process.
    """

    def __init__(
        self,
        options: RunOptions,
        threads: int,
        working_directory: str,
        variables: Mapping[str, str] | None = None,
    ):
        started_at = time.monotonic()
        os.environ.update(variables or {})
        self._output = capture_output()
        has_gpu = bool(ray.get_gpu_ids())
        if not has_gpu:  # Otherwise every such worker could load Segment Anything onto GPU 0.
            os.environ.update(CUDA_VISIBLE_DEVICES="", HIP_VISIBLE_DEVICES="")
        gc.disable()  # Garbage collection would take a fifth of the import time and free nothing.
        import torch

        from ....core.system.devices import choose_device, describe_missing_gpu
        from ....data.listings import share_listings
        from .worker_core import WorkerCore

        gc.freeze()  # Later collections skip the imported objects, so they do not stall the device.
        gc.enable()
        _enter_working_directory(working_directory, options.out)
        device = choose_device() if has_gpu else "cpu"
        self.gpu_problem = describe_missing_gpu() if has_gpu and device == "cpu" else ""
        torch.set_num_threads(threads)
        self._lifetime = ExitStack()  # It ends with this process, which serves one command.
        self._lifetime.enter_context(share_listings())
        self._lifetime.enter_context(skip_breakpoints())
        give_sigterm_to_children()  # The user's code may build the network.
        self.core = WorkerCore(options.load_model(device), options.engine, _exit_process)
        self._start_s = time.monotonic() - started_at

    async def call_with_code(
        self, snapshots: Sequence[Snapshot], method: str, *arguments: Any
    ) -> Any:
        """Accept the user's functions that the arguments name, and call another method."""
        admit_snapshots(snapshots)
        return await getattr(self, method)(*arguments)

    async def examine(
        self, study: str, settings: Settings, question: Callable[[Examiner], Any]
    ) -> Any:
        """Run the user's code for the driver, and return the reply."""
        give_sigterm_to_children()
        self._output.is_enabled = True
        return await asyncio.to_thread(self.core.examine, study, settings, question)

    async def try_mixed_precision(self, study: str, settings: Settings) -> PrecisionTrial | None:
        """Time some images of the next run in fp32 and in mixed precision."""
        return await asyncio.to_thread(self.core.try_mixed_precision, study, settings)

    async def measure_pace(self, study: str, settings: Settings, n_forwards: float) -> Pace | None:
        """Time the GPU and the host on some images of the next run."""
        return await asyncio.to_thread(
            self.core.measure_pace, study, settings, n_forwards, self._start_s
        )

    async def take_output(self) -> str:
        """Return the lines that the user's code has printed since the previous call."""
        return self._output.take_lines()

    async def begin(
        self,
        study: str,
        settings: Settings,
        options: RunOptions,
        writer_name: str,
        layout: ActorLayout,
    ) -> tuple[int, str, str, str, int | None]:
        """Prepare for the images of a run. The driver makes no other call until this returns.

        Returns:
            The number of images that can be in flight here, the ID of this Ray node, the name of
            this host, the reason why this worker cannot use its GPU, which is usually empty, and
            the number of workers for which this host has memory, or None for any number.
        """
        from ....core.system.allocation import measure_free_memory
        from ....inference.engine.memory import release_freed_memory
        from ....studies.base.registry import build_costs
        from .worker_core import WorkerShare

        give_sigterm_to_children()
        context = ray.get_runtime_context()
        node = context.get_node_id()
        on_cpu = self.core.model.device.type == "cpu"
        node_share, node_cores = _measure_node_share("CPU" if on_cpu else "GPU")
        share = WorkerShare(
            node_cores=node_cores,
            of_node=node_share,
            of_gpu=min(1, context.get_assigned_resources().get("GPU", 1)),
            gpu="" if on_cpu else f"{node}/{ray.get_gpu_ids()[0]}",
        )
        self.core.begin(study, settings, options, writer_name, layout, share)
        if not self._output.is_enabled:
            clear_command_caches()  # The hidden output of the trials must not count as printed.
        self._output.is_enabled = bool(options.plugins) or any(iter_function_settings(settings))
        for warning in self.core.trial_warnings:
            print(f"warning: {warning}", flush=True)
        # glibc keeps the previous run's memory in the arenas of threads that have ended.
        gc.collect()
        release_freed_memory()
        n_bytes = build_costs(self.core.pipeline.work).estimate_worker_bytes()
        max_workers = max(1, measure_free_memory() // n_bytes) if n_bytes else None
        return self.core.pipeline.window, node, socket.gethostname(), self.gpu_problem, max_workers

    async def exchange(
        self, leases: Sequence[Lease], low_watermark: int, timeout_s: float
    ) -> ActorReport:
        """Accept more images, and report progress when this worker is about to need more.

        `ImagePipeline.wait_for_report` describes the wait.
        """
        self.core.pipeline.add_leases(leases)
        report = await asyncio.to_thread(
            self.core.pipeline.wait_for_report, low_watermark, timeout_s
        )
        return replace(report, output=self._output.take_lines())

    async def drain(self) -> list[Image]:
        """Give back the images that have not been started. The images in flight are finished."""
        return self.core.pipeline.drain()

    async def close(self) -> ActorReport:
        """Seal all staged rows, abandon the images in flight, and return the last report."""
        report = await asyncio.to_thread(self.core.close)
        return replace(report, output=self._output.take_lines(is_last=True))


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
