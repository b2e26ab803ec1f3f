"""Sweeps without Ray: parsing the axes, sharing rows between cells, and comparing the cells."""

import errno
import json
import math
import os
from collections import Counter
from pathlib import Path
from unittest.mock import DEFAULT, Mock

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.analysis.report.score_tables import MarkedValue
from pixel_quorum.analysis.report.tables import format_number
from pixel_quorum.core.storage import CommittedIndex, RunDir, Storage, Writer, parts
from pixel_quorum.core.storage.writer import recover_staging, register_writer
from pixel_quorum.core.system.failures import format_failure_summary
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import run as main_job
from pixel_quorum.jobs import undesirable
from pixel_quorum.runtime.config.composition import load_preset
from pixel_quorum.runtime.config.sweeps import parse_sweep
from pixel_quorum.runtime.run.outcome import Outcome
from pixel_quorum.runtime.run.reuse.row_counts import MethodFailures, RowCounts, count_rows
from pixel_quorum.runtime.run.workers.image_pipeline import EngineThread, ImagePipeline
from pixel_quorum.runtime.sweep import (
    Axis,
    CellRecord,
    comparison,
    format_options,
    load_cell_records,
    running,
    save_cell_records,
)
from pixel_quorum.runtime.sweep.adaptive import Adaptive
from pixel_quorum.runtime.sweep.cell_records import CELL_RECORDS_FILE
from pixel_quorum.runtime.sweep.grid import iterate_combinations
from pixel_quorum.runtime.sweep.results import CellResult, SweepResult
from pixel_quorum.studies.base import CellScore, build_work, load_study
from pixel_quorum.studies.base.work import build_provenance, load_configured_model
from tests.support import worklists
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row, make_provenance, write_parts
from tests.support.worklists import request_all

DATASET_OVERRIDES = ["dataset.name=x", "dataset.shards=x.tar"]


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


def build_sweep(*overrides: str):
    keys = {override.partition("=")[0] for override in overrides}
    defaults = [
        override for override in DATASET_OVERRIDES if override.partition("=")[0] not in keys
    ]
    return parse_sweep([*defaults, *overrides], main_job.main._compose_settings)


def compose_cells(*overrides: str) -> list:
    sweep = build_sweep(*overrides)
    return [sweep.compose(options) for options in iterate_combinations(sweep.axes)]


@pytest.mark.thorough
def test_grid_contains_every_combination_of_swept_values():
    cells = compose_cells(
        "masking=zero,blur", "players.grid=range(2,8,2)", "methods=[random_0],[gradcam,random_0]"
    )
    assert len(cells) == 2 * 3 * 2 and len({cell.name for cell in cells}) == 12
    last = cells[-1]
    assert last.name == "masking=blur players.grid=6 methods=[gradcam,random_0]"
    assert last.settings["masking"]["_target_"] == "pixel_quorum.inference.masking.blur.Blur"
    assert last.settings["players"]["grid"] == 6
    assert list(last.settings["methods"]) == ["gradcam", "random_0"]
    assert "sweep" not in last.settings  # A cell has the settings of an ordinary run.
    overrides = [*DATASET_OVERRIDES, *last.name.split()]
    assert main_job.main.settings(overrides) == last.settings


@pytest.mark.thorough
def test_hydra_globs_choices_and_intervals_become_axes():
    assert build_sweep("masking=glob(*dr*)").axes == [Axis(option="masking", values=["token_drop"])]
    assert build_sweep("masking=choice(zero,blur)").axes[0].values == ["zero", "blur"]
    deduplicated = list(iterate_combinations([Axis(option="x", values=["1", "1"])]))
    assert deduplicated == [{"x": "1"}]
    (axis,) = build_sweep("methods.rise.keep=tag(log,interval(0.1,0.9))", "methods=[rise]").axes
    assert axis == Axis(option="methods.rise.keep", low=0.1, high=0.9, log=True)


