"""Whole runs with real Ray, tar shards and random weights, including killed processes."""

import io
import json
import os
import re
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import duckdb
import numpy as np
import psutil
import pytest
import timm
import torch
from PIL import Image

from pixel_quorum.api import evaluate_heatmaps
from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.models.timm import TimmModel
from tests.support.files import write_tar
from tests.support.hosted import format_gpu_overrides
from tests.support.processes import ROOT, JobProcess, kill_and_wait, run_job
from tests.support.report_data import read_inline_images
from tests.support.searches import count_curve_inputs

NETWORK = "test_resnet"
MODEL = (f"model.name={NETWORK}", "model.weights=random")
SMALL_RUN = ("players=patch14", "players.grid=2", "tracking=disabled", *MODEL)
CHILD_WORKERS_ENV = {"PYTHONPATH": str(ROOT / "tests" / "fixtures")}
"""The environment of a job whose workers are its own children, as they are outside of tests."""
ALL_METHODS = "methods=[moxi_insertion,moxi_deletion,moxi_minus,gradcam,random_0]"
CONTRACT_COLUMNS = (
    "dataset shard key model weights players masking curve_masking method objective fingerprint "
    "order_fingerprint content label "
    "prediction target n_players order scores interaction pairs details regions fraction "
    "probability log_odds top1 "
    "auc_probability auc_top1 flip evaluations tokens seconds status error "
    "heat judge measure value order_model order_weights "
    "answer box prompt reply phrase span region ranking_precision own_value stride "
    "correct counts smoothed mosaic_cell mosaic_shards mosaic_keys mosaic_heat "
    "method_order pixel_steps confidence needed_as_group needed_one_by_one metric image_hash"
).split()


def read_rows(out: Path) -> list[dict]:
    table = duckdb.sql(f"select * from read_parquet('{out}/results/**/*.parquet')")
    names = [column for column, *_ in table.description]
    return [dict(zip(names, row, strict=True)) for row in table.fetchall()]


def read_rows_by_identity(out: Path) -> dict[tuple, dict]:
    rows = read_rows(out)
    keyed = {(r["key"], r["method"], r["objective"]): r for r in rows}
    assert len(keyed) == len(rows), "a row appears twice"
    return keyed


@pytest.fixture(scope="module")
def finished_run(tmp_path_factory, demo_shards, shared_ray) -> Path:
    out = tmp_path_factory.mktemp("run") / "one"
    run_job(
        "run",
        "report=false",
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={out}",
        *SMALL_RUN,
        ALL_METHODS,
        "cluster.actors=1",
        shared_ray,
    )
    return out


@pytest.mark.thorough
def test_rows_have_contract_columns_and_consistent_values(finished_run):
    rows = read_rows(finished_run)
    assert list(rows[0]) == CONTRACT_COLUMNS
    assert len(rows) == 8 * (1 + 1 + 2 + 2 + 2)
    for row in rows:
        assert row["status"] == "ok", row["error"]
        assert sorted(row["order"]) == list(range(4)) and row["n_players"] == 4
        assert row["ranking_precision"] == "fp32"
        assert len(row["fraction"]) == 5
        assert (row["fraction"][0], row["fraction"][-1]) == (0.0, 1.0)
        assert (
            row["evaluations"]
            == {"moxi": 10, "minus": 4, "gradcam": 1, "random": 0}[
                {"moxi_insertion": "moxi", "moxi_deletion": "moxi", "moxi_minus": "minus"}.get(
                    row["method"], row["method"].split("_")[0]
                )
            ]
        )
        expected = np.trapezoid(row["probability"], row["fraction"])
        assert row["auc_probability"] == pytest.approx(expected, abs=1e-6)
        sigmoid = 1 / (1 + np.exp(-np.array(row["log_odds"], dtype=np.float64)))
        assert row["probability"] == pytest.approx(sigmoid, abs=1e-6)
        flipped = [t == (row["objective"] == "insertion") for t in row["top1"]]
        assert row["flip"] == (flipped.index(True) if any(flipped) else None)


