"""Sweeps without Ray: parsing the axes, sharing rows between cells, and comparing the cells."""

import errno
import json
import os
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
from PIL import Image

from jobs import aggregate, evaluate
from pipeline.config.sweeps import parse_sweep
from pipeline.data.shards import Shards
from pipeline.engine import Engine
from pipeline.errors import RunError, UsageError
from pipeline.evaluation.rows import CURVES
from pipeline.run.image_pipeline import ImagePipeline
from pipeline.run.outcome import Outcome
from pipeline.run.row_counts import RowCounts, count_rows
from pipeline.run.stamps import ShardStamps
from pipeline.run.worklist import Worklist, prepare_worklist
from pipeline.storage import CommittedIndex, RunDir, Storage, Writer, parts
from pipeline.storage.writer import recover_staging, register_writer
from pipeline.studies import CellScore, build_work, load_study
from pipeline.studies.work import build_provenance, load_configured_model
from pipeline.sweep import (
    Axis,
    CellRecord,
    comparison,
    format_options,
    load_cell_records,
    running,
    save_cell_records,
)
from pipeline.sweep.adaptive import Adaptive
from pipeline.sweep.cell_records import CELL_RECORDS_FILE
from pipeline.sweep.grid import iterate_combinations
from pipeline.sweep.results import CellResult, SweepResult
from pipeline.system.failures import format_failure_summary
from tests.support.files import encode, write_tar
from tests.support.synthetic import curve, made, seal

DATA = ["dataset.name=x", "dataset.shards=x.tar"]


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


def sweep(*given: str):
    mine = {one.partition("=")[0] for one in given}
    rest = [one for one in DATA if one.partition("=")[0] not in mine]
    return parse_sweep([*rest, *given], evaluate.main._compose_settings)


def grid(*given: str) -> list:
    found = sweep(*given)
    return [found.compose(options) for options in iterate_combinations(found.axes)]


@pytest.mark.thorough
def test_a_command_line_is_every_combination_of_what_it_sweeps():
    found = grid(
        "masking=zero,blur", "players.grid=range(2,8,2)", "methods=[random_0],[gradcam,random_0]"
    )
    assert len(found) == 2 * 3 * 2 and len({cell.name for cell in found}) == 12
    last = found[-1]
    assert last.name == "masking=blur players.grid=6 methods=[gradcam,random_0]"
    assert last.settings["masking"]["_target_"] == "pipeline.masking.blur.Blur"
    assert last.settings["curve_masking"] == last.settings["masking"]  # it follows
    assert last.settings["players"]["grid"] == 6
    assert list(last.settings["methods"]) == ["gradcam", "random_0"]
    assert "sweep" not in last.settings  # a cell is the run that one would make of it alone
    given = [*DATA, *last.name.split()]
    assert evaluate.main.settings(given) == last.settings


@pytest.mark.thorough
def test_globs_and_choices_are_hydras():
    assert sweep("masking=glob(*dr*)").axes == [Axis(option="masking", values=["token_drop"])]
    assert sweep("masking=choice(zero,blur)").axes[0].values == ["zero", "blur"]
    twice = list(iterate_combinations([Axis(option="x", values=["1", "1"])]))
    assert twice == [{"x": "1"}]
    (axis,) = sweep("methods.rise.keep=tag(log,interval(0.1,0.9))", "methods=[rise]").axes
    assert axis == Axis(option="methods.rise.keep", low=0.1, high=0.9, log=True)


@pytest.mark.thorough
def test_a_wrong_cell_is_wrong_alone():
    good, bad, other = grid("players.grid=2,two", "methods=[random_0]")[:1] + grid(
        "masking=nothing,zero", "out=runs/y"
    )
    assert good.error is None and other.error is None
    assert "masking/nothing does not exist. Choose masking from" in str(bad.error)


@pytest.mark.parametrize(
    ("given", "said"),
    [
        (["players.grid=interval(2,4)"], "players.grid: A grid cannot sweep over an interval"),
        (["players.grid=tag(cube,interval(2,4))"], "tag 'cube' is unknown"),
        (
            ["players.grid=interval(4,2)"],
            "interval(4.0,2.0) is invalid. Give the lower bound first",
        ),
    ],
)
def test_what_cannot_be_swept_is_told(given, said):
    with pytest.raises(UsageError) as caught:
        grid(*given)
    assert said in str(caught.value)


def test_a_sweep_of_nothing_is_told():
    with pytest.raises(UsageError, match=r"-m: Nothing is swept. Give several values"):
        evaluate.main._run_sweep(sweep("masking=zero"))


