"""The layout of the workers follows the run, and a GPU run says how busy its GPUs were."""

from dataclasses import replace
from types import SimpleNamespace

import pytest
from torch import nn

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.core.counters import Counters
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.models import Model
from pixel_quorum.runtime.run.schedule import ActorReport
from pixel_quorum.runtime.run.workers import actors, placement
from pixel_quorum.runtime.run.workers.gpu_usage import describe_gpu_usage
from pixel_quorum.runtime.run.workers.workload import (
    GPU_FLOPS,
    GPU_S_PER_IMPUTED_VALUE,
    Workload,
    build_workload,
)
from tests.support.one_image import build_curves_work

GB = 2**30
CLUSTER = dict.fromkeys(["address", "actors", "threads", "gpus_per_actor"]) | {"cpu_actors": 0}
LARGE = Workload(images=50_000, forwards=3e7, worker_bytes=3 * GB // 2, can_share_gpu=True)
CPU_NODE = {"CPU": 16.0, "memory": 64 * GB}
GPU_NODE = CPU_NODE | {"GPU": 2.0}


@pytest.fixture(autouse=True)
def ignore_the_memory_of_this_machine(monkeypatch):
    monkeypatch.setattr(placement, "read_memory_limit", lambda: None)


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
        ({}, replace(LARGE, worker_bytes=10 * GB), {}, (2, 1)),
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
    ("gflops_per_pass", "n_images", "expected"),
    [(35, 500, 1), (35, 50_000, 1), (8.2, 500, 2), (8.2, 50_000, 2), (1, 500, 7), (1, 50_000, 8)],
)
def test_a_gpu_gets_more_workers_the_less_work_its_model_is(gflops_per_pass, n_images, expected):
    """These are ViT-B, ResNet-50 and a small transformer, with the default run's 660 passes."""
    forwards = 660 * n_images
    gpu_s = forwards * gflops_per_pass * 1e9 / GPU_FLOPS
    workload = replace(LARGE, images=n_images, forwards=forwards, gpu_s=gpu_s)
    assert plan(CPU_NODE | {"GPU": 1.0}, workload).groups[0].actors == expected


def test_imputation_counts_as_work_of_the_gpu_and_of_its_host(tiny_model):
    def plan(**changes):
        work = build_curves_work(tiny_model, methods={"random": Random()}, **changes)
        return build_workload(work, 10, 100, on_gpu=True)

    plain, imputed = plan(), plan(curve_masking=LinearImputation())
    assert plain.imputations == 0 and 500 < imputed.imputations < 1000
    solver_s = imputed.imputations * 3 * 160 * 160 * GPU_S_PER_IMPUTED_VALUE
    assert imputed.gpu_s == pytest.approx(plain.gpu_s + solver_s)

    busy, nodes = replace(LARGE, gpu_s=5000), [CPU_NODE | {"GPU": 1.0}]
    assert busy.count_workers_per_gpu(nodes, 80 * GB) == 2
    assert replace(busy, imputations=1e7).count_workers_per_gpu(nodes, 80 * GB) == 3


def test_the_work_of_a_gpu_follows_from_the_flops_and_the_precision():
    layers = nn.Conv2d(3, 8, 4, 4, bias=False), nn.Flatten(), nn.Linear(8 * 7 * 7, 10, bias=False)
    preprocessing = {"input_size": (3, 28, 28), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    model = Model(module=nn.Sequential(*layers).requires_grad_(False), preprocessing=preprocessing)
    flops = 2 * 8 * 7 * 7 * (3 * 4 * 4 + 10)

    def estimate(model):
        return build_workload(build_curves_work(model), 10, 100, on_gpu=True).gpu_s

    assert estimate(model) == pytest.approx(1000 * flops / GPU_FLOPS)
    assert estimate(replace(model, is_mixed=True)) == pytest.approx(estimate(model) / 8)


def test_a_lighter_cell_of_a_sweep_keeps_the_running_workers(monkeypatch):
    monkeypatch.setattr("ray.cluster_resources", lambda: GPU_NODE)
    monkeypatch.setattr("ray.nodes", list)
    pool = actors.ActorPool({"cluster": CLUSTER, "model": {}}, plan(GPU_NODE, LARGE))
    pool.fit_layout(replace(LARGE, gpu_s=1e6))
    assert pool.layout.groups[0].actors == 16
    pool.fit_layout(replace(LARGE, can_share_gpu=False))
    assert pool.layout.groups[0].actors == 2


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


def test_workers_are_planned_for_the_memory_that_was_free_before_they_started(monkeypatch):
    used = [0, 20 * GB]
    node = GPU_NODE | {placement.PREPARED_RESOURCE: 1}
    gpu = SimpleNamespace(total_memory=24 * GB, name="gpu")
    monkeypatch.setattr("pixel_quorum.core.system.devices.choose_device", lambda: "cuda")
    monkeypatch.setattr("torch.cuda.device_count", lambda: 2)
    monkeypatch.setattr("torch.cuda.get_device_properties", lambda _: gpu)
    monkeypatch.setattr("torch.cuda.device_memory_used", used.__getitem__)
    monkeypatch.setattr("ray.cluster_resources", lambda: node)
    monkeypatch.setattr("ray.nodes", list)
    pool = actors.ActorPool({"cluster": CLUSTER, "model": {}}, plan(node, None))
    used[1] += 3 * GB
    pool.fit_layout(LARGE)
    assert pool.layout.groups[0].actors == 4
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
    assert "memory was short" in describe_gpu_usage([build_report("a", 0.9, shrunk_batches=1)], 8)
