"""The pool of `cluster.actors=0`, whose only worker is the driver's own thread.

That thread runs the engine whenever the driver waits for an answer. Methods and metrics therefore
run where a debugger or a profiler of the caller sees them.
"""

import socket
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import torch

from ....core.system.allocation import count_usable_cores
from ....core.system.devices import choose_device, describe_device
from ....models import Model
from ..settings import ModelOptions, RunOptions
from .placement import ActorGroup, ActorLayout, is_onnx_file
from .pool import Answer, WorkerPool
from .worker_core import WorkerCore, WorkerShare

IDLE_WAIT_S = 0.005
"""An engine without images waits this long for one before it looks for an answer again."""


def choose_local_device(options: RunOptions) -> str:
    """Return the device on which a run computes in this process."""
    needs_cpu = options.cluster["gpus_per_actor"] == 0 or is_onnx_file(options.model)
    return "cpu" if needs_cpu else choose_device()


class LocalPool(WorkerPool):
    """Computes in this process. It shares the driver's model, which `load_model` gives.

    An error of the worker's set-up or of its engine is raised directly, with its traceback.
    """

    can_replace_hung_workers = False  # An image may also be waiting at a breakpoint.

    def __init__(self, options: RunOptions, load_model: Callable[[ModelOptions, str], Model]):
        self._device = choose_local_device(options)
        on_cpu = self._device == "cpu"
        layout = ActorLayout(
            groups=(ActorGroup(actors=1, resources={} if on_cpu else {"num_gpus": 1}),),
            threads=options.cluster["threads"] or torch.get_num_threads(),
            gpu_name="" if on_cpu else describe_device(self._device),
            is_in_process=True,
        )
        super().__init__(options, layout)
        self._load_model = load_model

    def wait_for_answer(self, timeout_s: float) -> Answer | None:
        """Run batches in this thread until the worker can reply, or return None on a timeout."""
        deadline = time.monotonic() + timeout_s
        for member in self.members.values():
            while self.inbox.empty() and time.monotonic() < deadline:
                member.handle.pipeline.step_engine(IDLE_WAIT_S)
        return super().wait_for_answer(max(0.0, deadline - time.monotonic()))

    def _start_worker(self, group: ActorGroup) -> WorkerCore:
        if self.layout.threads != torch.get_num_threads():
            torch.set_num_threads(self.layout.threads)
        model = self._load_model(self.options, self._device)
        return WorkerCore(model, self.options.engine, on_fatal_error=None)

    def call_worker(self, handle: WorkerCore, method: str, *args: Any) -> Future:
        """Do what an actor does for a call during a run."""
        if method == "exchange":
            leases, low_watermark, timeout_s = args
            handle.pipeline.add_leases(leases)
            return _call_in_thread(handle.pipeline.wait_for_report, low_watermark, timeout_s)
        if method == "begin":
            handle.begin(*args, share=WorkerShare(node_cores=count_usable_cores(), gpu="local"))
            call: Future = Future()
            call.set_result((handle.pipeline.window, "local", socket.gethostname()))
            return call
        return _call_in_thread({"drain": handle.pipeline.drain, "close": handle.close}[method])

    def _kill_worker(self, handle: WorkerCore) -> None:
        if handle.is_running:  # Its threads would otherwise outlive the run.
            handle.close()


def _call_in_thread(function: Callable[..., Any], *args: Any) -> Future:
    executor = ThreadPoolExecutor(1, "call")
    call = executor.submit(function, *args)
    executor.shutdown(wait=False)
    return call
