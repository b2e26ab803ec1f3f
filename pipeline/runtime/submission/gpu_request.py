"""Tell a job that GPUs were requested for it, so that it fails if it cannot use them."""

from ...errors import UsageError
from ..run.requested_gpus import GPU_USER_VARIABLE
from ..run.workers.placement import is_onnx_file
from .backend import Job, get_cluster_settings


def build_gpu_variables(job: Job, gpus: int, *, is_on_ray_head: bool = False) -> dict[str, str]:
    """Return the environment variables of a job with `gpus`, unless its settings decline them.

    On a Ray head, the job's own process gets no GPU.

    Raises:
        UsageError: If it is certain that the job would leave the GPUs idle.
    """
    clusters = [get_cluster_settings(cell) or {} for cell in job.cells]
    if not gpus or all(cluster.get("gpus_per_actor") == 0 for cluster in clusters):
        return {}
    models = [cell.get("model") for cell in job.cells]
    if all(isinstance(model, dict) and is_onnx_file(model) for model in models):
        raise UsageError(
            f"The job would hold {gpus} GPU{'s' * (gpus > 1)}, but an ONNX file runs only on CPUs. "
            "Set submit.gpus=0."
        )
    is_in_process = clusters[0].get("actors") == 0
    if is_on_ray_head and is_in_process:
        raise UsageError(
            "cluster.actors=0: The job would compute on the head, while the workers' GPUs stay "
            "idle. Leave out this setting, or set submit.gpus=0."
        )
    joins_cluster = is_on_ray_head or (clusters[0].get("address") and not is_in_process)
    return {GPU_USER_VARIABLE: "workers" if joins_cluster else "command"}