@pytest.mark.thorough
def test_whole_images_agree_with_a_plain_timm_forward(finished_run, photographs):
    torch.manual_seed(0)
    model = timm.create_model(NETWORK).eval()
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    rows = read_rows_by_identity(finished_run)
    for name, encoded in photographs.items():
        image = transform(Image.open(io.BytesIO(encoded)).convert("RGB"))
        with torch.inference_mode():
            p_K = model(image[None]).softmax(1)[0]
        row = rows[name.split(".")[0], "moxi_insertion", "insertion"]
        assert row["prediction"] == row["target"] == int(p_K.argmax())
        assert row["probability"][-1] == pytest.approx(float(p_K.max()), rel=1e-4)
        assert row["top1"][-1]


@pytest.mark.thorough
def test_search_outperforms_gradcam_and_random_order(finished_run):
    rows = read_rows(finished_run)

    def mean(method, objective):
        chosen = [r for r in rows if (r["method"], r["objective"]) == (method, objective)]
        return np.mean([r["auc_probability"] for r in chosen])

    for other in ("gradcam", "random_0"):  # With four players, moxi_minus ties with the search.
        assert mean("moxi_insertion", "insertion") > mean(other, "insertion")
        assert mean("moxi_deletion", "deletion") < mean(other, "deletion")


@pytest.mark.thorough
def test_two_actors_produce_same_rows_as_one(finished_run, tmp_path, demo_shards, shared_ray):
    out, methods = tmp_path / "two", ("moxi_insertion", "moxi_minus", "random_0")
    run_job(
        "run",
        "report=false",
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={out}",
        *SMALL_RUN,
        f"methods=[{','.join(methods)}]",
        "dataset.limit=3",
        "cluster.actors=2",
        "engine.images_in_flight=1",
        shared_ray,
    )
    one_actor_rows, two_actor_rows = read_rows_by_identity(finished_run), read_rows_by_identity(out)
    keys = {key for key, *_ in two_actor_rows}
    assert len(keys) == 3
    assert two_actor_rows.keys() == {i for i in one_actor_rows if i[0] in keys and i[1] in methods}
    for identity, other in two_actor_rows.items():
        row = one_actor_rows[identity]
        for column in ("order", "fingerprint", "label", "prediction", "target", "evaluations"):
            assert row[column] == other[column], identity
        assert row["log_odds"] == pytest.approx(other["log_odds"], abs=1e-4)


@pytest.mark.thorough
def test_repeated_command_computes_nothing(finished_run, demo_shards):
    before = {p: p.stat().st_mtime_ns for p in (finished_run / "results").iterdir()}
    # Another preset gives the same settings.
    small = [o.replace("players=patch14", "players=patch2") for o in SMALL_RUN]
    command = [
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={finished_run}",
        *small,
        ALL_METHODS,
    ]
    assert (
        "64 of 64 rows are there; nothing to compute"
        in run_job("run", "report=false", *command).stdout
    )
    assert before == {p: p.stat().st_mtime_ns for p in (finished_run / "results").iterdir()}


@pytest.mark.thorough
def test_finished_run_does_not_import_torch_or_ray(finished_run, demo_shards):
    overrides = [
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={finished_run}",
        *SMALL_RUN,
        ALL_METHODS,
    ]
    command = [
        sys.executable,
        "-X",
        "importtime",
        "-m",
        "pixel_quorum",
        "run",
        "report=false",
        "metrics=[regions]",
        *overrides,
    ]
    process = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "64 of 64 rows are there; nothing to compute" in process.stdout
    assert "with the 1,000 names of imagenet" in process.stdout
    imported = {line.rpartition("|")[2].strip() for line in process.stderr.splitlines()}
    assert "pyarrow" in imported and not imported & {"torch", "timm", "ray", "scipy", "wandb"}


@pytest.mark.slow  # A sweep test also covers adding rows.
def test_another_method_computes_only_its_own_rows(finished_run, tmp_path, demo_shards):
    import shutil

    out = tmp_path / "grown"
    shutil.copytree(finished_run, out)
    output = run_job(
        "run",
        "report=false",
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={out}",
        *SMALL_RUN,
        "methods=[gradcam,random_1]",
    ).stdout
    assert "16 of 32 rows are there; computing 16 rows of 8 images" in output
    assert len(read_rows_by_identity(out)) == 64 + 16


