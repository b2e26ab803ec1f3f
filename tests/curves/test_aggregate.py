"""Aggregation of stored curves: interpolation, highest confidence, subsets and output files."""

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pixel_quorum.analysis.statistics.bootstrap import compute_bootstrap_intervals
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.analysis.curve_readout import compute_highest_confidence
from pixel_quorum.curves.report.gallery_tiles import compute_pick_heatmap
from pixel_quorum.errors import UsageError
from tests.support.commands import run_job_inline
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}


def test_bootstrap_interval_has_its_nominal_coverage():
    rng = np.random.default_rng(0)
    n_covered = 0
    for trial in range(200):
        values = rng.normal(1.0, 1.0, size=(40, 1))
        low, high = compute_bootstrap_intervals(values, resamples=500, seed=trial, confidence=0.9)
        n_covered += low[0] <= 1.0 <= high[0]
    assert 0.83 <= n_covered / 200 <= 0.96


def test_intervals_are_reproducible_and_shrink_with_more_images():
    values = np.random.default_rng(1).random((400, 3))
    interval = compute_bootstrap_intervals(values, resamples=300, seed=5, confidence=0.95)
    repeated = compute_bootstrap_intervals(values, resamples=300, seed=5, confidence=0.95)
    np.testing.assert_array_equal(interval[0], repeated[0])
    small_sample_interval = compute_bootstrap_intervals(
        values[:25], resamples=300, seed=5, confidence=0.95
    )
    assert (interval[1] - interval[0] < small_sample_interval[1] - small_sample_interval[0]).all()


def test_pick_heatmap_falls_with_rank_until_the_flip():
    assert compute_pick_heatmap([2, 0, 3, 1], 3, 5) == pytest.approx([2 / 3, 0, 1, 1 / 3, 0])
    assert compute_pick_heatmap([2, 0], None, 3) == pytest.approx([0.5, 0, 1])
    assert compute_pick_heatmap([1, 0], 0, 2) == pytest.approx([0, 0])


def build_curve_table(*pairs: tuple[list[float], list[float]]) -> pa.Table:
    columns = ("fraction", "probability")
    column_types = {column: pa.list_(pa.float32()) for column in columns}
    rows = [dict(zip(columns, pair, strict=True)) for pair in pairs]
    return pa.Table.from_pylist(rows, pa.schema(column_types))


def test_highest_confidence_respects_budgets_and_counts_missed_images():
    steps = np.arange(1, 9) / 8
    fine = ([0, *steps], [0.9, 0.1, 0.2, 0.7, 0.3, 0.1, 0.1, 0.8, 0.4])
    coarse = ([0, 0.6, 1], [0.05, 0.5, 0.3])
    highest_nP, missed_nP = compute_highest_confidence(build_curve_table(fine, coarse))
    np.testing.assert_allclose(highest_nP, [[0.2, 0.7, 0.7, 0.8], [0.05, 0.05, 0.5, 0.5]])
    assert missed_nP.sum(0).tolist() == [1, 1, 0, 0]


def test_area_budget_tolerates_float32_rounding():
    fraction_G = np.cumsum(np.full(36, np.float32(1 / 36)), dtype=np.float32)
    assert fraction_G[17] != 0.5
    probability_G = np.linspace(0, 1, 37)
    highest_nP, _ = compute_highest_confidence(
        build_curve_table(([0, *fraction_G], list(probability_G)))
    )
    np.testing.assert_allclose(highest_nP[0], np.array([9, 18, 27, 36]) / 36, rtol=1e-6)


def write_run_with_mistake(tmp_path, **columns) -> RunDir:
    """Write a run with two correct predictions, one wrong prediction and one unlabelled image."""
    classes = {"a": (1, 1), "b": (2, 1), "c": (1, 1), "d": (2, None)}
    rows = [
        make_curve_row(
            key,
            "f",
            prediction=classes[key][0],
            label=classes[key][1],
            target=1 if key < "d" else 2,
        )
        | columns
        for key in classes
    ]
    return write_parts(tmp_path, (rows, make_provenance("f", target="label")))


