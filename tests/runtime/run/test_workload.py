"""The layout of the workers follows the run, and a GPU run says how busy its cards were."""

from dataclasses import replace

import pytest

from pipeline.attribution.methods.random import Random
from pipeline.attribution.methods.subset import Subset
from pipeline.attribution.scores.target import Target
from pipeline.attribution.searches.greedy import Greedy
from pipeline.core.counters import Counters
from pipeline.runtime.run import actors, placement
from pipeline.runtime.run.gpu_usage import describe_gpu_usage
from pipeline.runtime.run.schedule import ActorReport
from pipeline.runtime.run.workload import Workload
from tests.support.one_image import build_curves_work

GB = 2**30
LARGE = Workload(images=50_000, forwards=3e7, worker_bytes=3 * GB // 2, can_share_gpu=True)
CPU_NODE = {"CPU": 16.0, "memory": 64 * GB}
GPU_NODE = CPU_NODE | {"GPU": 2.0}


@pytest.fixture(autouse=True)
def ignore_the_memory_of_this_machine(monkeypatch):
    monkeypatch.setattr(placement, "read_memory_limit", lambda: None)


def plan(node, workload, **settings):
    cluster = dict.fromkeys(["address", "actors", "threads", "gpus_per_actor"]) | {"cpu_actors": 0}
    return placement.plan_actor_layout(cluster | settings, node, workload=workload)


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
        ({}, replace(LARGE, images=600), {}, (2, 1)),
        ({}, replace(LARGE, worker_bytes=10 * GB), {}, (2, 1)),
        ({}, replace(LARGE, can_share_gpu=False), {}, (2, 1)),
        ({}, LARGE, {"gpus_per_actor": 1.0}, (2, 1)),
        ({}, LARGE, {"actors": 2}, (2, 1)),
    ],
)
def test_workers_share_a_gpu_within_its_cores_and_memory(node, workload, settings, expected):
    (group,) = plan(GPU_NODE | node, workload, **settings).groups
    assert (group.actors, group.resources["num_gpus"]) == expected


def test_a_plugin_keeps_a_whole_gpu(small_model):
    class OwnMethod(Random):
        pass

    class OwnSearch(Greedy):
        pass

    nested = Subset(score=Target(), search=OwnSearch())
    assert not build_curves_work(small_model, methods={"own": nested}).can_share_gpu
    assert build_curves_work(small_model).can_share_gpu
    assert not build_curves_work(small_model, methods={"own": OwnMethod()}).can_share_gpu


@pytest.mark.parametrize(("node", "is_kept"), [(CPU_NODE, True), (GPU_NODE, False)])
def test_the_first_worker_is_kept_if_it_fits_the_final_layout(node, is_kept, monkeypatch):
    killed = []
    monkeypatch.setattr(actors.ray, "kill", killed.append)
    first, final = plan(node, None), plan(node, LARGE)
    pool = actors.ActorPool({}, first, idle=[("worker", first.groups[0])])
    pool.change_layout(final)
    assert (pool.idle, killed) == (
        ([("worker", final.groups[0])], []) if is_kept else ([], ["worker"])
    )


def build_report(gpu, busy_s, waited_s=0.0, images=1000):
    counters = Counters(
        forwards=3000, batches=10, seconds=busy_s, waited_seconds=waited_s, images=images
    )
    return ActorReport(done=[], failures={}, counters=counters, seconds=100.0, gpu=gpu)


def test_the_last_line_names_the_busy_share_and_what_limited_the_run():
    assert describe_gpu_usage([build_report("", 90)], "fp32") == ""
    assert describe_gpu_usage([build_report("a", 70, 40)] * 2, "fp32") == (
        "The GPU had work for about 91% of the time, with 300 passes in a call. More GPUs or "
        "engine.precision=tf32 would make the run faster."
    )
    starved = describe_gpu_usage([build_report("a", 20), build_report("b", 30)], "fp32")
    assert "The 2 GPUs had work for about 25%" in starved and "gpus_per_actor=0.5," in starved
    assert "The host was the limit" in describe_gpu_usage([build_report("a", 95)], "fp32")
    assert "more images" in describe_gpu_usage([build_report("a", 20, images=8)], "fp32")
