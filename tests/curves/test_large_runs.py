"""The table comes before the curves, and many images get the intervals of a plain bootstrap."""

import numpy as np
import pytest

from pixel_quorum.analysis.statistics.moments import MIN_UNITS
from pixel_quorum.core.storage import parts
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.runtime.aggregation import GrowingText
from pixel_quorum.studies.base import AggregationOptions
from tests.support.synthetic import make_curve_row, make_provenance, write_parts


def test_the_table_is_printed_once_and_before_any_curve_is_read(tmp_path, monkeypatch, capsys):
    run = write_parts(tmp_path, ([make_curve_row(key, "f") for key in "abc"], make_provenance("f")))
    select, printed = parts._keep_present_columns, []

    def note_output(columns, schema):
        if "probability" in select(columns, schema):
            printed.append(capsys.readouterr().out)
        return select(columns, schema)

    monkeypatch.setattr(parts, "_keep_present_columns", note_output)
    output = GrowingText()
    options = AggregationOptions(resamples=20)
    summary = summarize_curves(run, options, output.print)
    output.print(summary.document.to_text())
    assert f"{summary.rows[0]['value']:.3f}" in printed[0]
    assert "".join(printed) + capsys.readouterr().out == f"{summary.document.to_text()}\n"


@pytest.mark.parametrize("copies", [1, 2])
def test_the_bands_of_many_images_and_of_their_few_mistakes_match_a_bootstrap(
    tmp_path, monkeypatch, copies
):
    monkeypatch.setattr("pixel_quorum.analysis.statistics.stored_rows.ROWS_PER_BATCH", 700)
    rows = [make_curve_row(str(i), "f", label=int(i % 20 > 0)) for i in range(MIN_UNITS + 200)]
    stored = [row | {"key": f"{row['key']}_{copy}"} for row in rows for copy in range(copies)]
    run = write_parts(tmp_path, (stored, make_provenance("f")))
    (group,) = aggregate_curves(run, AggregationOptions(grid=5, cluster="key:_")).groups

    for curves, labels in [(group.curves, (0, 1)), (group.subsets["wrong"], (0,))]:
        y_nG = np.array([row["probability"] for row in rows if row["label"] in labels])
        weights_Rn = np.random.default_rng(0).dirichlet(np.ones(len(y_nG)), 2000)
        bounds_2G = np.quantile(weights_Rn @ y_nG, [0.025, 0.975], axis=0)
        band = curves["probability"]
        assert band.mean_G == pytest.approx(y_nG.mean(0))
        assert (np.abs([band.low_G, band.high_G] - bounds_2G) < np.ptp(bounds_2G, 0) / 12).all()


def test_many_images_with_failures_get_the_interval_of_a_pooled_ratio_and_of_a_constant(tmp_path):
    rng = np.random.default_rng(0)
    whole_n = rng.integers(1, 1000, 2 * MIN_UNITS)
    part_n = rng.binomial(whole_n, rng.beta(0.5, 2, len(whole_n)) * whole_n / 1000)
    is_ok_n = np.arange(len(whole_n)) % 3 > 0
    failed = {"status": "failed", "error": "ValueError", "value": None, "counts": None}
    rows = [
        make_curve_row(str(i), "f", value=part / whole, counts=[part, whole], auc_top1=0.1)
        | ({} if is_ok_n[i] else failed)
        for i, (part, whole) in enumerate(zip(part_n.tolist(), whole_n.tolist(), strict=True))
    ]
    run = write_parts(tmp_path, (rows, make_provenance("f")))
    (group,) = aggregate_curves(run, AggregationOptions(grid=2, resamples=2)).groups
    summary, part_n, whole_n = group.summary, part_n[is_ok_n], whole_n[is_ok_n]

    weights_Rn = rng.exponential(size=(2000, len(whole_n)))
    bounds = np.quantile(weights_Rn @ part_n / (weights_Rn @ whole_n), [0.025, 0.975])
    assert (summary["n"], summary["failed"]) == (is_ok_n.sum(), (~is_ok_n).sum())
    assert summary["value"] == pytest.approx(part_n.sum() / whole_n.sum())
    assert [summary["value_low"], summary["value_high"]] == pytest.approx(
        bounds, abs=np.ptp(bounds) / 20
    )
    assert summary["auc_top1_low"] == summary["auc_top1_high"] == pytest.approx(0.1)
