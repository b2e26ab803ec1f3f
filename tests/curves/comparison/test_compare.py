"""Test how the rows of two runs are paired, how their drift is measured, and what is written."""

import re
from itertools import product, zip_longest

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image
from scipy.stats import kendalltau, spearmanr

from pixel_quorum.analysis.report.document import Output
from pixel_quorum.attribution.metrics.direction import get_direction_sign
from pixel_quorum.curves.comparison.agreement import (
    SIMILARITIES,
    build_agreement_blocks,
    list_exceeded_thresholds,
    summarize_agreement,
)
from pixel_quorum.curves.comparison.drift import (
    DRIFT_SCHEMA,
    compute_drift,
    find_most_drifted_images,
)
from pixel_quorum.curves.comparison.matching import match_rows
from pixel_quorum.curves.comparison.names import DriftNames
from pixel_quorum.curves.comparison.order_similarity import Orders, compare_orders, compute_iou
from pixel_quorum.curves.comparison.reused_heatmaps import find_reused_heatmaps
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config.composition import load_preset
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SUMMARY_OPTIONS = {"confidence": 0.95}


def write_run(out, fingerprint="f", keys="abc", **columns):
    return write_parts(
        out,
        ([make_curve_row(k, fingerprint, **columns) for k in keys], make_provenance(fingerprint)),
    )


def compare_runs(run, other_run, **options):
    rows = compute_drift(match_rows(run, other_run, **options), 0.5)
    return rows, summarize_agreement(rows, **SUMMARY_OPTIONS)


def format_agreements(agreements):
    names = ("out", "against")
    return build_agreement_blocks(agreements, DriftNames(), names, Output.TERMINAL).to_text()


def get_similarities(agreement):
    return {name: agreement[name] for name in SIMILARITIES}


def test_identical_rows_agree_despite_different_fingerprints(tmp_path):
    pairs = match_rows(write_run(tmp_path / "one", "f"), write_run(tmp_path / "two", "g"))
    rows = compute_drift(pairs, 0.5)
    (agreement,) = summarize_agreement(rows, **SUMMARY_OPTIONS)
    assert agreement["n"] == 3 and set(get_similarities(agreement).values()) == {1.0}
    assert (
        agreement["difference"],
        agreement["low"],
        agreement["high"],
        agreement["largest"],
        agreement["loss"],
    ) == (0,) * 5
    assert (agreement["flips"], agreement["wrong"], agreement["right"]) == (0, 0, 0)
    assert pairs.unmatched == ({}, {}) and pairs.format_notes(("one", "two")) == []
    assert find_most_drifted_images(rows, 9) == []


@pytest.mark.parametrize(
    ("value", "other_value", "n_changed"), [(0.5, 0.5 + 5e-9, 0), (0.5, 0.501, 3), (5e-9, 1e-8, 3)]
)
def test_a_rounding_error_is_no_change_at_any_scale(tmp_path, value, other_value, n_changed):
    drift, (agreement,) = compare_runs(
        write_run(tmp_path / "one", auc_probability=value),
        write_run(tmp_path / "two", "g", auc_probability=other_value),
    )
    assert len(find_most_drifted_images(drift, 9)) == n_changed
    assert agreement["difference"] == pytest.approx(value - other_value, abs=0, rel=1e-6)


