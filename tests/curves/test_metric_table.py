"""The table of methods by metrics marks, explains and lays out known results."""

import json

from pixel_quorum.attribution.methods.heatmaps import EMPTY_HEATMAP
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report.metric_table import build_metric_tables
from pixel_quorum.studies.base import AggregationOptions
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

N_IMAGES = 12


def make_part(method, value, change=lambda image: {}, *, judge="regions", **columns):
    fingerprint = f"{method}-{judge}"
    columns |= {"auc_probability": value, "judge": judge, "order_fingerprint": method}
    rows = [
        make_curve_row(f"{image:02}", fingerprint, method, **columns | change(image))
        for image in range(N_IMAGES)
    ]
    return rows, make_provenance(fingerprint, method)


def build_table(out, *parts):
    options = AggregationOptions(resamples=50, grid=2)
    (table,) = build_metric_tables(aggregate_curves(write_parts(out, *parts), options)).values()
    return table


def test_the_marks_follow_the_direction_and_the_paired_tests(tmp_path):
    def scatter(image):
        return {"auc_probability": 0.35 + 0.25 * (-1) ** image}

    table = build_table(
        tmp_path,
        make_part("close", 0.31, objective="deletion"),
        make_part("lowest", 0.3, objective="deletion"),
        make_part("noisy", 0, scatter, objective="deletion"),
    )
    marks = [(method.title, method.cells[0].mark) for method in table.grid.methods]
    assert marks == [("lowest", "best"), ("close", None), ("noisy", "tie")]
    latex = table.build_files().to_all_formats()["tex"]
    assert r"lowest & \textbf{0.300" in latex and r"noisy & \underline{0.350" in latex


def test_failures_and_empty_heatmaps_are_stated_below_the_table(tmp_path):
    failure = {"status": "failed", "error": "No gradient"}
    table = build_table(
        tmp_path,
        make_part("broken", 0.5, **failure),
        make_part("flat", 0.5, lambda i: {"details": json.dumps(EMPTY_HEATMAP)} if i < 3 else {}),
        # A failed row lacks the masking that its metric would have set.
        make_part("shaky", 0.6, lambda i: {} if i else failure | {"curve_masking": "other"}),
    )
    assert table.list_notes() == [
        "shaky in insertion AUC, patches: It has failed on 1 of 12 images. No gradient.",
        "broken in insertion AUC, patches: It has failed on 12 of 12 images. No gradient.",
        "flat: The heatmap is empty for 2 images, which the means include.",
    ]


def test_many_metrics_continue_below_within_100_columns(tmp_path):
    parts = [make_part("ours", i / 20, judge=f"metric{i}") for i in range(1, 13)]
    text = build_table(tmp_path, *parts).format_text()
    assert max(map(len, text.splitlines())) <= 100 and text.count("\nours ") == 2
    assert all(f"{i / 20:.3f}" in text for i in range(1, 13))


def test_a_narrow_cell_shows_the_longer_side_of_its_interval(tmp_path):
    def skew(image):
        return {"auc_probability": 0.1 if image else 0.9}

    parts = [make_part("ours", 0, skew, judge=f"metric{number}") for number in range(6)]
    table = build_table(tmp_path, *parts)
    cell = table.grid.methods[0].cells[0]
    assert cell.high - cell.mean > cell.mean - cell.low + 0.01
    assert f"±{cell.high - cell.mean:.3f}" in table.format_text()
