"""What a metric declares reaches its interval, title, protocol and regression tolerance."""

from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

import pytest

from pixel_quorum import load_comparison
from pixel_quorum.attribution.metrics import Measure
from pixel_quorum.curves.report import column_titles
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base import AggregationOptions
from tests.support import paper
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

CODE = """
def brightness(images, heatmaps):
    return 50 + images.mean()

brightness.title = "mean brightness"
brightness.definition = "the mean of all channels"
brightness.value_range = (0, 100)
brightness.tolerance = 0.03
"""


@pytest.mark.parametrize(
    "fields", [{"value_range": (1, 0)}, {"value_range": 1}, {"tolerance": 0}, {"scale": "1"}]
)
def test_impossible_declaration_is_refused(fields):
    with pytest.raises(UsageError, match=next(iter(fields))):
        Measure(**fields)


@pytest.mark.parametrize("is_declared", [True, False])
def test_stored_declaration_serves_a_plugin_that_cannot_be_imported(tmp_path, is_declared):
    columns = {"judge": "share", "measure": "share", "auc_probability": None}
    rows = [make_curve_row(key, "f", "a", value=1.0) | columns for key in "xyz"]
    metadata = make_provenance("f", "a", judge={"_target_": "gone.Share"})
    metadata["more_is_better"] = {"share": True}
    if is_declared:
        metadata["measures"] = {"share": {"title": "fair share", "value_range": [0, 1]}}
    rows[0]["value"] = 0.0
    summary = summarize_curves(write_parts(tmp_path, (rows, metadata)), AggregationOptions())
    (row,) = summary.rows
    assert (row["value_low"] >= 0 and row["value_high"] <= 1) == is_declared
    assert ("fair" in summary.document.tables["results"].heads[1]) == is_declared


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
def test_attributes_of_a_function_reach_the_table_and_the_regression_check(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(8)
    Path("mine.py").write_text(CODE)
    paper.run("methods=[saliency]", "metrics=[mine.py:brightness]")
    assert "mean brightness" in " ".join(repr(load_comparison("run")).split())
    report = Path("run/report/index.html").read_text()
    assert "The metric brightness is the mean of all channels." in report
    paper.promote()
    _, quantities = paper.check("second.pth")
    tested = {(x["measure"], x["tolerance"]) for x in quantities if x["kind"] == "brightness"}
    assert tested == {("mean brightness", 0.03)}


def test_a_definition_may_continue_on_the_next_line_of_its_preset(tmp_path, monkeypatch):
    (tmp_path / "metrics").mkdir()
    comments = "# The fall of the probability\n# without a quarter.\n# A remark.\n"
    (tmp_path / "metrics/mine.yaml").write_text(
        f"{comments}_target_: pixel_quorum.attribution.metrics.regions.Regions\n"
    )
    monkeypatch.setattr(column_titles, "CONF_DIR", tmp_path)
    presets = column_titles.read_presets.__wrapped__()
    assert presets["mine"].definition == "The fall of the probability without a quarter."


@dataclass(frozen=True, kw_only=True)
class Undeclared:
    """A plugin that gives its direction outside `measures`."""

    more_is_better: ClassVar = {"auc_probability": False}

    def forwards(self, n_players):
        return 0

    def judge(self, attribution, objective, game):
        yield from ()
        return {"measure": "auc_probability", "value": 0.5}


def test_stored_rows_keep_the_direction_of_a_plugin_that_lacks_measures(tmp_path):
    rows = [make_curve_row(key, "f", "a") for key in "xyz"]
    metadata = make_provenance("f", "a", judge={"_target_": f"{__name__}.Undeclared"})
    metadata["more_is_better"] = Undeclared.more_is_better
    run = write_parts(tmp_path, (rows, metadata))
    summary = summarize_curves(run, AggregationOptions(plugins=["tests"]))
    assert [row["objective"] for row in summary.rows] == ["insertion"]
    assert [score.more_is_better for score in summary.cell_scores] == [False]


def test_a_run_asks_for_the_measures_of_a_plugin_before_it_computes(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(2)
    Path("presets/metrics").mkdir(parents=True)
    Path("presets/metrics/mine.yaml").write_text(f"_target_: {__name__}.Undeclared\n")
    with pytest.raises(UsageError, match=r"Undeclared has an attribute more_is_better.* measures"):
        paper.run("--config-dir=presets", "methods=[random_0]", "metrics=[mine]")
    assert not list(Path().glob("run/results/*.parquet"))
