"""Test the upload of offline W&B runs from local and remote directories, and TensorBoard logs."""

import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import fsspec
import pytest
import wandb
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

from pipeline import studies, tracking
from pipeline.errors import RunError, UsageError
from pipeline.storage import Storage
from pipeline.tracking import charts, records
from pipeline.tracking.records import RunRecord
from pipeline.tracking.sync import upload_offline_runs
from pipeline.tracking.wandb_run import WandbRun
from tests.support.synthetic import curve, made, seal


class Server:
    """Stands for `wandb sync`, which marks what it has uploaded, and for W&B's API."""

    def __init__(self, monkeypatch):
        self.uploaded, self.linked, self.takes = [], [], lambda name: True
        self.charts: dict = {}
        monkeypatch.setenv("WANDB_API_KEY", "0" * 40)
        monkeypatch.setattr(subprocess, "run", self.sync)
        monkeypatch.setattr(wandb, "Api", lambda: self)

    def sync(self, command, **more):
        assert command[1:4] == ["-m", "wandb", "sync"]
        for path in map(Path, command):
            for file in path.glob("*.wandb") if path.is_dir() else ():
                if self.takes(path.name):
                    self.uploaded.append(path.name)
                    file.with_suffix(".wandb.synced").touch()
        return SimpleNamespace(stdout="", stderr="wandb: no such project\n", returncode=1)

    def create_custom_chart(self, *, entity, name, spec, **more):
        if f"{entity}/{name}" in self.charts:
            raise wandb.Error("exists")
        self.charts[f"{entity}/{name}"] = spec

    def artifact(self, name):
        return name

    def run(self, path):
        return SimpleNamespace(use_artifact=lambda name: self.linked.append((path, name)))


@pytest.fixture(params=["folder", "store"])
def place(request, tmp_path):
    """A run directory with two offline runs, one of which stands on the other."""
    store = f"memory://{request.node.name.replace('[', '-').rstrip(']')}"
    place = Storage(str(tmp_path) if request.param == "folder" else store)
    for id in ("aa", "bb"):
        place.fs.makedirs(place.path("wandb", f"offline-run-1-{id}", "files"), exist_ok=True)
        place.fs.pipe_file(place.path("wandb", f"offline-run-1-{id}", f"run-{id}.wandb"), b"run")
        place.fs.pipe_file(place.path("wandb", f"offline-run-1-{id}", "files", "x"), b"x")
    records.write_record(place, RunRecord(id="aa", artifact="rows-x"))
    records.write_record(place, RunRecord(id="bb", job="aggregate", uses=["rows-x"]))
    yield place
    if request.param == "store":
        fsspec.filesystem("memory").rm(place.path(), recursive=True)


@pytest.mark.thorough
def test_runs_are_uploaded_once_and_linked(place, monkeypatch):
    server = Server(monkeypatch)
    settings = {"out": place.out, "project": "p", "entity": "team"}
    server.takes = lambda name: name.endswith("aa")
    with pytest.raises(RunError, match=r"^1 of 2 runs were not uploaded: no such project\. Run"):
        upload_offline_runs(settings)
    assert not server.linked
    server.takes = lambda name: True
    assert upload_offline_runs(settings) == (1, 1)
    assert upload_offline_runs(settings) == (0, 2)
    assert server.uploaded == ["offline-run-1-aa", "offline-run-1-bb"]
    assert server.linked == [("team/p/bb", "team/p/rows-x:latest")]


class Upload:
    """An online run of which W&B does not take all."""

    def __init__(self, dir, mode, id, **about):
        self.dir, self.entity = (
            f"{dir}/wandb/{'offline-' * (mode == 'offline')}run-1-{id}/files",
            None,
        )
        Path(self.dir).mkdir(parents=True)
        Path(self.dir).with_name(f"run-{id}.wandb").write_bytes(b"run")
        self.config, self.summary, self.define_metric = {}, {}, lambda *name, **how: None

    def finish(self, exit_code):
        raise TimeoutError("Timed out finishing run.")


@pytest.mark.parametrize("away", ["at the end", "from the beginning"])
@pytest.mark.parametrize("store", [False, True])
def test_an_online_run_that_is_not_uploaded_is_kept_and_found(
    store, away, tmp_path, monkeypatch, caplog
):
    def init(mode, **about):
        if mode == "online" and away == "from the beginning":
            raise wandb.errors.CommError("no network")
        return Upload(mode=mode, **about)

    monkeypatch.setattr(wandb, "init", init)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    out = f"memory://{away}" if store else str(tmp_path / "run")
    tracked = {"mode": "online", "project": "p", "entity": None, "group": None, "tags": []}
    for _ in range(2):
        tracking.log_sweep_cell({"out": out, "tracking": tracked}, {"model": "a"}, {"auc": 0.5})
    assert f"pixel-quorum sync out={out}` uploads it" in caplog.text
    server = Server(monkeypatch)
    assert upload_offline_runs({"out": out, "project": "p", "entity": None}) == (1, 0)
    assert len(server.uploaded) == 1
    if store:
        fsspec.filesystem("memory").rm(f"/{away}", recursive=True)