def test_how_a_sweep_is_made_is_its_own_setting():
    assert sweep("masking=zero,blur", "sweep.fail_fast=true").strategy["fail_fast"] is True
    found = sweep("masking=nowhere,nothing", "sweep=optuna", "sweep.trials=3").strategy
    assert found["trials"] == 3  # although no cell can be composed


def test_a_search_needs_no_links(tmp_path, monkeypatch):
    """Which exFAT and Windows shares do not have."""
    monkeypatch.setattr(os, "symlink", Mock(side_effect=PermissionError(errno.EPERM, "no links")))
    search = Adaptive(trials=2, direction="maximize").search
    said = list(search(str(tmp_path), [Axis(option="x", low=0, high=1)], {}, lambda trial: 0.5))
    assert len(said) == 3 and said[-1].startswith("best of 2 trials")


# What cells share: rows and orders.


def toy(shards: str, *methods: str, judged: str = "", **more):
    """A work of so many methods; orders are addressed by the method, rows by the judge too."""
    data = Shards(name="toy", shards=shards, **more)
    return SimpleNamespace(
        source_kind=None,
        data=data,
        read_sample=data.read,
        kind=CURVES,
        expected_rows=[(name, "insertion") for name in methods],
        fingerprints={name: f"{name}{judged}" for name in methods},
        order_fingerprints={name: f"o-{name}" for name in methods},
        source_run="",
        reading_stamp="",
        estimate_forwards=lambda wanted, known: 10 * len(wanted) - 9 * len(known),
    )


@pytest.fixture
def shard(tmp_path) -> str:
    members = {f"{key}.{ext}": b"1" for key in "abcd" for ext in ("jpg", "cls")}
    return str(write_tar(tmp_path / "s.tar", members))


def scanned(out, work) -> Worklist:
    run = RunDir(str(out), CURVES)
    stamps = ShardStamps(run)
    worklist = prepare_worklist(
        run, work, work.data.select_samples(), stamps, retry=False, log=print
    )
    worklist.scan(stamps)
    worklist.wait_for_missing_rows()
    return worklist


def test_what_two_runs_ask_for_is_counted_once_for_both(tmp_path, shard):
    works = [toy(shard, "one", limit=1), toy(shard, "one", limit=3), toy(shard, "one", "two")]
    rows = [curve(key, "one") for key in "abca"] + [curve("a", "two")]
    run = seal(tmp_path / "run", (rows, made("one")))
    asked = [(work, list(work.data.select_samples())) for work in works]
    found = [count_rows(run, one) for one in asked]
    assert found[0] == RowCounts(expected=1, present=1, duplicates=1)
    assert found[1] == count_rows(run, *asked[:2]) == RowCounts(expected=3, present=3, duplicates=1)
    assert found[2] == count_rows(run, *asked) == RowCounts(expected=8, present=4, duplicates=1)
    assert str(found[2]) == "8 expected, 4 rows, 1 duplicates"


def test_rows_that_failed_before_are_told_like_those_that_fail_now(tmp_path, shard):
    """The same command again computes nothing, and is no more of a success than it was."""

    def failed(key: str, why: str) -> dict:
        return curve(key, "one", "one", status="failed", error=why)

    earlier = [failed("a", "cut off"), failed("b", "no label"), curve("d", "two")]
    run = seal(tmp_path / "run", (earlier, made("one")))
    seal(run.out, ([curve("b", "one"), failed("c", "cut off")], made("one")))  # b is mended
    one, both = (
        count_rows(run, (work, work.data.select_samples()))
        for work in (toy(shard, "one"), toy(shard, "one", "two"))
    )
    assert both.failures == one.failures == {"cut off": 2} and both.present == 4
    again = Outcome(row_counts=one, max_failed=0.7)
    assert again.failure is None and again.failure_summary == "2 of 3 rows failed: cut off (2)"
    assert "max_failed=0.5 allows" in str(Outcome(row_counts=one, max_failed=0.5).failure)
    assert Outcome(row_counts=both, max_failed=0.5).failure is None  # of two methods


def test_an_image_that_is_durable_in_part_lacks_the_rest(tmp_path, shard):
    worklist = scanned(tmp_path / "run", toy(shard, "one", "two"))
    (lease, *_) = worklist.build_leases(worklist.take_spans())
    assert not worklist.mark_durable_rows(lease.image, {("s.tar", "a", "one", "insertion")})
    assert worklist.get_missing_rows(lease.image) == [("two", "insertion")]
    assert worklist.mark_durable_rows(lease.image, {("s.tar", "a", "two", "insertion")})


