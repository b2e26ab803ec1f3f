"""The statement of the best method: its lead, its certainty, and the methods that tie with it."""

import numpy as np
import pytest

from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report import best_method
from pixel_quorum.curves.report.table_columns import TableColumns
from pixel_quorum.studies.base import registry
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

RANDOM = "pixel_quorum.attribution.methods.random.Random"
SETTINGS = {"subset": "all", "grid": 5, "resamples": 500, "confidence": 0.95, "seed": 0}


def write_run(tmp_path, aucs: dict[str, list[float | None]], objective: str = "insertion"):
    """Write one row for each method and AUC. An AUC of None gives a failed row."""
    parts = []
    for method, values in aucs.items():
        rows = [
            make_curve_row(f"{i:03}", method, method, objective=objective, auc_probability=auc)
            | ({} if auc is not None else {"status": "failed", "error": "no"})
            for i, auc in enumerate(values)
        ]
        method_config = (
            {"_target_": RANDOM} if method == "random" else {"_target_": "pipeline.x.Moxi"}
        )
        parts.append((rows, make_provenance(method, method, methods={method: method_config})))
    return write_parts(tmp_path / "run", *parts)


def aggregate_run(run, **options):
    return aggregate_curves(run, registry.AggregationOptions(**SETTINGS | options))


def find_best_methods(run, **options) -> list[best_method.BestMethod]:
    aggregate = aggregate_run(run, **options)
    return best_method.find_best_methods(aggregate, TableColumns(aggregate))


def read_marks(run) -> dict[str, str]:
    columns = (column for grid in aggregate_run(run).metric_grids for column in grid.columns)
    cells = (cell for column in columns for cell in column.cells.values())
    return {cell.summary["fingerprint"]: cell.mark for cell in cells if cell.mark}


def test_small_consistent_lead_wins_despite_overlapping_intervals(tmp_path):
    spread = np.linspace(0.1, 0.9, 20)
    run = write_run(tmp_path, {"a": list(spread), "b": list(spread - 0.02), "c": list(spread / 2)})
    (best,) = find_best_methods(run)
    assert best.name == "a" and not any(rival.is_tied for rival in best.rivals)
    assert aggregate_run(run).comparisons.standings[0]["probability_best"] >= 0.999
    nearest, far = best.rivals
    assert nearest.name == "b" and nearest.row["worse"] == far.row["worse"] == far.row["n"] == 20
    assert nearest.lead == "0.020 [0.020, 0.020]"
    assert read_marks(run) == {"a": "best"}
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    html = study.build_section(0).html
    assert "<b>a</b> is better than b and c" in html and "0.020 [0.020, 0.020]" in html
    main_table = html.partition("</section>")[0]
    assert main_table.count("<td><b>") == 1 and "<td><u>" not in main_table


def test_insignificant_lead_is_reported_as_a_tie(tmp_path):
    rng = np.random.default_rng(0)
    noise = rng.normal(0, 0.1, (2, 30))
    run = write_run(tmp_path, {"a": list(0.5 + noise[0]), "b": list(0.5 + noise[1])})
    (best,) = find_best_methods(run)
    (rival,) = best.rivals
    assert rival.row["difference_low"] <= 0 <= rival.row["difference_high"]
    assert rival.is_tied and read_marks(run)[rival.name] == "tie"
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    html = study.build_section(0).html
    assert "cannot be told apart from" in html and html.count("<td><u>") == 1


@pytest.mark.parametrize(("lead", "shown"), [(0.06, "33"), (0.001, "-")])
def test_more_images_are_conditional_and_never_a_large_multiple_of_those_seen(
    tmp_path, lead, shown
):
    """With a standard deviation of 0.107, the leads need about 41 and 120,000 images in all."""
    aucs = 0.5 + lead + np.tile([0.1, -0.1], 4)
    run = write_run(tmp_path, {"a": list(aucs), "b": [0.5] * 8})
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    (stored,) = study.extra_files["comparisons"]["more_images"].to_pylist()
    assert 8 + stored == pytest.approx((2.8 * aucs.std(ddof=1) / lead) ** 2 * 4 / 3, rel=0.3)
    sentence = f"If the true lead is this large, about {shown} more images should settle it."
    for text in (study.document.texts["verdict/insertion AUC"], study.build_section(0).html):
        assert (sentence in text) == ("should settle it" in text) == (shown != "-")
        assert f"{stored:,}" not in text or shown != "-"
    assert study.document.tables["comparisons"].rows[1][-2] == shown


def test_too_few_images_promise_no_number_that_would_settle_it(tmp_path):
    (best,) = find_best_methods(write_run(tmp_path, {"a": [0.8, 0.7, 0.9], "b": [0.3, 0.4, 0.2]}))
    assert "3 images are too few" in best.conclusion and "settle" not in best.details


def test_win_over_control_is_reported_when_methods_tie(tmp_path):
    """Three equally good methods are far ahead of a random order on eight images."""
    rng = np.random.default_rng(1)
    aucs = {m: list(0.85 + rng.normal(0, 0.03, 8)) for m in ("moxi", "fast", "gradcam")}
    run = write_run(tmp_path, aucs | {"random": list(0.4 + rng.normal(0, 0.2, 8))})
    (best,) = find_best_methods(run)
    assert "is better than Random, but cannot be told apart from" in best.outcome


def test_lowest_deletion_auc_is_best(tmp_path):
    (best,) = find_best_methods(write_run(tmp_path, {"a": [0.5] * 4, "b": [0.2] * 4}, "deletion"))
    assert best.name == "b" and best.rivals[0].lead == "0.300"


