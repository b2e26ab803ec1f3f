"""Test what is logged to W&B, by reading offline runs with W&B's own reader. No server is used."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import numpy as np
import pytest
import wandb
from PIL import Image
from wandb.sdk.lib import wbauth

from pixel_quorum.analysis.report.document import Chart
from pixel_quorum.analysis.statistics.bootstrap import Band
from pixel_quorum.analysis.statistics.summary_files import save_summary
from pixel_quorum.audits.findings.rows import EVIDENCE, MANIFEST_PATH, ROWS_VERSION
from pixel_quorum.core.storage import Storage
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Counters
from pixel_quorum.runtime import tracking
from pixel_quorum.runtime.run.outcome import Outcome
from pixel_quorum.runtime.run.reuse.row_counts import RowCounts
from pixel_quorum.runtime.tracking import (
    charts,
    evaluation_run,
    metadata,
    records,
    summaries,
    tracker,
)
from pixel_quorum.runtime.tracking.progress import ProgressWatcher
from pixel_quorum.runtime.tracking.wandb_run import WandbRun
from tests.support.files import encode, write_tar
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts
from tests.support.wandb_files import read_image_table, read_wandb_run, read_wandb_runs

OFFLINE = {
    "mode": "offline",
    "project": "p",
    "entity": "team",
    "group": None,
    "tags": ["nightly"],
    "samples": 1,
    "private": False,
}
AGGREGATE = {"subset": "all", "grid": 3, "resamples": 20, "confidence": 0.95, "seed": 0}
PROGRESS = {
    "state": "running",
    "done": 1,
    "in_flight": 1,
    "share": 0.5,
    "forwards_per_s": 7.5,
    "failed_rows": 1,
    "actors": [{"images_per_s": 0.25}, {"images_per_s": 0.5}],
    "seconds": 3.5,
}
OUTCOME = Outcome(
    images=2,
    computed_images=2,
    seconds=9.0,
    counters=Counters(forwards=7, seconds=1.5),
    row_counts=RowCounts(present=4, failures=Counter({"no image": 1})),
)


def track_evaluation(out: Path, settings: dict) -> None:
    """Simulate a tracked evaluation with one progress update."""
    with tracking.EvaluationTracker(settings) as evaluation_tracker:
        (out / "progress.json").write_text(json.dumps(PROGRESS))
        evaluation_tracker.log_outcome(OUTCOME)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    """A run directory of two images, which is evaluated and aggregated twice in offline mode."""
    folder = tmp_path_factory.mktemp("tracked")
    image = Image.fromarray(np.arange(192, dtype=np.uint8).reshape(8, 8, 3))
    members = {f"{key}.png": encode(image, "PNG") for key in "ab"}
    data = make_provenance("")["config"]["dataset"] | {
        "shards": str(write_tar(folder / "s.tar", members))
    }
    data |= {"label": "cls", "class_names": None, "keys": None, "limit": None, "seed": None}
    data |= {"exif": False}
    parts = []
    for method in ("moxi", "cam, s=2.5"):
        rows = [
            make_curve_row(k, f"{method}1", method, objective=objective)
            for k in "ab"
            for objective in ("insertion", "deletion")
        ]
        parts.append((rows, make_provenance(f"{method}1", method, dataset=data)))
    directory = write_parts(folder / "run", *parts)
    config = parts[0][1]["config"] | {"out": directory.out, "tracking": OFFLINE}
    config["model"] = config["model"] | {"kwargs": {"api_key": "hush"}}
    settings = AGGREGATE | {"out": directory.out, "tracking": OFFLINE}
    study_summaries = summarize_with(settings)
    for study in study_summaries:
        save_summary(directory, study.name, study.rows)
    directory.write(directory.path("report", "index.html"), b"<html>")
    for _ in range(2):
        track_evaluation(folder / "run", config)
        tracking.log_aggregation(settings, study_summaries)
    runs = read_wandb_runs(folder / "run")
    return SimpleNamespace(
        directory=directory, config=config, settings=settings, summaries=study_summaries, runs=runs
    )


@pytest.fixture(scope="module")
def evaluation(run):
    return next(
        wandb_run for wandb_run in run.runs if wandb_run["run"][0]["job_type"] == "evaluate"
    )


@pytest.fixture(scope="module")
def aggregation(run):
    return next(
        wandb_run for wandb_run in run.runs if wandb_run["run"][0]["job_type"] == "aggregate"
    )


def list_history_items(wandb_run: dict) -> list[dict]:
    return [record["item"] for record in wandb_run["history"]]


def read_logged_table(wandb_run: dict, key: str) -> dict:
    """Read a logged table from the file that the run's summary names."""
    return json.loads(
        (wandb_run["folder"] / "files" / wandb_run["state"]["summary"][key]["path"]).read_text()
    )


