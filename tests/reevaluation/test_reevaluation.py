"""Test baselines, quantities, box overlaps, result files, the history and W&B on synthetic rows."""

import json
from dataclasses import replace
from types import SimpleNamespace
from xml.etree import ElementTree

import numpy as np
import pytest
import wandb
from PIL import Image

from pixel_quorum.core.storage import Storage
from pixel_quorum.curves.comparison.drift import compute_drift
from pixel_quorum.curves.comparison.matching import match_rows
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import baselines, history, report
from pixel_quorum.reevaluation.baseline_settings import list_baseline_evaluations
from pixel_quorum.reevaluation.box_overlap import add_box_overlap
from pixel_quorum.reevaluation.quantities import collect_quantities
from pixel_quorum.reevaluation.result import RegressionCheckResult
from pixel_quorum.reevaluation.tracked_values import log_history
from pixel_quorum.reevaluation.verdicts import DecisionRule, Quantity, decide_quantity
from pixel_quorum.studies.base.work import SCHEMA_VERSION
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

RULE = DecisionRule(confidence=0.95, power=0.8)
TOLERANCE = {"auc": 0.02, "orders": 0.2, "flips": 0.05, "moved": 0.05}
N_IMAGES = 12
SANITY = {"_target_": "pixel_quorum.attribution.metrics.sanity.Sanity"}


def write_run(out, fingerprint, **overrides):
    rows = [make_curve_row(f"{i:02}", fingerprint, **overrides) for i in range(N_IMAGES)]
    settings = {"metrics": {"sanity": SANITY}} if overrides.get("judge") == "sanity" else {}
    provenance = make_provenance(fingerprint, **settings)
    return write_parts(out, (rows, provenance | {"schema_version": SCHEMA_VERSION}))


def test_promoted_name_selects_the_rows_of_one_configuration(tmp_path):
    directory, out = str(tmp_path / "names"), tmp_path / "run"
    baseline = baselines.build_baseline(write_run(out, "f", model="v1", weights="ab"), {}, "main")
    assert (baseline.fingerprints, baseline.images, baseline.model) == (
        {"moxi": "f"},
        N_IMAGES,
        "v1",
    )
    baselines.write_pointer(directory, baseline, str(out))
    write_run(out, "g", model="v2", weights="cd")
    loaded = baselines.load_baseline(directory, "main", CURVES, {})
    assert replace(loaded, promoted="") == baseline and loaded.promoted
    with pytest.raises(UsageError, match=r"model is v1, v2\. Choose one with \+where.model="):
        baselines.load_baseline(directory, str(out), CURVES, {})
    assert baselines.load_baseline(directory, str(out), CURVES, {"model": "v2"}).fingerprints == {
        "moxi": "g"
    }
    with pytest.raises(
        UsageError, match=r"baseline=mian: This is neither a name in .* \(main\) nor a run"
    ):
        baselines.load_baseline(directory, "mian", CURVES, {})
    with pytest.raises(UsageError, match="name may only contain letters"):
        baselines.write_pointer(directory, replace(baseline, name="a/b"), str(out))
    (tmp_path / "names" / "bad.json").write_text("{}")
    with pytest.raises(UsageError, match=r"bad.json is not a valid baseline"):
        baselines.load_baseline(directory, "bad", CURVES, {})


def test_a_folder_marker_does_not_make_a_promotion_delete_the_copies(tmp_path, monkeypatch):
    list_names = Storage.list_names

    def list_with_marker(self, *parts, **options):
        return [""] * (parts == ("main.rows",)) + list_names(self, *parts, **options)

    monkeypatch.setattr(Storage, "list_names", list_with_marker)
    run, directory = write_run(tmp_path / "run", "f"), str(tmp_path / "names")
    for _ in range(3):
        baseline = baselines.build_baseline(run, {}, "main")
        baselines.write_pointer(
            directory, baselines.freeze_baseline(directory, baseline, run, []), run.out
        )
        assert baselines.load_baseline(directory, "main", CURVES, {}).images == N_IMAGES
    assert len(list((tmp_path / "names/main.rows").iterdir())) == 2


def load_settings(baseline):
    (settings,) = list_baseline_evaluations(baseline, baseline.open_rows(CURVES), [])
    return settings


