"""A user lays out a table from stored rows, and later commands renew it."""

import re
from pathlib import Path
from statistics import fmean

import numpy as np
import pytest

from pixel_quorum import write_table
from pixel_quorum.api import load_comparison
from pixel_quorum.core.storage import Storage
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.sweep import CellRecord, save_cell_records
from tests.jobs.tables import parsers
from tests.support.commands import run_job_inline
from tests.support.latex import NEEDS_LATEX, check_latex_files
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

N_IMAGES, N_WRONG = 20, 8
GRADCAM = {"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"}
RISE = {"_target_": "pixel_quorum.attribution.methods.rise.Rise"}
FLAT = {"_target_": "pixel_quorum.attribution.methods.controls.AlmostFlat"}
FUNCTION = {
    "_target_": "pixel_quorum.attribution.methods.function.FunctionMethod",
    "function": "mine.py:ours",
    "name": "ours",
}
WITHOUT_IMAGES = ("gallery=0", "resamples=20", "grid=2")


def write_result(method, level, model="a", node=GRADCAM, noise=0.01, passes=10) -> list[dict]:
    """Store both curves of a method in the directory `run`, and return the rows."""
    fingerprint = f"{model}-{method}-{level}"
    rng = np.random.default_rng(list(fingerprint.encode()))
    columns = {"model": model, "order_fingerprint": f"order-{fingerprint}", "evaluations": passes}
    rows = [
        make_curve_row(f"{image:02}", fingerprint, method, objective=objective, **columns)
        | {"auc_probability": auc, "label": int(image >= N_WRONG)}
        for image, value in enumerate(level + noise * rng.normal(size=N_IMAGES))
        for objective, auc in (("insertion", value), ("deletion", 1 - value))
    ]
    write_parts("run", (rows, make_provenance(fingerprint, method, methods={method: node})))
    return rows


def average(rows, **labels) -> float:
    return fmean(x["auc_probability"] for x in rows if labels.items() <= x.items())


def read_marks(table) -> dict[str, str | None]:
    return {x["method"]: x["mark"] for x in table.values.to_pylist()}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_two_models_stand_side_by_side_with_their_costs_in_the_selected_order():
    levels = {("a", "x"): 0.7, ("a", "y"): 0.5, ("a", "z"): 0.9, ("b", "x"): 0.2, ("b", "y"): 0.4}
    rows = [
        row
        for (model, method), level in levels.items()
        for row in write_result(method, level, model, passes=1200)
    ]
    select = {"model": ["b", "a"], "method": ["y", "x"], "metric": ["regions", "passes", "seconds"]}
    names = {"b": "B & co", "x": "Ours", "regions": "AUC"}
    table = write_table("run", "t", columns=["model", "objective"], select=select, names=names)
    shown = parsers.parse_markdown(table.markdown)
    assert [re.sub("[↑↓‡]", "", x).strip() for x in shown.headings[1:]] == [
        f"{model}, {quantity}"
        for model in ("B & co", "a")
        for quantity in ("AUC, insertion", "AUC, deletion", "passes", "seconds")
    ]
    for line, method in zip(shown.rows, "yx", strict=True):
        for start, model in ((1, "b"), (5, "a")):
            for cell, objective in zip(line[start:], ("insertion", "deletion"), strict=False):
                mean = average(rows, model=model, method=method, objective=objective)
                assert cell.startswith(f"{mean:.3f} ±")
                assert (parsers.BOLD in cell) == ((model, method) in {("a", "x"), ("b", "y")})
            assert line[start + 2 : start + 4] == ["1,200", "0.500"]
    assert shown.rows[1][0] == "Ours" and r"{c}{B \& co}" in table.latex
    assert Path(table.path).read_text() == table.latex


def test_subsets_stand_side_by_side_and_no_other_file_changes():
    rows = write_result("x", 0.6, noise=0.1)
    run_job_inline("aggregate", "out=run", *WITHOUT_IMAGES)
    before = {x: x.read_bytes() for x in Path("run").rglob("*") if x.is_file()}
    layout = ("table.columns=subset", "table.select.subset=[all,wrong]", "label_check=skip")
    run_job_inline("aggregate", "out=run", "table.name=results", *layout)
    assert all(path.read_bytes() == content for path, content in before.items())
    records = parse_csv(Path("run/tables/custom/results.csv").read_text())
    assert [(x["subset"], x["n"]) for x in records] == [("all", "20")] * 2 + [("wrong", "8")] * 2
    for record in records:
        labels = {"objective": record["objective"]}
        labels |= {"label": 0} if record["subset"] == "wrong" else {}
        assert float(record["value"]) == pytest.approx(average(rows, **labels))
    markdown = Path("run/tables/custom/results.md").read_text()
    assert "| images | 20 | 20 | 8 | 8 |" in markdown