def photograph(seed: int) -> bytes:
    pixels_HWC = np.random.default_rng(seed).integers(0, 256, (8, 8, 3), dtype=np.uint8)
    return encode(Image.fromarray(pixels_HWC).resize((160, 160), Image.Resampling.BICUBIC), "PNG")


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
def test_an_order_is_searched_once_and_judged_for_every_cell(tmp_path):
    """Real cells on one model, one after another: later ones find the orders of the first."""
    shards = write_tar(tmp_path / "s.tar", {f"{k}.png": photograph(i) for i, k in enumerate("ab")})
    given = [f"dataset.shards={shards}", f"out={tmp_path / 'run'}", "model=timm"]
    given += ["model.name=test_resnet", "model.weights=random", "+model.kwargs.num_classes=10"]
    given += ["players=patch2", "methods=[moxi_insertion]"]
    found = [cell.settings for cell in grid(*given, "masking@curve_masking=zero,blur,mean")]
    model = load_configured_model(found[0], "cpu")
    engine, run, forwards = Engine(model), RunDir(found[0]["out"], CURVES), []
    for settings in found:
        work = build_work("curves", settings, model=model)
        worklist = scanned(run.out, work)
        writer = Writer(run, register_writer(run), build_provenance(settings, work))
        line = ImagePipeline(
            work,
            engine,
            writer,
            images_in_engine=2,
            threads=1,
            deadline_s=60,
            on_fatal_error=pytest.fail,
        )
        line.add_leases(worklist.build_leases(worklist.take_spans()))
        done: list = []
        while len(done) < 2:
            done += line.wait_for_report(low_watermark=10**6, timeout_s=0.2).done
        forwards.append(line.wait_for_report().counters.forwards)
        line.close()
    rows = run.read().to_pylist()
    assert len({r["curve_masking"] for r in rows}) == 3
    assert len(rows) == 6 and all(r["status"] == "ok" for r in rows)
    for key in "ab":
        mine = [r for r in rows if r["key"] == key]
        assert len({tuple(r["order"]) for r in mine}) == 1
        assert len({r["seconds"] for r in mine}) == 1  # one search, whoever judges its order
    assert forwards[0] > forwards[1] == forwards[2] == 2 * (2 + 3)  # ends, and between them
    configs = {m["fingerprints"]["moxi_insertion"]: m["config"] for m in run.read_all_metadata()}
    for settings in found:  # a part says how its own rows were made
        assert json.loads(json.dumps(settings)) in configs.values()


def test_groups_that_were_made_in_several_ways_become_several_parts(tmp_path):
    run = RunDir(str(tmp_path), CURVES)
    writer = Writer(run, register_writer(run), made("f"))
    for key, made_of in (("a", "f"), ("b", "g"), ("c", "f")):
        writer.metadata = made(made_of)  # as a worker of an earlier release changed it
        writer.stage([curve(key, made_of)])
    writer.seal()
    writer.metadata = made("g")
    writer.stage([curve("d", "g")])
    assert len(run.list_parts()) == 2
    recover_staging(run)  # as the next run would, had this one been killed here
    held = {}
    for part in run.list_parts():
        (print_,) = parts.read_metadata(run.fs, run.path("results", part))["fingerprints"].values()
        keys = [r["key"] for r in run.read_rows(part)]
        assert all(r["fingerprint"] == print_ for r in run.read_rows(part))
        held.setdefault(print_, []).extend(keys)
    assert {print_: sorted(keys) for print_, keys in held.items()} == {
        "f": ["a", "c"],
        "g": ["b", "d"],
    }


# How cells are told.


def test_a_closing_table_names_each_cell_and_what_ended_it():
    axes = sweep("masking=zero,nothing,blur").axes
    (good, bad, late) = grid("masking=zero,nothing,blur")
    rows = RowCounts(expected=4, present=4, failures=Counter({"no image": 2}))
    failed = Outcome(images=4, row_counts=rows, max_failed=0.05)
    done = Outcome(images=4, computed_rows=4, row_counts=RowCounts(expected=4, present=4))
    ended = [CellResult(cell=good, outcome=done), CellResult(cell=bad)]
    swept = SweepResult(cells=[*ended, CellResult(cell=late, outcome=failed)], total=done)
    lines = swept.format_table().splitlines()
    assert lines[2].split()[0] == "masking=zero" and lines[2].endswith("ok")
    assert "4/4" in lines[2] and "error: masking/nothing does not exist" in lines[3]
    assert format_failure_summary(rows.failures, 4) in lines[4] and isinstance(
        failed.failure, RunError
    )
    assert swept.exit_status == 1 and len(axes) == 1
    assert SweepResult(cells=ended[:1], total=done).exit_status == 0
    assert SweepResult(cells=ended[1:], total=done).exit_status == 2
    assert SweepResult(cells=[], total=Outcome()).exit_status == 0  # a search that was done before


