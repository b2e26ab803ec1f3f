"""The rate of a compiled forward pass on random inputs, which no job can exceed."""

import time

import timm
import torch

from benchmarks.whole_job.peer import SIDE, fold_batch_norms
from pixel_quorum.core.system.torch_state import set_float32_precision

BATCH_SIZE = 512
TIMED_S = 1.0


@torch.no_grad()
def measure_bare_rate(model: str, precision: str, device: torch.device) -> float:
    """Return the passes per second, with all weights in 16 bits unless the precision is fp32."""
    dtype, layout = torch.float32, torch.contiguous_format  # This is faster without tensor cores.
    if precision != "fp32":
        dtype = torch.bfloat16 if device.type == "cpu" else torch.float16
        layout = torch.channels_last
    network = fold_batch_norms(timm.create_model(model).eval())
    network.to(device, dtype, memory_format=layout)
    compiled = torch.compile(network, dynamic=False, options={"layout_optimization": False})
    x_BCHW = torch.randn(BATCH_SIZE, 3, SIDE, SIDE, device=device).to(dtype, memory_format=layout)

    def run_batches(n_batches: int) -> float:
        started_at = time.perf_counter()
        outputs = [compiled(x_BCHW) for _ in range(n_batches)]
        outputs[-1].cpu()
        return time.perf_counter() - started_at

    with set_float32_precision(device.type):
        run_batches(2)
        n_batches = max(2, round(TIMED_S / run_batches(1)))
        return n_batches * BATCH_SIZE / run_batches(n_batches)