@pytest.mark.thorough
def test_invalid_cell_does_not_affect_other_cells():
    valid, invalid, other = compose_cells("players.grid=2,two", "methods=[random_0]")[
        :1
    ] + compose_cells("masking=nothing,zero", "out=runs/y")
    assert valid.error is None and other.error is None
    assert "masking/nothing does not exist. Choose masking from" in str(invalid.error)


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (["players.grid=interval(2,4)"], "players.grid: A grid cannot sweep over an interval"),
        (["players.grid=tag(cube,interval(2,4))"], "tag 'cube' is unknown"),
        (
            ["players.grid=interval(4,2)"],
            "interval(4.0,2.0) is invalid. Give the lower bound first",
        ),
    ],
)
def test_invalid_axes_are_rejected(overrides, message):
    with pytest.raises(UsageError) as caught:
        compose_cells(*overrides)
    assert message in str(caught.value)


def test_sweep_without_axes_is_rejected():
    with pytest.raises(UsageError, match=r"-m: Nothing is swept. Give several values"):
        undesirable.main.sweep(build_sweep("masking=zero"))


def test_strategy_settings_are_read_independently_of_the_cells():
    assert build_sweep("masking=zero,blur", "sweep.fail_fast=true").strategy["fail_fast"] is True
    strategy = build_sweep("masking=nowhere,nothing", "sweep=optuna", "sweep.trials=3").strategy
    assert strategy["trials"] == 3  # It is read although every cell is invalid.


def test_search_works_without_symbolic_links(tmp_path, monkeypatch):
    """exFAT and Windows shares do not support symbolic links."""
    monkeypatch.setattr(os, "symlink", Mock(side_effect=PermissionError(errno.EPERM, "no links")))
    search = Adaptive(trials=2, direction="maximize").search
    lines = list(search(str(tmp_path), [Axis(option="x", low=0, high=1)], {}, lambda trial: 0.5))
    assert len(lines) == 3 and lines[-1].startswith("best of 2 trials")


# Sharing rows and orders between cells.


def build_fake_work(shards: str, *methods: str, **dataset_options):
    """Return a stand-in for `Work`, whose fingerprints are derived from the methods' names."""
    data = Shards(name="toy", shards=shards, seed=None, **dataset_options)
    return worklists.build_fake_work(data, {name: name for name in methods})


@pytest.fixture
def shard(tmp_path) -> str:
    members = {f"{key}.{ext}": b"1" for key in "abcd" for ext in ("jpg", "cls")}
    return str(write_tar(tmp_path / "s.tar", members))


def test_rows_requested_by_several_cells_are_counted_once(tmp_path, shard):
    works = [
        build_fake_work(shard, "one", limit=1),
        build_fake_work(shard, "one", limit=3),
        build_fake_work(shard, "one", "two"),
    ]
    rows = [make_curve_row(key, "one") for key in "abca"] + [make_curve_row("a", "two")]
    run = write_parts(tmp_path / "run", (rows, make_provenance("one")))
    requests = list(map(request_all, works))
    counts = [count_rows(run, [request]) for request in requests]
    assert counts[0] == RowCounts(expected=1, present=1, duplicates=1)
    assert (
        counts[1] == count_rows(run, requests[:2]) == RowCounts(expected=3, present=3, duplicates=1)
    )
    assert counts[2] == count_rows(run, requests) == RowCounts(expected=8, present=4, duplicates=1)
    assert str(counts[2]) == "8 expected, 4 rows, 1 duplicates"


