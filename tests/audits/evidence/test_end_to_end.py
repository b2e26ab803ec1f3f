"""`pixel-quorum audit` with real Ray, on a network whose rule is known."""

import os
import signal

import duckdb
import numpy as np
import pyarrow.parquet as pq
import pytest

from tests.support.colour_network import GREEN, RED, SETTINGS, save_image
from tests.support.processes import run_job
from tests.support.report_data import read_inline_images
from tests.support.wandb_files import read_image_table, read_wandb_runs

pytestmark = pytest.mark.slow

N_IMAGES = 30
N_GREY = 3


@pytest.fixture(scope="module")
def audit_arguments(tmp_path_factory, shared_ray) -> list[str]:
    """Images with four patches of one colour, and a few without any colour."""
    photos = tmp_path_factory.mktemp("audit") / "photos"
    rng = np.random.default_rng(0)
    for index in range(N_IMAGES):
        players = rng.choice(16, 4 if index >= N_GREY else 0, replace=False)
        save_image(photos / f"{index:02}<b>.png", {(RED, GREEN)[index % 2]: players})
    return [str(photos), *SETTINGS, shared_ray, "cluster.threads=1", "evidence.controls=0.5"]


@pytest.fixture(scope="module")
def finished_audit(tmp_path_factory, audit_arguments):
    out = tmp_path_factory.mktemp("audit") / "run"
    return out, run_job(
        "audit",
        *audit_arguments,
        f"out={out}",
        "cluster.actors=1",
        "tracking=offline",
        "tracking.private=false",
    ).stdout


def kill_process(*args, **kwargs):
    os.kill(os.getpid(), signal.SIGKILL)


def read_rows(out) -> list[dict]:
    rows = duckdb.read_parquet(f"{out}/audit/**/*.parquet").order("key").fetch_arrow_table()
    return rows.drop_columns("seconds").to_pylist()


def test_the_verdict_precedes_the_evidence(finished_audit):
    out, output = finished_audit
    headline = "3 of 16 patches are enough for the model's decision, with a probability of 0.95."
    assert (
        output.index("Verdict on") < output.index("Searching 16") < output.index(f"\n{headline}\n")
    )
    # The three grey images are copies and hold all misses, which widens [74, 97].
    assert "For 27 of 30 images (90% [65, 98])" in output
    assert "28 independent units" in (out / "report" / "index.html").read_text()
    assert "Hiding a median of 3 of 16" in output
    assert "The total includes 3 images whose class even a blank image gets" in output
    assert "For 3 images, the model predicts the same class for a blank image" in output
    assert output.rstrip().endswith(f"report: {out}/report/index.html")
    (summary,) = pq.read_table(out / "audit.parquet").to_pylist()
    assert (summary["n"], summary["evidence_size"], summary["wrong_class_rate"]) == (30, 3, 0)


def test_the_report_shows_both_sets_and_escapes_names(finished_audit):
    out, _ = finished_audit
    page = (out / "report" / "index.html").read_text()
    assert page.count("3 of 16, probability 0.95</a>") == page.count("without 3: class 2</a>") == 8
    assert "<b>.png" not in page and "03<b>" not in page
    images = read_inline_images(page)
    headings = {tuple(item["heading"] for item in image["views"][0]["items"]) for image in images}
    assert headings == {("sufficient subset",), ("sufficient subset", "removal set")}


def test_the_tracker_gets_the_numbers_and_the_pictures(finished_audit):
    out, _ = finished_audit
    runs = read_wandb_runs(out)
    (run,) = (run for run in runs if "evidence/evidence_size" in run["state"]["summary"])
    assert run["state"]["summary"]["evidence/evidence_rate"] == 0.9
    assert all("Verdict on" in run["state"]["summary"]["verdict/text"] for run in runs)
    samples, _ = read_image_table(run, "audit")
    assert {"evidence", "removal"} <= set(samples[0])


def test_other_commands_read_the_directory_of_an_audit(finished_audit):
    arguments = (f"out={finished_audit[0]}", "plugins=[tests]")
    assert "audit: 30 rows expected" in run_job("verify", *arguments).stdout
    assert "3 of 16 patches" in run_job("aggregate", *arguments, "tracking=disabled").stdout


def test_the_report_covers_only_the_settings_of_the_command(audit_arguments, tmp_path):
    arguments = [*audit_arguments, f"out={tmp_path}", "findings.enabled=false", "dataset.seed=null"]
    run_job("audit", *arguments, "dataset.limit=8")
    output = run_job("audit", *arguments, "evidence.share=0.5", "dataset.limit=6").stdout
    assert "2 of 16 patches are enough" in output and "For 3 of 6 images" in output
    assert "3 of 16 patches are enough" not in output
