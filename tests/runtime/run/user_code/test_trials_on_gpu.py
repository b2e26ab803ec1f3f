"""A user's function runs only on the device that computes its rows."""

import gc
import json
import os
import runpy
from collections import Counter
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from pixel_quorum import compare_methods, load_comparison
from pixel_quorum.errors import UsageError
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline
from tests.support.computing_gpu import locate
from tests.support.processes import JobProcess
from tests.support.simulated_gpu import (
    give_api_workers_a_gpu,
    give_this_process_a_gpu,
    start_on_simulated_gpu,
)

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
REAL_GPU = [pytest.mark.gpu, pytest.mark.skipif(not torch.cuda.is_available(), reason="no GPU")]
CODE = """
import os
import torch

def note(name, images):
    with open("calls.txt", "a") as file:
        print(name, os.getpid(), images.device.type, file=file)

def ours(model, images, targets):
    note("ours", images)
    model(images.requires_grad_()).gather(1, targets[:, None]).sum().backward()
    return images.grad.abs().amax(1)

def rise(model, images, targets, batches=8):
    note("rise", images)
    total = 0
    for _ in range(batches):
        masks = (torch.rand(250, 1, 32, 32, device="cuda") < 0.5).float()
        total += (model(images * masks).detach().softmax(1)[:, targets, None, None] * masks).sum(0)
    return total * float(open("factor.txt").read())
"""
PREPROCESSING = f"input_size:[3,32,32],mean:{plain.MEAN},std:{plain.STD},crop_pct:1.0"
SETTINGS = (
    *("model.name=tests.support.plain_curves.build_cnn", "model.weights=first.pth"),
    *(f"model.preprocessing={{{PREPROCESSING}}}", "players.grid=4", "label_check=skip"),
)
INPUTS = list(map(plain.TRANSFORM, plain.draw_images()))


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    plain.save_images(Path("photos"), plain.draw_images())
    Path("gpu_code.py").write_text(CODE)
    Path("factor.txt").write_text("1")
    network = plain.build_cnn()
    torch.save(network.state_dict(), "first.pth")
    network[-1].bias.data += 1  # This changes no probability.
    torch.save(network.state_dict(), "second.pth")


def compare(*methods, workers=0, tracking="disabled", **options):
    settings = [*SETTINGS, f"tracking={tracking}"]
    return compare_methods(
        "module",
        "photos",
        methods=methods,
        out="run",
        workers=workers,
        settings=settings,
        **{"metrics": "regions"} | options,
    )


def take_calls() -> dict[str, list[int]]:
    """Return the number of calls in each process, this one last. All must have used the GPU."""
    calls = [line.split() for line in Path("calls.txt").read_text().splitlines()]
    Path("calls.txt").unlink()
    assert {device for *_, device in calls} == {"cuda"}
    calls.sort(key=lambda call: int(call[1]) == os.getpid())
    return {
        name: list(Counter(process for own, process, _ in calls if own == name).values())
        for name, *_ in calls
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("gpu", "workers"),
    [
        ("stand-in", 0),
        pytest.param("stand-in", 1, marks=pytest.mark.slow),
        pytest.param("real", 0, marks=REAL_GPU),
        pytest.param("real", 1, marks=REAL_GPU),
    ],
)
def test_the_cpu_calls_no_function_from_the_first_run_to_a_check(gpu, workers, tmp_path, request):
    def compare_both():
        code = runpy.run_path("gpu_code.py")
        return compare(code["ours"], code["rise"], workers=workers, tracking="offline")

    def run_command(job, *arguments):
        arguments += (f"cluster.actors={workers}", "tracking=offline")
        if not workers:
            assert run_job_inline(job, *arguments) == 0
            return
        start = JobProcess if gpu == "real" else partial(start_on_simulated_gpu, tmp_path)
        output = (process := start(job, *arguments, cwd=tmp_path)).wait()
        if process.returncode == 2:
            raise UsageError(output)
        assert process.returncode == 0 and "warning: methods" not in output, output

    def check_scores(result, power):
        for row in (row for row in result.rows.to_pylist() if row["method"] == "ours"):
            image = INPUTS[int(row["key"])][None].clone().requires_grad_()
            plain.build_cnn()(image).max().backward()
            expected = nn.functional.avg_pool2d(image.grad.abs().amax(1) ** power, 8).flatten()
            np.testing.assert_allclose(row["scores"], expected, rtol=0.02)

    request.addfinalizer((simulation := ExitStack()).close)
    if gpu == "stand-in":
        if workers:
            request.getfixturevalue("forked_processes")
        simulation.enter_context(give_this_process_a_gpu())
        simulation.enter_context(give_api_workers_a_gpu(tmp_path))
    caller = [1] * workers
    # A new trial takes two calls, and the tests of the target and the orientation four to ten.
    n_new, n_twice, n_checked = (
        pytest.approx(count * (2 + 7 + len(INPUTS)) + extra, abs=3 * count)
        for count, extra in ((1, 0), (2, 0), (1, 1))
    )

    check_scores(first := compare_both(), power=1)
    assert take_calls() == {"ours": [n_new, *caller], "rise": [n_new, *caller]}

    assert compare_both().rows == first.rows
    assert take_calls() == {"ours": [1, *caller], "rise": [1, *caller]}

    Path("gpu_code.py").write_text(CODE.replace(".amax(1)", ".amax(1) ** 2"))
    check_scores(compare_both(), power=2)
    assert take_calls() == {"ours": [n_new, *caller], "rise": [1, *caller]}

    sweep = ("methods=[gpu_code.py:ours,gpu_code.py:rise]", "methods.rise.batches=2,3")
    run_command("run", "-m", "photos", "model=module", *SETTINGS, *sweep, "out=swept")
    assert take_calls() == {"ours": [n_new], "rise": [n_twice]}
    assert load_comparison("swept").rows["status"].to_pylist() == ["ok"] * 12

    check_arguments = ("reevaluate", "baseline=main", "plugins=[tests,torch]", "label_check=skip")
    run_command(*check_arguments, "promote=true", "out=run")
    assert not Path("calls.txt").exists()
    check_arguments += ("model.weights=second.pth", "out=night", "strict=false")
    run_command(*check_arguments)
    assert [sum(counts) for counts in take_calls().values()] == [n_checked] * 2
    assert json.loads(Path("night/verdict.json").read_text())["quantities"]

    Path("factor.txt").write_text("-1")
    with pytest.raises(UsageError, match=r"methods\.rise.*has changed"):
        run_command(*check_arguments)
    assert take_calls() == {"ours": [1], "rise": [2]}  # The second call rules out rounding.


