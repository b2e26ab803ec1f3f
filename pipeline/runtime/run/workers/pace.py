"""What the first worker of a run has measured on its GPU, and what the other workers take from it.

The driver reads these values, so this module does not import PyTorch.
"""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class StepPlan:
    """How the workers of a run use their GPUs.

    Attributes:
        tokens_per_batch: The size of the first batches, or None for the engine's default.
        compiles: Whether each worker tries the compiled step.
    """

    tokens_per_batch: int | None = None
    compiles: bool = False


@dataclass(frozen=True, kw_only=True)
class Pace:
    """The times and the memory of one worker that has a GPU to itself.

    Attributes:
        plan: The step and the batches with which the times hold.
        device_s: The GPU's time for an average forward pass.
        host_s: The host's time for each forward pass, including decoding, searching and launching.
            It is None if the run has the user's code, which a trial must not call.
        start_s: The time in which the worker has imported its libraries and loaded the model.
        host_bytes: The worker's resident memory.
        gpu_bytes: The most memory that its tensors have taken.
        usable_gpu_bytes: The GPU's memory that is free for tensors.
        compilation_problem: Why a long run has no compiled step, or an empty text.
    """

    plan: StepPlan
    device_s: float
    host_s: float | None
    start_s: float
    host_bytes: int
    gpu_bytes: int
    usable_gpu_bytes: float
    compilation_problem: str = ""
