"""Decide how many actors a run gets, and which CPUs and GPUs each of them reserves."""

import logging
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ....core.system.allocation import read_memory_limit
from ....errors import UsageError
from ..settings import DEFAULT_THREADS, ClusterSettings
from .embedded_ray import PREPARED_RESOURCE
from .pace import StepPlan
from .workload import MIN_WORKER_BYTES, Resources, Workload

logger = logging.getLogger(__name__)

RESOURCE_NAMES = {"num_cpus": "CPU", "num_gpus": "GPU"}
"""The resource that each of Ray's actor options reserves."""
RESOURCE_STEPS = 1e4
"""The number of steps into which Ray divides one CPU or GPU."""


@dataclass(frozen=True, kw_only=True)
class ActorGroup:
    """Actors that reserve the same resources.

    Attributes:
        resources: The Ray options of each actor: `num_cpus`, and `num_gpus` for a GPU actor.
    """

    actors: int
    resources: Mapping[str, float]

    @property
    def demand(self) -> dict[str, float]:
        """The resources of one actor under the names that nodes use, `CPU` and `GPU`."""
        return {RESOURCE_NAMES[option]: amount for option, amount in self.resources.items()}


@dataclass(frozen=True, kw_only=True)
class ActorLayout:
    """All actors of a run.

    Attributes:
        groups: One group, or a group with GPUs followed by a group without.
        gpu_name: The kind and name of the GPUs, if they are on this machine.
        gpu_problem: The reason why GPUs are not used, if PyTorch or the model cannot use them.
        divides_gpus: Whether each GPU actor has only a part of a GPU.
        free_gpu_bytes: The free memory of the fullest GPU before the first actor started, if the
            GPUs are on this machine.
        fitting_workers_per_gpu: The actors for which each GPU is known to have cores and memory.
        step_plan: The batch size of the GPU actors, and whether they compile their step.
    """

    groups: tuple[ActorGroup, ...]
    threads: int
    gpu_name: str = ""
    gpu_problem: str = ""
    divides_gpus: bool = False
    free_gpu_bytes: int | None = None
    fitting_workers_per_gpu: int = 1
    is_in_process: bool = False
    step_plan: StepPlan = field(default_factory=StepPlan)

    @property
    def uses_gpus(self) -> bool:
        """Whether any actor has a GPU."""
        return "num_gpus" in self.groups[0].resources

    @property
    def n_gpus(self) -> int:
        """The number of GPUs that the actors use."""
        group = self.groups[0]
        return math.ceil(round(group.actors * group.resources.get("num_gpus", 0), 2))

    @property
    def workers_per_gpu(self) -> int:
        """The number of actors that share a GPU."""
        if not self.divides_gpus:
            return 1
        return _count_actors_per_gpu(self.groups[0].resources["num_gpus"])

    def with_whole_gpus(self) -> ActorLayout:
        """Return the layout with one actor on each of the GPUs that its actors share."""
        shared, *others = self.groups
        n_gpus = math.ceil(shared.actors / self.workers_per_gpu)
        whole = ActorGroup(actors=n_gpus, resources={**shared.resources, "num_gpus": 1.0})
        return replace(self, groups=(whole, *others), divides_gpus=False, fitting_workers_per_gpu=1)

    def describe(self) -> str:
        """Return the line that tells the user on which devices the run computes."""
        threads = f"{self.threads} thread{'s' * (self.threads > 1)}"
        if self.is_in_process:
            device = f"the GPU ({self.gpu_name})" if self.gpu_name else f"the CPU with {threads}"
            return f"Computing in this process, on {device}."
        parts = []
        for group in self.groups:
            workers = "1 worker" if group.actors == 1 else f"up to {group.actors} workers"
            if group.resources.get("num_gpus"):
                name = f" ({self.gpu_name})" if self.gpu_name else ""
                gpus = "1 GPU" if self.n_gpus == 1 else f"{self.n_gpus} GPUs"
                parts.append(f"{gpus}{name} with {workers}")
            else:
                parts.append(f"the CPU with {workers} of {threads}")
        return f"Computing on {', and on '.join(parts)}. {self.gpu_problem}".rstrip()


