"""Test the upload of offline W&B runs from local and remote directories, and TensorBoard logs."""

import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import fsspec
import pytest
import wandb
from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

from pixel_quorum.core.storage import Storage
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.tracking import charts, records
from pixel_quorum.runtime.tracking.records import RunRecord
from pixel_quorum.runtime.tracking.sync import upload_offline_runs
from pixel_quorum.runtime.tracking.wandb_run import WandbRun
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts


class FakeServer:
    """Simulates W&B's API, and `wandb sync`, which marks the runs that it has uploaded."""

    def __init__(self, monkeypatch):
        self.uploaded, self.linked, self.accepts = [], [], lambda name: True
        self.charts: dict = {}
        monkeypatch.setenv("WANDB_API_KEY", "0" * 40)
        monkeypatch.setattr(subprocess, "run", self.sync)
        monkeypatch.setattr(wandb, "Api", lambda: self)

    def sync(self, command, **kwargs):
        assert command[1:4] == ["-m", "wandb", "sync"]
        for path in map(Path, command):
            for file in path.glob("*.wandb") if path.is_dir() else ():
                if self.accepts(path.name):
                    self.uploaded.append(path.name)
                    file.with_suffix(".wandb.synced").touch()
        return SimpleNamespace(stdout="", stderr="wandb: no such project\n", returncode=1)

    def create_custom_chart(self, *, entity, name, spec, **kwargs):
        if f"{entity}/{name}" in self.charts:
            raise wandb.Error("exists")
        self.charts[f"{entity}/{name}"] = spec

    def artifact(self, name):
        return name

    def run(self, path):
        return SimpleNamespace(use_artifact=lambda name: self.linked.append((path, name)))


@pytest.fixture(params=["folder", "store"])
def storage(request, tmp_path):
    """A run directory with two offline runs. The second uses the artifact of the first."""
    store = f"memory://{request.node.name.replace('[', '-').rstrip(']')}"
    storage = Storage(str(tmp_path) if request.param == "folder" else store)
    for id in ("aa", "bb"):
        storage.fs.makedirs(storage.path("wandb", f"offline-run-1-{id}", "files"), exist_ok=True)
        storage.fs.pipe_file(
            storage.path("wandb", f"offline-run-1-{id}", f"run-{id}.wandb"), b"run"
        )
        storage.fs.pipe_file(storage.path("wandb", f"offline-run-1-{id}", "files", "x"), b"x")
    records.write_record(storage, RunRecord(id="aa", artifact="rows-x"))
    records.write_record(storage, RunRecord(id="bb", job="aggregate", uses=["rows-x"]))
    yield storage
    if request.param == "store":
        fsspec.filesystem("memory").rm(storage.path(), recursive=True)


@pytest.mark.thorough
def test_runs_are_uploaded_once_and_linked(storage, monkeypatch):
    server = FakeServer(monkeypatch)
    upload = partial(upload_offline_runs, storage.out, "p", "team")
    server.accepts = lambda name: name.endswith("aa")
    with pytest.raises(RunError, match=r"^1 of 2 runs were not uploaded: no such project\. Run"):
        upload()
    assert not server.linked
    server.accepts = lambda name: True
    assert upload() == (1, 1)
    assert upload() == (0, 2)
    assert server.uploaded == ["offline-run-1-aa", "offline-run-1-bb"]
    assert server.linked == [("team/p/bb", "team/p/rows-x:latest")]


class TimingOutRun:
    """A W&B run whose final upload times out."""

    def __init__(self, dir, mode, id, **kwargs):
        self.dir, self.entity = (
            f"{dir}/wandb/{'offline-' * (mode == 'offline')}run-1-{id}/files",
            None,
        )
        Path(self.dir).mkdir(parents=True)
        Path(self.dir).with_name(f"run-{id}.wandb").write_bytes(b"run")
        self.config, self.summary, self.define_metric = {}, {}, lambda *name, **options: None

    def finish(self, exit_code):
        raise TimeoutError("Timed out finishing run.")


@pytest.mark.parametrize("outage", ["at the end", "from the beginning"])
@pytest.mark.parametrize("is_remote", [False, True])
@pytest.mark.thorough
def test_failed_online_run_is_kept_for_sync(is_remote, outage, tmp_path, monkeypatch, caplog):
    def init(mode, **kwargs):
        if mode == "online" and outage == "from the beginning":
            raise wandb.errors.CommError("no network")
        return TimingOutRun(mode=mode, **kwargs)

    monkeypatch.setattr(wandb, "init", init)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    out = f"memory://{outage}" if is_remote else str(tmp_path / "run")
    tracking_settings = {
        "mode": "online",
        "project": "p",
        "entity": None,
        "group": None,
        "tags": [],
    }
    for _ in range(2):
        tracking.log_sweep_cell(
            {"out": out, "tracking": tracking_settings}, {"model": "a"}, {"auc": 0.5}
        )
    assert f"pixel-quorum sync out={out}` uploads it" in caplog.text
    server = FakeServer(monkeypatch)
    assert upload_offline_runs(out, "p", None) == (1, 0)
    assert len(server.uploaded) == 1
    if is_remote:
        fsspec.filesystem("memory").rm(f"/{outage}", recursive=True)


