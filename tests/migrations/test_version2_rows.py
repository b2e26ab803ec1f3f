"""Version 2 rows (tests/fixtures/old_run) are read in today's format and are replaced by a run."""

import shutil
from pathlib import Path

import pytest

from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.compaction import PartSizeLimit, compact_parts
from pixel_quorum.core.storage.writer import recover_staging
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.studies.undesirable.rows import MASKS
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT


@pytest.fixture
def old_run(tmp_path):
    return shutil.copytree(ROOT / "tests" / "fixtures" / "old_run", tmp_path / "run")


@pytest.mark.thorough
def test_an_old_run_directory_is_aggregated(old_run, capsys):
    run_job_inline("aggregate", f"out={old_run}", "tracking=disabled", "resamples=50")
    output = capsys.readouterr().out
    for method in ("MoXI (insertion)", "Grad-CAM", "Pairwise", "f_tc", "f_ntc"):
        assert method in output
    page = (old_run / "report" / "index.html").read_text()
    assert "Undesirable pixels" in page and "gradcam" in page
    rows = RunDir(str(old_run), CURVES).read().to_pylist()
    assert {row["order_fingerprint"] for row in rows} == {None}


def test_old_rows_are_migrated_when_their_shards_are_gone(old_run, monkeypatch):
    monkeypatch.chdir(old_run)  # The stored path of the shards is relative.
    rows = RunDir(str(old_run), CURVES).read().to_pylist()
    assert {(row["measure"], row["judge"]) for row in rows} == {("auc_probability", "regions")}


def test_old_rows_name_their_model_and_players_and_can_be_filtered(old_run):
    run = RunDir(str(old_run), CURVES)
    rows = run.read(["model", "weights", "players", "value", "auc_probability"], method="gradcam")
    assert len(rows) == 6
    assert rows["value"] == rows["auc_probability"]
    names = {(row["model"], row["weights"], row["players"]) for row in rows.to_pylist()}
    assert names == {("resnet18", "efa1c40c", "grid2")}


def test_compacted_old_rows_stay_the_same(old_run):
    run = RunDir(str(old_run), CURVES)
    order = [(name, "ascending") for name in CURVES.identity_columns]
    before = run.read().sort_by(order)
    list(compact_parts(run, PartSizeLimit(100)))
    assert RunDir(str(old_run), CURVES).read().sort_by(order) == before


@pytest.mark.slow
def test_a_continued_run_replaces_the_old_rows_with_equal_values(
    old_run, demo_shards, resnet18, monkeypatch
):
    def read_values():
        rows = RunDir(str(old_run), CURVES).read().to_pylist()
        values = {(row["key"], row["method"], row["objective"]): row["value"] for row in rows}
        assert len(values) == len(rows)
        return values

    before = read_values()
    monkeypatch.chdir(old_run.parent)
    shutil.copytree(Path(demo_shards).parent, "data/demo")
    data = (
        "dataset=demo",
        "dataset.limit=3",
        "dataset.seed=null",
        "players=patch2",
        "model=timm",
        "model.name=resnet18",
    )
    methods = "methods=[moxi_insertion,gradcam,pairwise]"
    assert run_job_inline("run", *data, methods, "report=false", f"out={old_run}") == 0
    assert read_values() == pytest.approx(before, abs=1e-4)
    assert {x.schema_version for x in RunDir(str(old_run), CURVES).read_stored_settings()} == {3}


def test_staged_rows_of_an_old_run_are_recovered(old_run):
    run = RunDir(str(old_run), MASKS)
    part, *_ = (old_run / "masks").iterdir()
    before = run.read().num_rows
    (old_run / "staging" / "masks").mkdir(parents=True)
    part.rename(old_run / "staging" / "masks" / f"{'0' * 24}.parquet")
    recover_staging(run)
    assert run.read().num_rows == before and run.list_names("staging", "masks") == []