def endless_on_the_cpu(model, images, targets):
    while images.is_cpu:
        model(images)
    return images.std(1)


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_caller_without_the_workers_gpu_stops_only_for_a_patch(tmp_path, monkeypatch):
    monkeypatch.setattr("pixel_quorum.runtime.run.workers.local_pool.choose_device", lambda: "cpu")
    monkeypatch.setattr("pixel_quorum.models.library_patches.NAMESPACES", ())
    monkeypatch.setattr("pixel_quorum.api.function_trials.CPU_PATIENCE_S", 0.5)
    with give_api_workers_a_gpu(tmp_path):
        result = compare(endless_on_the_cpu, workers=1)
        plain.assert_plain_aucs(result, plain.build_cnn(), INPUTS)
        monkeypatch.setattr(nn.Flatten, "forward", lambda _, x: x.flatten(1))
        with pytest.raises(UsageError, match=r"patch of .*Flatten.*without a GPU"):
            compare(endless_on_the_cpu, workers=1)


@pytest.mark.slow
def test_a_cpu_keeps_no_rows_of_a_gpu_whose_trial_it_cannot_repeat(without_report, monkeypatch):
    with give_this_process_a_gpu():
        compare("gpu_code.py:rise")
    monkeypatch.setattr("pixel_quorum.runtime.run.workers.local_pool.choose_device", lambda: "cpu")
    with pytest.raises(UsageError, match="The function rise raised"):
        compare("gpu_code.py:rise")


def test_a_gpu_replaces_the_rows_that_it_does_not_reproduce(without_report):
    def drawn(heatmaps):
        return torch.rand(()) + 10 * heatmaps.is_cuda

    def fixed(heatmaps):
        return 1 + 10 * heatmaps.is_cuda

    rows = compare("random_0", metrics=[drawn, fixed]).rows
    with give_this_process_a_gpu():
        new_rows = compare("random_0", metrics=[drawn, fixed]).rows
    assert max(rows["value"].to_pylist()) <= 1 and min(new_rows["value"].to_pylist()) >= 10


@pytest.mark.slow
def test_a_call_leaves_no_network_on_the_gpu(without_report, request):
    def count_weights():
        return sum(type(x) is nn.Parameter and locate(x).type == "cuda" for x in gc.get_objects())

    ours = runpy.run_path("gpu_code.py")["ours"]
    gc.collect()
    gc.disable()
    request.addfinalizer(gc.enable)
    with give_this_process_a_gpu():
        network = plain.build_cnn().cuda()
        before = count_weights()
        for out in ("first", "second"):
            plain.compare(network, INPUTS, out, methods=[ours, "gradcam"])
            assert count_weights() == before > 0
