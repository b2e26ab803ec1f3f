"""The layout of the workers follows the run, and a GPU run says how busy its GPUs were."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.core.counters import Counters
from pixel_quorum.runtime.run.schedule import ActorReport
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.workers import actors, placement
from pixel_quorum.runtime.run.workers.gpu_usage import describe_gpu_usage
from pixel_quorum.runtime.run.workers.pace import Pace, StepPlan
from pixel_quorum.runtime.run.workers.workload import Workload
from pixel_quorum.studies.base.registry import build_costs
from tests.support.one_image import build_curves_work

GB = 2**30
CLUSTER = dict.fromkeys(["address", "actors", "threads", "gpus_per_actor"]) | {"cpu_actors": 0}
OPTIONS = RunOptions(out="run", cluster=CLUSTER)
PACE = Pace(
    plan=StepPlan(),
    device_s=10e-6,
    host_s=100e-6,
    start_s=10.0,
    host_bytes=GB,
    gpu_bytes=GB // 2,
    usable_gpu_bytes=16 * GB,
)
LARGE = Workload(
    images=50_000, forwards=3e7, worker_bytes=3 * GB // 2, can_share_gpu=True, pace=PACE
)
CPU_NODE = {"CPU": 16.0, "memory": 64 * GB}
GPU_NODE = CPU_NODE | {"GPU": 2.0}


@pytest.fixture(autouse=True)
def ignore_the_memory_of_this_machine(monkeypatch):
    monkeypatch.setattr(placement, "read_memory_limit", lambda: None)


def with_pace(**changes):
    return replace(LARGE, pace=replace(PACE, **changes))


def plan(node, workload, **settings):
    return placement.plan_actor_layout(CLUSTER | settings, node, workload=workload)


@pytest.mark.parametrize(
    ("workload", "settings", "expected"),
    [
        (LARGE, {}, (16, 1)),
        (None, {}, (8, 2)),
        (replace(LARGE, images=8), {}, (8, 2)),
        (replace(LARGE, worker_bytes=6 * GB), {}, (8, 2)),
        (LARGE, {"threads": 2}, (8, 2)),
        (LARGE, {"actors": 3}, (3, 2)),
    ],
)
def test_a_large_run_gets_a_worker_for_each_core(workload, settings, expected):
    layout = plan(CPU_NODE, workload, **settings)
    assert (layout.groups[0].actors, layout.threads) == expected


@pytest.mark.parametrize(
    ("node", "workload", "settings", "expected"),
    [
        ({}, LARGE, {}, (16, 0.125)),
        ({"CPU": 6.0}, LARGE, {}, (6, 0.3333)),
        ({"memory": 8 * GB}, LARGE, {}, (4, 0.5)),
        ({}, replace(LARGE, images=200), {}, (2, 1)),
        ({}, replace(LARGE, images=500, forwards=10_000), {}, (2, 1)),
        ({}, with_pace(gpu_bytes=4 * GB), {}, (4, 0.5)),
        ({}, with_pace(usable_gpu_bytes=GB), {}, (2, 1)),
        ({}, with_pace(host_s=None), {}, (2, 1)),
        ({}, replace(LARGE, pace=None), {}, (2, 1)),
        ({}, replace(LARGE, can_share_gpu=False), {}, (2, 1)),
        ({}, LARGE, {"gpus_per_actor": 1.0}, (2, 1)),
        ({}, LARGE, {"actors": 2}, (2, 1)),
        ({}, LARGE, {"actors": 7}, (7, 0.25)),
        ({}, LARGE, {"actors": 7, "address": "auto"}, (7, 1)),
    ],
)
def test_workers_share_a_gpu_within_its_cores_and_memory(node, workload, settings, expected):
    (group,) = plan(GPU_NODE | node, workload, **settings).groups
    assert (group.actors, group.resources["num_gpus"]) == expected


@pytest.mark.parametrize(
    ("device_us", "n_images", "expected"),
    [
        (700, 50_000, 1),
        (100, 50_000, 1),
        (50, 50_000, 2),
        (20, 50_000, 4),
        (20, 600, 4),
        (20, 300, 1),
    ],
)
def test_a_gpu_gets_more_workers_the_faster_it_is_beside_its_host(device_us, n_images, expected):
    """The host takes 40 µs for a pass. With 300 images, that is less than two starts."""
    workload = with_pace(host_s=40e-6, device_s=device_us * 1e-6 + 1e-12)
    workload = replace(workload, images=n_images, forwards=1500 * n_images)
    assert plan(CPU_NODE | {"GPU": 1.0}, workload).groups[0].actors == expected


def test_a_lighter_cell_of_a_sweep_keeps_the_running_workers(monkeypatch):
    monkeypatch.setattr("ray.cluster_resources", lambda: GPU_NODE)
    monkeypatch.setattr("ray.nodes", list)
    pool = actors.ActorPool(OPTIONS, plan(GPU_NODE, LARGE))
    pool.fit_layout(with_pace(device_s=1.0))
    assert pool.layout.groups[0].actors == 16
    pool.fit_layout(replace(LARGE, can_share_gpu=False))
    assert pool.layout.groups[0].actors == 2


def test_a_plugin_keeps_a_whole_gpu(small_model):
    class OwnMethod(Random):
        pass

    class OwnSearch(Greedy):
        pass

    nested = Subset(score=Target(), search=OwnSearch())
    assert not build_costs(build_curves_work(small_model, methods={"own": nested})).can_share_gpu
    assert build_costs(build_curves_work(small_model)).can_share_gpu
    assert not build_costs(
        build_curves_work(small_model, methods={"own": OwnMethod()})
    ).can_share_gpu


@pytest.mark.parametrize(("node", "is_kept"), [(CPU_NODE, True), (GPU_NODE, False)])
def test_the_first_worker_is_kept_if_it_fits_the_final_layout(node, is_kept, monkeypatch):
    killed = []
    monkeypatch.setattr(actors.ray, "kill", killed.append)
    first, final = plan(node, None), plan(node, LARGE)
    pool = actors.ActorPool(OPTIONS, first, idle=[("worker", first.groups[0])])
    pool.change_layout(final)
    assert (pool.idle, killed) == (
        ([("worker", final.groups[0])], []) if is_kept else ([], ["worker"])
    )


def test_workers_divide_the_memory_that_was_free_before_they_started(monkeypatch):
    used = [0, 20 * GB]
    node = GPU_NODE | {placement.PREPARED_RESOURCE: 1}
    gpu = SimpleNamespace(total_memory=24 * GB, name="gpu")
    monkeypatch.setattr("pixel_quorum.core.system.devices.choose_device", lambda: "cuda")
    monkeypatch.setattr("torch.cuda.device_count", lambda: 2)
    monkeypatch.setattr("torch.cuda.get_device_properties", lambda _: gpu)
    monkeypatch.setattr("torch.cuda.device_memory_used", used.__getitem__)
    monkeypatch.setattr("ray.cluster_resources", lambda: node)
    monkeypatch.setattr("ray.nodes", list)
    pool = actors.ActorPool(OPTIONS, plan(node, None))
    used[1] += 3 * GB
    pool.fit_layout(LARGE)
    assert (pool.layout.groups[0].actors, pool.layout.free_gpu_bytes) == (16, 4 * GB)
    pool.stop_sharing_gpus()
    pool.fit_layout(LARGE)
    assert pool.layout.groups[0].actors == 2


def build_report(gpu, busy, **counts):
    """The batches take 56 of 100 seconds, which include pauses of the host."""
    counters = Counters(forwards=3000, batches=10, seconds=56.0, waited_seconds=7.0, images=1000)
    counters = replace(counters, **counts)
    return ActorReport(
        done=[], failures={}, counters=counters, seconds=100.0, gpu=gpu, gpu_busy=busy
    )


def test_the_busy_share_comes_only_from_the_counter_of_the_gpu():
    assert describe_gpu_usage([build_report("", None)], 1) == ""
    assert describe_gpu_usage([build_report("a", 0.9)] * 4, 8) == (
        "The GPU had work for 90% of the time, with 300 passes in a call. More GPUs would make "
        "the run faster."
    )
    assert describe_gpu_usage([build_report("a", None)] * 4, 8) == (
        "The workers waited for the GPU for 7% of their time, with 300 passes in a call."
    )


def test_the_last_line_names_the_limit_and_advises_only_workers_that_fit():
    starved = [build_report("a", 0.2), build_report("b", 0.3)] * 2
    assert "The 2 GPUs had work for 25%" in describe_gpu_usage(starved, 8)
    assert describe_gpu_usage(starved, 8).endswith("gpus_per_actor=0.25.")
    assert describe_gpu_usage(starved, 3).endswith("gpus_per_actor=0.333.")
    assert describe_gpu_usage(starved, 2).endswith("its cores, or the reading of the images.")
    assert "more images" in describe_gpu_usage([build_report("a", 0.2, images=8)], 8)
    plain = replace(build_report("a", 0.9), step_problem="It is not faster.")
    assert describe_gpu_usage([plain, build_report("a", 0.9)], 8).endswith(
        "1 of 2 workers had no compiled step. It is not faster."
    )
    assert "memory was short" in describe_gpu_usage([build_report("a", 0.9, shrunk_batches=1)], 8)
