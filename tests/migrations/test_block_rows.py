"""Rows in which version 0.2 may have scored a coarse heatmap as blocks are computed again."""

import json
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage.footers import build_footer, split_footer
from pixel_quorum.errors import UsageError
from tests.support import paper
from tests.support.releases import read_row_files

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
COMMAND = ("methods=[mine.py:ours,saliency]", "metrics=[regions,mask_energy]")


@pytest.fixture(autouse=True)
def old_run(tmp_path, monkeypatch):
    """Store rows as version 0.2 did, and mark each of them with a negative time."""
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    paper.run(*COMMAND)
    for name in ("last.json", "requests-results.json"):
        Path("run/scope", name).unlink()
    for file in read_row_files("run"):
        rows = pq.ParquetFile(file).read().drop_columns(["smoothed", "seconds"])
        provenances = split_footer(json.loads(rows.schema.metadata[b"pixel_quorum"]))
        for provenance in provenances:
            provenance["metric_traits"].pop("smooths_heatmaps", None)
        rows = rows.append_column("seconds", [[-1.0] * len(rows)])
        footer = json.dumps(build_footer(provenances))
        pq.write_table(rows.replace_schema_metadata({"pixel_quorum": footer}), file)


def read_rows(out):
    return [row for file in read_row_files(out) for row in pq.read_table(file).to_pylist()]


def test_only_the_doubtful_rows_are_set_aside_and_computed_once_more():
    n_rows = len(read_rows("run"))
    paper.run(*COMMAND)
    rows, files = read_rows("run"), read_row_files("run")
    (shelf,) = Path("run/code/rows").iterdir()
    shelved = [(row["method"], row["measure"]) for row in read_rows(shelf)]
    assert len(rows) == n_rows and shelved == [("ours", "mask_energy")] * 8
    assert all(row["seconds"] < 0 for row in rows), "The stored orders are right."
    paper.run(*COMMAND)
    assert read_row_files("run") == files


def test_a_baseline_with_such_rows_is_refused_until_it_is_renewed(monkeypatch):
    with pytest.raises(UsageError, match=r"would lack rows\. Repeat its command"):
        paper.promote()
    with monkeypatch.context() as patches:  # Earlier releases have promoted such rows.
        patches.setattr("pixel_quorum.reevaluation.promotion.check_run_is_finished", lambda _: None)
        paper.promote()
    with pytest.raises(UsageError, match="heatmaps of ours by other rules"):
        paper.check("first.pth")
    paper.run(*COMMAND)
    paper.promote()
    assert paper.check("first.pth")[0] == 0