def test_evaluation_logs_its_config_progress_and_totals(run, evaluation):
    run_info = evaluation["run"][0]
    assert run_info["run_id"].startswith(metadata.compute_evaluation_id(run.config))
    assert (run_info["project"], run_info["run_group"]) == ("p", "run")
    assert run_info["tags"] == ["nightly"] and run_info["entity"] == "team"
    config = evaluation["state"]["config"]
    assert config["players"]["grid"] == 2 and "tracking" not in config
    assert config["model"] == run.config["model"] | {"kwargs": {"api_key": "***"}}
    (progress,) = [item for item in list_history_items(evaluation) if "run/images" in item]
    assert progress["run/images"] == 1 and progress["run/failed_rows"] == 1
    assert progress["run/images_per_s"] == 0.75 and progress["run/seconds"] == 3.5
    assert {"glob_name": "run/*", "step_metric": "run/seconds"}.items() <= (
        evaluation["metric"][0].items()
    )
    summary = evaluation["state"]["summary"]
    assert (summary["seconds"], summary["engine_seconds"]) == (9, 1.5)
    assert (summary["images"], summary["failed_rows"], summary["engine_forwards"]) == (2, 1, 7)


def test_every_curve_is_logged_with_its_interval(run, aggregation):
    (study,) = run.summaries
    assert {(c.name, c.quantity) for c in study.document.charts} == {
        (objective, quantity)
        for objective in ("insertion", "deletion")
        for quantity in ("probability", "top1")
    }
    history = [item for item in list_history_items(aggregation) if "fraction" in item]
    assert [item["fraction"] for item in history] == [0, 0.5, 1]
    config = {name: v for record in aggregation["config"] for name, v in record["update"].items()}
    for chart in study.document.charts:
        key = f"curves/{chart.name}/{chart.quantity}"
        panel = config[f"_wandb.visualize.{key}"]["panel_config"]
        assert panel["panelDefId"] == "team/pixel-quorum-curves"
        assert panel["stringSettings"]["yname"] == chart.quantity
        table = read_logged_table(aggregation, f"Custom Chart Tables/{key}_table")
        assert set(panel["fieldSettings"].values()) == set(table["columns"])
        expected = []
        for title, band in chart.lines.items():
            for i, x in enumerate(chart.x_G):
                values = [float(v[i]) for v in (band.mean_G, band.low_G, band.high_G)]
                expected.append([x, title, *values])
                name = metadata.sanitize_name("key", f"curve/{chart.name}/{title}/{chart.quantity}")
                logged_values = [history[i][f"{name}{side}"] for side in ("", "_low", "_high")]
                assert logged_values == pytest.approx(values)
        assert table["data"] == expected


def test_logged_tables_contain_numbers_images_and_orders(run, aggregation):
    (study,) = run.summaries
    summary = read_logged_table(aggregation, "summary")
    rows = [dict(zip(summary["columns"], row, strict=True)) for row in summary["data"]]
    assert [row["title"] for row in rows] == [row["title"] for row in study.rows]
    assert [row["auc_probability"] for row in rows] == [
        pytest.approx(row["auc_probability"]) for row in study.rows
    ]
    rows, images = read_image_table(aggregation, "summary")
    assert Counter((row["key"], row["method"], row["objective"]) for row in rows) == Counter(
        ("a", title, objective)
        for title in ("moxi", "cam, s=2.5")
        for objective in ("insertion", "deletion")
    )
    for row in rows:
        assert sorted(map(int, row["order"].split(", "))) == [0, 1, 2, 3]
        assert row["photograph"]["path"] in images and row["order drawn"]["path"] in images
        assert row["photograph"]["width"] == 8


@pytest.mark.thorough
def test_run_without_findings_logs_no_findings_table(tmp_path):
    """A run with findings is tested in tests/audits/findings."""
    row = {"dataset": "toy", "shard": "s.tar", "key": "a", "objective": "insertion"}
    rows = [row | {"prediction": 1, "fingerprint": "f", "status": "ok"}]
    run = write_parts(tmp_path, (rows, make_provenance("f")), kind=EVIDENCE)
    manifest = {"version": ROWS_VERSION, "groups": [], "evidence": "f"}
    run.write(run.path(MANIFEST_PATH), json.dumps(manifest).encode())
    settings = AGGREGATE | {"out": run.out, "tracking": OFFLINE}
    tracking.log_aggregation(settings, summarize_with(settings))
    (folder,) = tmp_path.glob("wandb/offline-run-*")
    assert not {"findings", "findings/images"} & read_wandb_run(folder)["state"]["summary"].keys()