def test_the_terminal_warns_first_and_the_report_names_metrics_as_the_runs_do(tmp_path, capsys):
    imputed = "regions(masking=linear_imputation, pooling=rank) at 4 points"
    metrics = {
        "imputed": {"judge": imputed, "curve_masking": "linear_imputation", "stride": 2},
        "mosaic": {"judge": "mosaic", "measure": "mosaic", "value": 0.5, "auc_probability": None},
    }
    for out, target in (("one", "label"), ("two", "prediction")):
        parts = []
        for name, columns in metrics.items():
            columns = {"measure": "estimated_auc_probability", "value": 0.5} | columns
            rows = [
                make_curve_row("a", out + name, "gradcam", objective=x, players="grid2", **columns)
                for x in ("insertion", "deletion")
            ]
            judge = load_preset("metrics", name)
            stored = make_provenance(out + name, "gradcam", judge=judge, target=target)
            stored["config"]["curve_points"] = 4
            stored["metric_list"] = {"name": name, "names": list(metrics), "inapplicable": {}}
            parts.append((rows, stored))
        write_parts(tmp_path / out, *parts)
    assert run_job_inline("compare", f"out={tmp_path}/one", f"against={tmp_path}/two") == 0
    warning, _, _, heading, *lines = capsys.readouterr().out.splitlines()
    assert warning.startswith("warning") and "target is label" in warning
    assert heading.startswith("metric") and any(line.startswith("Grad-CAM") for line in lines)
    page = (tmp_path / "one" / "report" / "drift.html").read_text()
    differences, orders = re.findall("<table.*?</table>", page, re.DOTALL)[:2]
    assert re.findall(r"<tr[^>]*>\s*<td>([^<]*)<td>([^<]*)", differences) == [
        ("estimated deletion AUC, imputed patches", "Grad-CAM"),
        ("estimated insertion AUC, imputed patches", "Grad-CAM"),
        ("mosaic", "Grad-CAM"),
    ]
    assert "zero" not in differences and orders.count("Grad-CAM") == 1


def test_difference_on_a_single_image_has_no_interval(tmp_path):
    for keys, interval_text in (("a", "[-, -]"), ("abcdef", "[-1.00e-01, -1.00e-01]")):
        run = write_run(tmp_path / f"one{keys}", "f", keys=keys, auc_probability=0.5)
        _, agreements = compare_runs(
            run, write_run(tmp_path / f"two{keys}", keys=keys, auc_probability=0.6)
        )
        assert f"-1.00e-01 {interval_text}" in format_agreements(agreements)


def test_agreement_matches_a_worked_example(tmp_path):
    run = write_run(tmp_path / "one", keys="ab", order=[0, 1, 2, 3], auc_probability=0.5)
    rows = [
        make_curve_row("a", "g", order=[0, 1, 3, 2], auc_probability=0.7, flip=3, prediction=2),
        make_curve_row("b", "g", order=[0, 1, 2, 3], auc_probability=0.5),
    ]
    drift, (agreement,) = compare_runs(
        run, write_parts(tmp_path / "two", (rows, make_provenance("g")))
    )
    assert get_similarities(agreement) == pytest.approx(
        {
            "same_order": 0.5,
            "same_picks": 0.75,
            "parting": 0.75,
            "overlap": 1.0,
            "iou": (2 / 3 + 1) / 2,  # {0, 1} and {0, 1, 3}
            "spearman": 0.9,
            "kendall": (4 / 6 + 1) / 2,
        }
    )
    assert agreement["difference"] == pytest.approx(-0.1) and agreement["largest"] == pytest.approx(
        0.2
    )
    assert agreement["loss"] == pytest.approx(0.1) and agreement["low"] < -0.1 < agreement["high"]
    assert (agreement["flips"], agreement["wrong"], agreement["right"]) == (0.5, 0, 1)
    ((image_id, (row,)),) = find_most_drifted_images(drift, 9)
    assert image_id == ("s.tar", "a") and row["flipped"]
    assert (row["prediction"], row["against_prediction"]) == (1, 2)


def test_swapping_the_runs_negates_the_difference(tmp_path):
    run, other_run = (
        write_run(tmp_path / "one", keys="abcd"),
        write_run(tmp_path / "two", "g", keys="cde", seed=1),
    )
    (_, (forward,)), (_, (backward,)) = compare_runs(run, other_run), compare_runs(other_run, run)
    assert (
        get_similarities(forward) == get_similarities(backward)
        and forward["n"] == backward["n"] == 2
    )
    assert forward["difference"] == pytest.approx(-backward["difference"])
    assert forward["low"] == pytest.approx(-backward["high"])
    pairs = match_rows(run, other_run)
    assert pairs.unmatched == ({"moxi": 2}, {"moxi": 1})
    assert pairs.format_notes(("one", "two")) == [
        "one: 2 rows have no match in the other run: moxi (2).",
        "two: 1 row has no match in the other run: moxi (1).",
    ]