@pytest.mark.thorough
def test_new_curve_masking_reuses_stored_orders(finished_run, tmp_path, demo_shards, shared_ray):
    import shutil

    out = tmp_path / "judged"
    shutil.copytree(finished_run, out)
    run_job(
        "run",
        "report=false",
        "dataset=demo",
        f"dataset.shards={demo_shards}",
        f"out={out}",
        *SMALL_RUN,
        "methods=[moxi_insertion,gradcam]",
        "curve_maskings=[blur]",
        "cluster.actors=1",
        shared_ray,
    )
    before = read_rows_by_identity(finished_run)
    after = [row for row in read_rows(out) if row["curve_masking"] == "blur"]
    assert len(after) == 8 * 3
    # Only the curves need forward passes, and the blank image under the masking of the run.
    progress = json.loads((out / "progress.json").read_text())
    assert progress["spent"]["forwards"] == count_curve_inputs(after) + 8
    for row in after:
        original = before[row["key"], row["method"], row["objective"]]
        for column in ("order", "order_fingerprint", "evaluations", "seconds", "interaction"):
            assert row[column] == original[column]
        assert row["fingerprint"] != original["fingerprint"]
        assert row["log_odds"] != original["log_odds"]


@pytest.mark.thorough
def test_judge_function_matches_rows_of_a_run(finished_run, photographs):
    names = ["chelsea.png", "coffee.png"]
    images = [Image.open(io.BytesIO(photographs[name])) for name in names]
    rows = read_rows_by_identity(finished_run)
    model = TimmModel(name=NETWORK, weights="random").load()
    images_BCHW = torch.stack([model.transform(image.convert("RGB")) for image in images])
    target = [rows[name[:-4], "gradcam", "insertion"]["target"] for name in names]
    maps_BHW = GradCam().heatmaps(model, images_BCHW, target)
    judged = evaluate_heatmaps(maps_BHW, model, images, target, grid=2)
    for i, name in enumerate(names):
        for objective, curve in judged.curves[i].items():
            row = rows[name[:-4], "gradcam", objective]
            assert judged.order[i] == row["order"]
            assert curve.auc_probability == pytest.approx(row["auc_probability"], abs=1e-6)
            assert curve.log_odds == pytest.approx(row["log_odds"], abs=1e-4)
            assert curve.flip == row["flip"]


@pytest.mark.thorough
def test_aggregate_writes_summary_and_self_contained_report(finished_run):
    output = run_job("aggregate", f"out={finished_run}", "resamples=200").stdout
    assert re.search(r"\nMoXI \(insertion\) +0\.\d+\S* ±0\.\d+", output)
    summary = duckdb.sql(f"select * from '{finished_run}/summary.parquet'").fetchall()
    assert len(summary) == 8
    assert (finished_run / "summary.csv").read_text().count("\n") == 9
    html = (finished_run / "report" / "index.html").read_text()
    shown = read_inline_images(html)
    assert len(shown) == 8
    # Four images are shown by methods, and one photograph beside its input.
    assert html.count("data:image/webp") == 8 + 4 * (1 + 5) + 2
    items = [item for image in shown for view in image["views"] for item in view["items"]]
    assert len(items) == 8 * 8 and all(item["fraction"] for item in items)
    assert sum(item["values"] is not None for item in items) == 8 * 2  # There are two searches.
    assert sum(item["region"] is not None for item in items) == 8  # Only insertion has a region.
    curves = duckdb.sql(f"select distinct title from '{finished_run}/curves.parquet'").fetchall()
    assert {title for (title,) in curves} >= {"moxi_insertion", "moxi_deletion", "gradcam"}
    assert "tiger cat" in html
    assert not re.search(r"(src|href)=.https?://", html)  # The page loads nothing from the web.
    assert list(finished_run.glob("wandb/offline-run-*")), "no W&B run"


