"""The whole default `run` gives the CPU's result on a GPU. `pytest -m gpu` uses a real GPU."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import torch

from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.core.components.user_code.pickling import pickle_by_value, unpickle
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from tests.support import plain_curves as plain
from tests.support.computing_gpu import use_computing_gpus
from tests.support.processes import JobProcess
from tests.support.simulated_gpu import (
    BUSY_PERCENT,
    give_api_workers_a_gpu,
    give_this_process_a_gpu,
    start_on_simulated_gpu,
)

IDENTITY = ["key", "method", "objective", "fingerprint", "prediction"]
needs_gpu = pytest.mark.skipif(not torch.cuda.is_available(), reason="needs a GPU")


def read_rows(out: Path) -> dict[tuple, dict]:
    columns = [*IDENTITY, "error", "order", "probability", "auc_probability"]
    rows = RunDir(str(out), CURVES).read(columns).to_pylist()
    assert [row["error"] for row in rows if row["error"]] == []
    return {tuple(map(row.get, IDENTITY)): row for row in rows}


def finish(job: JobProcess) -> str:
    output = job.wait()
    assert job.returncode == 0, output
    return output


def compare_with_cpu(start_on_gpu: Callable[..., JobProcess], out: Path, *arguments: str) -> str:
    """Compare the rows of both devices, and return the output of the run on the GPU."""
    output = finish(start_on_gpu("run", *arguments, f"out={out / 'gpu'}"))
    assert "passes in a call" in output, f"No worker has used a GPU:\n{output}"
    assert (out / "gpu/report/index.html").is_file()
    finish(JobProcess("run", *arguments, "cluster.gpus_per_actor=0", f"out={out / 'cpu'}"))
    gpu, cpu = read_rows(out / "gpu"), read_rows(out / "cpu")
    assert gpu.keys() == cpu.keys()
    for method in {row["method"] for row in cpu.values()}:
        pairs = [(gpu[name], row) for name, row in cpu.items() if row["method"] == method]
        # Other kernels round differently, which can swap two candidates that nearly tie.
        equal_pairs = [(x, y) for x, y in pairs if x["order"] == y["order"]]
        assert len(equal_pairs) >= 0.75 * len(pairs), method
        for on_gpu, on_cpu in equal_pairs:
            np.testing.assert_allclose(on_gpu["probability"], on_cpu["probability"], atol=1e-3)
        changes = [x["auc_probability"] - y["auc_probability"] for x, y in pairs]
        assert np.abs(changes).mean() < 0.005, method
    return output


@needs_gpu
@pytest.mark.gpu
@pytest.mark.parametrize(
    "settings", ["", "model=vit_tiny_patch16_224 masking=token_drop cluster.actors=2"]
)
def test_the_default_run_on_a_gpu_agrees_with_the_cpu(settings, demo_shards, tmp_path):
    print(compare_with_cpu(JobProcess, tmp_path, demo_shards, *settings.split()))


@pytest.mark.thorough
@pytest.mark.usefixtures("resnet18", "forked_processes")
def test_the_default_run_on_a_simulated_gpu_agrees_with_the_cpu(demo_shards, tmp_path):
    small = ("dataset.limit=2", "model.preprocessing.input_size=[3,56,56]", "players.grid=6")
    start = partial(start_on_simulated_gpu, tmp_path)
    output = compare_with_cpu(start, tmp_path, demo_shards, *small)
    assert f"The GPU had work for {BUSY_PERCENT}% of the time" in output
    assert not list(tmp_path.glob("limit *"))


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
@pytest.mark.parametrize("mode", ["default", "exclusive"])
def test_workers_divide_the_free_memory_of_a_gpu_that_admits_them(mode, demo_shards, tmp_path):
    (tmp_path / mode).touch()
    arguments = [f"dataset={demo_shards}", "model=test_resnet", "model.weights=random"]
    arguments += ["methods=[random_0]", "cluster.gpus_per_actor=0.5", "tracking=disabled"]
    output = finish(
        start_on_simulated_gpu(tmp_path, "run", "report=false", *arguments, f"out={tmp_path}/run")
    )
    assert len(read_rows(tmp_path / "run")) == 16
    if mode == "exclusive":
        assert output.count("Continuing with") == output.count("exclusive-process mode") == 1
    else:
        assert (tmp_path / f"limit {0.75 * 0.5 * 0.5}").exists() and "Continuing" not in output


def check_own_code_on_a_gpu(out: Path, *settings: str) -> None:
    """Compare a function, a plugin's instance and a metric that all use tensors on the GPU."""
    network, inputs = plain.build_cnn(), list(map(plain.TRANSFORM, plain.draw_images()))
    network.scale = torch.ones(3, 1, 1)  # The forward pass does not use it.
    weights = torch.ones(3, 1, 1).cuda()

    def ours(model, images, targets):
        with torch.backends.cudnn.flags(enabled=True, allow_tf32=False):
            (slope,) = torch.autograd.grad(model(images.requires_grad_())[0, targets], images)
        return slope.abs() * model.scale * weights

    @dataclass(frozen=True, kw_only=True)
    class Plugin(HeatMap):
        def heatmaps(self, model, images_BCHW, targets):
            return (images_BCHW * weights).sum(1)

    def level(heatmaps):
        return (heatmaps.cuda() * weights).mean()

    plain.assert_plain_aucs(
        plain.compare(network, inputs, out, *settings, methods=[ours]), network, inputs
    )
    result = plain.compare(network, inputs, out, *settings, methods=[Plugin()], metrics=[level])
    for row in result.rows.to_pylist():
        heatmap = inputs[int(row["key"])].sum(0)
        expected = (heatmap.mean() - heatmap.min()) / (heatmap.max() - heatmap.min())
        assert row["value"] == pytest.approx(float(expected), abs=1e-4)


@needs_gpu
@pytest.mark.gpu
@pytest.mark.parametrize("settings", [(), ("cluster.address=null",)])
def test_own_code_runs_on_a_gpu(settings, tmp_path):
    check_own_code_on_a_gpu(tmp_path, *settings)


def test_own_code_runs_on_a_simulated_gpu_without_ray(tmp_path, without_report):
    with give_this_process_a_gpu():
        check_own_code_on_a_gpu(tmp_path)


@pytest.mark.slow
def test_own_code_runs_on_a_simulated_gpu_with_ray(tmp_path, forked_processes):
    with give_this_process_a_gpu(), give_api_workers_a_gpu(tmp_path):
        check_own_code_on_a_gpu(tmp_path / "run", "cluster.address=null")


def test_the_callers_gpu_becomes_that_of_the_worker():
    with use_computing_gpus():
        content = pickle_by_value((torch.device("cuda:1"), torch.ones(2, device="cuda:1")), {})
        (device, tensor), _ = unpickle(content, "cuda:0")
        assert device == tensor.device == torch.device("cuda:0")
