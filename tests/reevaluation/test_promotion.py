"""Promote runs that are not finished, and check baselines whose files are elsewhere."""

import json
import shutil
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage import Storage
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.run.reuse.lock import Lock
from tests.support import paper
from tests.support.commands import run_job_inline

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]
TABLE = ("methods=[mine.py:ours]", "metrics=[regions,energy,mask_iou]", "dataset.boxes=boxes.csv")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    paper.create_project(4)
    boxes = [f"{number}.png,2,2,20,20\n" for number in range(4)]
    Path("boxes.csv").write_text("".join(["path,left,top,right,bottom\n", *boxes]))


def test_a_promotion_waits_for_the_lock_and_refuses_missing_rows(monkeypatch, capsys):
    paper.run("methods=[saliency]", "report=false")
    (part,) = Path("run/results").rglob("*.parquet")
    rows = pq.ParquetFile(part).read().sort_by("key")
    pq.write_table(rows.slice(0, 4), part)
    with pytest.raises(UsageError, match="is unfinished"):
        paper.promote()
    with pytest.raises(UsageError, match="is unfinished"):
        run_job_inline(*paper.REEVALUATE, "baseline=run", "model.weights=second.pth", "out=night")
    assert not Path("baselines/main.json").exists()

    computing = Lock(Storage("run"), wait_s=0).__enter__()
    with pytest.raises(UsageError, match="is in use"):
        paper.promote("lock.wait_s=0")

    def finish_run(*_):
        pq.write_table(rows, part)
        computing.__exit__()

    monkeypatch.setattr(Lock, "_wait_for_holder", finish_run)
    paper.promote()
    assert "With fewer than 8 images" in capsys.readouterr().out
    assert json.loads(Path("baselines/main.json").read_text())["images"] == 4


@pytest.mark.slow
def test_a_check_works_from_another_directory_and_after_a_move(tmp_path, monkeypatch):
    paper.run(*TABLE, f"out={tmp_path}/scratch", "report=false")
    names = f"baselines={tmp_path}/names"
    paper.promote(names, f"out={tmp_path}/scratch")
    expected = paper.check("second.pth", names)
    assert {x["kind"] for x in expected[1] if x["n"] == 4} >= {"energy", "mask_iou", "moved"}

    (tmp_path / "home/photos").mkdir(parents=True)
    shutil.copy("second.pth", tmp_path / "home/first.pth")
    monkeypatch.chdir(tmp_path / "home")
    assert paper.check("first.pth", names) == expected
    with pytest.raises(UsageError, match=r"home/second\.pth"):
        paper.check("second.pth", names)

    (tmp_path / "project").rename("moved")
    Path("photos").rmdir()
    with pytest.raises(UsageError, match="add shards=<path>"):
        paper.check("first.pth", names)
    moved = ("shards=moved/photos", "dataset.boxes=moved/boxes.csv", "masks.folder=moved/masks")
    assert paper.check("first.pth", names, *moved, "gallery=1", out="later") == expected
    assert 'alt="baseline: ours' in Path("later/report/reevaluation.html").read_text()
    paper.promote(names, "out=later", "accept=inconclusive")
    assert paper.check("first.pth", names, out="later")[0] == 0
