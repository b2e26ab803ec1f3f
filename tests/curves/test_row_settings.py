"""A column is a metric with all its settings, and a caption says what the table is about."""

import re
import shutil
from pathlib import Path

import pytest
from PIL import Image, ImageOps

from pixel_quorum import load_comparison
from pixel_quorum.curves.comparison.matching import match_rows
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.studies.base import AggregationOptions
from tests.support import paper
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

METRICS = "pixel_quorum.attribution.metrics"
TABLE = {
    "title": "Paper",
    "rows": [{"method": "a", "name": "A"}, {"method": "b", "name": "B"}],
    "columns": [{"head": "Score", "objective": "insertion", "read": "value"}],
}


def make_part(method, value, judge, label, name=None, measure=None, **config):
    fingerprint = f"{method}{value}"
    columns = {"judge": label, "measure": measure or label, "value": value}
    rows = [
        make_curve_row(key, fingerprint, method, order_fingerprint=method, **columns)
        | {"auc_probability": None, "label": int(key != "z")}
        for key in "xyz"
    ]
    metadata = make_provenance(fingerprint, method, judge=judge, **config)
    metadata["more_is_better"] = {columns["measure"]: True}
    metadata["metric_list"] = name and {"name": name, "names": [name], "inapplicable": {}}
    return rows, metadata


def score_masks(method, value, folder, name=None, **config):
    judge = {"_target_": f"{METRICS}.masks.Masks", "measure": "mask_energy", "folder": folder}
    return make_part(method, value, judge, "mask_energy", name, **config)


def score_function(method, value, name, **arguments):
    judge = {"_target_": f"{METRICS}.function.FunctionMetric", "function": f"mine.py:{name}"}
    judge |= {"name": name, "snapshot": "0123456789abcdef", "arguments": arguments}
    return make_part(method, value, judge, name, name)


def summarize(out, *parts, **options):
    options = AggregationOptions(resamples=10, grid=2, **options)
    return summarize_curves(write_parts(out, *parts), options)


def read_columns(summary):
    records = summary.document.tables["results"].records
    return {
        heading: {record["method"]: round(record[heading], 3) for record in records}
        for heading in records[0]
        if f"{heading}/mark" in records[0]
    }


@pytest.mark.parametrize(
    ("names", "headings"),
    [
        (("lesion", "organ"), ("lesion", "organ")),
        ((None, None), ("mask_energy(folder=small)", "mask_energy(folder=large)")),
        (("mask_energy",) * 2, ("mask_energy(folder=small)", "mask_energy(folder=large)")),
    ],
)
def test_each_folder_of_masks_has_a_column_in_every_output(tmp_path, names, headings):
    values = {"small": {"a": 0.1, "b": 0.2}, "large": {"a": 0.8, "b": 0.7}}
    parts = [
        score_masks(method, value, folder, name, table=TABLE)
        for folder, name in zip(values, names, strict=True)
        for method, value in values[folder].items()
    ]
    summary = summarize(tmp_path, *parts)
    assert read_columns(summary) == dict(zip(headings, values.values(), strict=True))
    assert len(set(summary.document.tables["results"].for_paper.heads)) == 4
    assert len({row["title"] for row in summary.rows}) == 4
    assert len([name for name in summary.numbers if name.endswith("/mask_energy")]) == 4
    assert len([name for name in summary.document.texts if name.startswith("verdict/")]) == 2
    assert len(summary.document.tables["results"].for_paper.bold_cells) == 2
    first = min(summary.document.tables["paper"].rows)
    assert sorted(cell[:3] for cell in first[1:]) == ["0.1", "0.8"]
    run = summary.run
    assert len(match_rows(run, run).indices_P) == 12


def test_a_renamed_metric_keeps_its_column(tmp_path):
    parts = score_masks("a", 0.1, "masks", "old"), score_masks("b", 0.2, "masks", "new")
    assert list(read_columns(summarize(tmp_path, *parts)).values()) == [{"a": 0.1, "b": 0.2}]


def test_a_function_is_identified_by_its_code_and_arguments(tmp_path):
    parts = [score_function("a", 0.1, "old", share=1), score_function("b", 0.2, "new", share=1)]
    parts += [score_function("a", 0.3, "new", share=2), score_function("b", 0.4, "new", share=2)]
    columns = read_columns(summarize(tmp_path, *parts)).values()
    assert sorted(columns, key=lambda x: x["a"]) == [{"a": 0.1, "b": 0.2}, {"a": 0.3, "b": 0.4}]