def test_unmatched_rows_are_counted_by_method_and_game(tmp_path):
    extra_parts = [([make_curve_row(k, "r", "rise") for k in "ab"], make_provenance("r", "rise"))]
    extra_parts += [([make_curve_row("a", "b", masking="blur")], make_provenance("b"))]
    run = write_parts(
        tmp_path / "one",
        ([make_curve_row(k, "f") for k in "ab"], make_provenance("f")),
        *extra_parts,
    )
    pairs = match_rows(run, write_run(tmp_path / "two", "g", keys="ab"))
    assert pairs.unmatched == ({"rise": 2, "moxi with masking blur": 1}, {})


def test_failed_rows_and_changed_images_are_skipped_with_a_note(tmp_path):
    rows = [
        make_curve_row("a", "g", content="1"),
        make_curve_row("b", "g", content="3"),
        make_curve_row("c", "g", status="failed", error="x"),
    ]
    run = write_parts(tmp_path / "one", (rows, make_provenance("g")))
    pairs = match_rows(run, write_run(tmp_path / "two", content="1"))
    assert len(pairs.indices_P) == 1
    assert pairs.format_notes(("one", "two")) == [
        "one: 1 row failed and is not compared.",
        "two: 1 row has no match in the other run: moxi (1).",
        "1 pairs of rows are not compared, because their image or label has changed.",
    ]


@pytest.mark.parametrize("name", [":classes", ":boxes", ":answer"])
def test_other_class_names_keep_a_pair_but_other_annotations_do_not(tmp_path, name):
    rows = [
        make_curve_row("a", "g", content=f"1 json=2 {name}=4"),
        make_curve_row("b", "g", content=f"1 json=5 {name}=4"),
    ]
    run = write_parts(tmp_path / "one", (rows, make_provenance("g")))
    pairs = match_rows(run, write_run(tmp_path / "two", content=f"1 json=2 {name}=3"))
    assert pairs.sides[0].rows["key"].take(pairs.indices_P).to_pylist() == ["a"]
    assert pairs.n_changed_pairs == 1


def test_method_with_two_settings_requires_a_filter(tmp_path):
    parts = [([make_curve_row("a", f)], make_provenance(f)) for f in ("ffffffff1", "gggggggg1")]
    mixed_run, run = write_parts(tmp_path / "both", *parts), write_run(tmp_path / "one")
    with pytest.raises(UsageError, match="two settings") as caught:
        match_rows(mixed_run, run)
    assert "ffffffff" in str(caught.value) and "gggggggg" in str(caught.value)
    assert len(match_rows(mixed_run, run, where=({"fingerprint": "gggggggg1"}, {})).indices_P) == 1
    with pytest.raises(
        UsageError, match=r"No row has fingerprint=h\. Use an existing value \(ffffffff1, gggg"
    ):
        match_rows(mixed_run, run, where=({"fingerprint": "h"}, {}))
    with pytest.raises(UsageError, match=r"no column colour\. Use one of dataset"):
        match_rows(mixed_run, run, where=({"colour": "red"}, {}))


def test_models_in_one_directory_are_compared_with_where_and_across(tmp_path):
    parts = [
        ([make_curve_row(k, f, model=model, seed=seed) for k in "abc"], make_provenance(f))
        for seed, (f, model) in enumerate((("f", "v1"), ("g", "v2")))
    ]
    mixed_run = write_parts(tmp_path / "both", *parts)
    where = ({"model": "v2"}, {"model": "v1"})
    with pytest.raises(UsageError, match=r"model is v2 and v1\. Add across=\[model\] to compare"):
        match_rows(mixed_run, mixed_run, where=where)
    rows, (agreement,) = compare_runs(mixed_run, mixed_run, where=where, across=["model"])
    assert agreement["model"] == "v2" and agreement["against_model"] == "v1"
    assert rows["against_fingerprint"].to_pylist() == ["f"] * 3
    assert "against model" in format_agreements([agreement])
    with pytest.raises(UsageError, match="two settings for the same images: model is v1 and v2"):
        match_rows(mixed_run, mixed_run, across=["model"])
    with pytest.raises(UsageError, match=r"across=\['modle'\]: Runs cannot .* Use one of model"):
        match_rows(mixed_run, mixed_run, across=["modle"])


