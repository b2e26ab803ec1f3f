"""Run a whole command, with Ray and its workers, on the stand-in GPU of `computing_gpu`."""

import fcntl
import os
from contextlib import AbstractContextManager, ExitStack, nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import torch

from pipeline.runtime.run.worker import Worker
from tests.support.computing_gpu import DeviceRules, use_computing_gpus
from tests.support.processes import JobProcess

TOTAL_BYTES, FREE_BYTES = 16 * 2**30, 8 * 2**30
BUSY_PERCENT = 37


def choose_cuda() -> str:
    return "cuda"


def measure_free_memory() -> int:
    return FREE_BYTES


class SimulatedCardWorker(Worker):
    """Writes its memory limits into the card's folder, where a file `exclusive` sets that mode."""

    def __init__(self, *arguments):
        folder = Path(os.environ["SIMULATED_CARD"])
        if (lock := folder / "exclusive").exists():
            try:
                fcntl.flock(os.open(lock, os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                message = "CUDA error: CUDA-capable device(s) is/are busy or unavailable"
                raise RuntimeError(message) from None
        card = SimpleNamespace(total_memory=TOTAL_BYTES, major=8, minor=0)
        replacements = {
            "pipeline.core.system.devices.choose_device": choose_cuda,
            "pipeline.runtime.run.gpu_usage.SAMPLE_INTERVAL_S": 0.05,
            "torch.cuda.get_device_properties": lambda _: card,
            "torch.cuda.mem_get_info": lambda _: (FREE_BYTES, TOTAL_BYTES),
            "torch.cuda.set_per_process_memory_fraction": lambda x: (folder / f"limit {x}").touch(),
            "torch.cuda.utilization": lambda _: BUSY_PERCENT,
        }
        for target, replacement in replacements.items():
            patch(target, replacement).start()
        self._simulation = ExitStack()
        self._gpus = self._simulation.enter_context(use_computing_gpus())
        super().__init__(*arguments)

    async def begin(self, *arguments):
        with self._apply_device_rules():
            return await super().begin(*arguments)

    def _apply_device_rules(self) -> AbstractContextManager:
        """Ray may have started the thread of its event loop before the constructor ran."""
        has_rules = torch.overrides._get_current_function_mode() is not None
        return nullcontext() if has_rules else DeviceRules(self._gpus)


def start_on_simulated_card(folder: Path, job: str, *arguments: str) -> JobProcess:
    """Start a job whose embedded Ray has one GPU."""
    patched = {
        "pipeline.core.system.devices.choose_device": choose_cuda,
        "pipeline.core.system.devices.measure_free_cuda_memory": measure_free_memory,
        "pipeline.runtime.run.actors.Worker": SimulatedCardWorker,
    }
    env = {"CUDA_VISIBLE_DEVICES": "MIG-simulated", "SIMULATED_CARD": str(folder)}
    return JobProcess(job, *arguments, env=env, patched=patched)
