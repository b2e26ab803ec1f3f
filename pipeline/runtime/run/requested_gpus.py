"""Fail a submitted job that holds GPUs but would compute on CPUs, possibly for days."""

import os

from ...errors import UsageError

GPU_USER_VARIABLE = "PIXEL_QUORUM_GPUS_FOR"
"""`submit` sets it to `command` if the job's own process gets the GPUs, and else to `workers`."""
CPU_HINT = "To compute on CPUs instead, submit the job with submit.gpus=0."


def check_requested_gpu() -> None:
    """Raise `UsageError` if a GPU was requested for this process, and PyTorch cannot use it."""
    if os.environ.get(GPU_USER_VARIABLE) != "command":
        return
    from ...core.system.devices import choose_device, describe_missing_gpu

    if choose_device() == "cpu":
        raise UsageError(f"This job has requested a GPU, but {describe_missing_gpu()} {CPU_HINT}")


def refuse_unusable_gpu(host: str, problem: str) -> None:
    """Raise `UsageError` for a worker that cannot use its GPU, if the job has requested GPUs."""
    if os.environ.get(GPU_USER_VARIABLE):
        raise UsageError(f"This job has requested GPUs, but on {host}, {problem} {CPU_HINT}")