@pytest.mark.thorough
def test_bad_samples_get_failed_rows_and_good_samples_succeed(tmp_path, photographs, shared_ray):
    chelsea, rocket = photographs["chelsea.png"], photographs["rocket.jpg"]
    write_tar(
        tmp_path / "mixed.tar",
        {
            "a.png": chelsea,
            "a.cls": b"282",
            "b.jpg": b"this is text",
            "b.cls": b"1",
            "c.jpg": rocket,
            "d.jpg": rocket[:-9000],
            "e.txt": b"no image",
            "f.png": chelsea,
            "f.cls": b"many",
        },
    )
    write_tar(tmp_path / "empty.tar", {})
    out = tmp_path / "run"
    command = (
        "run",
        "report=false",
        "dataset.name=mixed",
        f"dataset.shards=[{tmp_path}/mixed.tar,{tmp_path}/empty.tar]",
        f"out={out}",
        *SMALL_RUN,
        "methods=[moxi_insertion]",
        "cluster.actors=1",
        shared_ray,
    )
    run_job(*command, "max_failed=1")
    rerun = run_job(*command, check=False)
    assert rerun.returncode == 1 and "nothing to compute" in rerun.stdout
    assert "4 of 6 rows failed" in rerun.stderr and "retry=failed" in rerun.stderr
    rows = {r["key"]: r for r in read_rows(out)}
    assert {k: r["status"] for k, r in rows.items()} == {
        "a": "ok",
        "b": "failed",
        "c": "ok",
        "d": "failed",
        "e": "failed",
        "f": "failed",
    }
    assert "not an image" in rows["b"]["error"]
    assert "truncated" in rows["d"]["error"]
    assert "no image member" in rows["e"]["error"]
    assert "no class index" in rows["f"]["error"]
    assert rows["c"]["label"] is None
    out = tmp_path / "labels"
    run_job(
        "run",
        "report=false",
        "dataset.name=mixed",
        f"dataset.shards={tmp_path}/mixed.tar",
        f"out={out}",
        *SMALL_RUN,
        "methods=[random_0]",
        "target=label",
        "curve_maskings=[blur]",
        "max_failed=1",
        "cluster.actors=1",
        shared_ray,
    )
    chosen = [r for r in read_rows(out) if r["key"] in "ac"]
    assert {(r["key"], r["status"]) for r in chosen} == {("a", "ok"), ("c", "failed")}
    assert all("no label" in r["error"] for r in chosen if r["key"] == "c")
    assert {r["curve_masking"] for r in chosen} == {"zero", "blur"}


def start_slow_run(
    out: Path, shards: str, *overrides: str, env: dict[str, str], batch_s: float
) -> JobProcess:
    """Start a run that lasts long enough to be disturbed, but uses little CPU time."""
    return JobProcess(
        *("run", "report=false", "dataset=demo", f"dataset.shards={shards}"),
        *(f"out={out}", "tracking=disabled", "cluster.threads=1"),
        *(*format_gpu_overrides(batch_s).split(), "plugins=[faulty]"),
        "engine.images_in_flight=1",  # Images that start together would also finish together.
        *(
            overrides
            or ("players.grid=4", "methods=[moxi_insertion,moxi_deletion]", "cluster.actors=1")
        ),
        env=env,
    )


def wait_for_files(process: JobProcess, out: Path, count: int) -> None:
    """Wait until at least `count` results are durable."""
    deadline = time.monotonic() + 480
    while time.monotonic() < deadline:
        staged = [p for p in out.glob("staging/results/*/*.parquet") if p.name[0] != "."]
        if (
            len(staged) + (len(read_rows(out)) if list(out.glob("results/*.parquet")) else 0)
            >= count
        ):
            return
        assert process.returncode is None, process.stdout + process.stderr
        time.sleep(0.1)
    raise AssertionError("nothing was committed in time")


@pytest.mark.thorough
def test_killed_actor_loses_no_rows(tmp_path, demo_shards):
    out = tmp_path / "run"
    process = start_slow_run(
        out,
        demo_shards,
        "players.grid=4",
        "methods=[moxi_insertion]",
        env=CHILD_WORKERS_ENV,
        batch_s=0.1,
    )
    wait_for_files(process, out, 1)
    workers = [
        child
        for child in psutil.Process(process.pid).children(recursive=True)
        if any("ray::Worker" in part for part in child.cmdline()[:1])
    ]
    assert workers
    workers[0].kill()
    output = process.wait()
    assert process.returncode == 0, output
    assert len(read_rows_by_identity(out)) == 8
    assert all(r["status"] == "ok" for r in read_rows(out))


