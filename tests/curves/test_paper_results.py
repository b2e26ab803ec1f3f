"""The mean ranks, the agreement of metrics and the plots equal plain computations from the rows."""

import numpy as np
import pytest
from scipy import stats

from pixel_quorum.analysis.report.figures import draw_figure
from pixel_quorum.api import MethodComparison
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report import trade_offs
from pixel_quorum.curves.report.metric_table import build_metric_tables
from pixel_quorum.runtime.sweep import CellRecord
from pixel_quorum.studies.base import AggregationOptions
from tests.support.documents import build_curves_document
from tests.support.synthetic import make_curve_row, make_provenance, write_parts


def make_part(fingerprint, method, values, arguments=None, **columns):
    """Return the rows and the metadata of a method, given each objective's value on each image."""
    rows = [
        make_curve_row(f"{i:03}", fingerprint, method, objective=x, auc_probability=y, **columns)
        for x, value_n in values.items()
        for i, y in enumerate(value_n)
    ]
    settings = {"_target_": "own.Method", "arguments": arguments or {}}
    return rows, make_provenance(fingerprint, method, methods={method: settings})


def aggregate(out, parts, cells=(), resamples=400):
    options = AggregationOptions(resamples=resamples, grid=2, cells=cells)
    return aggregate_curves(write_parts(out, *parts), options)


def load(*arguments, **keywords):
    return MethodComparison(aggregate(*arguments, **keywords))


@pytest.mark.parametrize("swept", ["abc", "ab", ""])
def test_models_stand_side_by_side_with_intervals_and_mean_ranks(tmp_path, swept):
    value_CMn = np.random.default_rng(0).uniform(0.2, 0.8, (3, 3, 60))
    value_CMn[1, 1] = value_CMn[1, 0]  # Two methods tie for the model b.
    parts = [
        make_part(model + method, method, {"deletion": value_CMn[i, j]}, model=model)
        for i, model in enumerate("abc")
        for j, method in enumerate("xyz")
    ]
    parts.append(make_part("aw", "w", {"deletion": value_CMn[0].mean(0)}, model="a"))
    cells = [
        CellRecord({"model": model}, {x: model + x for x in "xyz" + "w" * (model == "a")})
        for model in swept
    ]
    records = {x["method"]: x for x in load(tmp_path, parts, cells).cells.to_pylist()}
    expected_M = stats.rankdata(value_CMn.mean(2), axis=1).mean(0)
    assert [records[method]["mean_rank"] for method in "xyz"] == pytest.approx(expected_M)
    assert records["w"]["mean_rank"] is None
    for i, model in enumerate("abc"):
        value_n = value_CMn[i, 2]
        bounds = stats.t.interval(0.95, 59, value_n.mean(), stats.sem(value_n))
        assert records["z"][f"value/{model}"] == pytest.approx(value_n.mean())
        assert [records["z"][f"{x}/{model}"] for x in ("low", "high")] == pytest.approx(
            bounds, abs=0.012
        )


def test_the_columns_of_two_sweeps_keep_their_models(tmp_path):
    options = [{"model": "a", "players.grid": "2"}, {"players.grid": "3"}, {"players.grid": "4"}]
    parts = [
        make_part(str(i), "x", {"insertion": [0.5]}, model=model, players=f"grid{i + 2}")
        for i, model in enumerate("abb")
    ]
    cells = [CellRecord(own, {"x": str(i)}) for i, own in enumerate(options)]
    table = build_curves_document(aggregate(tmp_path, parts, cells, 2)).tables["cells"]
    assert table.heads[2:] == ["a, grid=2‡", "b, grid=3‡", "b, grid=4‡"]
    assert table.rows[0][2:] == ["0.500"] * 3  # A single method has no rank.