@pytest.mark.parametrize("name", ["regions", "pixel_steps", "mask_score", "forwards", "chefer_map"])
def test_the_name_of_a_metric_does_not_decide_its_kind(tmp_path, name):
    function = summarize(tmp_path / "function", score_function("a", 0.1, name))
    masks = summarize(tmp_path / "masks", score_masks("a", 0.1, "masks", name))
    for summary in (function, masks):
        ((heading, column),) = read_columns(summary).items()
        assert heading.startswith(name) and column == {"a": 0.1}
        assert summary.document.tables["results"].for_paper.heads[1].split()[0] == name
        assert "Hidden pixels" not in summary.document.texts["results/protocol"]
    assert "Add `controls`" not in function.document.to_text()
    assert "Add `controls`" in masks.document.to_text()


@pytest.mark.parametrize("points", [None, 4])
def test_the_default_metric_has_the_tables_of_its_preset(tmp_path, points):
    judge = {"_target_": f"{METRICS}.regions.Regions"}
    label = "regions at 4 points" if points else "regions"
    measure = "estimated_auc_probability" if points else "auc_probability"
    tables = []
    for name in (None, "regions"):
        parts = [
            make_part(method, value, judge, label, name, measure, curve_points=points)
            for method, value in {"a": 0.1, "b": 0.2}.items()
        ]
        summary = summarize(tmp_path / str(name), *parts)
        tables.append(
            {name: table.to_all_formats() for name, table in summary.document.tables.items()}
        )
    assert tables[0] == tables[1]


@pytest.mark.parametrize(
    ("subset", "images"),
    [
        ("all", "3 images of toy"),
        ("correct", "2 correctly classified images of toy"),
        ("wrong", "1 misclassified image of toy"),
        ("label:1", "2 images of toy whose label is 1"),
    ],
)
def test_every_caption_names_the_model_the_target_and_the_images(tmp_path, subset, images):
    targets = {"prediction": "the predicted class", "label": "the labelled class", 7: "the class 7"}
    parts = [
        score_masks(f"{method}{number}", (number + offset) / 10, "masks", target=target)
        for number, target in enumerate(targets)
        for offset, method in enumerate("ab")
    ]
    summary = summarize(tmp_path, *parts, subset=subset)
    stated = []
    for name, table in summary.document.tables.items():
        for extension in ("tex", "md"):
            pattern = f"Results for timm, explaining (.*?), on {images}"
            (target,) = re.findall(pattern, table.to_all_formats()[extension])
        if name.startswith("results"):
            stated.append(target)
            assert f"explaining {target}, on {images}" in summary.build_section(0).html
            assert all(
                text in summary.document.texts[f"{name}/protocol"] for text in (target, images)
            )
    assert stated == list(targets.values())


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread")
def test_a_regression_check_tests_each_folder_of_masks(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    for file in Path(shutil.copytree("masks", "others")).iterdir():
        ImageOps.invert(Image.open(file)).save(file)
    metrics = "metrics=[inside=mask_energy,outside=mask_energy]", "metrics.outside.folder=others"
    paper.run("methods=[saliency]", *metrics)
    (row,) = load_comparison("run").table.to_pylist()
    assert row["inside"] + row["outside"] == pytest.approx(1) and row["inside"] < 0.4
    paper.promote()
    _, quantities = paper.check("second.pth")
    assert {"inside", "outside"} <= {quantity["kind"] for quantity in quantities}


@pytest.mark.thorough
@pytest.mark.usefixtures("one_thread", "without_report")
def test_a_regression_check_tests_a_renamed_function_as_one_metric(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)
    paper.run("methods=[saliency]", "metrics=[old=mine.py:logit]")
    paper.run("methods=[gradcam]", "metrics=[new=mine.py:logit]")
    table = load_comparison("run").table
    assert table["new/n"].to_pylist() == [4, 4] and "old" not in table.column_names
    paper.promote()
    _, quantities = paper.check("second.pth")
    tested = [x for x in quantities if x["kind"] in ("old", "new")]
    assert len({x["kind"] for x in tested}) == 1 and all(x["mean"] < 0 for x in tested)
    assert {x["subject"].partition(",")[0] for x in tested} == {"saliency", "gradcam"}