def test_metrics_declare_their_direction_and_create_no_extra_panels(run, aggregation):
    (study,) = run.summaries
    summary = aggregation["state"]["summary"]
    assert len(study.numbers) == 2 * 2 * 2 * 3
    for name, value in study.numbers.items():
        logged = summary[metadata.sanitize_name("key", name)]
        if name in study.directions:
            logged = logged[study.directions[name]]
            assert study.directions[name] == ("max" if name.startswith("insertion/") else "min")
        assert logged == pytest.approx(value)
    assert not any(name.startswith("curve/") or name == "fraction" for name in summary)
    hidden = [metric for metric in aggregation["metric"] if metric["options"].get("hidden")]
    names = {metric["name"] for metric in hidden}
    keys = {key for item in list_history_items(aggregation) for key in item if key[0] != "_"}
    panels = {key.partition("._")[0].partition(".")[0] for key in keys if key not in names}
    assert panels == {
        "results/table",
        "results/values",
        "results/facts",
        "summary",
        "summary/images",
        *(f"Custom Chart Tables/curves/{c.name}/{c.quantity}_table" for c in study.document.charts),
    }


def test_artifacts_reference_their_files_and_record_their_lineage(run, evaluation, aggregation):
    (rows,) = evaluation["artifact"]
    assert rows["type"] == "rows"
    assert {entry["ref"] for entry in rows["manifest"]["contents"]} == {
        f"file://{run.directory.path('results', part)}" for part in run.directory.list_parts()
    }
    (report,) = [artifact for artifact in aggregation["artifact"] if artifact["type"] == "report"]
    files = {entry["path"]: entry["ref"] for entry in report["manifest"]["contents"]}
    assert set(files) == {"report/index.html", "summary.parquet", "summary.csv"}
    assert files["report/index.html"] == f"file://{run.directory.path('report', 'index.html')}"
    assert aggregation["state"]["config"]["evaluation_runs"] == [evaluation["run"][0]["run_id"]]
    (record,) = [
        stored for stored in records.read_records(run.directory) if stored.job == "aggregate"
    ]
    assert record.artifact == report["name"] and list(record.uses) == [rows["name"]]


@pytest.mark.thorough
def test_repeated_commands_keep_their_base_id_and_log_comparable_configs(
    run, evaluation, aggregation
):
    jobs = Counter(wandb_run["run"][0]["job_type"] for wandb_run in run.runs)
    assert jobs == {"evaluate": 2, "aggregate": 1}  # W&B cannot merge offline runs.
    id = metadata.compute_evaluation_id(run.config)
    ids = {
        wandb_run["run"][0]["run_id"]
        for wandb_run in run.runs
        if wandb_run["run"][0]["job_type"] == "evaluate"
    }
    assert [run_id.partition("-")[0] for run_id in ids] == [id, id]
    other_cluster = run.config | {"cluster": {"actors": 9}, "tracking": {}, "max_failed": 1}
    assert metadata.compute_evaluation_id(other_cluster) == id
    assert metadata.compute_evaluation_id(run.config | {"target": "label"}) != id
    configs = [wandb_run["state"]["config"] for wandb_run in (evaluation, aggregation)]
    assert (
        configs[0]["players"] == configs[1]["players"]
        and configs[0]["masking"] == configs[1]["masking"]
    )
    assert configs[1]["aggregate"]["resamples"] == 20


class RecordingTracker:
    """A tracker that records all calls of its methods."""

    opened: list = []

    def __init__(self, settings, job, id, config):
        self.job, self.id, self.config, self.calls = job, id, config, []
        self.run_id = id
        RecordingTracker.opened.append(self)

    def __getattr__(self, name):
        return lambda *args, **kwargs: self.calls.append((name, *args))


def use_recording_tracker(monkeypatch) -> None:
    """Make evaluations and summaries log to new `RecordingTracker` objects."""
    for module in (evaluation_run, summaries):
        monkeypatch.setattr(module, "open_tracker", RecordingTracker)
    monkeypatch.setattr(RecordingTracker, "opened", [])


