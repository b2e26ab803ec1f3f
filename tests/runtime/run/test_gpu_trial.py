"""A long run compiles its step, and has the right rows whether or not that succeeds."""

import re
from functools import partial

import numpy as np
import pytest
import torch

from pixel_quorum.inference.game import compilation_trial, step
from pixel_quorum.inference.masking import multigrid
from pixel_quorum.models import Model
from pixel_quorum.runtime.run import gpu_trial
from pixel_quorum.runtime.run.workers import step_tuning
from pixel_quorum.runtime.run.workers.placement import ActorLayout
from pixel_quorum.runtime.run.workers.workload import Workload
from tests.runtime.run.test_run_on_gpu import finish, read_rows
from tests.support.commands import run_job_inline
from tests.support.processes import JobProcess
from tests.support.simulated_gpu import DRIVER_PATCHES, build_gpu_environment

pytestmark = pytest.mark.thorough
SETTINGS = [
    *("model=resnet18", "model.preprocessing.input_size=[3,32,32]", "players.grid=4"),
    *("dataset.limit=3", "tracking=disabled", "report=false", "label_check=skip"),
    "metrics=[regions,imputed]",
]
FALLBACK = "The run continues without a compiled step. "


@pytest.fixture(scope="module")
def cpu_rows(demo_shards, resnet18, tmp_path_factory):
    out = tmp_path_factory.mktemp("cpu")
    run_job_inline("run", demo_shards, *SETTINGS, "cluster.actors=0", f"out={out}")
    return read_rows(out)


def assert_equal_rows(rows, expected_rows):
    assert rows.keys() == expected_rows.keys()
    for name, expected in expected_rows.items():
        assert rows[name]["order"] == expected["order"]
        np.testing.assert_allclose(rows[name]["probability"], expected["probability"], atol=1e-4)


@pytest.fixture
def run_like_a_long_run(cpu_rows, demo_shards, tmp_path, monkeypatch, capsys):
    """Return a function that runs the default job with a GPU's batches, and returns its output."""
    monkeypatch.setattr(Model, "uses_gpu_batching", True)
    monkeypatch.setattr(ActorLayout, "uses_gpus", True)
    monkeypatch.setattr(ActorLayout, "n_gpus", 1)
    monkeypatch.setattr(gpu_trial, "MIN_FORWARDS_PER_GPU", 0)
    monkeypatch.setattr(step_tuning, "MIN_PLAIN_S_FOR_COMPILATION", 0)
    monkeypatch.setattr(multigrid, "MIN_FUSED_VALUES", 0)
    monkeypatch.setattr(compilation_trial, "_get_fastest_seconds", partial(next, iter([1, 2])))

    def run():
        run_job_inline("run", demo_shards, *SETTINGS, "cluster.actors=0", f"out={tmp_path}")
        assert_equal_rows(read_rows(tmp_path), cpu_rows)
        return capsys.readouterr().out

    return run


def test_a_default_run_compiles_two_graphs(run_like_a_long_run, use_backend):
    calls = []
    graphs = use_backend(lambda graph, _: lambda *values: calls.append(values) or graph(*values))
    calls_in_trial = []
    measure = gpu_trial.GpuTrials.measure

    def measure_and_count(*arguments):
        pace = measure(*arguments)
        calls_in_trial.append(len(calls))
        return pace

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(gpu_trial.GpuTrials, "measure", measure_and_count)
        assert "compiled" not in run_like_a_long_run()
    assert graphs.frame_count == 2
    assert len(calls) > calls_in_trial[0] > 0


@pytest.mark.slow
def test_a_wrong_compiled_step_is_not_used(run_like_a_long_run, use_backend):
    use_backend(lambda graph, _: lambda *values: [1.01 * x for x in graph(*values)])
    assert f"{FALLBACK}It changes the outputs" in run_like_a_long_run()


@pytest.mark.slow
def test_a_missing_compiler_is_named_in_one_line(run_like_a_long_run, monkeypatch):
    options = {"cpp.cxx": (None, "no-such-compiler"), "fx_graph_cache": False}
    monkeypatch.setattr(step, "COMPILER_OPTIONS", step.COMPILER_OPTIONS | options)
    torch.compiler.reset()
    (line,) = re.findall(r".*(?:compiled step|not compile).*", run_like_a_long_run())
    assert line.startswith(f"{FALLBACK}It does not compile: ") and "no-such-compiler" in line


def count_two_workers(workload, nodes):
    """The simulated GPU takes a millisecond for any batch, so its host is the limit."""
    pace = workload.pace
    assert pace.host_s > pace.device_s > 0 and pace.start_s > 0
    assert pace.usable_gpu_bytes > pace.host_bytes / 100 > 0
    return 2


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_the_first_workers_times_decide_on_the_workers(cpu_rows, demo_shards, tmp_path):
    patches = DRIVER_PATCHES | {
        f"{gpu_trial.__name__}.MIN_FORWARDS_PER_GPU": 0,
        f"{Workload.__module__}.Workload.count_workers_per_gpu": count_two_workers,
    }
    arguments = (demo_shards, *SETTINGS, f"out={tmp_path}/run")
    job = JobProcess("run", *arguments, env=build_gpu_environment(tmp_path), patched=patches)
    assert re.search(r"1 GPU .*with up to 2 workers", finish(job))
    assert_equal_rows(read_rows(tmp_path / "run"), cpu_rows)