def test_transferred_orders_are_not_matched_with_own_orders(tmp_path):
    parts = [
        ([make_curve_row("a", f, order_model=order_model)], make_provenance(f))
        for f, order_model in (("f", None), ("g", "vgg19"))
    ]
    pairs = match_rows(
        write_parts(tmp_path / "both", *parts), write_run(tmp_path / "one", "h", keys="a")
    )
    assert compute_drift(pairs, 0.5)["order_model"].to_pylist() == [None]
    assert pairs.unmatched[0] == {"moxi with order_model vgg19": 1}


@pytest.mark.parametrize(
    ("column", "value"), [("players", "grid7"), ("n_players", 16), ("dataset", "pets")]
)
def test_different_games_are_not_compared(column, value, tmp_path):
    run, other_run = write_run(tmp_path / "one"), write_run(tmp_path / "two", **{column: value})
    with pytest.raises(
        UsageError, match=rf"no row in common: {column} is .* and {value}\. Evaluate"
    ):
        match_rows(run, other_run)


def test_metrics_without_a_curve_are_compared_by_value(tmp_path):
    no_curve = dict.fromkeys(
        ("fraction", "probability", "top1", "auc_probability", "auc_top1", "flip")
    )

    def write_metric_run(out, fingerprint, value):
        return write_run(
            out, fingerprint, judge="mu", measure="mu_fidelity", value=value, **no_curve
        )

    run, other_run = (
        write_metric_run(tmp_path / "one", "f", 0.25),
        write_metric_run(tmp_path / "two", "g", 0.5),
    )
    rows, (agreement,) = compare_runs(run, other_run)
    assert agreement["measure"] == "mu_fidelity"
    assert agreement["difference"] == -0.25
    assert agreement["loss"] == 0.25
    assert rows["iou"].null_count == rows["auc_difference"].null_count == 3
    assert "+0.00" not in format_agreements([agreement])
    assert "-2.50e-01" in format_agreements([agreement])


@pytest.mark.parametrize(
    ("measure", "insertion", "deletion"),
    [
        ("auc_probability", 1, -1),
        ("mean_top1", 1, -1),
        ("auc_log_odds_least_first", -1, 1),
        ("mu_fidelity", 1, 1),
        ("auc_output", 1, -1),
        ("sanity", -1, -1),
    ],
)
def test_direction_depends_on_measure_and_objective(measure, insertion, deletion):
    assert get_direction_sign(measure, "insertion") == insertion
    assert get_direction_sign(measure, "deletion") == deletion


def compare_plainly(first: list[int], second: list[int], n_players: int) -> list[float]:
    if first == second:
        return [1] * 6
    is_same = [a == b for a, b in zip_longest(first, second)]
    ranks = [
        [order.index(x) if x in order else n_players for x in range(n_players)]
        for order in (first, second)
    ]
    n_top = n_players // 2
    return [
        *(0, np.mean(is_same), is_same.index(False) / len(is_same)),
        len({*first[:n_top]} & {*second[:n_top]}) / min(n_top, len(is_same)),
        *(
            test(*ranks).statistic if first and second else np.nan
            for test in (spearmanr, kendalltau)
        ),
    ]


@pytest.mark.parametrize("n_players", [4, 256, 514])
def test_similarities_of_whole_and_partial_orders_match_a_plain_loop(n_players):
    rng = np.random.default_rng(0)
    orders = [
        order[:length].tolist()
        for order in (rng.permutation(n_players) for _ in range(2))
        for length in (0, 1, n_players - 2, n_players)
    ]
    pairs = list(product(orders, repeat=2))
    sides = (Orders.from_lists(pa.array(side), n_players) for side in zip(*pairs, strict=True))
    np.testing.assert_allclose(
        np.transpose(compare_orders(*sides, 0.5)),
        [compare_plainly(*pair, n_players) for pair in pairs],
        atol=1e-12,
    )


def test_two_empty_sets_of_players_agree():
    assert compute_iou(np.array([[False], [True]]), np.zeros((2, 1), bool)).tolist() == [1, 0]


