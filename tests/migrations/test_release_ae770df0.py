"""The stored runs of the release ae770df0 still work.

The archive holds 64 images of `tests.support.pets`, the weights `first.pth`, an audit with a repair
in `run`, and a regression check of the repaired weights in `nightly`. Only the HTML pages were left
out.
"""

import tarfile
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.api import load_findings, load_repair
from pixel_quorum.audits.findings.rows import EVIDENCE, MANIFEST_PATH
from pixel_quorum.core.storage import RunDir
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

FIXTURES = ROOT / "tests" / "fixtures"
AUDIT = ("pets", *pets.SETTINGS, "model.weights=first.pth", "findings.concepts=3", "out=run")
EARLIER_EVIDENCE = "evidence.share=0.5"
"""The changelog's step for an audit from before 0.1.0."""
PLUGINS = "plugins=[tests]"
FINDING_IDS = {"mark-0-91de", "context-0"}


@pytest.fixture
def stored_run(tmp_path, monkeypatch) -> None:
    """Unpack the archive into the working directory."""
    with tarfile.open(FIXTURES / "audit_ae770df0.tar.xz") as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)


def read_files(folder: str) -> dict[str, bytes]:
    return {str(path): path.read_bytes() for path in Path(folder).rglob("*.parquet")}


def read_findings_rows() -> list[str]:
    run = RunDir("run", EVIDENCE)
    manifest = run.read_optional_json(MANIFEST_PATH, dict)
    steps = ("evidence", "context", "concepts", "trials")
    tables = [run.read(fingerprint=manifest[step]).to_pylist() for step in steps]
    return sorted(repr(row) for table in tables for row in table)


def read_summary(name: str) -> dict[str, dict]:
    return {row.get("id"): row for row in pq.read_table(f"run/{name}.parquet").to_pylist()}


def test_the_findings_and_the_repair_open(stored_run):
    findings = load_findings("run", plugins=["tests"])
    assert {finding.id for finding in findings.findings} == FINDING_IDS
    assert {concept.id for concept in findings.concepts} == read_summary("concepts").keys()
    assert findings.find("context-0").counts == (25, 29)
    repair = load_repair("run")
    assert repair.numbers["accuracy/change"] == 0 and "no longer detectable" in str(repair)
    assert Path(repair.weights).samefile("run/repairs/1/weights.pth")
    pets.network().load_state_dict(torch.load(repair.weights))


@pytest.mark.thorough
def test_aggregating_again_gives_every_stored_number(stored_run):
    before = {name: read_summary(name) for name in ("audit", "findings", "concepts")}
    assert run_job_inline("aggregate", "out=run", PLUGINS) == 0
    for name, rows in before.items():
        after = read_summary(name)
        assert after.keys() == rows.keys()
        for key, row in rows.items():
            numbers = {c: value for c, value in row.items() if isinstance(value, int | float)}
            assert {c: after[key][c] for c in numbers} == pytest.approx(numbers, nan_ok=True)


@pytest.mark.slow
def test_the_same_audit_keeps_every_stored_row_and_finding(stored_run):
    """Only the census is repeated, because cues of two-class models now need fewer flips."""
    audit_files, findings_rows = read_files("run/audit"), read_findings_rows()
    assert run_job_inline("audit", *AUDIT, EARLIER_EVIDENCE) == 0
    assert read_files("run/audit") == audit_files
    assert read_findings_rows() == findings_rows
    assert read_summary("findings").keys() == FINDING_IDS


@pytest.mark.slow
def test_an_added_image_gets_a_row_with_the_stored_definition_of_evidence(stored_run):
    pets.save_pets(Path("pets"), [{"name": "dog"}], with_boxes=False, seed=1)
    assert run_job_inline("audit", *AUDIT, EARLIER_EVIDENCE) == 0
    (summary,) = read_summary("audit").values()
    assert (summary["n"], summary["share"]) == (65, 0.5)
    assert pq.read_table("run/audit", columns=["key"]).num_rows == 65


@pytest.mark.slow
def test_a_second_repair_and_a_second_regression_check_follow_the_stored_ones(stored_run):
    first_weights = Path("run/repairs/1/weights.pth").read_bytes()
    settings = ("tolerance.accuracy=0.2", "tolerance.recall=0.3", "dataset.identity=none")
    assert run_job_inline("repair", "out=run", "findings=[mark-0-91de]", PLUGINS, *settings) == 0
    assert Path("run/repairs/2/weights.pth").is_file()
    assert Path("run/repairs/1/weights.pth").read_bytes() == first_weights
    # The shortcut returns only by comparison with the stored check, in which it was gone.
    check_arguments = ("baseline=run", "out=nightly", PLUGINS, "model.weights=first.pth")
    assert run_job_inline("reevaluate", *check_arguments) == 3
    assert len(list(Path("nightly/history").iterdir())) == 2