@pytest.mark.parametrize(("more", "status"), [(["sweep.fail_fast=true"], 1), ([], 2)])
def test_what_cannot_begin_is_known_before_anything_does(tmp_path, more, status):
    """A first bad cell ends the sweep; without a good one there is nothing to begin."""
    maskings = "masking=nothing,zero" if more else "masking=nothing,nowhere"
    found = sweep(maskings, f"out={tmp_path / 'run'}", *more)
    swept = running.run_sweep("curves", CURVES, found, dict, pytest.fail)
    assert swept.exit_status == status and not (tmp_path / "run").exists()
    said = swept.format_table().splitlines()[2:]
    assert "masking/nothing does not exist" in said[0]
    assert said[1].endswith("was not started, because another cell failed.") == bool(more)


def swept_run(tmp_path):
    """Two maskings by two grids, of which the second is the better one of each."""
    values = {("zero", "2"): 0.2, ("zero", "4"): 0.6, ("blur", "2"): 0.4, ("blur", "4"): 0.8}
    found, held = [], []
    for (masking, size), auc in values.items():
        print_ = f"{masking}{size}"
        row = curve("a", print_, masking=masking, curve_masking=masking, players=f"grid{size}")
        found.append(([row | {"auc_probability": auc}], made(print_)))
        held.append(CellRecord({"masking": masking, "players.grid": size}, {"moxi": print_}))
    run = seal(tmp_path, *found)
    save_cell_records(Storage(run.out), held[:3])
    save_cell_records(Storage(run.out), held[2:])
    assert load_cell_records(Storage(run.out)) == held
    return run


def test_an_aggregated_sweep_has_a_row_a_cell_and_maps(tmp_path, capsys):
    run = swept_run(tmp_path)
    given = [f"out={run.out}", "tracking=disabled", "resamples=10", "gallery=0"]
    aggregate.main.job(aggregate.main.settings(given))
    said = capsys.readouterr().out
    assert "blur     4             0.8000 *" in said
    lines = (tmp_path / "sweep.csv").read_text().splitlines()
    assert lines[0] == '"masking","players.grid","insertion AUC","images"'
    assert lines[4].startswith('"blur","4",0.8') and lines[4].endswith(",1") and len(lines) == 5
    head, *rest = (tmp_path / "summary.csv").read_text().splitlines()
    assert '"sweep.masking","sweep.players.grid"' in head and len(rest) == 4
    page = (tmp_path / "report" / "index.html").read_text()
    # The browser draws the curves from data, so the sweep's chart is the page's only static SVG.
    assert page.count("<svg") == page.partition("<h2>Sweep</h2>")[2].count("<svg") == 1
    assert "Cells of the sweep" in (tmp_path / "tables" / "sweep.txt").read_text()


def test_the_best_cell_of_a_map_is_framed():
    scores = {
        p: CellScore(fingerprint=p, name="deletion AUC", value=v, n=1, more_is_better=False)
        for p, v in (("a", 0.3), ("b", 0.1), ("c", float("nan")))
    }
    held = [CellRecord({"x": x, "y": y}, {"m": p}) for x, y, p in ("12a", "34b", "14c")]
    found = comparison.match_scores_to_cells(held, list(scores.values()))
    assert comparison._find_best_cell(found, "deletion AUC") == 1
    table = comparison.build_sweep_table(found)
    assert table.rows[1] == ["3", "4", "0.1000 *", "1"] and table.rows[2][2] == "-"
    assert comparison._draw_charts(found).count("#d23105") == 1  # The colour of the frame.
    assert comparison._draw_charts(found[:1]) is None


def test_what_is_left_of_a_cell_whose_rows_were_replaced_is_no_cell():
    scores = [
        CellScore(fingerprint=p, name="insertion AUC", value=0.5, n=1, more_is_better=True)
        for p in ("a", "c")
    ]
    before, now = {"one": "a", "two": "gone"}, {"one": "a", "two": "c"}
    held = [CellRecord({"x": "1"}, prints) for prints in (before, now)]
    held.append(CellRecord({"x": "2"}, {"one": "a"}))
    found = comparison.match_scores_to_cells(held, scores)
    assert [(line.options["x"], len(line.scores)) for line in found] == [("1", 2), ("2", 1)]


def test_a_damaged_record_is_told(tmp_path):
    (tmp_path / CELL_RECORDS_FILE).write_text("[")
    with pytest.raises(UsageError, match=r"sweep.json is damaged\. Remove it"):
        load_cell_records(Storage(str(tmp_path)))