def test_only_exceeded_thresholds_are_listed(tmp_path):
    run = write_run(tmp_path / "one", order=[0, 1, 2, 3], auc_probability=0.5)
    other_run = write_run(
        tmp_path / "two", "g", order=[3, 2, 1, 0], auc_probability=0.6, prediction=0
    )
    _, agreements = compare_runs(run, other_run)
    no_thresholds = dict.fromkeys(("iou", "flips", "loss", "change"))
    assert list_exceeded_thresholds(agreements, no_thresholds) == []
    assert (
        list_exceeded_thresholds(agreements, {"iou": 0.0, "flips": 1.0, "loss": 0.2, "change": 0.2})
        == []
    )
    assert list_exceeded_thresholds(
        agreements, {"iou": 0.1, "flips": 0.9, "loss": 0.05, "spearman": -1.0}
    ) == [
        "moxi, insertion: iou 0 < 0.1 (fail_if.iou)",
        "moxi, insertion: flips 1 > 0.9 (fail_if.flips)",
        "moxi, insertion: loss 0.1 > 0.05 (fail_if.loss)",
    ]


def test_compare_writes_its_files_and_exits_with_3_beyond_a_threshold(tmp_path, capsys):
    image = Image.fromarray(np.arange(192, dtype=np.uint8).reshape(8, 8, 3))
    members = {f"{key}.png": encode(image, "PNG") for key in "abc"}
    shards = str(write_tar(tmp_path / "s.tar", members))
    data = {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy", "shards": shards}
    runs = []
    for name, order, auc in (("one", [0, 1, 2, 3], 0.5), ("two", [3, 1, 2, 0], 0.9)):
        rows = [
            make_curve_row("a", name, order=order, auc_probability=auc),
            make_curve_row("b", name, order=[0, 1, 2, 3], auc_probability=0.5),
        ]
        write_parts(tmp_path / name, (rows, make_provenance(name, dataset=data)))
        runs.append(str(tmp_path / name))
    arguments = [f"out={runs[0]}", f"against={runs[1]}"]
    assert run_job_inline("compare", *arguments) == 0
    output = capsys.readouterr().out
    assert "moxi" in output and "report: " in output
    rows = pq.read_table(tmp_path / "one" / "drift.parquet")
    assert rows.schema.names == DRIFT_SCHEMA.names and len(rows) == 2
    assert (tmp_path / "one" / "drift.csv").read_text().count("\n") == 2
    assert (tmp_path / "one" / "drift.md").read_text().count("| 2 | 0.700 | 0.500 | -2.00e-01") == 1
    page = (tmp_path / "one" / "report" / "drift.html").read_text()
    assert "1 of 2 images changed" in page and "a: moxi, insertion" in page
    assert page.count("data:image/webp") == 4 and "b: moxi" not in page
    assert page.index("against: moxi, insertion") < page.index("out: moxi, insertion")
    assert run_job_inline("compare", *arguments, "fail_if.loss=0.1") == 3
    assert "loss 0.2 > 0.1 (fail_if.loss)" in capsys.readouterr().out

    for name, change in (
        ("exif", {"dataset": data | {"exif": True}}),
        ("label", {"target": "label"}),
    ):
        provenance = make_provenance(name, **{"dataset": data} | change)
        write_parts(tmp_path / name, ([make_curve_row("b", name, auc_probability=0.5)], provenance))
    gate = ("compare", f"against={runs[1]}", "gallery=0", "fail_if.loss=0.1")
    assert run_job_inline(*gate, f"out={tmp_path}/exif") == 0
    with pytest.raises(UsageError, match=r"fail_if.loss: .* not comparable, because target is"):
        run_job_inline(*gate, f"out={tmp_path}/label")


def test_the_same_stored_heatmap_is_not_compared_between_two_checkpoints(tmp_path):
    def write_checkpoint(weights, hashes):
        rows = [
            make_curve_row(key, weights, weights=weights, content=f"0 :heatmap-a={digest}")
            for key, digest in zip("ab", hashes, strict=True)
        ]
        return write_parts(tmp_path / weights, (rows, make_provenance(weights)))

    old, new, same = map(write_checkpoint, ("old", "new", "same"), ("12", "13", "12"), strict=True)
    for run, expected in ((new, [True, False]), (same, [True, True])):
        is_reused_P, (note,) = find_reused_heatmaps(match_rows(run, old, across=["model"]), {})
        assert is_reused_P.tolist() == expected and "moxi is not tested" in note
    with pytest.raises(UsageError, match="stored heatmaps are those of an earlier checkpoint"):
        run_job_inline("compare", f"out={same.out}", f"against={old.out}", "across=[model]")
