"""The sequential test that stops a run early, on a running run and on a finished run."""

import json
import threading
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

from pixel_quorum.attribution.metrics.direction import get_declared_directions
from pixel_quorum.attribution.metrics.monotonicity import Monotonicity
from pixel_quorum.core.storage import RunDir, Writer
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.run.early_stopping import EarlyStopping
from pixel_quorum.runtime.run.settings import UntilOptions
from tests.support.files import write_tar
from tests.support.processes import run_job
from tests.support.synthetic import make_curve_row, make_provenance, write_parts
from tests.support.worklists import build_fake_work, request_all, scan_worklist

KEYS = [f"{i:03}" for i in range(120)]
UNTIL_SETTINGS = {
    "method": "moxi",
    "against": "gradcam",
    "objective": "insertion",
    "quantity": "auc_probability",
    "margin": 0.0,
    "alpha": 0.05,
    "seed": 3,
}


def make_row(key: str, method: str, mean: float, **overrides) -> dict:
    rng = np.random.default_rng([int(key), *method.encode()])
    auc = float(np.clip(mean + 0.1 * rng.normal(), 0, 1))
    return make_curve_row(key, method, method, auc_probability=auc) | overrides


def make_pair(key: str, gap: float = 0.2, **overrides) -> list[dict]:
    return [make_row(key, "moxi", 0.5 + gap, **overrides), make_row(key, "gradcam", 0.5)]


FINGERPRINTS = {"fingerprints": {"moxi": "moxi", "gradcam": "gradcam"}}


@pytest.fixture(scope="module")
def work(tmp_path_factory):
    folder = tmp_path_factory.mktemp("toy")
    write_tar(folder / "s.tar", {f"{key}.jpg": b"x" for key in KEYS})
    data = Shards(name="toy", shards=f"{folder}/s.tar")
    return build_fake_work(data, {"moxi": "moxi", "gradcam": "gradcam"})


def make_stopper(out, work, **overrides) -> EarlyStopping:
    stop = SimpleNamespace(reason=None)
    settings = main_job.main.settings(["dataset=demo"])
    until = UntilOptions(**UNTIL_SETTINGS | overrides)
    return EarlyStopping(RunDir(str(out), CURVES), request_all(work, settings), until, stop)


def test_images_are_scheduled_in_random_order_of_sequential_test(tmp_path, work):
    stopper = make_stopper(tmp_path, work)
    worklist = scan_worklist(stopper.run, work).shuffle(stopper.seed, is_exact=True)
    keys = [KEYS[position] for _, position in worklist.images]
    assert keys == [key for _, _, key in stopper._image_order] != sorted(keys) == list(KEYS)


def test_staged_rows_count_up_to_first_missing_image(tmp_path, work):
    run, stopper = RunDir(str(tmp_path / "run"), CURVES), make_stopper(tmp_path / "run", work)
    stopper.update_decision()
    order = [key for _, _, key in stopper._image_order]
    writer = Writer(run, register_writer(run), make_provenance("x") | FINGERPRINTS)
    writer.stage([row for key in order[1:40] for row in make_pair(key)])
    # Skipping the first image would favour fast images.
    assert stopper.update_decision().n == 0
    writer.stage(make_pair(order[0]))
    decision = stopper.update_decision()
    assert decision.verdict == "better" and decision.n < 40 and stopper.reason == "until=decided"
    writer.close()
    resumed = make_stopper(tmp_path / "run", work)
    assert resumed.finish() == decision  # Sealed rows give the same decision.
    record = json.loads((tmp_path / "run" / "decision.json").read_text())
    assert (record["verdict"], record["n"], record["total"], record["seed"]) == (
        "better",
        decision.n,
        120,
        3,
    )


def test_a_pair_that_failed_counts_as_no_difference(tmp_path, work):
    rows = [row for key in KEYS for row in make_pair(key, status="failed" if key < "060" else "ok")]
    write_parts(tmp_path / "run", (rows, make_provenance("x") | FINGERPRINTS))
    stopper = make_stopper(tmp_path / "run", work)
    decision = stopper.finish()
    assert 0.1 - 0.05 < decision.difference < 0.2
    assert json.loads((tmp_path / "run" / "decision.json").read_text())["failed"] == 60


def test_background_thread_reaches_a_decision(tmp_path, work, monkeypatch):
    monkeypatch.setattr("pixel_quorum.runtime.run.early_stopping.MIN_CHECK_INTERVAL_S", 0.01)
    stopper = make_stopper(tmp_path / "run", work)
    assert stopper.reason is None
    stopper.start()
    write_parts(
        tmp_path / "run",
        ([row for key in KEYS for row in make_pair(key)], make_provenance("x") | FINGERPRINTS),
    )
    stopper._thread.join(timeout=30)
    assert stopper.is_decided and threading.active_count() >= 1


def test_a_method_that_does_not_run_is_refused(tmp_path, work):
    with pytest.raises(
        UsageError, match=r"until.against=rise: This run computes no insertion rows"
    ):
        make_stopper(tmp_path, work, against="rise")


def write_finished_run(out, gap=0.2):
    return write_parts(
        out,
        ([row for key in KEYS for row in make_pair(key, gap)], make_provenance("x") | FINGERPRINTS),
    )


def test_early_stopping_knows_when_a_lower_auc_is_better(tmp_path, work, monkeypatch):
    """Monotonicity inserts the least important players first, so a small AUC is good."""
    rows = [row | {"measure": "monotonicity"} for key in KEYS for row in make_pair(key)]
    judge = {"_target_": "pixel_quorum.attribution.metrics.monotonicity.Monotonicity"}
    write_parts(tmp_path / "run", (rows, make_provenance("x", judge=judge) | FINGERPRINTS))
    directions = get_declared_directions(Monotonicity)
    results = [replace(x, directions=directions) for x in work.identity.list_results()]
    monkeypatch.setattr(type(work.identity), "list_results", lambda _: results)
    assert make_stopper(tmp_path / "run", work).finish().verdict == "worse"


@pytest.mark.slow
def test_run_stops_early_once_the_comparison_is_decided(tmp_path, demo_shards):
    """Compare a search with a random order on the eight demo images."""
    overrides = (
        *("dataset=demo", f"dataset.shards={demo_shards}", f"out={tmp_path / 'run'}"),
        *("players=patch14", "players.grid=4", "tracking=disabled", "cluster.actors=1"),
        *("methods=[moxi_insertion,random_0]", "engine.images_in_flight=1"),
        *("until=decided", "until.method=moxi_insertion", "until.against=random_0"),
        *("until.alpha=0.9",),
    )
    first = run_job("run", "report=false", *overrides)
    record = json.loads((tmp_path / "run" / "decision.json").read_text())
    assert f"decided on {record['n']} of 8 images: better" in first.stdout
    second = run_job("run", "report=false", *overrides)
    assert "decided on" in second.stdout and "are there; computing" not in second.stdout