def test_what_a_store_does_not_take_stays_here(tmp_path, monkeypatch, caplog):
    def refuse(*paths, **more):
        raise PermissionError("read-only")

    monkeypatch.setattr(wandb, "init", Upload)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(fsspec.filesystem("memory"), "put", refuse)
    tracked = {"mode": "offline", "project": "p", "entity": None, "group": None, "tags": []}
    tracking.log_sweep_cell(
        {"out": "memory://full", "tracking": tracked}, {"model": "a"}, {"auc": 0.5}
    )
    (run,) = tmp_path.glob("*/wandb/offline-run-*")
    assert f"read-only. The W&B run stays in {run}" in caplog.text


def test_lineage_that_fails_is_a_warning_and_no_run_a_usage_error(tmp_path, monkeypatch, caplog):
    server = Server(monkeypatch)
    settings = {"out": str(tmp_path), "project": "p", "entity": None}
    with pytest.raises(UsageError, match=r"no offline runs\. Run `pixel-quorum evaluate`"):
        upload_offline_runs(settings)
    folder = tmp_path / "wandb" / "offline-run-1-bb"
    folder.mkdir(parents=True)
    (folder / "run-bb.wandb").touch()
    records.write_record(Storage(str(tmp_path)), RunRecord(id="bb", job="aggregate", uses=["gone"]))
    monkeypatch.setattr(wandb, "login", lambda **how: False)
    with pytest.raises(UsageError, match="wandb login"):
        upload_offline_runs(settings)
    monkeypatch.setattr(wandb, "login", lambda **how: True)
    monkeypatch.setattr(server, "artifact", lambda name: 1 / 0)
    assert upload_offline_runs(settings) == (1, 0)
    assert "uploaded, but without the lineage" in caplog.text


def test_a_preset_is_published_once_and_an_older_one_stays(monkeypatch):
    server = Server(monkeypatch)
    server.charts = {f"team/{charts.PRESET_NAME}": "older"}
    for entity in ("team", "other", "other"):
        charts.publish_preset(entity)
    assert server.charts == {
        f"team/{charts.PRESET_NAME}": "older",
        f"other/{charts.PRESET_NAME}": charts.VEGA_SPEC,
    }


def test_tensorboard_holds_curves_numbers_and_progress(tmp_path):
    place = seal(tmp_path / "run", ([curve(k, "f") for k in "ab"], made("f")))
    tracked = {"mode": "tensorboard", "samples": 0}
    settings = {"subset": "all", "grid": 3, "resamples": 20, "confidence": 0.95, "seed": 0}
    settings |= {"out": place.out, "tracking": tracked}
    found = studies.summarize_run(settings)
    for _ in range(2):
        tracking.log_aggregation(settings, found)
    (folder,) = (tmp_path / "run" / "tensorboard").iterdir()
    board = EventAccumulator(str(folder)).Reload()
    (one,) = found
    for chart in one.charts:
        for title, band in chart.lines.items():
            name = f"{chart.name}/{chart.quantity}/{title}"
            assert [(e.step, e.value) for e in board.Scalars(name)] == [
                (round(100 * x), pytest.approx(y))
                for x, y in zip(chart.x_G, band.mean_G, strict=True)
            ]
            assert len(board.Scalars(f"{name}/low")) == len(board.Scalars(f"{name}/high")) == 3
    for name, value in one.numbers.items():
        assert board.Scalars(name)[0].value == pytest.approx(value)
    assert "summary/text_summary" in board.Tags()["tensors"]
    assert not (tmp_path / "run" / records.RECORDS_DIRECTORY).exists()


def test_files_in_a_store_are_named_without_asking_it(monkeypatch):
    monkeypatch.setitem(sys.modules, "boto3", None)  # W&B would ask the store by it
    logged = []
    fs = SimpleNamespace(exists=lambda path: path != "b/run/masks")
    place = SimpleNamespace(
        is_local=False, out="s3://b/run", path=lambda name: f"b/run/{name}", fs=fs
    )
    run = SimpleNamespace(log_artifact=logged.append)
    WandbRun.log_artifact(
        SimpleNamespace(_is_online=False, _storage=place, run=run),
        "x",
        "rows",
        ["results", "masks"],
        [],
    )
    (entries,) = (made.manifest.entries for made in logged)
    assert {path: entry.ref for path, entry in entries.items()} == {"results": "s3://b/run/results"}