def test_baseline_settings_merge_methods_and_reject_conflicts(tmp_path):
    version = {"schema_version": SCHEMA_VERSION}
    rise = {"rise": {"_target_": "pixel_quorum.attribution.methods.rise.Rise"}}
    parts = [([make_curve_row("a", "f")], make_provenance("f") | version)]
    parts += [
        ([make_curve_row("a", "r", "rise")], make_provenance("r", "rise", methods=rise) | version)
    ]
    baseline = baselines.build_baseline(write_parts(tmp_path / "both", *parts), {}, "main")
    assert set(load_settings(baseline)["methods"]) == {
        "moxi",
        "rise",
    }
    other = make_provenance("r", "rise", methods=rise, target="label") | version
    conflicting_run = write_parts(
        tmp_path / "other", parts[0], ([make_curve_row("a", "r", "rise")], other)
    )
    with pytest.raises(UsageError, match=r"not run alike: target is (label|prediction) for "):
        load_settings(baselines.build_baseline(conflicting_run, {}, "main"))
    old = write_parts(
        tmp_path / "old", ([make_curve_row("a", "f")], make_provenance("f") | {"schema_version": 1})
    )
    with pytest.raises(UsageError, match="written by a release with incompatible rows"):
        load_settings(baselines.build_baseline(old, {}, "main"))
    foreign_provenance = make_provenance("f", metrics={"x": {"_target_": "os.system"}}) | version
    foreign_run = write_parts(tmp_path / "evil", ([make_curve_row("a", "f")], foreign_provenance))
    with pytest.raises(UsageError, match="not part of Pixel Quorum"):
        load_settings(baselines.build_baseline(foreign_run, {}, "main"))


def test_image_list_contains_every_baseline_image(tmp_path):
    baseline = baselines.build_baseline(write_run(tmp_path, "f"), {}, "main")
    lines = baselines.format_image_list(baseline, CURVES).splitlines()
    assert lines == [f"s.tar {i:02}" for i in range(N_IMAGES)]


def decide_runs(run, baseline_run, **overrides):
    rows = compute_drift(match_rows(run, baseline_run, across=["model"]), 0.5)
    return [
        decide_quantity(quantity, RULE)
        for quantity in collect_quantities(rows, TOLERANCE | overrides)
    ]


@pytest.mark.parametrize(
    ("n_failed", "word"), [(0, "pass"), (3, "inconclusive"), (12, "inconclusive")]
)
def test_a_method_does_not_pass_because_its_rows_are_left_out(tmp_path, n_failed, word):
    runs = []
    for name, n_lost in (("now", n_failed), ("base", 0)):
        write_run(tmp_path / name, name)
        statuses = ["failed"] * n_lost + ["ok"] * (N_IMAGES - n_lost)
        rows = [make_curve_row(f"{i:02}", "o", "ours", status=s) for i, s in enumerate(statuses)]
        runs.append(write_parts(tmp_path / name, (rows, make_provenance("o", "ours"))))
    pairs = match_rows(*runs, across=["model"])
    quantities = collect_quantities(
        compute_drift(pairs, 0.5), TOLERANCE, None, pairs.count_left_out()
    )
    ours = [quantity for quantity in quantities if quantity.subject == "ours, insertion"]
    assert [decide_quantity(quantity, RULE).word for quantity in ours] == [word, word]


def test_auc_orders_and_flips_get_separate_verdicts(tmp_path):
    base = write_run(tmp_path / "base", "f", order=[0, 1, 2, 3], auc_probability=0.5)
    same = decide_runs(base, base)
    assert [(verdict.kind, verdict.subject, verdict.word) for verdict in same] == [
        ("auc", "moxi, insertion", "pass"),
        ("orders", "moxi, insertion", "pass"),
        ("flips", "", "pass"),
    ]
    worse = write_run(
        tmp_path / "worse", "g", order=[3, 2, 1, 0], auc_probability=0.4, prediction=0
    )
    assert [verdict.word for verdict in decide_runs(worse, base)] == ["regression"] * 3
    assert [round(verdict.mean, 6) for verdict in decide_runs(worse, base)] == [0.1, 2.0, 1.0]
    better = write_run(tmp_path / "better", "h", order=[0, 1, 2, 3], auc_probability=0.6)
    assert [verdict.word for verdict in decide_runs(better, base)] == [
        "pass",
        "pass",
        "inconclusive",
    ]
    assert [verdict.kind for verdict in decide_runs(better, base, flips=None, orders=None)] == [
        "auc"
    ]


def test_higher_deletion_auc_counts_as_worse(tmp_path):
    higher = write_run(tmp_path / "one", "f", objective="deletion", auc_probability=0.6)
    lower = write_run(tmp_path / "two", "g", objective="deletion", auc_probability=0.5)
    assert decide_runs(higher, lower)[0].mean == pytest.approx(0.1)
    assert decide_runs(lower, higher)[0].mean == pytest.approx(-0.1)


