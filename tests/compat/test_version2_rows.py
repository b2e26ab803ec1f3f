"""Rows of version 2 (tests/fixtures/old_run) are read in today's words, and keep counting."""

import shutil

import numpy as np
import pyarrow.parquet as pq
import pytest

from jobs import aggregate
from pipeline import studies
from pipeline.comparison.matching import match_rows
from pipeline.compat.version2_curves import build_migration
from pipeline.data.shards import Shards
from pipeline.engine import Engine
from pipeline.evaluation.rows import CURVES
from pipeline.storage import CommittedIndex, RunDir, Writer
from pipeline.storage.compaction import PartSizeLimit, compact_parts
from pipeline.storage.writer import recover_staging, register_writer
from pipeline.undesirable.rows import MASKS
from tests.support.processes import ROOT


@pytest.fixture
def old(tmp_path):
    return shutil.copytree(ROOT / "tests" / "fixtures" / "old_run", tmp_path / "run")


@pytest.mark.thorough
def test_an_old_run_directory_is_aggregated(old, capsys):
    aggregate.main.job(aggregate.main.settings([f"out={old}", "tracking=disabled", "resamples=50"]))
    said = capsys.readouterr().out
    for method in ("moxi_insertion", "gradcam", "pairwise", "f_tc", "f_ntc"):
        assert method in said
    page = (old / "report" / "index.html").read_text()
    assert "Undesirable pixels" in page and "gradcam" in page
    rows = RunDir(str(old), CURVES).read().to_pylist()
    assert {row["order_fingerprint"] for row in rows} == {None}


def test_old_rows_are_migrated_when_their_shards_are_gone(old, monkeypatch):
    monkeypatch.chdir(old)  # The stored path of the shards is relative.
    build_migration.cache_clear()
    rows = RunDir(str(old), CURVES).read().to_pylist()
    assert {(row["measure"], row["judge"]) for row in rows} == {("auc_probability", "regions")}


@pytest.fixture(scope="module")
def today(demo_shards, resnet18):
    """Rows that today's code makes for the settings of the old run, on its first image."""
    held = RunDir(str(ROOT / "tests" / "fixtures" / "old_run"), CURVES)
    made = held.read_all_metadata()[0]
    work = studies.build_work("curves", made["config"])
    first = held.read().to_pylist()[0]["key"]
    ref = next(r for r in Shards(name="demo", shards=demo_shards).index() if r.key == first)
    task = work.compute_rows(
        work.prepare_image(ref, work.expected_rows, {}), work.expected_rows, {}
    )
    (rows,) = Engine(work.model).run([task], in_flight=1)
    return work, rows, made


@pytest.mark.thorough
def test_old_rows_are_those_that_would_be_made_today(old, today):
    """Under the same address, so that nothing is computed anew."""
    work, rows, made = today
    assert made["fingerprints"] == work.fingerprints
    held = {
        (r["key"], r["method"], r["objective"]): r
        for r in RunDir(str(old), CURVES).read().to_pylist()
    }
    assert len(rows) == 5
    for row in rows:
        before = held[row["key"], row["method"], row["objective"]]
        for name in ("fingerprint", "model", "weights", "players", "judge", "order", "measure"):
            assert list(before[name]) == list(row[name]), name
        np.testing.assert_allclose(before["log_odds"], row["log_odds"], atol=1e-3)
        assert before["value"] == pytest.approx(row["value"], abs=1e-4)


@pytest.mark.thorough
def test_a_run_that_was_continued_holds_each_row_once(old, today):
    work, rows, made = today
    run = RunDir(str(old), CURVES)
    before = run.read().num_rows
    writer = Writer(run, register_writer(run), made)
    writer.stage(rows)
    writer.close()
    assert run.read().num_rows == before
    found = CommittedIndex.read(run, [(work.fingerprints["gradcam"], "insertion")])
    assert found.get_shard_status(rows[0]["shard"], [rows[0]["key"]]).row_counts_nW.tolist() == [
        [1]
    ]
    other = RunDir(str(ROOT / "tests" / "fixtures" / "old_run"), CURVES)
    assert len(match_rows(run, other).indices_P) == before  # an upgrade can be checked
    list(compact_parts(run, PartSizeLimit(100)))
    assert sum(len(pq.read_table(old / "results" / name)) for name in run.list_parts()) == before


def test_images_that_an_old_run_left_in_staging_are_taken_over(old):
    run = RunDir(str(old), MASKS)
    part, *_ = (old / "masks").iterdir()
    before = run.read().num_rows
    (old / "staging" / "masks").mkdir(parents=True)
    part.rename(old / "staging" / "masks" / f"{'0' * 24}.parquet")
    recover_staging(run)
    assert run.read().num_rows == before and run.list_names("staging", "masks") == []
