"""The tables and images of an offline run reach W&B, or `sync` says that they are missing."""

from pathlib import Path

import fsspec
import numpy as np
import pytest
import wandb

from pixel_quorum.analysis.report.document import Pictures
from pixel_quorum.core.storage import Storage
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.tracking import records, sync
from pixel_quorum.runtime.tracking.staged_files import stage_files_in
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts
from tests.support.wandb_files import read_wandb_run
from tests.support.wandb_server import serve_wandb


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(wandb, "login", lambda **_: True)
    monkeypatch.setattr(sync, "link_artifacts", lambda *_: None)
    with serve_wandb() as server:
        monkeypatch.setenv("WANDB_BASE_URL", server.url)
        monkeypatch.setenv("WANDB_API_KEY", "0" * 40)
        monkeypatch.setenv("WANDB_ERROR_REPORTING", "false")
        monkeypatch.setenv("WANDB_CACHE_DIR", str(tmp_path / "cache"))
        monkeypatch.setenv("WANDB_DATA_DIR", str(tmp_path / "home"))
        yield server
        wandb.teardown()  # Later runs must not inherit the address.


def log_tables(out: str) -> None:
    """Log an aggregation with curves and an image offline."""
    rows = [make_curve_row(key, "f") for key in "ab"]
    run = write_parts(Path("rows").absolute(), (rows, make_provenance("f")))
    settings = {"subset": "all", "grid": 3, "resamples": 20, "confidence": 0.95, "seed": 0}
    settings |= {
        "out": run.out,
        "tracking": {"mode": "offline", "project": "p", "samples": 1, "private": False},
    }
    (summary,) = summarize_with(settings)
    summary.document["summary/images"] = Pictures(
        lambda _: [{"image": np.ones((4, 4, 3), np.uint8)}]
    )
    tracking.log_aggregation(settings | {"out": out}, [summary])


def upload(out: str) -> tuple[int, int]:
    return sync.upload_offline_runs(out, "p", None)


@pytest.mark.thorough
@pytest.mark.parametrize("is_remote", [False, True])
def test_a_run_is_uploaded_with_its_tables_and_images(is_remote, server, tmp_path, caplog):
    out = f"memory://{tmp_path.name}" if is_remote else "run"
    log_tables(out)
    assert Path("home").exists() == is_remote
    assert upload(out) == (1, 0)
    assert "cannot be read" not in caplog.text

    if is_remote:
        fsspec.filesystem("memory").get(f"/{tmp_path.name}/", f"{tmp_path}/run/", recursive=True)
        fsspec.filesystem("memory").rm(f"/{tmp_path.name}", recursive=True)
    (folder,) = tmp_path.glob("run/wandb/offline-run-*")
    artifacts = read_wandb_run(folder)["artifact"]
    assert server.artifacts == {artifact["name"] for artifact in artifacts}
    sizes = {
        f"{artifact['name']}/{entry['path']}": int(entry["size"])
        for artifact in artifacts
        for entry in artifact["manifest"].get("contents", [])
    }
    assert any("curves" in path for path in sizes) and any(".jpg" in path for path in sizes)
    assert {path: len(server.files[path]) for path in sizes} == sizes
    assert any(path.startswith("files/media/table/") for path in server.files)


@pytest.mark.thorough
def test_the_missing_tables_of_a_moved_run_are_reported(server, tmp_path, caplog):
    log_tables("run")
    Path("run").rename("moved")
    assert upload("moved") == (1, 0)
    assert f"cannot be read, such as {tmp_path}/run/wandb/" in caplog.text
    assert "`pixel-quorum aggregate out=moved tracking=online`" in caplog.text


def test_a_staged_file_has_ordinary_permissions(tmp_path):
    table, run_folder = tmp_path / "table.json", tmp_path / "run"
    table.write_text("rows")
    run_folder.mkdir()
    with stage_files_in(run_folder):
        staged = Path(wandb.Artifact("a", "table").add_file(str(table)).local_path)
    assert staged.is_relative_to(run_folder)
    assert staged.stat().st_mode == table.stat().st_mode


@pytest.mark.thorough
@pytest.mark.parametrize("mode", ["online", "offline"])
def test_the_nights_keep_their_dates_and_outlive_a_deleted_run(mode, server):
    settings = {"out": "run", "tracking": {"mode": mode, "project": "p"}}
    nights = [{"checked_at": 1.7e9 + 86_400 * day, "auc/a, b_loss": day} for day in range(3)]
    for n_nights in (1, 2, 3):
        tracking.log_checks(settings, {}, nights[:n_nights], None)
        if mode == "offline":
            assert upload("run")[0] == 1
        if n_nights == 1:
            server.deleted_runs.add(server.histories.popitem()[0])
    (record,) = records.read_records(Storage("run"))
    assert list(server.histories) == [record.id] and record.id not in server.deleted_runs
    steps = {(x["_timestamp"], x["auc/a_b_loss"]) for x in server.histories[record.id].values()}
    assert steps == {tuple(night.values()) for night in nights}
