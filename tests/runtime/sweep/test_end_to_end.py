"""Whole sweeps with real Ray and a small random model, including killed drivers."""

import json
import re
import time
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.writer import iter_staged_paths
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.runtime.verification import verify_run
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.processes import JobProcess, kill_and_wait, run_job

N_IMAGES = 3
METHODS = "methods=[moxi_insertion,random_0],[random_0,moxi_minus],[moxi_insertion]"
ROWS_PER_IMAGE = 1 + 2 + 2
"""For each masking and grid, moxi_insertion gives one row, and the other methods two each."""


@pytest.fixture(scope="module")
def shard(tmp_path_factory) -> Path:
    def encode_random_image(seed: int) -> bytes:
        pixels_HWC = np.random.default_rng(seed).integers(0, 256, (8, 8, 3), dtype=np.uint8)
        image = Image.fromarray(pixels_HWC).resize((160, 160), Image.Resampling.BICUBIC)
        return encode(image, "PNG")

    members = {f"{i}.png": encode_random_image(i) for i in range(N_IMAGES)}
    return write_tar(tmp_path_factory.mktemp("tars") / "s.tar", members)


def build_overrides(shard: Path, out: Path, *extra: str) -> list[str]:
    return [
        *("dataset.name=toy", f"dataset.shards={shard}", f"out={out}", "tracking=disabled"),
        *("model=timm", "model.name=test_resnet", "model.weights=random"),
        *("+model.kwargs.num_classes=10", "+model.preprocessing.input_size=[3,32,32]"),
        *("cluster.actors=1", "cluster.threads=1", *extra),
    ]


def kill_when(process: JobProcess, condition) -> str:
    """Send SIGKILL as soon as the condition holds, and return the output of the process."""
    deadline = time.monotonic() + 480
    while not condition() and time.monotonic() < deadline:
        assert process.returncode is None, process.stdout + process.stderr
        time.sleep(0.05)
    return kill_and_wait(process)


def count_stored_rows(out: Path) -> Counter:
    """Count the sealed rows by key, fingerprint and objective."""
    run = RunDir(str(out), CURVES)
    rows = [row for name in run.list_parts() for row in run.read_rows(name)]
    assert all(row["status"] == "ok" for row in rows)
    return Counter((r["key"], r["fingerprint"], r["objective"]) for r in rows)