def plan_actor_layout(
    cluster: ClusterSettings,
    total: Resources | None = None,
    nodes: Sequence[Resources] = (),
    *,
    model: Mapping[str, Any] | None = None,
    workload: Workload | None = None,
    free_gpu_bytes: int | None = None,
) -> ActorLayout:
    """Give each actor a GPU or a fraction of a GPU if the cluster has any, and otherwise CPU cores.

    No actor spans two nodes, and a fraction of a GPU never spans two GPUs. GPUs are ignored with
    `gpus_per_actor=0`, for an ONNX file, and in an embedded Ray if PyTorch cannot use them.
    An autoscaler adds nodes only for actors that do not fit, so the actors are planned for the
    nodes that the cluster is meant to have.

    Args:
        cluster: The cluster settings.
        total: The resources of the whole cluster. By default, they and `nodes` are read from the
            cluster that this process has joined.
        nodes: The resources of each node. By default, `total` is treated as a single node.
        model: The settings of the model, if they are known.
        workload: The size of the run. It chooses `threads` and `gpus_per_actor` where they are
            null, unless the settings give a number of actors.
        free_gpu_bytes: The free memory of a GPU without our own actors. By default, it is measured
            for an embedded Ray.

    Raises:
        UsageError: If an embedded Ray lacks the resources for even one actor.
    """
    if total is None:
        import ray  # A run without actors needs only the classes of this module.

        total = ray.cluster_resources()
        nodes = [node["Resources"] for node in ray.nodes() if node["Alive"]]
    nodes = nodes or [total]
    if cluster["address"] is None and (memory_limit := read_memory_limit()) is not None:
        # Ray knows the limit of a container, but not that of a job scheduler.
        nodes = [
            {**node, "memory": min(node.get("memory", math.inf), memory_limit)} for node in nodes
        ]
    if intended_nodes := list_intended_nodes(cluster, nodes):
        nodes, total = intended_nodes, sum_resources(intended_nodes)
    max_cores = int(max(node.get("CPU", 0.0) for node in nodes))
    # An explicit `threads` is kept if an autoscaler may still add nodes of an unknown size.
    may_lower_threads = intended_nodes or (cluster["address"] and not cluster["threads"])
    if may_lower_threads and 0 < max_cores < (cluster["threads"] or DEFAULT_THREADS):
        cluster = {**cluster, "threads": max_cores}
    if cluster["actors"] or cluster["cpu_actors"]:
        workload = None
    if not total.get("GPU", 0.0) or cluster["gpus_per_actor"] == 0:
        return _plan_without_gpus(cluster, total, nodes, workload)
    if model and is_onnx_file(model):
        layout = _plan_without_gpus(cluster, total, nodes, workload)
        return replace(layout, gpu_problem="An ONNX file runs only on CPUs, so no GPU is reserved.")
    if cluster["address"] is not None or PREPARED_RESOURCE not in total:  # It is not embedded.
        return _plan_with_gpus(cluster, total, nodes, workload)
    # Ray counts GPUs without asking PyTorch, which is imported only now because that is slow.
    from ....core.system.devices import (
        choose_device,
        describe_device,
        describe_missing_gpu,
        measure_free_cuda_memory,
    )

    device = choose_device()
    if device == "cpu":
        layout = _plan_without_gpus(cluster, total, nodes, workload)
        return replace(layout, gpu_problem=describe_missing_gpu())
    if free_gpu_bytes is None:
        free_gpu_bytes = measure_free_cuda_memory()
    layout = _plan_with_gpus(cluster, total, nodes, workload)
    return replace(layout, gpu_name=describe_device(device), free_gpu_bytes=free_gpu_bytes)


def is_onnx_file(model: Mapping[str, Any]) -> bool:
    """Check whether the settings of a model name an ONNX file, which runs only on CPUs."""
    return str(model.get("_target_")).endswith(".OnnxFile")


def list_intended_nodes(cluster: ClusterSettings, present: Sequence[Resources]) -> list[Resources]:
    """Return the nodes to which a joined cluster should grow, according to `cluster.nodes`.

    The list is empty if the settings describe no nodes, or if the cluster is larger already.
    """
    n_nodes, cpus, gpus = cluster.get("nodes"), cluster.get("node_cpus"), cluster.get("node_gpus")
    if cluster["address"] is None or not (n_nodes or cpus or gpus):
        return []
    largest_gpus, largest_cpus = max(map(_get_size, present), default=(0.0, 0.0))
    node = {
        # A head may offer no core.
        "CPU": cpus or largest_cpus or cluster["threads"] or DEFAULT_THREADS,
        "GPU": largest_gpus if gpus is None else gpus,
    }
    # A present node of that size also tells the memory.
    node = next((other for other in present if _get_size(other) == _get_size(node)), node)
    intended: list[Resources] = [node] * (n_nodes or 1)
    resource = "GPU" if node.get("GPU") and cluster["gpus_per_actor"] != 0 else "CPU"
    return intended if sum_resources(intended)[resource] >= sum_resources(present)[resource] else []


def sum_resources(nodes: Sequence[Resources]) -> Resources:
    """Add up the CPU cores and the GPUs of nodes."""
    return {name: sum(node.get(name, 0.0) for node in nodes) for name in ("CPU", "GPU")}


def _get_size(node: Resources) -> tuple[float, float]:
    """Return a node's GPUs and cores, by which nodes are compared."""
    return node.get("GPU", 0.0), node.get("CPU", 0.0)


