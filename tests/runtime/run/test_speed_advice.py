"""A long run says at its start what would shorten it, and still computes what was requested."""

import re
from functools import partial
from pathlib import Path

import pytest

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.inference.game import precision_trial
from pixel_quorum.preflight import mixed_precision
from pixel_quorum.runtime.run import speed_advice
from tests.support import simulated_gpu
from tests.support.commands import run_job_inline
from tests.support.processes import JobProcess

TRIAL = re.compile(
    r"mixed would make the forward passes (\S+) times as fast.* (\w+) changed the explained "
    r"probability of (\d+) masked images by \S+ on average, and by at most (\S+)\. "
)
MODEL = ("model=test_resnet", "model.weights=random", "model.preprocessing.input_size=[3,28,28]")
SHORT_RUN_FORWARDS = 100


@pytest.fixture
def arguments(demo_shards, monkeypatch, without_report):
    """Two images make a long run."""
    monkeypatch.setattr(speed_advice, "LONG_RUN_FORWARDS", SHORT_RUN_FORWARDS)
    return [f"dataset={demo_shards}", "dataset.limit=2", "methods=[saliency]", *MODEL]


@pytest.fixture
def gpu(monkeypatch):
    monkeypatch.setattr(speed_advice, "TRIAL_FORWARDS", SHORT_RUN_FORWARDS)
    monkeypatch.setattr(precision_trial, "TIMED_GPU_ROWS_PER_IMAGE", 4)
    with simulated_gpu.give_this_process_a_gpu(), simulated_gpu.simulate_tensor_cores():
        yield


def read_curves(out: Path) -> dict[tuple[str, str], list[float]]:
    rows = RunDir(str(out), CURVES).read(["key", "objective", "probability"]).to_pylist()
    return {(row["key"], row["objective"]): row["probability"] for row in rows}


def check_trial(output: str, n_passes: int) -> None:
    ((speedup, format_name, passes, change),) = TRIAL.findall(output)
    assert float(speedup) == simulated_gpu.MIXED_SPEEDUP
    assert (format_name, int(passes)) == ("fp16", n_passes)
    assert 0 < float(change) < 1e-3


@pytest.mark.parametrize(
    ("command", "savings"),
    [
        ("run", ["81%"]),
        ("run metrics=[regions]", ["81%"]),
        ("run report=false", ["81%"]),
        ("run report=false --multirun dataset.limit=1 masking=zero,blur", ["81%"]),
        ("run dataset.limit=1", []),
        ("run curve_points=3", []),
    ],
)
def test_a_long_command_says_once_what_curve_points_would_save(
    command, savings, arguments, tmp_path, capsys
):
    job, *settings = command.split()
    run_job_inline(job, *arguments, *settings, f"out={tmp_path}")
    output = capsys.readouterr().out
    # An image takes 2 + 1 + 2 * 8 passes instead of 2 + 1 + 2 * 48.
    assert re.findall(r"curve_points=8 would .* (\d+%) fewer", output) == savings
    assert "engine.precision" not in output


@pytest.mark.slow
@pytest.mark.usefixtures("gpu")
def test_the_trial_in_this_process_leaves_the_rows_in_fp32(
    arguments, tmp_path, capsys, monkeypatch
):
    run = partial(run_job_inline, "run", "report=false", *arguments)
    run(f"out={tmp_path}/tried")
    check_trial(capsys.readouterr().out, n_passes=mixed_precision.TIMED_IMAGES * 4)
    run(f"out={tmp_path}/mixed", "engine.precision=mixed")
    monkeypatch.setattr(speed_advice, "TRIAL_FORWARDS", 1000)
    run(f"out={tmp_path}/short")
    assert "would make" not in capsys.readouterr().out
    assert read_curves(tmp_path / "tried") == read_curves(tmp_path / "short")
    assert read_curves(tmp_path / "tried") != read_curves(tmp_path / "mixed")


@pytest.mark.parametrize("has_bf16", [True, False])
def test_only_a_cpu_with_bf16_instructions_gets_a_trial(
    has_bf16, arguments, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(speed_advice, "TRIAL_FORWARDS", SHORT_RUN_FORWARDS)
    monkeypatch.setattr(mixed_precision, "has_native_bf16", lambda: has_bf16)
    run_job_inline("run", "report=false", *arguments, f"out={tmp_path}")
    assert ("bf16 changed the explained probability" in capsys.readouterr().out) == has_bf16


@pytest.mark.usefixtures("gpu")
def test_a_failed_trial_does_not_end_the_run(arguments, tmp_path, capsys, monkeypatch):
    def fail(*_):
        raise RuntimeError("No kernel")

    monkeypatch.setattr(precision_trial, "_read_explained_output", fail)
    assert run_job_inline("run", "report=false", *arguments, f"out={tmp_path}") == 0
    assert "its trial has failed: No kernel." in capsys.readouterr().out
    assert len(read_curves(tmp_path)) == 4


def test_neither_a_small_gain_nor_a_drift_is_advised():
    trial = precision_trial.PrecisionTrial(
        "fp16", 128, 0.001, 0.002, 0.001, scalar_range=1, speedup=1.08
    )
    assert speed_advice.describe_trial(trial) == (
        "engine.precision=mixed would make the forward passes 1.1 times as fast, which is not "
        "worth it. In a trial, fp16 changed the output of 128 masked images by 0.001 on average, "
        "and by at most 0.002."
    )
    drifting = trial._replace(scalar_range=0.01, speedup=8)
    assert "mixed would be refused. The model drifts" in speed_advice.describe_trial(drifting)


@pytest.mark.slow
@pytest.mark.usefixtures("forked_processes")
def test_a_worker_of_ray_makes_one_trial_for_a_sweep(demo_shards, tmp_path):
    (tmp_path / "tensor").touch()
    thresholds = {
        f"{speed_advice.__name__}.{name}": SHORT_RUN_FORWARDS
        for name in ("LONG_RUN_FORWARDS", "TRIAL_FORWARDS")
    }
    arguments = [f"dataset={demo_shards}", "dataset.limit=1", "methods=[random_0]", *MODEL]
    job = JobProcess(
        *(
            "run",
            "report=false",
            "--multirun",
            *arguments,
            "masking=zero,blur",
            f"out={tmp_path}/run",
        ),
        "tracking=disabled",
        env=simulated_gpu.build_gpu_environment(tmp_path),
        patched=simulated_gpu.DRIVER_PATCHES | thresholds,
    )
    output = job.wait()
    assert job.returncode == 0, output
    check_trial(
        output, n_passes=mixed_precision.TIMED_IMAGES * precision_trial.TIMED_GPU_ROWS_PER_IMAGE
    )
    assert output.count("curve_points=8 would") == 1
    assert output.index("engine.precision=mixed") < output.index("Computing on 1 GPU")
