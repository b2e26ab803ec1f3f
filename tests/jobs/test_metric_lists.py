"""A list of metrics works in every command, in sweeps and in regression checks."""

import json
import re
import shutil
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from pixel_quorum import load_comparison
from pixel_quorum.core.storage import open_rows
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import run
from tests.support import paper
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
METHODS = "methods=[mine.py:ours,saliency]"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(8)


def read_mean(out, **where):
    rows = pq.read_table(f"{out}/results").to_pylist()
    return np.mean([row["value"] for row in rows if where.items() <= row.items()])


@pytest.mark.parametrize(
    ("text", "argument", "names"),
    [
        ("[regions, sanity]", "metrics.sanity.seed=1", ["regions", "sanity"]),
        ("[Drop (%): average_drop, mine.py:kept]", "retry=none", ["Drop (%)", "kept"]),
        ("{Δ: regions, Σ: sanity}", "metrics.Σ.seed=1", ["Δ", "Σ"]),
        ("[regions, sanity]", "metrics=[pointing]", ["pointing"]),
        ("{regions: {read: logit}}", "metrics=[pointing]", ["pointing"]),
    ],
)
def test_an_experiment_lists_metrics_unless_the_command_does(text, argument, names, tmp_path):
    Path("saved/experiment").mkdir(parents=True)
    Path("saved/experiment/paper.yaml").write_text(f"metrics: {text}\n", "utf8")
    search_path = f"hydra.searchpath=[file://{tmp_path}/saved]"
    settings = run.main.settings(["photos", search_path, "experiment=paper", argument])
    assert list(settings["metrics"]) == names
    assert "seed" not in argument or settings["metrics"][names[1]]["seed"] == 1


@pytest.mark.slow
def test_each_setting_of_a_metric_has_its_own_column(without_report):
    paper.run("-m", METHODS, "metrics=[mine.py:kept]", "metrics.kept.share=0.1,0.9")
    table = {row["method"]: row for row in load_comparison("run").table.to_pylist()}
    for share in (0.1, 0.9):
        paper.run(METHODS, "metrics=[mine.py:kept]", f"metrics.kept.share={share}", f"out={share}x")
        expected = read_mean(f"{share}x", method="ours")
        assert table["ours"][f"kept(share={share})"] == pytest.approx(expected)


@pytest.mark.thorough
def test_the_table_of_a_sweep_shows_a_metric_without_a_curve_once():
    paper.run("-m", "methods=[gradcam]", "metrics=[sparseness]", "players.grid=2,4")
    heading = Path("run/tables/sweep.txt").read_text().splitlines()[1]
    assert re.split("  +", heading) == ["players.grid", "Grad-CAM: sparseness, patches", "images"]
    assert "deletion sparseness" in Path("run/tables/sweep.csv").read_text()


def test_a_renamed_metric_keeps_its_rows_and_gets_all_characters_of_its_name():
    paper.run("methods=[saliency]", "metrics=[mine.py:kept]", "report=false")
    paper.run(METHODS, "metrics=[Area@0.5 (%)=mine.py:kept,Ins%2FDel=regions]")
    table = load_comparison("run").table
    assert table.column_names[1] == "Area@0.5 (%)"
    assert table["Area@0.5 (%)"].null_count == 0
    assert "insertion Ins/Del over patches" in table.column_names
    assert "Area@0.5" in Path("run/tables/results.tex").read_text()
    assert Path("run/tables/results.md").read_text().count("| Area@0.5") == 1


def test_a_repeat_with_built_in_metrics_loads_no_model(without_report, monkeypatch, capsys):
    arguments = ("run", "report=false", "photos", "model=timm", "model.name=test_resnet", "out=run")
    arguments += ("model.weights=random", "dataset.limit=1", "players.grid=2", "cluster.actors=0")
    arguments += ("methods=[saliency]", "metrics=[regions,sparseness]", "tracking=disabled")
    assert run_job_inline(*arguments) == 0
    monkeypatch.delattr("pixel_quorum.studies.base.work.load_configured_model")
    assert run_job_inline(*arguments) == 0
    assert "nothing to compute" in capsys.readouterr().out


def test_a_sweep_replaces_its_estimates(without_report):
    for points in (1, "null"):
        paper.run("-m", "methods=[saliency]", "masking=zero,black", f"curve_points={points}")
    assert pq.read_table("run/results")["measure"].to_pylist() == ["auc_probability"] * 32


def test_a_limit_restricts_the_table_and_keeps_the_other_images_estimates(without_report):
    paper.run("methods=[saliency]", "curve_points=1")
    paper.run("methods=[saliency]", "dataset.limit=2")
    assert pq.read_table("run/results").num_rows == 2 * (8 + 2)
    paper.run("methods=[saliency]", "curve_points=1", "dataset.limit=3")
    assert len(open_rows("run", CURVES, "last").read()) == 2 * 3


def test_a_search_optimises_the_first_metric(without_report, capsys):
    search = ("-m", "sweep=optuna", "sweep.trials=1", "metrics.logit.unit=2,3")
    paper.run(*search, "methods=[saliency]", "metrics=[mine.py:logit,regions]")
    output = capsys.readouterr().out
    assert "the metric logit" in output
    assert f"trial 0: value {read_mean('run', judge='logit'):.4f}" in output