def test_the_agreement_of_insertion_and_deletion_is_that_of_a_plain_bootstrap(tmp_path):
    rng = np.random.default_rng(1)
    skill_M1 = np.linspace(0, 0.1, 9)[:, None]
    insertion_Mn = rng.uniform(0.1, 0.6, (9, 80)) + skill_M1
    deletion_Mn = rng.uniform(0.2, 0.7, (9, 80)) - skill_M1
    deletion_Mn[1] = deletion_Mn[0]
    parts = [
        make_part(name, name, {"insertion": insertion_Mn[i], "deletion": deletion_Mn[i]})
        for i, name in enumerate("abcdefghi")
    ]

    def compute_tau(images):
        means = insertion_Mn[:, images].mean(1), -deletion_Mn[:, images].mean(1)
        return stats.kendalltau(*means).statistic

    (record,) = load(tmp_path, parts, resamples=1000).agreement.to_pylist()
    assert (record["first"].split()[0], record["second"].split()[0]) == ("insertion", "deletion")
    assert record["methods"] == 9 and record["tau"] == pytest.approx(compute_tau(slice(None)))
    bounds = np.quantile(
        [compute_tau(rng.integers(80, size=80)) for _ in range(1000)], [0.025, 0.975]
    )
    assert [record["low"], record["high"]] == pytest.approx(bounds, abs=0.07)


def test_a_metric_on_which_all_methods_tie_agrees_with_nothing(tmp_path):
    parts = [
        make_part(name, name, {"insertion": [0.1 * i, 0.5], "deletion": [0.1, 0.3]})
        for i, name in enumerate("abc")
    ]
    table = build_curves_document(aggregate(tmp_path, parts)).tables["agreement"]
    assert table.rows[1][1] == "-" and "all methods tie" in table.title


@pytest.fixture
def ablation(tmp_path):
    """A sweep over the parameter of one method, whose best value lies in the middle."""
    values = {10: [0.2, 0.4], 0.5: [0.1, 0.3], 2: [0.6, 0.8]}
    parts = [
        make_part(
            f"f{x}", "mine", {"insertion": y}, {"alpha": x}, evaluations=int(4 * x), seconds=x
        )
        for x, y in values.items()
    ]
    parts.append(make_part("other", "other", {"insertion": [0.4, 0.6]}))
    cells = [
        CellRecord({"methods.mine.alpha": str(x)}, {"mine": f"f{x}", "other": "other"})
        for x in values
    ]
    return aggregate(tmp_path, parts, cells)


def test_the_rows_of_an_ablation_are_sorted_by_its_parameter(ablation):
    names = [row[0] for row in build_metric_tables(ablation)["results"].for_paper.rows]
    assert names == ["mine, alpha=0.5", "mine, alpha=2", "mine, alpha=10", "other"]


def test_a_metric_is_plotted_against_the_swept_number(ablation):
    (grid,) = trade_offs.build_parameter_grids(ablation).values()
    (axes,) = draw_figure([grid], 6.75).axes
    lines = {line.get_label(): line for line in axes.lines}
    np.testing.assert_allclose(lines["mine"].get_xydata(), [[0.5, 0.2], [2, 0.7], [10, 0.3]])
    np.testing.assert_allclose(lines["other"].get_ydata(), 0.5)
    assert (axes.get_xlabel(), lines["other"].get_linestyle()) == ("alpha", "--")
    for series in grid.plots[0].series:
        assert (np.diff([series.low_P, series.y_P, series.high_P], axis=0) > 0).all()


def test_a_metric_is_plotted_against_the_passes_and_the_seconds(ablation):
    tables = build_metric_tables(ablation)
    plots = trade_offs.build_cost_grids(tables)["cost"].plots
    passes, seconds = ([[*x.x_P, *x.y_P] for x in plot.series] for plot in plots)
    np.testing.assert_allclose(passes, [[2, 0.2], [8, 0.7], [40, 0.3], [10, 0.5]])
    np.testing.assert_allclose(seconds, [[0.5, 0.2], [2, 0.7], [10, 0.3], [0.5, 0.5]])
    assert len({x.style["marker"] for x in plots[0].series[:3]}) == 3
    selected, _ = trade_offs.build_cost_grids(tables, ["other"])["cost"].plots
    assert [x.name for x in selected.series] == ["other"]
    assert selected.series[0].style == plots[0].series[3].style  # Whatever its position.