def test_online_aggregation_resumes_the_evaluations_run(tmp_path, monkeypatch):
    use_recording_tracker(monkeypatch)
    directory = write_parts(
        tmp_path / "run", ([make_curve_row(k, "f") for k in "ab"], make_provenance("f"))
    )
    online = OFFLINE | {"mode": "online"}
    config = make_provenance("f")["config"] | {"out": directory.out, "tracking": online}
    settings = AGGREGATE | {"out": directory.out, "tracking": online}
    track_evaluation(tmp_path / "run", config)
    for overrides in ({}, {}, {"resamples": 30}):
        tracking.log_aggregation(settings | overrides, summarize_with(settings | overrides))
    track_evaluation(tmp_path / "run", config)
    first, resumed, other, again = RecordingTracker.opened
    assert first.id == resumed.id == again.id != other.id
    assert [name for name, *_ in first.calls] == [
        "log_progress",
        "numbers",
        "log_artifact",
        "close",
    ]
    assert resumed.calls[-2][-1] == [] and other.calls[-2][-1] == [first.calls[2][1]]


@pytest.mark.parametrize("mode", ["online", "offline"])
def test_a_recreated_run_directory_uses_no_id_again(tmp_path, monkeypatch, mode):
    use_recording_tracker(monkeypatch)
    out = tmp_path / "run"
    settings = AGGREGATE | {"out": str(out), "tracking": OFFLINE | {"mode": mode}}
    for _ in range(2):
        out.mkdir()
        tracking.log_aggregation(settings, [])
        track_evaluation(out, settings)
        tracking.log_sweep_cell(settings, {"masking": "zero"}, {"moxi": 0.5})
        shutil.rmtree(out)
    assert len({opened.id for opened in RecordingTracker.opened}) == 6


def test_an_outage_keeps_the_recorded_run_and_logs_offline_under_a_new_id(tmp_path, monkeypatch):
    outage = wandb.errors.CommError("no network")
    init = MagicMock(side_effect=[outage, outage, MagicMock(dir=tmp_path / "x")])
    monkeypatch.setattr(wandb, "init", init)
    settings = {"out": str(tmp_path), "tracking": OFFLINE | {"mode": "online"}}
    id = metadata.compute_evaluation_id(settings)  # Earlier releases added no random part.
    records.write_record(Storage(str(tmp_path)), records.RunRecord(id=id, base=id, mode="online"))
    track_evaluation(tmp_path, settings)
    online, _, offline = (call.kwargs for call in init.call_args_list)
    assert online["id"] == id != offline["id"] and offline["mode"] == "offline"
    assert [record.id for record in records.read_records(Storage(str(tmp_path)))] == [id]


def test_idle_evaluation_opens_no_run_and_a_failing_one_closes_as_failed(tmp_path, monkeypatch):
    use_recording_tracker(monkeypatch)
    settings = {"out": str(tmp_path), "tracking": OFFLINE}
    (tmp_path / "progress.json").write_text(json.dumps(PROGRESS))  # An earlier run wrote this.
    with tracking.EvaluationTracker(settings) as evaluation_tracker:
        evaluation_tracker.log_outcome(SimpleNamespace(computed_images=0))
    assert not RecordingTracker.opened
    closed = []
    monkeypatch.setattr(
        RecordingTracker, "close", lambda self, failed: closed.append(failed), raising=False
    )

    def fail():
        with tracking.EvaluationTracker(settings):
            (tmp_path / "progress.json").write_text(json.dumps(PROGRESS | {"done": 2}))
            raise OSError("no space left")

    with pytest.raises(OSError, match="no space"):
        fail()
    assert closed == [True] and RecordingTracker.opened[0].calls[0][1]["done"] == 2


def test_tracking_errors_become_warnings(tmp_path, monkeypatch, caplog):
    def refuse(**kwargs):
        raise OSError("no network")

    monkeypatch.setattr(wandb, "init", refuse)
    directory = write_parts(tmp_path / "run", ([make_curve_row("a", "f")], make_provenance("f")))
    settings = AGGREGATE | {"out": directory.out, "tracking": OFFLINE}
    tracking.log_aggregation(settings, summarize_with(settings))
    assert "Logging failed, but the results are on disk: no network" in caplog.text
    track_evaluation(tmp_path / "run", settings)
    assert "Tracking has stopped, but results are unaffected: no network" in caplog.text
    assert not records.read_records(directory)