@pytest.mark.thorough
def test_sweep_computes_each_row_once_when_resumed_or_extended(
    shard, tmp_path, shared_ray, forked_worker_env
):
    out = tmp_path / "run"
    overrides = build_overrides(shard, out, "players.grid=2,4", METHODS)
    run = RunDir(str(out), CURVES)
    process = JobProcess(
        "run", "report=false", "-m", *overrides, "masking=zero,blur", env=forked_worker_env
    )
    killed_output = kill_when(
        process, lambda: len([*iter_staged_paths(run), *run.list_parts()]) >= 3
    )
    assert "error" not in killed_output
    resumed = run_job(
        "run", "report=false", "-m", *overrides, "masking=zero,blur", env=forked_worker_env
    )
    row_counts = count_stored_rows(out)
    n_distinct = 2 * 2 * ROWS_PER_IMAGE * N_IMAGES
    assert len(row_counts) == n_distinct and set(row_counts.values()) == {1}
    assert f"{n_distinct} expected, {n_distinct} rows, 0 duplicates" in resumed.stdout
    kept_rows = re.search(r"(\d+) of \d+ rows are there", resumed.stdout)
    assert kept_rows and int(kept_rows[1])  # Some rows have survived the kill.
    assert (resumed.stdout + resumed.stderr).count("Starting the workers ...") <= 1
    progress = json.loads((out / "progress.json").read_text())
    assert progress["state"] == "finished" and len(progress["cells"]) == 12
    assert len(progress["actors"]) == 1  # All cells share one actor and its model.
    lines = [line for line in resumed.stdout.splitlines() if line.startswith("players.grid=")]
    assert len(lines) == 12 and all(line.endswith("ok") for line in lines)
    assert len(json.loads((out / "sweep.json").read_text())["cells"]) == 12

    before = {part: (out / "results" / part).read_bytes() for part in run.list_parts()}
    extended = run_job(
        "run",
        "report=false",
        "-m",
        *overrides,
        "masking=zero,blur,mean,nothing",
        shared_ray,
        check=False,
    )
    assert extended.returncode == 1, extended.stdout + extended.stderr
    n_new = 2 * ROWS_PER_IMAGE * N_IMAGES
    assert (
        f"{n_distinct + n_new} expected, {n_distinct + n_new} rows, 0 duplicates" in extended.stdout
    )
    assert extended.stdout.count("masking/nothing does not exist") == 1
    assert {part: (out / "results" / part).read_bytes() for part in before} == before
    final_progress = json.loads((out / "progress.json").read_text())
    rows = [r for name in set(run.list_parts()) - set(before) for r in run.read_rows(name)]
    assert {r["masking"] for r in rows} == {"mean"} and len(rows) == n_new
    # The forward passes include one search for each distinct order.
    search_forwards = {(r["key"], r["order_fingerprint"]): r["evaluations"] for r in rows}
    assert final_progress["spent"]["forwards"] <= final_progress["forwards"]
    assert final_progress["spent"]["forwards"] >= sum(search_forwards.values())

    assert not any(tally.count for tally in verify_run(run).get_tallies().values())
    settings = [f"out={out}", "tracking=disabled", "resamples=10", "gallery=0"]
    run_job_inline("aggregate", *settings)
    assert len((out / "sweep.csv").read_text().splitlines()) == 1 + 18
    assert "<h2>Sweep</h2>" in (out / "report" / "index.html").read_text()


def read_trials(out: Path) -> list[dict]:
    import optuna
    from optuna.storages import JournalStorage
    from optuna.storages.journal import JournalFileBackend

    path = out / "optuna.journal"
    if not path.exists():
        return []
    storage = JournalStorage(JournalFileBackend(str(path)))
    names = optuna.get_all_study_names(storage)
    if not names:
        return []
    (name,) = names
    trials = optuna.load_study(study_name=name, storage=storage).get_trials(deepcopy=False)
    return [
        {"state": trial.state.name, "params": trial.params, "value": trial.value}
        for trial in trials
    ]


@pytest.mark.slow
def test_a_search_resumes_after_a_kill_without_repeating_a_trial(shard, tmp_path):
    out = tmp_path / "run"
    overrides = build_overrides(shard, out, "sweep=optuna", "sweep.trials=12", "players.grid=2")
    overrides += ["dataset.limit=2", "methods=[rise_players]", "methods.rise_players.forwards=8"]
    overrides += ["methods.rise_players.keep=interval(0.2,0.8)", "masking=zero,blur"]

    def has_four_trials() -> bool:
        return sum(trial["state"] == "COMPLETE" for trial in read_trials(out)) >= 4

    killed_output = kill_when(JobProcess("run", "report=false", "-m", *overrides), has_four_trials)
    before = read_trials(out)
    completed = [trial for trial in before if trial["state"] == "COMPLETE"]
    assert 4 <= len(completed) < 12 and "error" not in killed_output
    resumed = run_job("run", "report=false", "-m", *overrides)
    after = read_trials(out)
    assert [trial["state"] for trial in after] == ["COMPLETE"] * 12
    assert after[: len(completed)] == completed
    for old, new in zip(before, after, strict=False):
        assert old["params"].items() <= new["params"].items()  # A running trial is resumed.
    assert len({trial["params"]["methods.rise_players.keep"] for trial in after}) == 12
    assert resumed.stdout.count("\ntrial: ") + resumed.stdout.startswith("trial: ") == 12 - len(
        completed
    )
    assert (resumed.stdout + resumed.stderr).count("Starting the workers ...") <= 1
    assert set(count_stored_rows(out).values()) == {1}
    assert "best of 12 trials" in resumed.stdout
