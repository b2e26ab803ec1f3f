"""`curve_points` gives estimates, says so, and the same command without it completes the curves."""

import json
import math
import shutil
from contextlib import chdir
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.api import load_comparison
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import aggregate, reevaluate, verify
from pixel_quorum.reevaluation.baselines import load_baseline
from pixel_quorum.runtime.tracking.metadata import sanitize_name
from tests.jobs.test_run_metrics import capture, read_rows, read_table, run_and_count
from tests.support import pets
from tests.support.wandb_files import read_wandb_runs

SETTINGS = ("metrics=[regions,rise,srg,energy]", "players.grid=4")
POINTS = "curve_points=3"


@pytest.fixture(scope="module")
def outputs(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("project")):
        pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 2)
        torch.save(pets.network().state_dict(), "pets.pth")
        yield {
            "few": run_and_count(*SETTINGS, POINTS, "out=few", "tracking=offline")[0],
            "whole": run_and_count(*SETTINGS, "out=whole")[0],
        }


def pair_rows(judge):
    """Return each estimate of a metric beside the row with the whole curve."""
    few, whole = (
        {
            (row["key"], row["method"], row["objective"]): row
            for row in read_rows(out).values()
            if row["judge"].startswith(judge)
        }
        for out in ("few", "whole")
    )
    assert few.keys() == whole.keys() and len(few) == 4 * 3 * 2
    return [(few[name], whole[name]) for name in few]


@pytest.mark.parametrize(("judge", "stride"), [("regions", 5), ("pixel_steps", 6)])
def test_the_value_is_the_estimate_from_shared_points_of_the_whole_curve(outputs, judge, stride):
    kept_by_image = {}
    for few, whole in pair_rows(judge):
        assert few["measure"] == "estimated_auc_probability"
        if (judge, few["method"]) == ("regions", "moxi_fast"):
            assert few["stride"] is None and few["probability"] == whole["probability"]
            assert (few["value"], few["flip"]) == (whole["value"], whole["flip"])
            continue
        x, y = np.array(whole["fraction"]), np.array(whole["probability"])
        kept = np.searchsorted(x, few["fraction"]).tolist()
        assert kept == kept_by_image.setdefault(few["key"], kept) and len(kept) == 3 + 2
        assert few["probability"] == pytest.approx(y[kept], abs=1e-5)
        above_line = y - (y[0] + x * (y[-1] - y[0]))
        area_above = sum(above_line[i] * (x[i + 1] - x[i - 1]) / 2 for i in kept[1:-1])
        assert few["value"] == pytest.approx((y[0] + y[-1]) / 2 + stride * area_above, abs=1e-5)
        assert few["auc_probability"] is few["auc_top1"] is None
        assert (few["stride"], few["flip"]) == (stride, None)


def test_an_estimate_of_whole_curves_has_their_interval(outputs):
    """A search knows its whole curve, so its estimates are its AUCs."""
    few, whole = (
        [
            row[bound]
            for row in pq.read_table(f"{out}/summary.parquet").to_pylist()
            if (row["method"], row["metric"], row["subset"]) == ("moxi_fast", "regions", "all")
            for bound in ("value_low", "value_high")
        ]
        for out in ("few", "whole")
    )
    assert len(few) == 4 and np.clip(few, 0, 1) == pytest.approx(whole, abs=1e-5)


def test_every_output_calls_the_result_an_estimate(outputs):
    files = ("tables/results.tex", "tables/results.md", "report/index.html")
    for text in (outputs["few"], *(Path("few", name).read_text() for name in files)):
        assert "The estimates use about 3 points" in " ".join(text.split())
    assert "estimated without bias" in Path("few/report/index.html").read_text()
    record = read_table("few")["saliency"]
    assert {"estimated insertion AUC over patches", "estimated deletion rise", "energy"} <= set(
        record
    )
    assert record["estimated deletion srg over patches/more_is_better"] == "True"
    assert record["estimated deletion rise/more_is_better"] == "False"


def test_the_summary_leaves_out_what_needs_a_whole_curve(outputs):
    summaries = pq.read_table("few/summary.parquet", filters=[("method", "=", "saliency")])
    for row in summaries.to_pylist():
        assert math.isfinite(row["value"])
        for name in ("auc_probability", "auc_top1", "flip", "highest_100", "least_removed"):
            assert row[name] is None or math.isnan(row[name]), name


def test_estimates_have_mean_curves_and_a_metric_without_a_curve_has_none(outputs):
    few, whole = (pq.read_table(f"{out}/curves.parquet").to_pandas() for out in ("few", "whole"))
    assert not few["mean"].isna().any() and not whole["is_estimate"].any()
    assert few["judge"].nunique() == 3 and not few["judge"].str.startswith("energy").any()
    few, whole = (x[x["judge"].str.startswith("regions")] for x in (few, whole))
    assert (few["is_estimate"] == (few["method"] != "moxi_fast")).all()
    assert (few["is_coarse"] == few["is_estimate"]).all()
    pairs = few.merge(whole, on=["method", "objective", "subset", "quantity", "fraction"])
    assert len(pairs) == len(few)
    exact = pairs[pairs["fraction"].isin([0, 1]) | ~pairs["is_estimate_x"]]
    assert exact["mean_x"].tolist() == pytest.approx(exact["mean_y"].tolist(), abs=1e-4)