def test_a_cell_that_gains_a_method_keeps_its_run(tmp_path, monkeypatch):
    use_recording_tracker(monkeypatch)
    settings, options = {"out": str(tmp_path), "tracking": OFFLINE}, {"masking": "zero"}
    for fingerprints in ("a", "ab", "ab", "c"):
        scores = dict.fromkeys(fingerprints, 0.5)
        tracking.log_sweep_cell(settings, options, scores, [], set(fingerprints))
    first, extended, other = RecordingTracker.opened
    assert first.id == extended.id != other.id and first.config == {"sweep": options}
    assert extended.calls[0] == ("numbers", {"a": 0.5, "b": 0.5})


def test_progress_watcher_reports_each_change_once(tmp_path):
    updates = []
    watcher = ProgressWatcher(str(tmp_path), updates.append, interval_s=0.01)
    watcher.start()
    for done in (1, 2):
        (tmp_path / "progress.json").write_text(json.dumps({"done": done}))
        while len(updates) < done:
            assert watcher.is_alive()
    assert watcher.stop() and updates == [{"done": 1}, {"done": 2}]


def test_merged_settings_list_the_values_that_differ():
    first = {"players": {"grid": 7}, "masking": {"_target_": "Zero"}, "tags": [1]}
    second = {"players": {"grid": 14}, "masking": {"_target_": "Blur", "sigma": 3}, "tags": [1]}
    assert metadata.merge_settings([first, second]) == {
        "players": {"grid": "7, 14"},
        "masking": {"_target_": "Zero, Blur", "sigma": 3},
        "tags": [1],
    }
    assert dict(metadata.flatten_settings(first)) == {
        "players.grid": 7,
        "masking._target_": "Zero",
        "tags": [1],
    }


def test_charts_fit_the_row_limit_and_match_the_preset_columns():
    x_G = np.linspace(0, 1, 101)
    line = Band(mean_G=x_G, low_G=x_G, high_G=x_G)
    chart = Chart(
        name="a", quantity="b", axis="c", x_G=x_G, lines={f"line {i}": line for i in range(150)}
    )
    custom_chart = charts.build_custom_chart(chart, None)
    assert custom_chart.spec.spec_name == charts.FALLBACK_PRESET
    assert 7_000 < len(custom_chart.table.data) <= charts.MAX_CHART_ROWS
    assert {row[0] for row in custom_chart.table.data} >= {0.0, 1.0}
    fields = set(re.findall(r"\$\{field:(\w+)\}", json.dumps(charts.VEGA_SPEC)))
    strings = set(re.findall(r"\$\{string:(\w+)\}", json.dumps(charts.VEGA_SPEC)))
    assert fields == set(charts.COLUMNS) == set(custom_chart.spec.fields)
    assert strings == set(custom_chart.spec.string_fields)


@pytest.mark.thorough
def test_sanitized_names_are_valid_and_never_collide(tmp_path):
    for kind, pattern in (
        ("artifact", r"[\w.-]{1,128}"),
        ("project", r"[^/\\#?%:]{1,128}"),
        ("label", r"[ -~]{1,128}"),
        ("tag", r"[ -~]{1,64}"),
        ("key", r"[a-zA-Z0-9_/]+"),
    ):
        names = [
            "vögel",
            "vagel",
            "v gel",
            "猫",
            "犬",
            "a/b",
            "a_b",
            "a:b",
            "5*",
            "x" * 130,
            "x" * 131,
        ]
        sanitized = [metadata.sanitize_name(kind, name) for name in names]
        assert len({*sanitized}) == len(names)
        assert all(re.fullmatch(pattern, name, re.ASCII) for name in sanitized)
    assert metadata.sanitize_name("project", "my project") == metadata.sanitize_name(
        "tag", "my project"
    )
    invalid_names = {"project": "a/b", "group": "ü" * 200, "tags": ["x" * 65, "", "fine"]}
    settings = {"out": str(tmp_path / ("猫:" * 40)), "tracking": OFFLINE | invalid_names}
    tracking.log_sweep_cell(settings, {"model": "a"}, {"auc*": 0.5})
    (run,) = tmp_path.glob("*/wandb/offline-run-*")
    assert read_wandb_run(run)["state"]["summary"][metadata.sanitize_name("key", "auc*")] == 0.5


OFFLINE_RUN = """
import json, sys
from pixel_quorum.runtime.tracking.options import TrackingOptions
from pixel_quorum.runtime.tracking.wandb_run import WandbRun
settings, progress = map(json.loads, sys.argv[1:])
run = WandbRun(TrackingOptions.from_settings(settings), "evaluate", "abc", {})
run.log_progress(progress)
run.close()
"""


