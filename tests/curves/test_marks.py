"""All outputs show the marks that the tests support, and a column's means share their images."""

import re

import numpy as np
import pytest

from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.runtime.sweep import CellRecord
from pixel_quorum.runtime.sweep.comparison import build_sweep_table, match_scores_to_cells
from pixel_quorum.studies.base import AggregationOptions
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

NOISE = np.random.default_rng(0).normal(0, 0.002, 24)
HARD = np.arange(24) < 8
NODES = {
    "flat": {"_target_": "pixel_quorum.attribution.methods.controls.AlmostFlat"},
    "random_0": {"_target_": "pixel_quorum.attribution.methods.random.Random", "seed": 0},
    "random_1": {"_target_": "pixel_quorum.attribution.methods.random.Random", "seed": 1},
}


def make_parts(values, prefix="", objectives=("insertion",), **labels):
    """Return the files of some methods from their values on the hard and on the easy images."""
    parts = []
    for number, (method, (hard, easy)) in enumerate(values.items()):
        node = NODES.get(method, {"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"})
        columns = {"order_fingerprint": method, **labels}
        rows = [
            make_curve_row(f"{image:02}", prefix + method, method, objective=objective, **columns)
            | {"auc_probability": value if objective == "insertion" else 1 - value}
            | ({"status": "failed", "error": "No gradient"} if np.isnan(value) else {})
            for image, value in enumerate(np.where(HARD, hard, easy) + np.roll(NOISE, number))
            for objective in objectives
        ]
        parts.append((rows, make_provenance(prefix + method, method, methods={method: node})))
    return parts


def summarize(out, parts, **options):
    options = AggregationOptions(resamples=200, grid=2, **options)
    return summarize_curves(write_parts(out, *parts), options)


def read_winners(summary):
    """Return the methods that are marked as the best, which all outputs must agree on."""
    results, html = summary.document.tables["results"], summary.build_section(0).html
    best = [row for row in results.records if "best" in row.values()]
    winners = [row["method"] for row in best if not row.get("is_control")]
    files = results.to_all_formats()
    assert re.findall(r"^(\w+) & \\textbf", files["tex"], re.MULTILINE) == winners
    assert re.findall(r"^\| (\w+) \| \*\*", files["md"], re.MULTILINE) == winners
    assert (
        re.findall(r"^(?!best )(\w+) +\(?[\d.]+\)?\*", summary.document.to_text(), re.MULTILINE)
        == winners
    )
    assert re.findall(r"<tr><td>(\w+)<td><b>", html.partition("</section>")[0]) == winners
    assert set(re.findall(r'For "insertion[^"]*", <b>(\w+)', html)) <= set(winners)
    tracked = summary.document.tables["results"].list_display_records()
    starred = [row["method"] for row in tracked if "*" in "".join(row.values())]
    assert starred == winners + ["best control"] * (len(best) > len(winners))
    return winners


def test_a_copy_that_differs_by_rounding_is_no_better_than_its_method(tmp_path):
    original, copy = make_parts({"original": (0.5, 0.7), "copy": (0.5, 0.7)})
    for _, provenance in (original, copy):
        provenance["config"]["judge"] = {"_target_": Regions.component_id, "pooling": "rank"}
    for row, copied in zip(original[0], copy[0], strict=True):
        copied["auc_probability"] = row["auc_probability"] + 1e-7 * (row["key"] == "00")
    records = summarize(tmp_path, [original, copy]).document.tables["results"].records
    assert ["best" in record.values() for record in records] == [True, True]


def read_column(summary, key=""):
    records = summary.document.tables["results"].records
    return {row["method"]: row[f"insertion AUC over patches{key}"] for row in records}


def drop_failed_rows(parts):
    return [([row for row in rows if row["status"] == "ok"], settings) for rows, settings in parts]


@pytest.mark.parametrize("select", [list, drop_failed_rows])
def test_a_method_does_not_gain_from_lacking_the_hard_images(tmp_path, select):
    values = {"whole": (0.1, 0.8), "fragile": (np.nan, 0.7), "poor": (0.1, 0.2)}
    summary = summarize(tmp_path, select(make_parts(values)))
    expected = pytest.approx({"whole": 0.8, "fragile": 0.7, "poor": 0.2}, abs=2e-3)
    assert read_column(summary) == expected
    assert {row["method"]: row["value"] for row in summary.rows} == expected
    standings = summary.extra_files["standings"].to_pylist()
    assert {row["method"]: row["mean"] for row in standings} == expected
    assert {row["n"] for row in [*summary.rows, *standings]} == {16}
    assert set(summary.extra_files["curves"]["n"].to_pylist()) == {16}
    assert {row["method"]: row["left_out"] for row in summary.rows}["whole"] == 8
    assert read_winners(summary) == ["whole"]
    assert "cover the same images" in " ".join(summary.document.to_text().split())