@pytest.mark.parametrize(("subset", "n"), [("all", 4), ("correct", 2), ("wrong", 1)])
def test_subset_selects_correct_or_wrong_predictions(tmp_path, subset, n):
    run = write_run_with_mistake(tmp_path)
    (study,) = summarize_with(SETTINGS | {"out": run.out, "subset": subset})
    (summary,) = study.rows
    assert summary["n"] == n and summary["subset"] == subset
    has_table = "highest_confidence" in study.document.tables
    assert (
        has_table == (subset != "correct") == ("Highest confidence" in study.build_section(0).html)
    )
    for low, middle, high in (
        (
            summary[f"highest_{budget}_low"],
            summary[f"highest_{budget}"],
            summary[f"highest_{budget}_high"],
        )
        for budget in (25, 50, 75, 100)
    ):
        assert low <= middle <= high if n > 1 else np.isnan([low, high]).all()


def test_empty_subset_is_rejected(tmp_path):
    run = write_parts(tmp_path, ([make_curve_row("a", "f")], make_provenance("f")))
    with pytest.raises(UsageError, match="subset=wrong: No image has a label that differs"):
        summarize_with(SETTINGS | {"out": run.out, "subset": "wrong"})


@pytest.mark.parametrize(
    ("labels", "predictions", "error"),
    [
        ([3], [7], "only one of the model's independent outputs"),
        ([0, 1, 2], [1, 2, 0], "do not seem to be the model's outputs"),
        ([0, 1, 2, 0], [0, 1, 2, 1], ""),
    ],
)
def test_mistakes_of_independent_outputs_need_fitting_labels(tmp_path, labels, predictions, error):
    pairs = enumerate(zip(labels * 20, predictions * 20, strict=True))
    rows = [make_curve_row(f"{i}", "f", label=x, prediction=y) for i, (x, y) in pairs]
    model = {"_target_": "pixel_quorum.models.timm.TimmModel", "name": "a", "output": "sigmoid"}
    run = write_parts(tmp_path, (rows, make_provenance("f", model=model)))
    settings = SETTINGS | {"out": run.out, "subset": "wrong"}
    if error:
        with pytest.raises(UsageError, match=error):
            summarize_with(settings)
        settings["label_check"] = "warn"
    assert summarize_with(settings)


def test_images_without_a_step_in_the_budget_are_reported(tmp_path):
    run = write_run_with_mistake(
        tmp_path, fraction=[0, 0.3, 0.6, 0.9, 1], probability=[0.1, 0.2, 0.3, 0.4, 0.2]
    )
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    (summary,) = study.rows
    assert [summary[f"missed_{budget}"] for budget in (25, 50, 75, 100)] == [4, 0, 0, 0]
    assert [summary[f"highest_{budget}"] for budget in (25, 100)] == pytest.approx([0.1, 0.4])
    assert "0.100 (4 missed)" in study.document.tables["highest_confidence"].to_text()


def test_deletion_summary_omits_the_highest_confidence_metric(tmp_path):
    rows = [make_curve_row("a", "f", objective=o) for o in ("insertion", "deletion")]
    (study,) = summarize_with(
        SETTINGS | {"out": write_parts(tmp_path, (rows, make_provenance("f"))).out}
    )
    assert ["highest_25" in summary for summary in study.rows] == [False, True]
    assert "highest_confidence" not in study.document.tables


def test_output_files_have_the_same_schema_in_every_run(tmp_path):
    """Columns that are empty in one run have values in the other run."""
    published = {"moxi": {"insertion": 1, "source": "a paper"}}
    insertion_rows = [
        make_curve_row(k, method, method) for method in ("moxi", "rise") for k in "abcdefgh"
    ]
    deletion_rows = [
        row | {"objective": "deletion", "order_model": "vgg19"} for row in insertion_rows
    ]
    schemas: dict[str, set] = {}
    for name, rows, config in (
        ("one", insertion_rows, {"published": published}),
        ("other", deletion_rows, {}),
    ):
        parts = [
            (
                [row for row in rows if row["method"] == method],
                make_provenance(method, method, **config),
            )
            for method in ("moxi", "rise")
        ]
        run = write_parts(tmp_path / name, *parts)
        run_job_inline("aggregate", f"out={run.out}", "tracking=disabled", "gallery=0")
        for path in (tmp_path / name).glob("*.parquet"):
            columns = pq.read_schema(path)
            schemas.setdefault(path.name, set()).add(
                frozenset(zip(columns.names, columns.types, strict=True))
            )
    assert {"summary.parquet", "comparisons.parquet", "standings.parquet"} <= schemas.keys()
    assert all(len(values) == 1 for values in schemas.values())
    values = duckdb.sql(f"select published_source, order_model from '{tmp_path}/*/summary.parquet'")
    assert set(values.fetchall()) == {("a paper", None), (None, None), (None, "vgg19")}