def _plan_with_gpus(
    cluster: ClusterSettings,
    total: Resources,
    nodes: Sequence[Resources],
    workload: Workload | None,
) -> ActorLayout:
    """Plan the GPU actors, and the `cluster.cpu_actors` that work beside them.

    With an embedded Ray, the number of GPU actors is limited to what fits, and `UsageError` is
    raised if a single actor is too large for the machine.
    """
    n_sharing = 1
    if workload and cluster["gpus_per_actor"] is None:
        n_sharing = workload.count_workers_per_gpu(nodes)
    elif cluster["actors"] and cluster["gpus_per_actor"] is None and cluster["address"] is None:
        n_sharing = math.ceil(cluster["actors"] / total["GPU"])  # A cluster may grow instead.
    gpus_per_actor = cluster["gpus_per_actor"] or _round_down(1 / n_sharing)
    threads = cluster["threads"] or (1 if n_sharing > 1 else DEFAULT_THREADS)
    n_cpu_actors = cluster["cpu_actors"]
    cpu_actor_fraction = n_cpu_actors * threads / max(total.get("CPU", 1.0), 1.0)
    n_slots, cores = _count_gpu_slots(gpus_per_actor, nodes, max(0.0, 1 - cpu_actor_fraction))
    n_actors = cluster["actors"] or n_slots or 1
    if cluster["address"] is None and n_slots:
        n_actors = min(n_actors, n_slots)  # An embedded Ray never grows.
    resources = {"num_gpus": gpus_per_actor, "num_cpus": cores}
    groups = [ActorGroup(actors=n_actors, resources=resources)]
    if n_cpu_actors:
        groups.append(ActorGroup(actors=n_cpu_actors, resources={"num_cpus": float(threads)}))
    for group in groups:
        _check_one_actor_fits(group, nodes, cluster)
    return ActorLayout(
        groups=tuple(groups),
        threads=threads,
        divides_gpus=gpus_per_actor < 1,
        fitting_workers_per_gpu=workload.count_fitting_workers(nodes) if workload else 1,
    )


def _plan_without_gpus(
    cluster: ClusterSettings,
    total: Resources,
    nodes: Sequence[Resources],
    workload: Workload | None,
) -> ActorLayout:
    """Plan CPU actors. If the requested actors do not fit, each gets fewer cores and threads."""
    is_large = workload is not None and workload.suits_one_worker_per_core(nodes)
    threads = cluster["threads"] or (1 if is_large else DEFAULT_THREADS)
    n_slots = sum(int(node.get("CPU", 0.0)) // threads for node in nodes)
    if cluster["address"] is None and (memory_limit := read_memory_limit()) is not None:
        n_slots = min(n_slots, memory_limit // MIN_WORKER_BYTES - 1)  # The driver needs as much.
    n_actors = cluster["actors"] or cluster["cpu_actors"] or max(1, n_slots)
    cores_per_actor = _round_down(total.get("CPU", 1.0) / n_actors)
    threads = max(1, min(threads, int(cores_per_actor)))
    if cluster["address"] is None and not (cluster["threads"] or cluster["actors"]):
        # The first actor starts before the workload is known, and has to fit either layout.
        cores_per_actor = min(cores_per_actor, 1)
    group = ActorGroup(actors=n_actors, resources={"num_cpus": min(threads, cores_per_actor)})
    if cluster["address"] is not None:
        _check_one_actor_fits(group, nodes, cluster)
    return ActorLayout(groups=(group,), threads=threads)


def _count_gpu_slots(
    gpus_per_actor: float, nodes: Sequence[Resources], free_cpu_fraction: float
) -> tuple[int, float]:
    """Return how many GPU actors fit on the nodes, and the CPU cores that each one reserves.

    An actor reserves one core, or less if `free_cpu_fraction` of some node's cores is not enough.
    """
    n_slots = 0
    cores = 1.0
    for node in nodes:
        gpus = node.get("GPU", 0.0)
        cpus = node.get("CPU", 0.0)
        if gpus_per_actor >= 1:
            node_slots = int(gpus / gpus_per_actor)
        else:
            node_slots = int(gpus) * _count_actors_per_gpu(gpus_per_actor)
        if node_slots and cpus:
            n_slots += node_slots
            cores = min(cores, cpus * free_cpu_fraction / node_slots)
    return n_slots, _round_down(cores)


def _count_actors_per_gpu(fraction: float) -> int:
    return int(1 / fraction + 1e-9)


def _round_down(amount: float) -> float:
    """Round down to Ray's precision. Ray may round up, and the actors would then not all fit."""
    return math.floor(amount * RESOURCE_STEPS) / RESOURCE_STEPS


def _check_one_actor_fits(
    group: ActorGroup, nodes: Sequence[Resources], cluster: ClusterSettings
) -> None:
    """Check that some node has enough of each resource for one actor of a group.

    If none has, this raises `UsageError` for an embedded Ray, and only warns for a cluster.
    """
    missing = ", ".join(
        f"{amount:g} {name}"
        for name, amount in group.demand.items()
        if all(node.get(name, 0) < amount for node in nodes)
    )
    if not missing:
        return
    if cluster["address"] is None:
        raise UsageError(
            f"One actor needs {missing}, which is more than this machine has. Lower "
            "cluster.gpus_per_actor or cluster.threads."
        )
    logger.error(
        "One actor needs %s, which is more than any node has. Waiting up to %g s for new nodes.",
        missing,
        cluster["placement_timeout_s"],
    )
