"""Run a whole command, with Ray and its workers, on the stand-in GPU of `computing_gpu`."""

import fcntl
import os
import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import torch

from pixel_quorum.inference.acceleration import Acceleration, get_mixed_dtype
from pixel_quorum.models import Model
from pixel_quorum.runtime.run.workers.worker import Worker
from tests.support.computing_gpu import DeviceRules, Event, use_computing_gpus
from tests.support.processes import RAY_ENVIRONMENT, JobProcess, _encode_call

TOTAL_BYTES, FREE_BYTES = 16 * 2**30, 8 * 2**30
BUSY_PERCENT = 37
MIXED_SPEEDUP = 2.5


def choose_cuda() -> str:
    return "cuda"


def measure_free_memory() -> int:
    return FREE_BYTES


@contextmanager
def simulate_tensor_cores() -> Iterator[None]:
    """Apply the GPU's autocast to its tensors on the host, and make such batches faster."""
    autocast, encode_masked = Acceleration.autocast, Model.encode_masked
    last_batch = SimpleNamespace(is_mixed=False)

    def autocast_on_host(
        acceleration: Acceleration, device: torch.device
    ) -> AbstractContextManager:
        last_batch.is_mixed = acceleration.is_mixed
        if acceleration.is_mixed:
            return torch.autocast("cpu", get_mixed_dtype(device))
        return autocast(acceleration, device)

    def record_precision(model: Model, x_BCHW: torch.Tensor) -> torch.Tensor:
        last_batch.is_mixed = model.is_mixed
        return encode_masked(model, x_BCHW)

    def measure_milliseconds(event: Event, later: Event) -> float:
        return 1 / MIXED_SPEEDUP if last_batch.is_mixed else 1.0

    with (
        patch.object(Acceleration, "autocast", autocast_on_host),
        patch.object(Model, "encode_masked", record_precision),
        patch.object(Event, "elapsed_time", measure_milliseconds),
    ):
        yield


class SimulatedGpuWorker(Worker):
    """Writes its memory limits into the GPU's folder. Files `exclusive` and `tensor` set modes."""

    def __init__(self, *arguments):
        folder = Path(os.environ["SIMULATED_GPU"])
        if (lock := folder / "exclusive").exists():
            try:
                fcntl.flock(os.open(lock, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                message = "CUDA error: CUDA-capable device(s) is/are busy or unavailable"
                raise RuntimeError(message) from None
        gpu = SimpleNamespace(total_memory=TOTAL_BYTES, major=8, minor=0)
        replacements = {
            "pixel_quorum.core.system.devices.choose_device": choose_cuda,
            "pixel_quorum.runtime.run.workers.gpu_usage.SAMPLE_INTERVAL_S": 0.05,
            "torch.cuda.get_device_properties": lambda _: gpu,
            "torch.cuda.mem_get_info": lambda _: (FREE_BYTES, TOTAL_BYTES),
            "torch.cuda.set_per_process_memory_fraction": lambda x: (folder / f"limit {x}").touch(),
            "torch.cuda.utilization": lambda _: BUSY_PERCENT,
        }
        for target, replacement in replacements.items():
            patch(target, replacement).start()
        self._simulation = ExitStack()
        self._gpus = self._simulation.enter_context(use_computing_gpus())
        if (folder / "tensor").exists():
            self._simulation.enter_context(simulate_tensor_cores())
        super().__init__(*arguments)

    async def begin(self, *arguments):
        with self._apply_device_rules():
            return await super().begin(*arguments)

    def _apply_device_rules(self) -> AbstractContextManager:
        """Ray may have started the thread of its event loop before the constructor ran."""
        has_rules = torch.overrides._get_current_function_mode() is not None
        return nullcontext() if has_rules else DeviceRules(self._gpus)


DRIVER_PATCHES = {
    "pixel_quorum.core.system.devices.choose_device": choose_cuda,
    "pixel_quorum.core.system.devices.measure_free_cuda_memory": measure_free_memory,
    "pixel_quorum.runtime.run.workers.actors.Worker": SimulatedGpuWorker,
}


def build_gpu_environment(folder: Path) -> dict[str, str]:
    return {"CUDA_VISIBLE_DEVICES": "MIG-simulated", "SIMULATED_GPU": str(folder)}


def start_on_simulated_gpu(folder: Path, job: str, *arguments: str, **options) -> JobProcess:
    """Start a job whose embedded Ray has one GPU."""
    env = build_gpu_environment(folder)
    return JobProcess(job, *arguments, env=env, patched=DRIVER_PATCHES, **options)


def give_api_workers_a_gpu(folder: Path) -> AbstractContextManager:
    """Give one GPU to the embedded Ray of each command that a Python call starts in a block."""

    def start(command, env, **options):
        call = _encode_call("_run_job_main", command[3:], DRIVER_PATCHES)
        env = env | RAY_ENVIRONMENT | build_gpu_environment(folder)
        return subprocess.Popen([*command[:2], JobProcess.__module__, call], env=env, **options)

    replacement = SimpleNamespace(Popen=start, PIPE=subprocess.PIPE, STDOUT=subprocess.STDOUT)
    return patch("pixel_quorum.api.commands.subprocess", replacement)


@contextmanager
def give_this_process_a_gpu() -> Iterator[None]:
    gpu = SimpleNamespace(total_memory=TOTAL_BYTES, major=8, minor=0, name="gpu")
    with (
        patch("pixel_quorum.runtime.run.workers.local_pool.choose_device", choose_cuda),
        patch("torch.cuda.get_device_properties", lambda _: gpu),
        patch("torch.cuda.mem_get_info", lambda _: (FREE_BYTES, TOTAL_BYTES)),
        use_computing_gpus(),
    ):
        yield
