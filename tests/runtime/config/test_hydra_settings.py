"""Hydra's launchers, sweepers and other settings for running a job are never ignored silently."""

from dataclasses import replace

import pytest

from jobs import evaluate
from jobs.submit import compose_job
from pipeline.errors import UsageError
from pipeline.runtime.config import command, hydra_settings
from tests.support.submissions import build_preset_backend

FILES = {
    "mine.yaml": "defaults: [evaluate, _self_, {override hydra/launcher: site}]",
    "hydra/launcher/site.yaml": "_target_: site.Launcher",
    "hydra/launcher/joblib.yaml": "_target_: joblib.Launcher",
    "experiment/site.yaml": "# @package _global_\ndefaults: [{override /hydra/launcher: site}]",
    "experiment/grid.yaml": "# @package _global_\n"
    "hydra: {mode: MULTIRUN, sweeper: {params: {masking: 'zero,blur'}}}",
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
        job = replace(evaluate.main, job=calls.append, sweep=None)
        job.run(common + arguments.split())
        return len(calls)

    return count


@pytest.mark.parametrize(
    ("arguments", "advice"),
    [
        ("-m dataset.seed=0,1 hydra/launcher=submitit_slurm", "pixel-quorum submit submit=slurm"),
        ("-m dataset.seed=0,1 hydra/sweeper=optuna", "sweep=optuna"),
        ("hydra.mode=MULTIRUN hydra/launcher=site", "pixel-quorum submit"),
        pytest.param("-m experiment=site", "hydra/launcher=site", marks=pytest.mark.thorough),
        pytest.param("-m --config-name=mine", "hydra/launcher=site", marks=pytest.mark.thorough),
        ("experiment=grid", "on the command line"),
    ],
)
def test_a_sweep_that_would_run_differently_is_refused(count_cells, arguments, advice):
    with pytest.raises(UsageError, match=advice):
        count_cells(arguments)


def test_a_launcher_is_refused_before_submission():
    with pytest.raises(UsageError, match="launchers are not supported"):
        compose_job(["evaluate", "-m", "hydra/launcher=ray"], build_preset_backend("slurm"))


@pytest.mark.parametrize(
    ("arguments", "n_cells", "ignored"),
    [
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
def test_a_harmless_setting_gets_one_warning(count_cells, caplog, arguments, n_cells, ignored):
    assert count_cells(arguments) == n_cells
    assert [message.split()[0] for message in caplog.messages] == ignored
