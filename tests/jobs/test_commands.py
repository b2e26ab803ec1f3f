"""Commands as users give them: exit statuses, what they leave, a package of one's own."""

import re
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import yaml
from PIL import Image

from jobs import aggregate, evaluate, run
from pipeline.config import history
from pipeline.errors import UsageError
from pipeline.evaluation.rows import CURVES
from pipeline.storage import RunDir
from tests.support.processes import ROOT, Started, job


@pytest.mark.thorough
def test_a_usage_error_is_exit_status_2_and_leaves_nothing_behind(tmp_path, forked):
    out = tmp_path / "run"
    given = ["dataset.name=x", "dataset.shards=/nowhere/x.tar", f"out={out}"]
    done = job("evaluate", *given, check=False, env=forked)
    assert (done.returncode, done.stdout) == (2, "")
    assert done.stderr == "error: dataset.shards: /nowhere/x.tar does not exist. Check the path.\n"
    assert not out.exists()


@pytest.mark.thorough
def test_photographs_of_another_folder_of_the_same_name_stay_apart(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "run"])
    for place in ("a/pets", "b/pets"):
        Path(place).mkdir(parents=True)

    def asked(*words: str) -> dict:
        return run.main.settings([*words, "model=resnet18"])

    Path("runs/pets").mkdir(parents=True)
    Path("runs/pets/config.yaml").write_text(yaml.safe_dump(asked("a/pets")))
    run.check_run_directory(asked("a/pets/"))
    run.check_run_directory(asked("a/pets/*.jpg"))
    with pytest.raises(
        UsageError, match=r"runs/pets already has results for .*/a/pets\. Add out=runs/"
    ):
        run.check_run_directory(asked("b/pets"))
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "run", "out=runs/pets"])
    run.check_run_directory(asked("b/pets"))


@pytest.mark.thorough
def test_a_long_run_has_a_first_report_of_some_photographs(tmp_path, shared_ray):
    photos = tmp_path / "pets"
    photos.mkdir()
    for seed in range(24):
        noise = np.random.default_rng(seed).integers(0, 256, (40, 40, 3), np.uint8)
        Image.fromarray(noise).save(photos / f"{seed}.png")
    given = [str(photos), f"out={tmp_path}/run", shared_ray, "methods=[random_0]", "players.grid=2"]
    given += ["model=timm", "model.name=test_efficientnet", "model.weights=random"]
    done = Started("run", *given, patched={"jobs.run.PREVIEW_THRESHOLD_S": -1})
    said = done.wait()
    assert done.returncode == 0, said
    early, last = re.findall(r"(so far: )?\d of 4 patches .* \(median of (\d+) images", done.stdout)
    assert (early, last) == (("so far: ", "8"), ("", "24"))
    assert "24 images in" in done.stdout and done.stdout.count("Ranking 4 patches") == 1


@pytest.mark.thorough
def test_a_run_goes_on_where_its_first_photographs_cannot_be_read(tmp_path, shared_ray):
    photos = tmp_path / "pets"
    photos.mkdir()
    for i in range(24):
        Image.new("RGB", (40, 40), (10 * i, 0, 0)).save(photos / f"{i:02}.png")
        if i % 3 == 0:  # all that are computed first
            (photos / f"{i:02}.png").write_bytes((photos / "00.png").read_bytes()[:40])
    given = [str(photos), f"out={tmp_path}/run", shared_ray, "methods=[random_0]", "players.grid=2"]
    given += ["model=timm", "model.name=test_efficientnet", "model.weights=random", "max_failed=1"]
    assert "median of 16 images" in job("run", *given).stdout


@pytest.mark.thorough
def test_sweeps_leave_hydras_files_nowhere(tmp_path):
    """Each job of a sweep runs; the working directory holds what the jobs write and no more."""
    done = subprocess.run(
        [sys.executable, "-m", "jobs", "demo", "-m", "out=a,b", "samples_per_shard=4"],
        cwd=tmp_path,
        env={"PYTHONPATH": str(ROOT), "PATH": ""},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr
    assert sorted(p.name for p in tmp_path.iterdir()) == ["a", "b"]


@pytest.mark.thorough
def test_a_package_of_ones_own_needs_no_fork(tmp_path, demo_shards, shared_ray, monkeypatch):
    """A masking, players, a method, a score and a search of the plugin tests/fixtures/tinypkg,
    their YAML beside them, through Ray and into the report."""
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests" / "fixtures"))
    out = tmp_path / "run"
    asked = ["dataset=demo", f"dataset.shards={demo_shards}", "dataset.limit=2", f"out={out}"]
    asked += ["players=stripes", "masking=grey", "methods=[in_order,certainty]"]
    asked += ["model.name=test_resnet", "model.weights=random", shared_ray]
    asked += [f"hydra.searchpath=[file://{ROOT}/tests/fixtures/tinypkg/conf]"]
    asked += ["tracking=disabled", "cluster.actors=1"]
    with pytest.raises(
        UsageError, match=r"_target_: tinypkg\.parts\.\w+ is not part of Pixel Quorum"
    ):
        evaluate.main.settings(asked)
    job("evaluate", *asked, "plugins=[tinypkg]")
    kept = yaml.safe_load((out / "config.yaml").read_text())
    assert kept["masking"] == {"_target_": "tinypkg.parts.Grey", "level": 0.4}
    assert "plugins=[tinypkg]" in (out / "command.txt").read_text()
    rows = RunDir(str(out), CURVES).read().to_pylist()
    said = {(r["method"], r["objective"], r["evaluations"]) for r in rows}
    assert said == {
        ("in_order", "insertion", 0),
        ("in_order", "deletion", 0),
        ("certainty", "insertion", 4),
    }
    assert {(r["status"], r["players"], r["masking"]) for r in rows} == {
        ("ok", "stripes", "grey(level=0.4)")
    }
    monkeypatch.syspath_prepend(ROOT / "tests" / "fixtures")
    given = [f"out={out}", "tracking=disabled", "resamples=10"]
    with pytest.raises(UsageError, match=r"tinypkg\.parts\.Stripes is not part of Pixel Quorum"):
        aggregate.main.job(aggregate.main.settings(given))
    aggregate.main.job(aggregate.main.settings([*given, "plugins=[tinypkg]"]))
    assert Path(out / "report" / "index.html").exists()