# A search among cells.


class Killed(BaseException):
    """The process is no more."""


AXES = [
    Axis(option="masking", values=["zero", "blur"]),
    Axis(option="p", low=0.0, high=1.0),
    Axis(option="k", low=1, high=64, log=True, whole=True),
]


def searched(out, kill_at: int | None = None, trials: int = 12, **settings) -> list[dict]:
    """The options of each trial, the last one killed under way."""
    seen: list[dict] = []

    def worth(options):
        seen.append(dict(options))
        if len(seen) == kill_at:
            raise Killed
        return (float(options["p"]) - 0.3) ** 2 + (options["masking"] == "zero")

    Path(out).mkdir(exist_ok=True)
    how = Adaptive(trials=trials, seed=3)
    try:
        list(how.search(str(out), AXES, {"engine": {"precision": "fp32"}, **settings}, worth))
    except Killed:
        assert kill_at is not None
    return seen


def test_a_search_that_was_killed_goes_on_as_it_would_have(tmp_path):
    whole = searched(tmp_path / "whole")
    assert len(whole) == 12 and len({format_options(o) for o in whole}) == 12
    assert all(1 <= int(o["k"]) <= 64 and 0 <= float(o["p"]) <= 1 for o in whole)
    one, two = searched(tmp_path / "cut", kill_at=5), searched(tmp_path / "cut", kill_at=4)
    three = searched(tmp_path / "cut")
    assert one[-1] == two[0] and two[-1] == three[0]  # under way then, taken up again
    assert [*one[:-1], *two[:-1], *three] == whole
    assert searched(tmp_path / "cut") == [] and len(searched(tmp_path / "cut", trials=14)) == 2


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
    whole = searched(tmp_path / "whole", trials=5)
    searched(tmp_path, trials=3)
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
    assert searched(tmp_path, trials=5)[1:] == whole[n_kept + 1 :]
    assert searched(tmp_path, trials=5) == []
    assert (tmp_path / "optuna.journal.damaged").exists() == (damage == "earlier line")


def test_a_full_disk_names_the_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
    with pytest.raises(RunError, match=r"optuna\.journal: .*No space left"):
        searched(tmp_path)


def test_another_space_or_other_settings_are_another_search(tmp_path):
    assert len(searched(tmp_path, trials=2)) == 2
    assert searched(tmp_path, trials=2, cluster={"actors": 9}, masking="blur") == []
    assert len(searched(tmp_path, trials=2, target="label")) == 2


@pytest.mark.parametrize(
    ("given", "asked", "direction"),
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
        (["judge=srg"], {"measure": "value"}, "maximize"),
        (["judge=srg"], {"measure": "value", "facet": None}, "maximize"),
        (["judge=regions_least"], {"measure": "value"}, "maximize"),
        (["judge=monotonicity"], {"facet": "insertion"}, "minimize"),
    ],
)
def test_a_search_goes_where_the_judge_says_it_is_better(given, asked, direction):
    settings = evaluate.main.settings([*DATA, *given])
    assert (
        Adaptive(**asked).resolve_direction(load_study("curves"), settings).direction == direction
    )


def test_a_search_over_both_objectives_needs_a_direction():
    settings = evaluate.main.settings(DATA)
    with pytest.raises(UsageError, match="A higher auc_probability is better for insertion"):
        Adaptive(facet=None).resolve_direction(load_study("curves"), settings)
    masks = load_study("masks")
    assert Adaptive(measure="phi", facet=0).resolve_direction(masks, {}).direction == "maximize"


def test_what_a_cell_is_worth_is_the_mean_of_its_rows(tmp_path):
    rows = [curve(k, "f", auc_probability=v) for k, v in (("a", 0.2), ("b", 0.4))]
    rows += [curve("c", "f", status="failed", auc_probability=None), curve("a", "g")]
    run = seal(tmp_path, (rows, made("f")))
    how = Adaptive(facet="insertion")
    assert how.compute_trial_value(run, {"moxi": "f"}) == pytest.approx(0.3)
    assert how.compute_trial_value(run, {"moxi": "none"}) is None
    assert Adaptive(facet="deletion").compute_trial_value(run, {"moxi": "f"}) is None
    with pytest.raises(UsageError, match=r"sweep.measure=order: .* Use one of auc_probability"):
        Adaptive(measure="order").check(run, ["moxi"])
    with pytest.raises(UsageError, match=r"sweep.method=x: This method is not in methods="):
        Adaptive(method="x").check(run, ["moxi"])
    assert CommittedIndex.read(run, [("f", "insertion")]).shards == {"s.tar"}