def test_early_stopping_uses_the_first_metric(without_report, capsys):
    until = (METHODS, "until=decided", "until.method=ours", "until.against=saliency")
    paper.run(*until, "metrics=[smdl_iclr,regions]")
    assert "the metric smdl_iclr" in capsys.readouterr().out
    paper.run(*until, "metrics=[smdl_iclr]", "out=alone")
    expected = json.loads(Path("alone/decision.json").read_text())
    assert json.loads(Path("run/decision.json").read_text()) == expected
    with pytest.raises(UsageError, match="sanity has no curve"):
        paper.run(*until, "metrics=[sanity,regions]")


@pytest.mark.slow
@pytest.mark.parametrize("unit", [1e-4, pytest.param(1e4, marks=pytest.mark.thorough)])
def test_a_regression_check_finds_a_loss_in_the_last_metric_at_any_scale(unit, without_report):
    metrics = ("metrics=[regions,average_drop,mine.py:logit]", f"metrics.logit.unit={unit}")
    paper.run("methods=[saliency]", *metrics, "curve_points=1")
    paper.promote()
    for offset, worse in [(-0.01, []), (1, []), (-1, ["logit"])]:
        paper.write_weights("new.pth", 0.1, offset)
        status, tested = paper.check("new.pth", "tolerance.flips=null")
        assert [row["kind"] for row in tested if row["word"] != "pass"] == worse
        assert status == (3 if worse else 0)
    kinds = sorted(row["kind"] for row in tested if row["method"])
    assert kinds == ["average_drop", "logit", "orders", "orders", "regions"]
    assert (
        paper.check("new.pth", "tolerance.flips=null", f"tolerance.metrics.logit={2 * unit}")[0]
        == 0
    )
    with pytest.raises(UsageError, match="Use one of average_drop, logit, regions"):
        paper.check("new.pth", "tolerance.metrics.logits=1")


@pytest.mark.slow
def test_a_baseline_outlives_its_directory_and_an_older_one_stops_the_check(without_report):
    paper.run(METHODS)
    paper.promote()
    expected = paper.check("second.pth")
    pointer = json.loads(Path("baselines/main.json").read_text())
    Path("baselines/older.json").write_text(json.dumps(pointer | {"rows": ""}))
    paper.write_code(method=-1)
    for weights in ("second.pth", "first.pth"):
        paper.run(METHODS, f"model.weights={weights}")
        with pytest.raises(UsageError, match="No rows of ours remain"):
            paper.check("second.pth", "baseline=older")
    shutil.rmtree("run")
    assert paper.check("second.pth", out="again") == expected


@pytest.mark.slow
def test_accepting_a_checkpoint_keeps_the_metrics_of_a_baseline():
    paper.run("methods=[saliency]", "metrics=[regions,Top $=mine.py:kept]", "report=false")
    paper.promote()
    paper.promote("baseline=curves", "+where.judge=regions")
    paper.check("second.pth", "baseline=curves")
    with pytest.raises(UsageError, match="against curves, which has other metrics"):
        paper.promote("out=nights", "accept=inconclusive")
    for _ in range(2):
        _, tested = paper.check("second.pth", "gallery=2")
        assert {"regions", "Top $"} < {row["kind"] for row in tested}
        paper.promote("out=nights", "accept=inconclusive")
    assert {row["mean"] for row in tested} == {0}
    assert len(list(Path("baselines/main.rows").iterdir())) == 2


def test_the_default_metric_takes_settings_as_if_it_were_listed():
    assignment = "metrics.regions.read=log_odds"
    settings = run.main.settings(["a/", assignment])
    assert settings == run.main.settings(["a/", "metrics=[regions,imputed]", assignment])
    assert settings["metrics"]["regions"]["read"] == "log_odds"


def test_each_further_masking_has_its_own_settings_which_a_sweep_can_vary(without_report):
    maskings = ("curve_maskings=[blur,soft=blur]", "curve_maskings.soft.sigma=1,2")
    paper.run("-m", "methods=[saliency]", *maskings)
    names = set(pq.read_table("run/results")["curve_masking"].to_pylist())
    assert names == {"zero", "blur", "blur(sigma=1)", "blur(sigma=2)"}


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("judge=pointing", "judge: There is no such setting"),
        ("masking@curve_masking=blur", "curve_masking: There is no such setting"),
        ("curve_maskings=[blurr]", "There is no masking blurr. Use one of blur"),
        ("curve_maskings.blur.sigma=2", r"not among curve_maskings=\[\]"),
        ("metrics=[]", "metrics is empty"),
    ],
)
def test_a_list_is_the_only_way_to_choose_metrics_and_further_maskings(argument, message):
    with pytest.raises(UsageError, match=message):
        paper.run(argument)


@pytest.mark.parametrize("sweep", [[], ["-m", "masking=zero,black"]])
def test_a_run_without_a_report_stores_only_its_rows(sweep, capsys):
    paper.run("methods=[saliency]", "report=false", *sweep)
    assert pq.read_table("run/results").num_rows == 16 * (2 if sweep else 1)
    assert not [*Path("run").glob("report"), *Path("run").glob("summary.*")]
    assert capsys.readouterr().out.endswith("next: pixel-quorum aggregate out=run\n")


@pytest.mark.parametrize("spelling", [[], ["metrics=[regions]"], ["metrics=[energy]"]])
def test_a_setting_of_a_metric_that_the_run_lacks_is_refused(spelling):
    with pytest.raises(UsageError, match=r"metrics\.pointing"):
        run.main.settings(["a/", *spelling, "metrics.pointing.tolerance=0"])