@pytest.mark.thorough
def test_an_offline_run_opens_no_connection(tmp_path):
    """Any connection of W&B's service or its error reporting would go through this proxy."""
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        proxy.settimeout(0)
        address = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        settings = {"out": str(tmp_path / "run"), "tracking": OFFLINE}
        environment = {name: v for name, v in os.environ.items() if not name.startswith("WANDB_")}
        environment |= {f"{name}_PROXY": address for name in ("HTTP", "HTTPS", "ALL")} | {
            "NO_PROXY": ""
        }
        environment |= {
            name.lower(): v for name, v in environment.items() if name.endswith("_PROXY")
        }
        command = [sys.executable, "-c", OFFLINE_RUN, json.dumps(settings), json.dumps(PROGRESS)]
        subprocess.run(command, env=environment, check=True, timeout=120)
        assert list(tmp_path.glob("run/wandb/offline-run-*/*.wandb"))
        with pytest.raises(BlockingIOError):
            proxy.accept()


@pytest.fixture
def logged_out(tmp_path, monkeypatch):
    """Remove all logins, and assert afterwards that W&B has not contacted its server."""
    wbauth.unauthenticate_session()
    for name in ("API_KEY", "IDENTITY_TOKEN_FILE", "MODE"):
        monkeypatch.delenv(f"WANDB_{name}", raising=False)
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(0)
        address = f"http://127.0.0.1:{server.getsockname()[1]}"
        monkeypatch.setattr(wandb.setup().settings, "base_url", address)
        yield address
        with pytest.raises(BlockingIOError):
            server.accept()
    wbauth.unauthenticate_session()


ONLINE = {"tracking": OFFLINE | {"mode": "online"}}


@pytest.mark.parametrize("login", ["key", "netrc", "token"])
def test_every_kind_of_wandb_login_is_accepted(logged_out, login, tmp_path, monkeypatch):
    with pytest.raises(UsageError, match=r"^tracking=online: .* `wandb login`"):
        tracking.check_tracker_available(ONLINE)
    if login == "key":
        monkeypatch.setenv("WANDB_API_KEY", "0" * 40)
    elif login == "netrc":
        machine = logged_out.removeprefix("http://")
        line = f"machine {machine} login user password {'0' * 40}"
        (tmp_path / "netrc").write_text(line)
    else:
        (tmp_path / "token").write_text("a.b.c")
        monkeypatch.setenv("WANDB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    tracking.check_tracker_available(ONLINE)


def test_unusable_login_is_a_usage_error(logged_out, monkeypatch):
    monkeypatch.setenv("WANDB_API_KEY", "short")
    with pytest.raises(
        UsageError,
        match=r"^tracking=online: The W&B login failed: WANDB_API_KEY invalid: .*offline",
    ):
        tracking.check_tracker_available(ONLINE)
    monkeypatch.setenv("WANDB_MODE", "offline")
    with pytest.raises(UsageError, match="tracking=online: WANDB_MODE=offline prevents W&B from"):
        tracking.check_tracker_available(ONLINE)


def test_tensorboard_requires_its_package_and_a_local_directory(monkeypatch):
    tracking.check_tracker_available({"tracking": OFFLINE})
    settings = {"tracking": OFFLINE | {"mode": "tensorboard"}, "out": "memory://x"}
    with pytest.raises(
        UsageError, match=r"^tracking=tensorboard: .* remote directory out=memory://x"
    ):
        tracking.check_tracker_available(settings)
    monkeypatch.setattr(tracker, "find_spec", lambda name: None)
    with pytest.raises(UsageError, match=r"pip install 'pixel-quorum\[tensorboard\]'"):
        tracking.check_tracker_available(settings)


def test_another_accuracy_is_another_result_even_without_rows(run):
    first, same, other = (
        metadata.compute_aggregation_id(
            run.settings, [replace(run.summaries[0], rows=[], numbers={"accuracy": accuracy})]
        )
        for accuracy in (1.0, 1.0, 0.67)
    )
    assert first == same != other


def test_a_long_title_of_an_alert_moves_into_its_text():
    alert, title = {}, "regression of " + "a long name " * 8
    WandbRun.send_alert(
        SimpleNamespace(run=SimpleNamespace(alert=alert.update)), title, "why", "ERROR"
    )
    assert len(alert["title"]) < 64 and alert["text"] == f"{title}\nwhy"
