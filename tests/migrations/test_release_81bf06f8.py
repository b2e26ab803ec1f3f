"""The stored verdicts, repairs and regression checks of the release 81bf06f8 still work.

The archive holds images of `tests.support.pets`, the weights `first.pth`, an audit with a repair in
`run`, a check of the repaired weights in `nightly`, and in `whole` an audit of a root with
`train/` and `val/`. Only the report's pages and the locks were left out.
"""

import json
import tarfile
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.api import load_findings, load_repair
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

AUDIT = (*pets.SETTINGS, "model.weights=first.pth", "findings.concepts=2", "findings.groups=1")
PLUGINS = "plugins=[tests]"


@pytest.fixture(autouse=True)
def stored_runs(tmp_path, monkeypatch):
    with tarfile.open(ROOT / "tests" / "fixtures" / "audit_81bf06f8.tar.xz") as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)


def read_json(path):
    return json.loads(Path(path).read_text())


def read_row_files(out):
    folders = (Path(out, "audit"), Path(out, "evidence"))
    return {path: path.read_bytes() for folder in folders for path in folder.glob("*.parquet")}


def read_step(path):
    return json.loads(pq.read_schema(path).metadata[b"pixel_quorum"])["config"]["step"]


def test_the_findings_the_copies_and_the_repair_open():
    findings, verdict = (
        load_findings("run", plugins=["tests"]),
        read_json("run/report/verdict.json"),
    )
    assert {entry.id for entry in findings.findings} == {e["id"] for e in verdict["findings"]}
    ((original, copy),) = findings.units.copies
    assert findings.units.get_representative(*copy) == original
    repair = load_repair("run")
    assert (repair.decision, repair.mistakes["corrected"]) == ("accepted", 10)
    pets.network().load_state_dict(torch.load(repair.weights))


@pytest.mark.thorough
def test_the_verdict_keeps_its_keys_and_figures():
    before = read_json("run/report/verdict.json")
    assert run_job_inline("aggregate", "out=run", PLUGINS) == 0
    after = read_json("run/report/verdict.json")
    assert before.keys() <= after.keys()
    for name in ("images", "accuracy", "accuracy_n", "confusions", "duplicates"):
        assert after[name] == before[name]
    for name in ("classes", "failure_groups", "findings"):
        assert before[name][0].keys() <= after[name][0].keys()
    assert after["failure_groups"][0]["id"] == before["failure_groups"][0]["id"]


@pytest.mark.slow
def test_the_same_audit_keeps_every_stored_row():
    before = read_row_files("run")
    assert run_job_inline("audit", "pets", *AUDIT, "out=run") == 0
    assert before.items() <= read_row_files("run").items()


@pytest.mark.slow
def test_the_same_audit_of_a_root_replaces_only_the_findings_that_used_training_images():
    """The stored shortcut rests on `train/` too. The rows of single images do not depend on it."""
    assert load_findings("whole", plugins=["tests"]).findings
    of_single_images = {
        path: content
        for path, content in read_row_files("whole").items()
        if path.parent.name == "audit" or read_step(path) in ("evidence", "cures")
    }
    assert len(of_single_images) == 3
    for out in ("whole", "fresh"):
        assert run_job_inline("audit", "root", *AUDIT, f"out={out}") == 0
    assert of_single_images.items() <= read_row_files("whole").items()
    repeated, fresh = (read_json(f"{out}/report/verdict.json") for out in ("whole", "fresh"))
    # Only a new run directory has a budget.
    assert repeated | {name: fresh[name] for name in ("out", "budget")} == fresh


@pytest.mark.slow
def test_a_second_regression_check_follows_the_stored_one():
    before = read_json("nightly/verdict.json")
    check_arguments = ("baseline=run", "out=nightly", PLUGINS, "model.weights=first.pth")
    # The repaired shortcut has returned.
    assert run_job_inline("reevaluate", *check_arguments) == 3
    assert before.keys() <= read_json("nightly/verdict.json").keys()
    assert len(list(Path("nightly/history").iterdir())) == 2