def test_offline_run_stays_local_if_the_store_rejects_it(tmp_path, monkeypatch, caplog):
    def refuse(*paths, **kwargs):
        raise PermissionError("read-only")

    monkeypatch.setattr(wandb, "init", TimingOutRun)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(fsspec.filesystem("memory"), "put", refuse)
    tracking_settings = {
        "mode": "offline",
        "project": "p",
        "entity": None,
        "group": None,
        "tags": [],
    }
    tracking.log_sweep_cell(
        {"out": "memory://full", "tracking": tracking_settings}, {"model": "a"}, {"auc": 0.5}
    )
    (run,) = tmp_path.glob("*/wandb/offline-run-*")
    assert f"read-only. The W&B run stays in {run}" in caplog.text


def test_sync_requires_runs_and_a_login_but_only_warns_about_lineage(tmp_path, monkeypatch, caplog):
    server = FakeServer(monkeypatch)
    upload = partial(upload_offline_runs, str(tmp_path), "p", None)
    with pytest.raises(UsageError, match=r"no offline runs\. Run `pixel-quorum run`"):
        upload()
    folder = tmp_path / "wandb" / "offline-run-1-bb"
    folder.mkdir(parents=True)
    (folder / "run-bb.wandb").touch()
    records.write_record(Storage(str(tmp_path)), RunRecord(id="bb", job="aggregate", uses=["gone"]))
    monkeypatch.setattr(wandb, "login", lambda **options: False)
    with pytest.raises(UsageError, match="wandb login"):
        upload()
    monkeypatch.setattr(wandb, "login", lambda **options: True)
    monkeypatch.setattr(server, "artifact", lambda name: 1 / 0)
    assert upload() == (1, 0)
    assert "uploaded, but without the lineage" in caplog.text


def test_publishing_a_chart_preset_keeps_an_existing_preset(monkeypatch):
    server = FakeServer(monkeypatch)
    server.charts = {f"team/{charts.PRESET_NAME}": "older"}
    for entity in ("team", "other", "other"):
        charts.publish_preset(entity)
    assert server.charts == {
        f"team/{charts.PRESET_NAME}": "older",
        f"other/{charts.PRESET_NAME}": charts.VEGA_SPEC,
    }


def test_tensorboard_logs_curves_numbers_and_the_summary_table(tmp_path):
    run = write_parts(
        tmp_path / "run", ([make_curve_row(k, "f") for k in "ab"], make_provenance("f"))
    )
    tracking_settings = {"mode": "tensorboard", "samples": 0}
    settings = {"subset": "all", "grid": 3, "resamples": 20, "confidence": 0.95, "seed": 0}
    settings |= {"out": run.out, "tracking": tracking_settings}
    summaries = summarize_with(settings)
    for _ in range(2):
        tracking.log_aggregation(settings, summaries)
    (folder,) = (tmp_path / "run" / "tensorboard").iterdir()
    events = EventAccumulator(str(folder)).Reload()
    (summary,) = summaries
    for chart in summary.document.charts:
        for title, band in chart.lines.items():
            name = f"{chart.name}/{chart.quantity}/{title}"
            assert [(e.step, e.value) for e in events.Scalars(name)] == [
                (round(100 * x), pytest.approx(y))
                for x, y in zip(chart.x_G, band.mean_G, strict=True)
            ]
            assert len(events.Scalars(f"{name}/low")) == len(events.Scalars(f"{name}/high")) == 3
    for name, value in summary.numbers.items():
        assert events.Scalars(name)[0].value == pytest.approx(value)
    assert "summary/text_summary" in events.Tags()["tensors"]
    assert not (tmp_path / "run" / records.RECORDS_DIRECTORY).exists()


@pytest.mark.parametrize(
    ("paths", "metadata"),
    [(["results", "masks"], {"location": "s3://b/run", "paths": ["results"]}), ([], {})],
)
def test_an_artifact_names_remote_files_without_a_store_client(paths, metadata, monkeypatch):
    """A private run gives no paths, and must not name its location."""
    monkeypatch.setitem(sys.modules, "boto3", None)  # W&B would query the store with boto3.
    logged = []
    fs = SimpleNamespace(exists=lambda path: path != "b/run/masks")
    storage = SimpleNamespace(
        is_local=False, out="s3://b/run", path=lambda name: f"b/run/{name}", fs=fs
    )
    run = SimpleNamespace(log_artifact=logged.append)
    WandbRun.log_artifact(
        SimpleNamespace(_is_online=False, _storage=storage, run=run),
        "x",
        "rows",
        paths,
        [],
    )
    assert [artifact.metadata for artifact in logged] == [metadata]
