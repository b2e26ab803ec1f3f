"""Hydra's launchers, sweepers and other settings for running a job are never ignored silently."""

from dataclasses import replace

import pytest

from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.jobs.submit import compose_job
from pixel_quorum.runtime.config import command, hydra_settings
from tests.support.submissions import build_preset_backend

FILES = {
    "mine.yaml": "defaults: [run, _self_, {override hydra/launcher: site}]",
    "hydra/launcher/site.yaml": "_target_: site.Launcher",
    "hydra/launcher/joblib.yaml": "_target_: joblib.Launcher",
    "experiment/site.yaml": "# @package _global_\ndefaults: [{override /hydra/launcher: site}]",
    "experiment/grid.yaml": "# @package _global_\n"
    "hydra: {mode: MULTIRUN, sweeper: {params: {masking: 'zero,blur'}}}",
    "experiment/lists.yaml": "# @package _global_\nhydra: {sweeper: {params: "
    "{players: {grid: 'range(2,4)'}, methods: [gradcam, rise], +methods.rise.seed: '0,1'}}}",
    "experiment/values.yaml": "# @package _global_\nhydra: {mode: MULTIRUN, sweeper: {params: "
    "{methods.rise.seed: [0, 1], methods: [gradcam, rise], masking: [zero, blur]}}}",
    "experiment/fills.yaml": "# @package _global_\nhydra: {mode: MULTIRUN, sweeper: {params: "
    "{metrics.regions.masking: [zero, blur]}}}",
    "experiment/nested.yaml": "# @package _global_\nhydra: {mode: MULTIRUN, sweeper: {params: "
    "{methods: [[gradcam], [rise]], model.weights: [a.pth, b.pth], plugins: [tests, torch]}}}",
}


@pytest.fixture
def count_cells(tmp_path, monkeypatch):
    """A function that runs a command line with the user's `FILES`, and counts the job's calls."""
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(command, "_configure_logging", lambda *_: None)
    hydra_settings._warn_once.cache_clear()

    def count(arguments):
        calls = []
        common = ["dataset=demo", f"out={tmp_path}/run", f"--config-dir={tmp_path}"]
        job = replace(main_job.main, job=calls.append, sweep=None)
        job.run(common + arguments.split())
        return len(calls)

    return count


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("-m dataset.seed=0,1 hydra/launcher=submitit_slurm", "pixel-quorum submit submit=slurm"),
        ("-m dataset.seed=0,1 hydra/sweeper=optuna", "sweep=optuna"),
        ("hydra.mode=MULTIRUN hydra/launcher=site", "pixel-quorum submit"),
        pytest.param("-m experiment=site", "hydra/launcher=site", marks=pytest.mark.thorough),
        pytest.param("-m --config-name=mine", "hydra/launcher=site", marks=pytest.mark.thorough),
        ("-m experiment=grid,lists", "only some cells read"),
        ("masking=[zero,blur]", "use -m and write masking=zero,blur"),
    ],
)
def test_a_sweep_that_would_run_differently_is_refused(count_cells, arguments, advice):
    with pytest.raises(UsageError, match=advice):
        count_cells(arguments)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("from_file", "typed"),
    [
        ("experiment=grid", "-m masking=zero,blur"),
        ("experiment=grid masking=mean dataset.seed=0,1", "-m dataset.seed=0,1 masking=mean"),
        ("experiment=grid hydra.mode=RUN", ""),
        ("experiment=values", "-m methods.rise.seed=0,1 methods=[gradcam,rise] masking=zero,blur"),
        ("experiment=fills", "-m metrics.regions.masking=zero,blur"),
        (
            "experiment=nested",
            "-m methods=[gradcam],[rise] model.weights=a.pth,b.pth plugins=[tests,torch]",
        ),
        (
            "-m experiment=lists",
            "-m players.grid=2,3 methods=[gradcam,rise] methods.rise.seed=0,1",
        ),
    ],
)
def test_a_sweep_in_a_file_has_the_cells_of_its_command_line(
    count_cells, tmp_path, from_file, typed
):
    common = ["run", "dataset=demo", f"out={tmp_path}/run", f"--config-dir={tmp_path}"]
    backend = build_preset_backend("slurm")
    job, expected = (compose_job([*common, *x.split()], backend) for x in (from_file, typed))
    assert [job.settings, *job.further_cells] == [expected.settings, *expected.further_cells]
    assert count_cells(from_file) == 1 + len(expected.further_cells)


def test_a_launcher_is_refused_before_submission():
    with pytest.raises(UsageError, match="launchers are not supported"):
        compose_job(["run", "-m", "hydra/launcher=ray"], build_preset_backend("slurm"))


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize(
    ("arguments", "n_cells", "ignored"),
    [
        ("experiment=lists", 1, ["hydra.sweeper"]),
        ("hydra/launcher=basic hydra.job.chdir=false", 1, []),
        ("hydra/launcher=site hydra.run.dir=x", 1, ["hydra.launcher", "hydra.run.dir"]),
        pytest.param(
            "-m dataset.seed=0,1 hydra/launcher=joblib",
            2,
            ["hydra.launcher"],
            marks=pytest.mark.thorough,
        ),
    ],
)
def test_a_harmless_setting_gets_one_remark(count_cells, caplog, arguments, n_cells, ignored):
    caplog.set_level("INFO", "pixel_quorum")
    assert count_cells(arguments) == n_cells
    assert [message.split()[0] for message in caplog.messages] == ignored
