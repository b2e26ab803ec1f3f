"""The stored curves, verdicts, repairs and regression checks of the release b3f14724 still work.

The archive holds images of `tests.support.pets`, the weights `first.pth`, a `run` with `moxi_fast`
on 64 patches in `curves`, an audit with leaks and a repair in `run`, and a regression check of the
repaired weights in `nightly`. Only the report's pages and the locks were left out.
"""

import json
import tarfile
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.api import load_findings, load_repair
from pixel_quorum.attribution.methods.fast import Fast
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

MODEL = (*pets.SETTINGS, "model.weights=first.pth")
CURVES = ("root/val", *MODEL, "players.grid=8", "dataset.limit=3", "dataset.seed=null")
METHODS = "methods=[moxi_fast,gradcam,random_0]"  # The default of that release.
PLUGINS = "plugins=[tests]"


@pytest.fixture(autouse=True)
def stored_runs(tmp_path, monkeypatch):
    with tarfile.open(ROOT / "tests" / "fixtures" / "release_b3f14724.tar.xz") as archive:
        archive.extractall(tmp_path)
    monkeypatch.chdir(tmp_path)


def read_json(path):
    return json.loads(Path(path).read_text())


def read_curves(out="curves"):
    """Read every stored row, so that a duplicate would show."""
    files = Path(out, "results").glob("*.parquet")
    rows = [row for file in files for row in pq.read_table(file).to_pylist()]
    return sorted(rows, key=lambda row: (row["key"], row["method"], row["objective"]))


def forbid_searches(monkeypatch):
    explain = Fast.explain

    def explain_only_the_blank_image(method, game):
        assert game.view.blank
        return explain(method, game)

    monkeypatch.setattr(Fast, "explain", explain_only_the_blank_image)


def test_searches_without_interactions_keep_their_rows():
    before = read_curves()
    assert run_job_inline("run", *CURVES, METHODS, "out=curves") == 0
    assert read_curves() == before


def test_another_masking_scores_the_stored_orders_and_gives_their_interactions(monkeypatch):
    command = ("run", *CURVES, "methods=[moxi_fast]", "report=false")
    assert run_job_inline(*command, "out=fresh") == 0
    forbid_searches(monkeypatch)
    assert run_job_inline(*command, "curve_maskings=[blur]", "out=curves") == 0
    rows = [row for row in read_curves() if row["curve_masking"] == "blur"]
    for row, fresh_row in zip(rows, read_curves("fresh"), strict=True):
        np.testing.assert_allclose(row["interaction"], fresh_row["interaction"], atol=1e-4)


@pytest.mark.thorough
def test_a_recommendation_from_stored_rows_computes_nothing():
    before = read_curves()
    same_rows = (METHODS, "curve_maskings=[zero]")
    assert run_job_inline("recommend", *CURVES, *same_rows, "out=curves") == 0
    assert read_curves() == before


def test_the_findings_and_the_repair_open():
    findings = load_findings("run", plugins=["tests"])
    stored_ids = {finding["id"] for finding in read_json("run/report/verdict.json")["findings"]}
    assert {finding.id for finding in findings.findings} == stored_ids
    repair = load_repair("run")
    assert (repair.decision, repair.mistakes["corrected"]) == ("accepted", 10)
    pets.network().load_state_dict(torch.load(repair.weights))


@pytest.mark.thorough
def test_the_verdict_keeps_its_keys_its_figures_and_its_leaks():
    before = read_json("run/report/verdict.json")
    assert run_job_inline("aggregate", "out=run", PLUGINS) == 0
    after = read_json("run/report/verdict.json")
    assert before.keys() <= after.keys() and "3 are copies" in before["headline"]
    for name in ("images", "accuracy", "confusions"):
        assert after[name] == before[name]
    for old, new in zip(
        *([record["leaks"], *record["failure_groups"]] for record in (before, after)), strict=True
    ):
        assert {key: new[key] for key in old} == old


@pytest.mark.thorough
def test_a_second_regression_check_follows_the_stored_one():
    before = read_json("nightly/verdict.json")
    check_arguments = ("baseline=run", "out=nightly", PLUGINS, "model.weights=first.pth")
    assert run_job_inline("reevaluate", *check_arguments) == 0
    assert before.keys() <= read_json("nightly/verdict.json").keys()
    assert len(list(Path("nightly/history").iterdir())) == 2