def test_stored_failures_count_towards_max_failed(tmp_path, shard):
    """A repeated command computes nothing, but must report the same failures."""

    def build_failed_row(key: str, error: str) -> dict:
        return make_curve_row(key, "one", "one", status="failed", error=error)

    earlier = [
        build_failed_row("a", "cut off"),
        build_failed_row("b", "no label"),
        make_curve_row("d", "two"),
    ]
    run = write_parts(tmp_path / "run", (earlier, make_provenance("one")))
    # A retry of b succeeds.
    write_parts(
        run.out,
        ([make_curve_row("b", "one"), build_failed_row("c", "cut off")], make_provenance("one")),
    )
    one_method, two_methods = (
        count_rows(run, [request_all(work)])
        for work in (build_fake_work(shard, "one"), build_fake_work(shard, "one", "two"))
    )
    assert (
        two_methods.failures == one_method.failures == {"cut off": 2} and two_methods.present == 4
    )
    repeated = Outcome(row_counts=one_method, max_failed=0.7)
    assert (
        repeated.failure is None and repeated.failure_summary == "2 of 3 rows failed: cut off (2)"
    )
    assert "max_failed=0.5 allows" in str(Outcome(row_counts=one_method, max_failed=0.5).failure)
    assert "For one, 2 of 3 images" in str(Outcome(row_counts=two_methods, max_failed=0.5).failure)


def test_partly_stored_image_needs_only_its_missing_rows(tmp_path, shard):
    run = RunDir(str(tmp_path / "run"), CURVES)
    worklist = worklists.scan_worklist(run, build_fake_work(shard, "one", "two"))
    (lease, *_) = worklist.build_leases(worklist.images)
    assert not worklist.mark_durable_rows(lease.image, {("s.tar", "a", "one", "insertion")})
    assert worklist.get_missing_rows(lease.image) == [("two", "insertion")]
    assert worklist.mark_durable_rows(lease.image, {("s.tar", "a", "two", "insertion")})


def encode_random_image(seed: int) -> bytes:
    pixels_HWC = np.random.default_rng(seed).integers(0, 256, (8, 8, 3), dtype=np.uint8)
    return encode(Image.fromarray(pixels_HWC).resize((160, 160), Image.Resampling.BICUBIC), "PNG")


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
def test_cells_reuse_an_order_under_different_curve_maskings(tmp_path):
    """The cells run one after another on one model, and only the first cell searches."""
    shards = write_tar(
        tmp_path / "s.tar", {f"{k}.png": encode_random_image(i) for i, k in enumerate("ab")}
    )
    overrides = [f"dataset.shards={shards}", f"out={tmp_path / 'run'}", "model=timm"]
    overrides += ["model.name=test_resnet", "model.weights=random", "+model.kwargs.num_classes=10"]
    overrides += ["players=patch2", "methods=[moxi_insertion]", "metrics=[regions]"]
    first = main_job.main.settings(["dataset.name=x", *overrides])
    maskings = [load_preset("masking", name) for name in ("zero", "blur", "mean")]
    cell_settings = [first | {"curve_masking": masking} for masking in maskings]
    model = load_configured_model(cell_settings[0], "cpu")
    engine, run, forwards = Engine(model), RunDir(cell_settings[0]["out"], CURVES), []
    for settings in cell_settings:
        work = build_work("curves", settings, model=model)
        worklist = worklists.scan_worklist(run, work)
        writer = Writer(run, register_writer(run), build_provenance(settings, work))
        image_pipeline = ImagePipeline(
            work,
            engine,
            writer,
            images_in_engine=2,
            threads=1,
            deadline_s=60,
            engine_thread=EngineThread(pytest.fail),
        )
        image_pipeline.add_leases(worklist.build_leases(worklist.images))
        done: list = []
        while len(done) < 2:
            done += image_pipeline.wait_for_report(low_watermark=10**6, timeout_s=0.2).done
        forwards.append(image_pipeline.wait_for_report().counters.forwards)
        image_pipeline.close()
    rows = run.read().to_pylist()
    assert len({r["curve_masking"] for r in rows}) == 3
    assert len(rows) == 6 and all(r["status"] == "ok" for r in rows)
    for key in "ab":
        image_rows = [r for r in rows if r["key"] == key]
        assert len({tuple(r["order"]) for r in image_rows}) == 1
        assert len({r["seconds"] for r in image_rows}) == 1  # All rows come from one search.
    assert forwards[0] > forwards[1] == forwards[2] == 2 * (2 + 3)  # 2 end points, 3 inner points.
    configs = {m["fingerprints"]["moxi_insertion"]: m["config"] for m in run.read_all_metadata()}
    for settings in cell_settings:  # Each file stores the settings of its own rows.
        del settings["curve_maskings"]
        assert json.loads(json.dumps(settings)) in configs.values()