@pytest.mark.thorough
def test_a_killed_driver_loses_nothing_that_was_committed(tmp_path, demo_shards, forked_worker_env):
    out = tmp_path / "run"
    process = start_slow_run(out, demo_shards, env=CHILD_WORKERS_ENV, batch_s=0.04)
    wait_for_files(process, out, 2)
    kill_and_wait(process)
    staged = [str(p) for p in out.glob("staging/results/*/*.parquet") if p.name[0] != "."]
    query = "select key, method, objective from read_parquet($files)"
    durable = set(duckdb.execute(query, {"files": staged}).fetchall()) if staged else set()
    sealed = read_rows_by_identity(out) if list(out.glob("results/*.parquet")) else {}
    durable |= sealed.keys()
    assert len(durable) >= 2
    rerun = start_slow_run(out, demo_shards, env=forked_worker_env, batch_s=0.04)
    output = rerun.wait()
    assert rerun.returncode == 0, output
    rows = read_rows_by_identity(out)
    assert len(rows) == 16
    for key, row in sealed.items():
        assert rows[key]["seconds"] == row["seconds"]  # The row was not recomputed.
    n_stored = int(re.search(r"(\d+) of 16 rows are there", output)[1])
    assert n_stored == len(durable)
    assert all(r["evaluations"] == 136 for r in rows.values())


@pytest.mark.slow
def test_sigterm_keeps_finished_rows_and_leaves_no_process(tmp_path, demo_shards):
    out = tmp_path / "run"
    overrides = ("players.grid=4", "methods=[moxi_insertion]", "cluster.grace_s=1")
    overrides += ("cluster.actors=1",)
    process = start_slow_run(out, demo_shards, *overrides, env=CHILD_WORKERS_ENV, batch_s=0.15)
    wait_for_files(process, out, 1)
    children = psutil.Process(process.pid).children(recursive=True)
    for member in [*children, process, process]:  # Both scancel and a wrapper signal the driver.
        with suppress(ProcessLookupError):
            os.kill(member.pid, signal.SIGTERM)
    child_pids = {child.pid for child in children}
    output = process.wait(100)
    assert process.returncode == 1 and "Traceback" not in output
    (done,) = re.findall(
        r"error: The run was stopped by SIGTERM\. (\d+) of 8 images are done", output
    )
    assert len(read_rows_by_identity(out)) == int(done) < 8
    assert not list(out.glob("staging/results/*/*.parquet"))  # All rows are sealed.
    deadline = time.monotonic() + 10  # A busy machine takes longer to end processes.
    while survivors := {
        member.pid
        for member in psutil.process_iter(["status"])
        if member.pid in child_pids and member.info["status"] != psutil.STATUS_ZOMBIE
    }:
        assert time.monotonic() < deadline, survivors
        time.sleep(0.1)


@pytest.mark.slow
def test_concurrent_identical_commands_store_each_row_once(tmp_path, demo_shards, shared_ray):
    out = tmp_path / "run"
    overrides = ("dataset.limit=3", "players=patch2", "methods=[random_0,moxi_minus]")
    overrides += ("cluster.actors=1", shared_ray)
    processes = [
        start_slow_run(out, demo_shards, *overrides, env=CHILD_WORKERS_ENV, batch_s=0.4)
        for _ in range(2)
    ]
    outputs = [process.wait() for process in processes]
    assert [process.returncode for process in processes] == [0, 0], outputs
    assert len(read_rows_by_identity(out)) == 3 * (2 + 2)
    first, second = sorted(outputs, key=lambda text: "Waiting up to" in text)
    assert "Waiting up to" not in first and "0 of 12 rows are there" in first
    assert re.search(rf"out={out} is in use by .* pid \d+ since .*\. Waiting up to 600 s", second)
    assert "12 of 12 rows are there; nothing to compute" in second