@pytest.mark.parametrize(
    ("select", "note"),
    [
        (list, "It has failed on 16 of 24 images. Too few images are left"),
        (drop_failed_rows, "It has only 8 images, too few"),
    ],
)
def test_a_method_with_few_images_gets_no_mean_and_costs_the_others_none(tmp_path, select, note):
    values = {"whole": (0.2, 0.8), "fragile": (0.99, np.nan), "poor": (0.1, 0.1)}
    summary = summarize(tmp_path, select(make_parts(values)))
    expected = {"whole": 0.6, "poor": 0.1, "fragile": np.nan}
    assert read_column(summary) == pytest.approx(expected, abs=2e-3, nan_ok=True)
    assert read_column(summary, "/n") == {"whole": 24, "poor": 24, "fragile": 0}
    assert read_winners(summary) == ["whole"]
    assert note in " ".join(summary.document.to_text().split())


def test_a_method_with_further_images_does_not_cost_the_others_their_means(tmp_path):
    values = {"long": (0.2, 0.9), "first": (0.5, np.nan), "second": (0.4, np.nan)}
    summary = summarize(tmp_path, drop_failed_rows(make_parts(values)))
    assert read_column(summary) == pytest.approx(
        {"long": 0.2, "first": 0.5, "second": 0.4}, abs=2e-3
    )


def test_methods_without_a_common_image_do_not_empty_the_table(tmp_path):
    summary = summarize(tmp_path, make_parts({"first": (0.9, np.nan), "second": (np.nan, 0.5)}))
    assert read_column(summary, "/n") == {"second": 16, "first": 0}
    assert read_winners(summary) == []


def test_a_pooled_ratio_covers_only_the_common_images(tmp_path):
    parts = make_parts({"whole": (0.5, 0.5), "fragile": (np.nan, 0.5)})
    for rows, _ in parts:
        for row, is_hard in zip(rows, HARD, strict=True):
            if row["status"] == "ok":
                row["counts"] = [0, 1000] if is_hard else [int(row["key"]), 40]
    expected = sum(range(8, 24)) / (16 * 40)
    assert list(read_column(summarize(tmp_path, parts)).values()) == pytest.approx([expected] * 2)


def test_parentheses_hide_no_tie(tmp_path):
    values = {"ours": (0.6, 0.6), "uneven": (0.01, 0.85), "flat": (0.5, 0.5)}
    summary = summarize(tmp_path, make_parts(values))
    assert read_column(summary, "/mark") == {"ours": "best", "uneven": "tie", "flat": None}
    assert read_column(summary, "/beats_controls")["uneven"] is False
    files = summary.document.tables["results"].to_all_formats()
    assert r"uneven & \underline{(0.5" in files["tex"] and "uneven | <ins>(0.5" in files["md"]
    assert "<u>(0.5" in summary.build_section(0).html
    assert re.search(r"uneven +\(0.5\d+\)~", summary.document.to_text())
    assert re.search(
        r"\(0.5\d+\)[^']*~", str(summary.document.tables["results"].list_display_records())
    )


def test_the_line_of_the_controls_shows_that_any_control_ties(tmp_path):
    values = {"ours": (0.6, 0.6), "flat": (0.58, 0.58), "random_0": (0.01, 0.85)}
    summary = summarize(tmp_path, make_parts(values))
    assert read_column(summary, "/mark") == {"ours": "best", "flat": None, "random_0": "tie"}
    assert re.search(r"best control +0.580~", summary.document.to_text())
    assert "cannot be told from it" in summary.document.tables["results"].title


def test_the_name_of_a_folder_changes_no_interval(tmp_path):
    def read_intervals(name):
        parts = make_parts({"a": (0.1, 0.8), "b": (0.7, 0.4)}, dataset=name, shard=name)
        summary = summarize(tmp_path / name, parts)
        bounds = [(row["value_low"], row["value_high"]) for row in summary.rows]
        chances = summary.extra_files["standings"]["probability_best"]
        return bounds, chances, summary.extra_files["curves"]["low"]

    assert read_intervals("photos") == read_intervals("copy")


def test_a_lucky_seed_does_not_stand_beside_the_best_mean(tmp_path):
    values = {"ours": (0.6, 0.6), "random_0": (0.7, 0.7), "random_1": (0.1, 0.1)}
    summary = summarize(tmp_path, make_parts(values))
    assert read_winners(summary) == ["ours"]
    assert "Random (2 seeds) & 0.400" in summary.document.tables["results"].to_all_formats()["tex"]