def test_wandb_gets_the_points_of_estimated_curves(outputs):
    run = read_wandb_runs("few")[-1]
    history = [record["item"] for record in run["history"]]
    points = pq.read_table("few/curves.parquet").to_pandas()
    points = points.query("subset == 'all' and quantity == 'probability' and is_estimate")
    for (objective, title), curve in points.groupby(["objective", "title"]):
        key = sanitize_name("key", f"curve/{objective}/{title}/probability")
        logged = [[x["fraction"], x[key], x[f"{key}_low"]] for x in history if key in x]
        np.testing.assert_allclose(logged, curve[["fraction", "mean", "low"]])
    assert len(points) and "too few images" in run["state"]["summary"]["curves/estimates"]


@pytest.mark.slow
def test_the_command_without_the_setting_completes_the_curves_without_a_search(outputs):
    shutil.copytree("few", "later", ignore=shutil.ignore_patterns("wandb"))
    run_and_count(*SETTINGS, "out=later", "dataset.limit=1")
    assert read_rows("few").keys() <= read_rows("later").keys()
    _, counts = run_and_count(*SETTINGS, "out=later")
    assert set(counts) == {"Saliency"}  # Rows hold only a small copy of its heatmap.
    later, whole = (
        {name: row["value"] for name, row in read_rows(out).items()} for out in ("later", "whole")
    )
    assert later == pytest.approx(whole, abs=1e-5)
    printed = capture(aggregate, "out=later", "tracking=disabled", "gallery=0")
    for mark in ("The estimates use", "estim."):
        assert mark in outputs["few"] and mark not in printed
    assert "later is whole" in capture(verify, "out=later")


@pytest.mark.slow
def test_only_a_baseline_without_a_copy_follows_its_estimates_to_the_whole_curves(outputs):
    settings = ("methods=[saliency]", "players.grid=4", "out=promoted")
    run_and_count(*settings, POINTS)
    capture(reevaluate, "promote=true", "baseline=main", "out=promoted", "plugins=[tests]")
    pointer = json.loads(Path("baselines/main.json").read_text())
    Path("baselines/older.json").write_text(json.dumps(pointer | {"rows": ""}))
    estimated = load_baseline("baselines", "main", CURVES, {})
    run_and_count(*settings)
    assert load_baseline("baselines", "main", CURVES, {}) == estimated
    whole = load_baseline("baselines", "older", CURVES, {})
    assert whole.images == 4 and whole.fingerprints != estimated.fingerprints

    run_and_count(*settings, "metrics=[energy]")  # Two sets of rows could now be the replacement.
    with pytest.raises(UsageError, match="No rows of saliency remain"):
        load_baseline("baselines", "older", CURVES, {})


@pytest.mark.slow
def test_sweeps_joins_and_regression_checks_have_estimated_curves(outputs):
    def count_estimates(out):
        points = load_comparison(out, plugins=["tests"]).curves.to_pandas()
        assert points.equals(pq.read_table(f"{out}/curves.parquet").to_pandas())
        assert '"mark":"coarse estimate"' in Path(out, "report/index.html").read_text()
        return points.query("is_estimate")["fingerprint"].nunique()

    settings = ("methods=[saliency]", "metrics=[regions,sparseness]", "players.grid=4", POINTS)
    run_and_count(*settings, "masking=zero,black", "-m", "out=swept")
    assert count_estimates("swept") == 2
    run_and_count(*settings, "masking=blur", "out=blurred")
    capture(aggregate, "join=[swept,blurred]", "out=joined", "plugins=[tests]", "tracking=disabled")
    assert count_estimates("joined") == 3

    check = ("baseline=estimates", "plugins=[tests]", "label_check=skip", "tracking=disabled")
    capture(reevaluate, "promote=true", "out=blurred", *check)
    torch.save({name: 1.01 * x for name, x in torch.load("pets.pth").items()}, "later.pth")
    capture(reevaluate, "model.weights=later.pth", "out=night", *check)
    capture(aggregate, "out=night", "plugins=[tests]", "tracking=disabled")
    assert count_estimates("night") == 1


def test_decisions_refuse_estimates(outputs):
    with pytest.raises(UsageError, match="Early stopping needs the AUCs of whole curves"):
        run_and_count(POINTS, "out=early", "until.method=saliency", "until.against=random_0")


def test_only_a_curve_that_lacks_points_is_called_estimated(outputs):
    metrics = ("metrics=[regions,smdl_iclr]", "metrics.smdl_iclr.insertion_steps=25")
    run_and_count(*metrics, "players.grid=3", "curve_points=8", "out=short")
    sampled = {(x["judge"][:5], x["objective"]) for x in read_rows("short").values() if x["stride"]}
    assert sampled == {("pixel", "insertion")}
    headings = Path("short/tables/results.md").read_text().partition("| method")[2].splitlines()[0]
    assert headings.count("estim") == 1 and "estimated insertion AUC, pixels" in headings
    assert Path("short/tables/results.csv").read_text().count("estimated deletion") > 1