def test_rows_with_different_provenance_are_sealed_into_separate_files(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    writer = Writer(run, register_writer(run), make_provenance("f"))
    for key, row_fingerprint in (("a", "f"), ("b", "g"), ("c", "f")):
        writer.metadata = make_provenance(row_fingerprint)  # Workers of earlier releases did this.
        writer.stage([make_curve_row(key, row_fingerprint)])
    writer.seal()
    writer.metadata = make_provenance("g")
    writer.stage([make_curve_row("d", "g")])
    assert len(run.list_parts()) == 2
    recover_staging(run)  # The next run does this after a kill.
    keys_by_fingerprint = {}
    for part in run.list_parts():
        (fingerprint,) = parts.read_metadata(run.fs, run.path("results", part))[
            "fingerprints"
        ].values()
        keys = [r["key"] for r in run.read_rows(part)]
        assert all(r["fingerprint"] == fingerprint for r in run.read_rows(part))
        keys_by_fingerprint.setdefault(fingerprint, []).extend(keys)
    assert {fingerprint: sorted(keys) for fingerprint, keys in keys_by_fingerprint.items()} == {
        "f": ["a", "c"],
        "g": ["b", "d"],
    }


# Reporting the results of cells.


def test_result_table_and_exit_status_reflect_each_cell():
    axes = build_sweep("masking=zero,nothing,blur").axes
    (valid, invalid, failing) = compose_cells("masking=zero,nothing,blur")
    failures, worst = Counter({"no image": 2}), MethodFailures("moxi", 2, 4)
    rows = RowCounts(expected=4, present=4, failures=failures, worst=worst)
    failed = Outcome(images=4, row_counts=rows, max_failed=0.05)
    succeeded = Outcome(images=4, computed_rows=4, row_counts=RowCounts(expected=4, present=4))
    cell_results = [CellResult(cell=valid, outcome=succeeded), CellResult(cell=invalid)]
    result = SweepResult(
        cells=[*cell_results, CellResult(cell=failing, outcome=failed)], total=succeeded
    )
    lines = result.format_table().splitlines()
    assert lines[2].split()[0] == "masking=zero" and lines[2].endswith("ok")
    assert "4/4" in lines[2] and lines[3].endswith("error") and lines[4].endswith("error")
    missing, too_many = result.describe_failures()
    assert "masking=nothing has failed. masking/nothing does not exist" in missing
    assert format_failure_summary(rows.failures, 4) in too_many
    assert isinstance(failed.failure, RunError)
    assert result.exit_status == 1 and len(axes) == 1
    assert SweepResult(cells=cell_results[:1], total=succeeded).exit_status == 0
    assert SweepResult(cells=cell_results[1:], total=succeeded).exit_status == 2
    assert SweepResult(cells=[], total=Outcome()).exit_status == 0  # No trial was left to run.


@pytest.mark.parametrize(("overrides", "status"), [(["sweep.fail_fast=true"], 1), ([], 2)])
def test_invalid_cells_end_the_sweep_before_it_starts(tmp_path, overrides, status):
    """Nothing runs if all cells are invalid, or if any cell is invalid with `fail_fast`."""
    maskings = "masking=nothing,zero" if overrides else "masking=nothing,nowhere"
    sweep = build_sweep(maskings, f"out={tmp_path / 'run'}", *overrides)
    result = running.run_sweep("curves", CURVES, sweep, dict, pytest.fail)
    assert result.exit_status == status and not (tmp_path / "run").exists()
    lines = result.describe_failures()
    assert "masking/nothing does not exist" in lines[0]
    assert lines[1].endswith("was not started, because another cell failed.") == bool(overrides)


@pytest.mark.parametrize("step", ["prepare", "complete"])
def test_unexpected_exception_fails_only_its_cell(tmp_path, capsys, step):
    sweep = build_sweep("masking=zero,blur", f"out={tmp_path}")
    steps = {"prepare": dict, "complete": lambda session, cell: Outcome()}
    steps[step] = Mock(wraps=steps[step], side_effect=[KeyError("head"), DEFAULT])
    result = running.run_sweep("curves", CURVES, sweep, record=pytest.fail, **steps)
    failed, other = result.cells
    assert str(failed.failure) == "KeyError: 'head'" and other.failure is None
    assert result.exit_status == 1 and "Traceback" in capsys.readouterr().err


def write_sweep_run(tmp_path):
    """Write a sweep of two maskings and two grids."""
    values = {("zero", "2"): 0.2, ("zero", "4"): 0.6, ("blur", "2"): 0.4, ("blur", "4"): 0.8}
    row_parts, records = [], []
    for (masking, size), auc in values.items():
        fingerprint = f"{masking}{size}"
        row = make_curve_row(
            "a", fingerprint, masking=masking, curve_masking=masking, players=f"grid{size}"
        )
        row_parts.append(([row | {"auc_probability": auc}], make_provenance(fingerprint)))
        records.append(
            CellRecord({"masking": masking, "players.grid": size}, {"moxi": fingerprint})
        )
    run = write_parts(tmp_path, *row_parts)
    save_cell_records(Storage(run.out), records[:3])
    save_cell_records(Storage(run.out), records[2:])
    assert load_cell_records(Storage(run.out)) == records
    return run


def test_aggregation_writes_the_sweep_table_and_chart(tmp_path, capsys):
    run = write_sweep_run(tmp_path)
    overrides = [f"out={run.out}", "tracking=disabled", "resamples=10", "gallery=0"]
    run_job_inline("aggregate", *overrides)
    output = capsys.readouterr().out
    assert "0.800†" in output and "*" not in output  # Each cell has its own game, so no star.
    lines = (tmp_path / "sweep.csv").read_text().splitlines()
    assert lines[0] == '"masking","players.grid","insertion AUC","images"'
    assert lines[4].startswith('"blur","4",0.8') and lines[4].endswith(",1") and len(lines) == 5
    header, *summary_lines = (tmp_path / "summary.csv").read_text().splitlines()
    assert '"sweep.masking","sweep.players.grid"' in header and len(summary_lines) == 4
    page = (tmp_path / "report" / "index.html").read_text()
    assert page.partition("<h2>Sweep</h2>")[2].count('<table class="heatmap"') == 1
    assert "Cells of the sweep" in (tmp_path / "tables" / "sweep.txt").read_text()


def make_score(fingerprint: str, value: float, mark=None) -> CellScore:
    shown = MarkedValue(format_number(value, ".3f"), mark)
    return CellScore(
        fingerprint=fingerprint, name="AUC", value=value, shown=shown, n=1, more_is_better=False
    )


def test_the_table_and_the_sorted_chart_show_the_marks_of_the_study():
    scores = [make_score("a", 0.3, "tie"), make_score("b", 0.1, "best"), make_score("c", math.nan)]
    places = [("10", "2", "a"), ("3", "4", "b"), ("10", "4", "c")]
    records = [CellRecord({"x": x, "y": y}, {"m": fingerprint}) for x, y, fingerprint in places]
    cells = comparison.match_scores_to_cells(records, scores)
    assert [row[2] for row in comparison.build_sweep_table(cells).rows] == ["0.300~", "0.100*", "-"]
    ((_, chart),) = comparison.build_heatmaps(cells)
    assert chart.build().rows == [["3", "-", "0.100*"], ["10", "0.300~", "-"]]
    assert [score.shade for score in chart.scores] == [0, 1]
    assert comparison.build_heatmaps(cells[:1]) == []


def test_superseded_cell_record_is_ignored():
    scores = [make_score(fingerprint, 0.5) for fingerprint in ("a", "c")]
    before, now = {"one": "a", "two": "gone"}, {"one": "a", "two": "c"}
    records = [CellRecord({"x": "1"}, fingerprints) for fingerprints in (before, now)]
    records.append(CellRecord({"x": "2"}, {"one": "a"}))
    cells = comparison.match_scores_to_cells(records, scores)
    assert [(cell.options["x"], len(cell.scores)) for cell in cells] == [("1", 2), ("2", 1)]


def test_damaged_sweep_file_is_reported(tmp_path):
    (tmp_path / CELL_RECORDS_FILE).write_text("[")
    with pytest.raises(UsageError, match=r"sweep.json is damaged\. Remove it"):
        load_cell_records(Storage(str(tmp_path)))


# Adaptive search.


class Killed(BaseException):
    """Simulates the death of the process."""


AXES = [
    Axis(option="masking", values=["zero", "blur"]),
    Axis(option="p", low=0.0, high=1.0),
    Axis(option="k", low=1, high=64, log=True, whole=True),
]


def run_search(out, kill_at: int | None = None, trials: int = 12, **settings) -> list[dict]:
    """Return the options of each trial that starts. The search dies during trial `kill_at`."""
    trial_options: list[dict] = []

    def evaluate_cell(options):
        trial_options.append(dict(options))
        if len(trial_options) == kill_at:
            raise Killed
        return (float(options["p"]) - 0.3) ** 2 + (options["masking"] == "zero")

    Path(out).mkdir(exist_ok=True)
    strategy = Adaptive(trials=trials, seed=3)
    try:
        list(
            strategy.search(
                str(out), AXES, {"engine": {"precision": "fp32"}, **settings}, evaluate_cell
            )
        )
    except Killed:
        assert kill_at is not None
    return trial_options


def test_resumed_search_runs_the_same_trials_as_an_uninterrupted_search(tmp_path):
    uninterrupted = run_search(tmp_path / "whole")
    assert len(uninterrupted) == 12 and len({format_options(o) for o in uninterrupted}) == 12
    assert all(1 <= int(o["k"]) <= 64 and 0 <= float(o["p"]) <= 1 for o in uninterrupted)
    first, second = run_search(tmp_path / "cut", kill_at=5), run_search(tmp_path / "cut", kill_at=4)
    third = run_search(tmp_path / "cut")
    assert first[-1] == second[0] and second[-1] == third[0]  # The killed trial is resumed.
    assert [*first[:-1], *second[:-1], *third] == uninterrupted
    assert run_search(tmp_path / "cut") == [] and len(run_search(tmp_path / "cut", trials=14)) == 2


def test_a_search_avoids_a_choice_that_always_fails(tmp_path):
    chosen = []

    def evaluate(options):
        chosen.append(options["masking"])
        return {"zero": 0.5, "blur": 0.4}.get(options["masking"])

    axes = [Axis(option="masking", values=["unfit", "zero", "blur"]), AXES[1]]
    lines = list(Adaptive(trials=40, seed=5).search(str(tmp_path), axes, {}, evaluate))
    assert chosen[20:].count("unfit") < 20 / 3  # This is less than its share by chance.
    assert sum(line.endswith(": failed") for line in lines) == chosen.count("unfit") > 0
    assert "masking=blur" in lines[-1]


def test_neighbouring_seeds_share_no_trial(tmp_path):
    values = []
    for seed in range(3):
        search = Adaptive(trials=6, seed=seed).search
        list(search(str(tmp_path), AXES, {}, lambda options: values.append(options["p"]) or 0.0))
    assert len(set(values)) == 18


@pytest.mark.parametrize("damage", ["line break", "last line", "earlier line", "everything"])
def test_a_search_continues_after_damage_to_its_journal(tmp_path, damage):
    uninterrupted = run_search(tmp_path / "whole", trials=5)
    run_search(tmp_path, trials=3)
    journal = tmp_path / "optuna.journal"
    content = journal.read_bytes()
    lines = content.splitlines(keepends=True)
    damaged, n_kept = {
        "line break": (content[:-1], 2),
        "last line": (content[:-30], 2),
        "earlier line": (b"".join([*lines[:7], lines[7][:9], *lines[8:]]), 1),
        "everything": (b"\0" * 50, 0),
    }[damage]
    journal.write_bytes(damaged)
    (tmp_path / "optuna.journal.lock").touch()
    assert run_search(tmp_path, trials=5)[1:] == uninterrupted[n_kept + 1 :]
    assert run_search(tmp_path, trials=5) == []
    assert (tmp_path / "optuna.journal.damaged").exists() == (damage == "earlier line")


def test_a_full_disk_names_the_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
    with pytest.raises(RunError, match=r"optuna\.journal: .*No space left"):
        run_search(tmp_path)


def test_only_settings_that_affect_rows_start_a_new_search(tmp_path):
    assert len(run_search(tmp_path, trials=2)) == 2
    assert run_search(tmp_path, trials=2, cluster={"actors": 9}, masking="blur") == []
    assert len(run_search(tmp_path, trials=2, target="label")) == 2


@pytest.mark.parametrize(
    ("overrides", "options", "direction"),
    [
        ([], {}, "minimize"),
        ([], {"facet": "insertion"}, "maximize"),
        ([], {"facet": "insertion", "direction": "minimize"}, "minimize"),
        (
            ["methods=[moxi_insertion]"],
            {"facet": None, "method": "moxi_insertion"},
            "maximize",
        ),
        ([], {"facet": None, "measure": "seconds"}, "minimize"),
        (["metrics=[srg]"], {"measure": "value"}, "maximize"),
        (["metrics=[srg]"], {"measure": "value", "facet": None}, "maximize"),
        (["metrics=[regions_least]"], {"measure": "value"}, "maximize"),
        (["metrics=[monotonicity]"], {"facet": "insertion"}, "minimize"),
    ],
)
def test_search_direction_follows_the_metric(overrides, options, direction):
    settings = main_job.main.settings([*DATASET_OVERRIDES, *overrides])
    assert (
        Adaptive(**options).resolve_direction(load_study("curves"), settings).direction == direction
    )


def test_a_search_needs_the_direction_of_a_metric_that_declares_none(tmp_path):
    (tmp_path / "mine.py").write_text("def score(heatmaps):\n    return heatmaps.mean((1, 2))\n")
    settings = main_job.main.settings([*DATASET_OVERRIDES, f"metrics=[{tmp_path}/mine.py:score]"])
    with pytest.raises(UsageError, match=r"sweep\.direction=null: The metric score does not say"):
        Adaptive(measure="value").resolve_direction(load_study("curves"), settings)


def test_a_search_over_both_objectives_needs_a_direction():
    settings = main_job.main.settings(DATASET_OVERRIDES)
    with pytest.raises(UsageError, match="A higher auc_probability is better for insertion"):
        Adaptive(facet=None).resolve_direction(load_study("curves"), settings)
    masks = load_study("undesirable")
    assert Adaptive(measure="phi", facet=0).resolve_direction(masks, {}).direction == "maximize"


def test_trial_value_is_the_mean_of_its_successful_rows(tmp_path):
    rows = [make_curve_row(k, "f", auc_probability=v) for k, v in (("a", 0.2), ("b", 0.4))]
    rows += [
        make_curve_row("c", "f", status="failed", auc_probability=None),
        make_curve_row("a", "g"),
    ]
    run = write_parts(tmp_path, (rows, make_provenance("f")))
    strategy = Adaptive(facet="insertion")
    assert strategy.compute_trial_value(run, {"moxi": "f"}) == pytest.approx(0.3)
    assert strategy.compute_trial_value(run, {"moxi": "none"}) is None
    assert Adaptive(facet="deletion").compute_trial_value(run, {"moxi": "f"}) is None
    with pytest.raises(UsageError, match=r"sweep.measure=order: .* Use one of auc_probability"):
        Adaptive(measure="order").check(run, ["moxi"])
    with pytest.raises(UsageError, match=r"sweep.method=x: This method is not in methods="):
        Adaptive(method="x").check(run, ["moxi"])
    assert CommittedIndex.read(run, [("f", "insertion")]).shards == {"s.tar"}