def test_methods_are_compared_on_the_images_that_both_have(tmp_path):
    run = write_run(tmp_path, {"a": [0.4] * 4, "b": [0.1, 0.1, 0.1, None]})
    ((rival,),) = [best.rivals for best in find_best_methods(run)]
    assert rival.row["n"] == 3 and rival.lead == "0.300"


def test_report_and_table_agree_for_any_reference(tmp_path):
    rng = np.random.default_rng(1)
    aucs = {m: list(rng.normal(0.5 - 0.02 * i, 0.1, 9)) for i, m in enumerate("abc")}
    run = write_run(tmp_path, aucs)
    (best,) = find_best_methods(run)
    assert [best.rivals] == [x.rivals for x in find_best_methods(run, against="c")]
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    html, rival = study.build_section(0).html, best.rivals[0]
    mean, low, high = (rival.row[f"difference{end}"] for end in ("", "_low", "_high"))
    assert f"{-mean:.3f} [{-high:.3f}, {-low:.3f}]" in html
    assert (
        f"{mean:+.3f} [{low:+.3f}, {high:+.3f}]" in study.document.tables["comparisons"].to_text()
    )


@pytest.mark.parametrize(
    ("config", "preprocessing", "label"),
    [
        ({"target": "label"}, {}, "with target=label"),
        ({}, {"crop_pct": 0.5}, "with model.preprocessing.crop_pct=0.5"),
    ],
)
def test_rows_that_explain_different_things_are_no_rivals(tmp_path, config, preprocessing, label):
    parts = []
    for fingerprint, auc in {"a1": 0.9, "b1": 0.8, "a2": 0.2, "b2": 0.3}.items():
        method, cell = fingerprint
        metadata = make_provenance(fingerprint, method)
        if cell == "2":
            metadata["config"] |= config
            metadata["preprocessing"] = PREPROCESSING | preprocessing
        rows = [make_curve_row(key, fingerprint, method, auc_probability=auc) for key in "xyz"]
        parts.append((rows, metadata))
    run = write_parts(tmp_path, *parts)
    assert read_marks(run) == {"a1": "best", "b1": "tie", "b2": "best", "a2": "tie"}
    assert find_best_methods(run)[1].column.setup == label
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    tables = [study.document.tables[name].for_paper for name in ("results", "results_2")]
    best_means = [x.rows[row][column][:5] for x in tables for row, column in x.bold_cells]
    assert sorted(best_means) == ["0.300", "0.900"]


def test_single_method_has_no_verdict(tmp_path):
    run = write_run(tmp_path, {"a": [0.5, 0.6]})
    assert find_best_methods(run) == []
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    assert "Best method" not in study.build_section(0).html


def test_equal_means_are_reported_without_a_lead(tmp_path):
    run = write_run(tmp_path, {"a": [1.0] * 8, "b": [1.0] * 8, "c": [0.5] * 8})
    (best,) = find_best_methods(run)
    assert best.outcome == "is no better than b on these images"
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    assert "the next best" not in study.build_section(0).html
    assert "-0.000" not in study.document.to_text() + study.document.tables["comparisons"].to_text()


def test_method_that_always_fails_does_not_block_the_verdict(tmp_path):
    run = write_run(tmp_path, {"a": [0.5] * 8, "b": [0.4] * 8, "c": [None] * 8})
    (best,) = find_best_methods(run)
    assert (best.name, best.outcome, best.rivals[0].row["n"]) == ("a", "is better than b", 8)


def test_interval_of_a_proportion_is_clipped_at_one(tmp_path):
    hits = [1.0] * 7 + [0.0]
    rows = [
        make_curve_row(f"{i}", "a", "a", measure="pointing", value=hit, auc_probability=None)
        for i, hit in enumerate(hits)
    ]
    run = write_parts(tmp_path / "run", (rows, make_provenance("a", "a")))
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    assert 0 < study.rows[0]["value_low"] < 0.875 and study.rows[0]["value_high"] == 1


def test_tiny_significant_difference_gets_enough_decimals(tmp_path):
    spread = np.linspace(0.1, 0.9, 20)
    run = write_run(tmp_path, {"a": list(spread), "b": list(spread - 2e-5)})
    (best,) = find_best_methods(run)
    assert best.outcome == "is better than b"
    assert best.details == "It is ahead of b, the next best, by 0.00002 [0.00002, 0.00002]."


@pytest.mark.parametrize(
    ("precision", "ending"), [("fp32", "."), ("mixed", ", computed in mixed precision.")]
)
def test_every_caption_states_a_precision_other_than_fp32(tmp_path, precision, ending):
    parts = [
        (
            [make_curve_row(key, method, method) for key in "xyz"],
            make_provenance(method, method, engine={"precision": precision}),
        )
        for method in "ab"
    ]
    (study,) = summarize_with(SETTINGS | {"out": write_parts(tmp_path, *parts).out})
    assert "results" in study.document.tables
    for table in study.document.tables.values():
        formats = table.to_all_formats()
        assert all(f"on 3 images of toy{ending}" in formats[x] for x in ("tex", "md"))


def test_methods_that_never_ran_in_the_same_arithmetic_are_no_rivals(tmp_path):
    parts = []
    for method, (auc, precision) in {
        "a": (0.9, "bf16"),
        "b": (0.5, "fp32"),
        "c": (0.4, "fp32"),
    }.items():
        rows = [make_curve_row(key, method, method, auc_probability=auc) for key in "xyz"]
        parts.append((rows, make_provenance(method, method, engine={"precision": precision})))
    run = write_parts(tmp_path, *parts)
    assert read_marks(run) == {"b": "best", "c": "tie"}
    labels = [grid.label for grid in aggregate_run(run).metric_grids]
    assert labels == ["with engine.precision=bf16", "with engine.precision=fp32"]