def test_a_grid_is_in_numerical_order_has_one_best_value_and_includes_a_later_run():
    levels = {(128, 0.5): 0.5, (128, 0.25): 0.6, (32, 0.5): 0.8, (32, 0.25): 0.3, (64, 0.5): 0.4}
    rows = {
        place: write_result("rise", level, node=RISE | {"forwards": place[0], "keep": place[1]})
        for place, level in levels.items()
    }
    write_result("gradcam", 0.55)
    axes = ("methods.rise.forwards", "methods.rise.keep")
    cells = [
        CellRecord(
            dict(zip(axes, map(str, place), strict=True)),
            {"rise": own[0]["fingerprint"], "gradcam": "a-gradcam-0.55"},
        )
        for place, own in list(rows.items())[:4]
    ]
    save_cell_records(Storage("run"), cells)
    select = {"method": "rise", "objective": "insertion"}
    table = write_table("run", "grid", rows=axes[0], columns=axes[1], select=select)
    shown = parsers.parse_markdown(table.markdown)
    assert shown.headings == ["forwards", "keep=0.25", "keep=0.5"]
    means = {place: f"{average(own, objective='insertion'):.3f}" for place, own in rows.items()}
    assert [[cell[:5] for cell in line] for line in shown.rows] == [
        [str(n), *(means.get((n, keep), "-") for keep in (0.25, 0.5))] for n in (32, 64, 128)
    ]
    assert table.markdown.count(f"**{means[32, 0.5]}") == table.latex.count("textbf") == 1
    assert "has no stored result" in table.latex and "too few" not in table.latex

    added = {
        x["method"]: x["value/forwards=64, keep=0.5"]
        for x in load_comparison("run").cells.to_pylist()[:2]
    }
    assert f"{added['rise']:.3f}" == means[64, 0.5] and added["gradcam"] == pytest.approx(
        0.55, abs=0.01
    )


def test_a_subset_of_a_few_images_is_called_too_small(monkeypatch):
    monkeypatch.setitem(globals(), "N_WRONG", 4)
    write_result("x", 0.6)
    write_result("y", 0.3)
    table = write_table("run", "t", columns="subset", select={"subset": ["all", "wrong"]})
    assert "Fewer than 6 images are too few for a conclusion." in table.latex
    assert "no stored result" not in table.latex


def test_leaving_out_rivals_changes_no_verdict():
    """Alone, the lead of x over y is significant, but not among five methods."""
    noise = np.tile([0.1, -0.1], N_IMAGES // 2)
    for method, aucs in {"x": 0.562 + noise, "y": 0.5 + 0 * noise}.items():
        rows = [
            make_curve_row(f"{i:02}", method, method, model="a", auc_probability=x)
            for i, x in enumerate(aucs)
        ]
        write_parts("run", (rows, make_provenance(method, method, methods={method: GRADCAM})))
    select = {"method": ["x", "y"], "objective": "insertion"}
    assert read_marks(write_table("run", "t", select=select)) == {"x": "best", "y": None}
    for method, level in {"u": 0.57, "v": 0.55, "w": 0.53}.items():
        write_result(method, level, noise=0.15)
    assert read_marks(write_table("run", "t", select=select)) == {"x": "best", "y": "tie"}
    differences = load_comparison("run", against="y").differences.to_pylist()
    assert {x["verdict"] for x in differences if x["method"] == "x"} == {"not told apart"}


def test_a_function_that_declares_its_search_wins_only_its_other_curve():
    write_result("ours", 0.8, node=FUNCTION | {"fill": "zero", "optimises": "insertion"})
    write_result("x", 0.6)
    write_result("y", 0.4)
    (ours, *_) = load_comparison("run").table.to_pylist()
    flags = [
        ours[f"{x} AUC over patches/{y}"]
        for x in ("insertion", "deletion")
        for y in ("optimised", "mark")
    ]
    assert flags == [True, None, False, "best"]
    select = {"method": ["x", "y"], "objective": "insertion"}
    assert read_marks(write_table("run", "t", select=select)) == {"x": "best", "y": None}


@NEEDS_LATEX
def test_a_later_report_renews_a_table_with_its_own_statistics_and_adds_a_needed_axis(caplog):
    write_result("x", 0.6)
    write_result("flat", 0.3, node=FLAT)
    run_job_inline("aggregate", "out=run", "table.name=mine", "confidence=0.9")
    write_table("run", "edited")
    Path("run/tables/custom/edited.txt").write_text("my notes")
    rows = write_result("x", 0.4, model="b")
    run_job_inline("aggregate", "out=run", *WITHOUT_IMAGES, "display_names.x=Ours")
    shown = parsers.parse_markdown(Path("run/tables/custom/mine.md").read_text())
    assert [line[0] for line in shown.rows] == ["Ours", "best control"]
    assert shown.headings[3].startswith("b, ") and "90% interval" in shown.caption
    assert shown.rows[0][3].startswith(f"{average(rows, objective='insertion'):.3f}")
    assert Path("run/tables/custom/edited.txt").read_text() == "my notes"
    assert "tables/custom/edited is not renewed" in caplog.text
    check_latex_files("run")


@pytest.mark.parametrize(
    ("layout", "message"),
    [
        ({"name": "../results"}, "needs a name of letters"),
        ({"rows": "modle"}, "no axis modle"),
        ({"rows": "metric"}, "The axis metric occurs twice"),
        ({"select": {"method": ["x", "lime"]}}, "no method lime. Choose among x"),
        ({"select": {"subset": "hard"}}, "no such subset"),
        ({"names": {"resnet": "ResNet"}}, "table.names.resnet: No axis and no value"),
    ],
)
def test_a_wrong_layout_is_explained_and_writes_nothing(layout, message):
    write_result("x", 0.6)
    with pytest.raises(UsageError, match=message):
        write_table("run", **{"name": "t"} | layout)
    assert not Path("run/tables").exists()
