"""Tests of whole commands: their exit statuses, the files that they write, and plugins."""

import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import yaml
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run
from pixel_quorum.runtime.config import history
from pixel_quorum.runtime.verification.default_directory import check_run_directory
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT, JobProcess, run_job


@pytest.mark.thorough
def test_a_usage_error_is_exit_status_2_and_leaves_nothing_behind(tmp_path, forked_worker_env):
    out = tmp_path / "run"
    arguments = ["dataset.name=x", "dataset.shards=/nowhere/x.tar", f"out={out}"]
    process = run_job("run", "report=false", *arguments, check=False, env=forked_worker_env)
    assert (process.returncode, process.stdout) == (2, "")
    assert (
        process.stderr == "error: dataset.shards: /nowhere/x.tar does not exist. Check the path.\n"
    )
    assert not out.exists()


@pytest.mark.thorough
def test_default_run_directory_refuses_another_folder_of_the_same_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "run"])
    for folder in ("a/pets", "b/pets"):
        Path(folder).mkdir(parents=True)

    def compose_settings(*arguments: str) -> dict:
        return run.main.settings([*arguments, "model=resnet18"])

    Path("runs/pets").mkdir(parents=True)
    Path("runs/pets/config.yaml").write_text(yaml.safe_dump(compose_settings("a/pets")))
    check_run_directory(compose_settings("a/pets/"))
    check_run_directory(compose_settings("a/pets/*.jpg"))
    with pytest.raises(
        UsageError, match=r"runs/pets already has results for .*/a/pets\. Add out=runs/"
    ):
        check_run_directory(compose_settings("b/pets"))
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "run", "out=runs/pets"])
    check_run_directory(compose_settings("b/pets"))


@pytest.mark.slow
def test_long_run_reports_a_preview_first(tmp_path, shared_ray):
    photos = tmp_path / "pets"
    photos.mkdir()
    for seed in range(24):
        noise = np.random.default_rng(seed).integers(0, 256, (40, 40, 3), np.uint8)
        Image.fromarray(noise).save(photos / f"{seed}.png")
    arguments = [
        str(photos),
        f"out={tmp_path}/run",
        shared_ray,
        "methods=[random_0]",
        "players.grid=2",
    ]
    arguments += ["model=timm", "model.name=test_efficientnet", "model.weights=random"]
    process = JobProcess(
        "run", *arguments, patched={"pixel_quorum.curves.run.PREVIEW_THRESHOLD_S": -1}
    )
    output = process.wait()
    assert process.returncode == 0, output
    pattern = r"so far: [\d.]+ of 4 patches .* the medians of (\d+) images"
    assert re.findall(pattern, process.stdout) == ["8"] and "Means of 24 images" in process.stdout
    assert "24 images in" in process.stdout and process.stdout.count("masking: 2 x 2 patches") == 1


@pytest.mark.slow
def test_run_continues_if_the_preview_images_are_unreadable(tmp_path, shared_ray):
    photos = tmp_path / "pets"
    photos.mkdir()
    for i in range(24):
        Image.new("RGB", (40, 40), (10 * i, 0, 0)).save(photos / f"{i:02}.png")
        if i % 3 == 0:  # These images form the preview.
            (photos / f"{i:02}.png").write_bytes((photos / "00.png").read_bytes()[:40])
    arguments = [
        str(photos),
        f"out={tmp_path}/run",
        shared_ray,
        "methods=[random_0]",
        "players.grid=2",
    ]
    arguments += [
        "model=timm",
        "model.name=test_efficientnet",
        "model.weights=random",
        "max_failed=1",
    ]
    assert "Means of 16 images" in run_job("run", *arguments).stdout


@pytest.mark.thorough
def test_sweep_writes_no_hydra_files(tmp_path):
    """Each job of a sweep runs; the working directory holds what the jobs write and no more."""
    process = subprocess.run(
        [sys.executable, "-m", "pixel_quorum", "demo", "-m", "out=a,b", "samples_per_shard=4"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(ROOT), "PATH": ""},
        capture_output=True,
        text=True,
    )
    assert process.returncode == 0, process.stderr
    assert sorted(p.name for p in tmp_path.iterdir()) == ["a", "b"]


@pytest.mark.slow
def test_plugin_components_are_evaluated_and_reported(
    tmp_path, demo_shards, shared_ray, monkeypatch
):
    """The plugin tests/fixtures/tinypkg has a masking, players, a method, a score and a search."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests" / "fixtures"))
    out = tmp_path / "run"
    overrides = ["dataset=demo", f"dataset.shards={demo_shards}", "dataset.limit=2", f"out={out}"]
    overrides += ["players=stripes", "masking=grey", "methods=[in_order,certainty]"]
    overrides += ["model.name=test_resnet", "model.weights=random", shared_ray]
    overrides += [f"hydra.searchpath=[file://{ROOT}/tests/fixtures/tinypkg/conf]"]
    overrides += ["tracking=disabled", "cluster.actors=1"]
    with pytest.raises(
        UsageError, match=r"_target_: tinypkg\.parts\.\w+ is not part of Pixel Quorum"
    ):
        run.main.settings(overrides)
    run_job("run", "report=false", *overrides, "plugins=[tinypkg]")
    stored_config = yaml.safe_load((out / "config.yaml").read_text())
    assert stored_config["masking"] == {"_target_": "tinypkg.parts.Grey", "level": 0.4}
    assert "plugins=[tinypkg]" in (out / "command.txt").read_text()
    rows = RunDir(str(out), CURVES).read().to_pylist()
    evaluations = {(r["method"], r["objective"], r["evaluations"]) for r in rows}
    assert evaluations == {
        ("in_order", "insertion", 0),
        ("in_order", "deletion", 0),
        ("certainty", "insertion", 4),
    }
    assert {(r["status"], r["players"], r["masking"]) for r in rows} == {
        ("ok", "stripes", "grey(level=0.4)")
    }
    monkeypatch.syspath_prepend(ROOT / "tests" / "fixtures")
    arguments = [f"out={out}", "tracking=disabled", "resamples=10"]
    with pytest.raises(UsageError, match=r"tinypkg\.parts\.Stripes is not part of Pixel Quorum"):
        run_job_inline("aggregate", *arguments)
    run_job_inline("aggregate", *arguments, "plugins=[tinypkg]")
    assert Path(out / "report" / "index.html").exists()