def test_metric_direction_determines_which_change_is_worse(tmp_path):
    no_curve = dict.fromkeys(
        ("fraction", "probability", "top1", "auc_probability", "auc_top1", "flip")
    )
    lower, higher = (
        write_run(
            tmp_path / fingerprint,
            fingerprint,
            judge="sanity",
            measure="sanity",
            value=value,
            **no_curve,
        )
        for fingerprint, value in (("f", 0.1), ("g", 0.4))
    )
    verdicts = [
        next(verdict for verdict in decide_runs(*pair) if verdict.kind == "sanity")
        for pair in ((lower, higher), (higher, lower))
    ]
    assert [(verdict.word, round(verdict.mean, 6)) for verdict in verdicts] == [
        ("pass", -0.3),
        ("regression", 0.3),
    ]


@pytest.mark.parametrize("has_damaged_json", [False, True])
def test_box_overlap_measures_attribution_that_leaves_the_boxes(tmp_path, has_damaged_json):
    """The object fills the left half of a 2 x 2 grid, which holds the players 0 and 2."""
    pixels = np.random.default_rng(0).integers(0, 255, (8, 8, 3), dtype=np.uint8)
    members = {}
    for i in range(N_IMAGES):
        members[f"{i:02}.png"] = encode(Image.fromarray(pixels), "PNG")
        boxes = {"boxes": [[0, 0, 4, 8]]} if i else {"boxes": []}
        members[f"{i:02}.json"] = json.dumps(boxes).encode()
    if has_damaged_json:
        members["00.json"] = b"{"
    shards = str(write_tar(tmp_path / "s.tar", members))
    data = {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy", "shards": shards}
    runs = [
        write_parts(
            tmp_path / fingerprint,
            (
                [make_curve_row(f"{i:02}", fingerprint, scores=scores) for i in range(N_IMAGES)],
                make_provenance(fingerprint, dataset=data),
            ),
        )
        for fingerprint, scores in (("f", [1, 3, 0, -5]), ("g", [3, 1, 0, -5]))
    ]
    rows, notes = add_box_overlap(
        compute_drift(match_rows(*runs), 0.5),
        (runs[0], runs[1]),
        field="boxes",
        form="xyxy",
        plugins=[],
    )
    note = "boxes: 1 image could not be measured: The JSON file cannot be read (JSONDecodeError)."
    assert notes == ([note] if has_damaged_json else [])
    assert rows["inside"].to_pylist() == [None, *[0.25] * (N_IMAGES - 1)]
    assert rows["against_inside"].to_pylist() == [None, *[0.75] * (N_IMAGES - 1)]
    assert rows["moved"].to_pylist() == [None, *[0.5] * (N_IMAGES - 1)]
    (moved,) = (
        quantity for quantity in collect_quantities(rows, TOLERANCE) if quantity.kind == "moved"
    )
    assert len(moved.values_n) == N_IMAGES - 1 and decide_quantity(moved, RULE).word == "regression"
    unchanged, _ = add_box_overlap(
        compute_drift(match_rows(runs[0], runs[0]), 0.5),
        (runs[0],) * 2,
        field="boxes",
        form="xyxy",
        plugins=[],
    )
    assert unchanged["moved"].to_pylist() == [None, *[0.0] * (N_IMAGES - 1)]


def build_result(base, checkpoint, verdicts, **overrides):
    return RegressionCheckResult(
        baseline=base,
        checkpoint=checkpoint,
        verdicts=verdicts,
        images=N_IMAGES,
        **{"strict": False} | overrides,
    )


@pytest.mark.parametrize(
    ("n_images", "options", "status"),
    [(3, {}, 0), (9, {"n_missing": 3}, 4), (0, {"has_fixed_size": True}, 4)],
)
def test_a_lenient_check_fails_only_if_it_lacks_rows(monkeypatch, n_images, options, status):
    values_n = np.zeros(n_images)
    quantity = Quantity(kind="auc", subject="ours", tolerance=0.02, values_n=values_n, **options)
    result = build_result(SimpleNamespace(name="main"), None, [decide_quantity(quantity, RULE)])
    monkeypatch.setattr("pixel_quorum.reevaluation.run.check_checkpoint", lambda config: result)
    assert run_job_inline("reevaluate", "baseline=main", "out=nightly") == status
    assert result.verdict == "inconclusive"
    assert (b"<failure" in result.to_junit()) == bool(status)


def test_summary_json_junit_and_markdown_agree(tmp_path):
    base, other = (
        write_run(tmp_path / fingerprint, fingerprint, auc_probability=auc)
        for fingerprint, auc in (("f", 0.5), ("g", 0.4))
    )
    pair = [
        baselines.build_baseline(run, {}, name) for run, name in ((base, "main"), (other, "new"))
    ]
    result = build_result(*pair, decide_runs(other, base), changed=["s.tar/03"])
    assert result.verdict == "regression" and "changed most: s.tar/03" in result.format_summary()
    record = json.loads(json.dumps(result.to_dict(), allow_nan=False))
    assert [quantity["word"] for quantity in record["quantities"]] == [
        verdict.word for verdict in result.verdicts
    ]
    suite = ElementTree.fromstring(result.to_junit())
    outcomes = [verdict.word for verdict in result.verdicts]
    assert suite.get("failures") == str(outcomes.count("regression"))
    assert len(suite.findall("testcase/failure")) == outcomes.count("regression")
    assert len(suite.findall("testcase/skipped")) == outcomes.count("inconclusive")
    strict = ElementTree.fromstring(replace(result, strict=True).to_junit())
    assert not strict.findall("testcase/skipped")
    assert result.to_markdown().startswith("# regression: timm")


def test_repeated_reevaluation_adds_no_history_record(tmp_path):
    directory = str(tmp_path / "history")
    quantity = {"kind": "auc", "subject": "a, insertion", "tolerance": 0.02}
    quantity |= {"mean": 0.01, "low": 0.0, "high": 0.02}
    result = {"quantities": [quantity]}
    days = [f"2026-11-0{i}T00:00:00+00:00" for i in (1, 2, 3)]
    records, is_new = history.add_to_history(
        directory, history.build_history_record({"sides": 1}, result, days[0])
    )
    assert is_new and report.plot_trend(records) == ""
    repeated, is_new = history.add_to_history(
        directory, history.build_history_record({"sides": 1}, result, days[1])
    )
    assert not is_new and [(record["first"], record["last"]) for record in repeated] == [
        (days[0], days[1])
    ]
    extended, is_new = history.add_to_history(
        directory, history.build_history_record({"sides": 2}, result, days[2])
    )
    assert is_new and [record["first"] for record in extended] == [days[0], days[2]]
    picture = report.plot_trend(extended)
    assert "<svg" in picture and picture == report.plot_trend(extended)
    (tmp_path / "history" / "x.json").write_text("[1]")
    with pytest.raises(UsageError, match=r"x.json is not a record of a regression check"):
        history.read_history(directory)


def test_history_ends_with_a_checkpoint_that_was_rolled_back_to(tmp_path):
    additions = []
    for day, verdict in enumerate(["pass", "regression", "pass", "pass"], 1):
        result, now = {"quantities": [], "verdict": verdict}, f"2026-11-0{day}T00:00:00+00:00"
        record = history.build_history_record({"weights": verdict}, result, now)
        records, is_new = history.add_to_history(str(tmp_path), record)
        additions.append(is_new)
    assert additions == [True, True, True, False]
    assert [record["verdict"] for record in records] == ["pass", "regression", "pass"]


def test_wandb_receives_verdict_and_alert_and_its_failure_is_not_fatal(tmp_path, monkeypatch):
    base, other = (
        write_run(tmp_path / fingerprint, fingerprint, auc_probability=auc)
        for fingerprint, auc in (("f", 0.5), ("g", 0.4))
    )
    pair = [
        baselines.build_baseline(run, {}, name) for run, name in ((base, "main"), (other, "new"))
    ]
    result = build_result(*pair, decide_runs(other, base))
    wandb_run = SimpleNamespace(
        summary={}, alerts=[], entity=None, step=0, dir=str(tmp_path / "files")
    )
    wandb_run.finish = wandb_run.define_metric = wandb_run.log = lambda *arguments, **options: None
    wandb_run.config = SimpleNamespace(update=lambda *arguments, **options: None)
    wandb_run.alert = lambda **arguments: wandb_run.alerts.append(arguments)
    monkeypatch.setattr(wandb, "init", lambda **options: wandb_run)
    mode = {"mode": "offline", "project": "p", "entity": None, "group": None, "tags": []}
    mode["private"] = False
    settings = {"out": str(tmp_path / "g"), "tracking": mode}
    log_history(settings, [result.to_dict()])
    assert wandb_run.summary["verdict"] == "regression"
    assert wandb_run.summary["auc/moxi_insertion_loss"] == pytest.approx(0.1)
    assert wandb_run.summary["auc/moxi_insertion/insertion_AUC"] == pytest.approx(0.4)
    (alert,) = wandb_run.alerts
    assert alert["level"] == "ERROR" and alert["title"].startswith("regression")
    log_history(settings, [result.to_dict() | {"verdict": x} for x in ("regression", "pass")])
    log_history(settings, [result.to_dict() | {"verdict": "inconclusive"}])
    assert [alert["level"] for alert in wandb_run.alerts] == ["ERROR", "WARN"]

    def fail_to_connect(**options):
        raise OSError("no network")

    monkeypatch.setattr(wandb, "init", fail_to_connect)
    log_history(settings, [result.to_dict()] * 2)