def test_each_cell_of_a_sweep_has_the_means_and_marks_of_its_table(tmp_path):
    values = {
        "a": {"steady": (0.1, 0.75), "uneven": (0.95, 0.7), "fragile": (np.nan, 0.3)},
        "b": {"steady": (0.6, 0.6), "uneven": (0.01, 0.85)},
    }
    parts = [part for model in values for part in make_parts(values[model], model, model=model)]
    cells = [CellRecord({"model": x}, {name: x + name for name in values[x]}) for x in values]
    table = summarize(tmp_path, parts, cells=cells).document.tables["cells"]
    assert {row[0]: [re.sub(r" ±\S+", "", x) for x in row[2:]] for row in table.rows} == {
        "steady": ["0.749*", "0.600*", "1.00"],
        "uneven": ["0.699", "0.570~", "2.00"],
        "fragile": ["0.300", "-", "-"],
        "images": ["16", "24", ""],
    }


@pytest.mark.parametrize(
    ("whole", "other", "marks"),
    [((0.1, 0.6), (np.nan, 0.55), "*"), ((0.6, 0.6), (0.01, 0.85), "*~")],
)
def test_a_swept_setting_wins_only_by_a_test_on_the_common_images(tmp_path, whole, other, marks):
    values = {"whole": whole, "other": other}
    cells = [CellRecord({"methods.x.mode": name}, {"x": name}) for name in values]
    scores = summarize(tmp_path, make_parts(values), cells=cells).cell_scores
    table = build_sweep_table(match_scores_to_cells(cells, scores))
    assert "".join(re.findall("[*~]", str(table.rows))) == marks and "*" in table.rows[0][1]


@pytest.mark.parametrize(
    ("other", "n_images", "n_ties"), [((np.nan, 0.55), 16, 0), ((0.01, 0.85), 24, 1)]
)
def test_the_table_of_maskings_follows_the_same_rules(tmp_path, other, n_images, n_ties):
    values = {"steady": (0.6, 0.6), "other": other}
    parts = [
        part
        for masking in ("zero", "blur")
        for part in make_parts(values, masking, ("insertion", "deletion"), curve_masking=masking)
    ]
    table = summarize(tmp_path, parts).document.tables["maskings"]
    assert [table.rows[row][0] for row, _ in table.bold_cells] == ["steady"]
    assert len(table.underlined_cells) == n_ties
    assert [record["n"] for record in table.records] == [n_images] * 2


def make_parts_with_control(flat, *args, **labels):
    """Return two methods and a control, which has the values `flat`."""
    return make_parts({"ours": (0.7, 0.7), "other": (0.3, 0.3), "flat": flat}, *args, **labels)


@pytest.mark.parametrize(
    ("flat", "winners", "sentence"),
    [
        ((0.1, 0.1), ["ours"], "ours is better than other and flat"),
        ((0.95, 0.55), ["ours"], "ours leads, but does not significantly beat all controls"),
        ((0.9, 0.9), [], "flat leads, but is itself a control"),
    ],
)
def test_only_a_method_that_beats_the_controls_is_called_better(tmp_path, flat, winners, sentence):
    summary = summarize(tmp_path, make_parts_with_control(flat))
    assert read_winners(summary) == winners
    assert sentence in summary.document.texts["verdict/insertion AUC"]
    texts = [summary.document.to_text(), summary.build_section(0).html]
    texts += summary.document.texts.values()
    assert ("is better than" in " ".join(texts)) == ("is better than" in sentence)


@pytest.mark.parametrize(("flat", "is_weak"), [((0.1, 0.1), False), ((0.95, 0.55), True)])
def test_the_lead_under_maskings_mentions_unbeaten_controls(tmp_path, flat, is_weak):
    objectives = ("insertion", "deletion")
    parts = [
        part
        for masking in ("zero", "blur")
        for part in make_parts_with_control(flat, masking, objectives, curve_masking=masking)
    ]
    text = summarize(tmp_path, parts).document.texts["maskings/leads"]
    assert ("but does not significantly beat all controls" in text) == is_weak


@pytest.mark.parametrize(("flat", "shown"), [((0.1, 0.1), "0.700*"), ((0.95, 0.55), "(0.700)*")])
def test_a_swept_setting_has_the_marks_of_the_main_table(tmp_path, flat, shown):
    cells = [CellRecord({"methods.x.mode": x}, {"x": x, "flat": "flat"}) for x in ("ours", "other")]
    summary = summarize(tmp_path, make_parts_with_control(flat), cells=cells)
    table = build_sweep_table(match_scores_to_cells(cells, summary.cell_scores))
    assert table.rows[0][1] == summary.document.tables["results"].rows[0][1]
    assert table.rows[0][1].startswith(f"{shown} ")


def test_only_the_order_that_the_main_table_shows_has_marks_without_a_curve(tmp_path):
    values = {"ours": (0.7, 0.7), "flat": (0.95, 0.55), "random_0": (0, 0), "random_1": (0, 0)}
    parts = make_parts(values, "", ("insertion", "deletion"))
    for _, metadata in parts:
        metadata["config"]["judge"] = {"_target_": "pixel_quorum.attribution.metrics.boxes.Boxes"}
    scores = summarize(tmp_path, parts).cell_scores
    assert {x.shown.value for x in scores if x.fingerprint == "ours"} == {"(0.700)", "0.300"}
