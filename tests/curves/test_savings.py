"""The players that a search saves by choosing them as a group, from the rows to every output."""

import math

import numpy as np
import pytest
from scipy import stats

from pixel_quorum.analysis.statistics.trimmed_means import estimate_trimmed_mean
from pixel_quorum.api import load_comparison
from pixel_quorum.core.cell_record import CellRecord
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report.interactions import build_interaction_views, name_findings
from pixel_quorum.curves.report.savings_figure import draw_savings
from pixel_quorum.curves.report.table_columns import TableColumns
from pixel_quorum.curves.rows import NEEDED_COLUMNS
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.studies.base import AggregationOptions
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

OPTIONS = {"grid": 5, "resamples": 5}
SEARCH = {"methods": {"moxi": {"_target_": "pixel_quorum.attribution.methods.fast.Fast"}}}
RISE = {"_target_": "pixel_quorum.attribution.methods.rise.Rise"}


def unwrap(text):
    return " ".join(text.split())


def make_part(pairs, fingerprint="moxi", change=lambda image: {}, **columns):
    """Build the rows of a search from the players that it needs as a group and one by one."""
    rows = [
        make_curve_row(f"{i:03}", fingerprint, n_players=49, order_fingerprint="order")
        | dict(zip(NEEDED_COLUMNS, pair, strict=True))
        | {"confidence": (i + 1) / 1000, **columns, **change(i)}
        for i, pair in enumerate(pairs)
    ]
    return rows, make_provenance(fingerprint, **SEARCH)


def summarize(directory, *parts, **options):
    return summarize_curves(
        write_parts(directory, *parts), AggregationOptions(**OPTIONS, **options)
    )


def draw_pairs(n, seed=0):
    rng = np.random.default_rng(seed)
    return np.column_stack([rng.integers(2, 9, n), rng.integers(4, 30, n)])


def compute_tukey_interval(value_n, confidence=0.95):
    n_kept = len(value_n) - 2 * int(0.2 * len(value_n))
    spread = np.std(np.array(stats.mstats.winsorize(value_n, (0.2, 0.2))), ddof=1)
    error = spread * math.sqrt(len(value_n)) / n_kept
    return stats.t.interval(confidence, n_kept - 1, stats.trim_mean(value_n, 0.2), error)


def test_a_trimmed_mean_has_the_interval_of_tukey_and_mclaughlin():
    half_n = np.random.default_rng(0).exponential(size=16)
    value_n = 3 + np.concatenate([half_n, -half_n])  # Symmetric values need no further correction.
    estimate = estimate_trimmed_mean(value_n, np.arange(32))
    assert estimate.compute_interval(0.95) == pytest.approx(compute_tukey_interval(value_n))


def test_the_interval_covers_the_trimmed_mean_of_skewed_counts():
    rng = np.random.default_rng(0)
    value_TN = rng.geometric(0.15, (600, 40)) - rng.geometric(0.5, (600, 40))
    truth = stats.trim_mean(value_TN.ravel(), 0.2)
    intervals = [estimate_trimmed_mean(x, np.arange(40)).compute_interval(0.95) for x in value_TN]
    assert 0.93 <= np.mean([low <= truth <= high for low, high in intervals]) <= 0.99


@pytest.mark.parametrize("objective", OBJECTIVES)
def test_the_finding_equals_a_plain_computation_and_names_what_it_leaves_out(tmp_path, objective):
    counted = np.array([*draw_pairs(40), (3, 1), (5, 5)])
    pairs = [*counted.tolist(), *[(1, 1)] * 4, *[(0, 0)] * 5, (None, None)]
    part = make_part(pairs, objective=objective, change=lambda i: {"target": 1 + (i in (46, 47))})
    study = summarize(tmp_path, part)
    decided = np.array([*counted, *[(1, 1)] * 4])
    saved_n = counted[:, 1] - counted[:, 0]
    overall, *groups = load_comparison(tmp_path).interactions.to_pylist()
    expected = {
        "group": None,
        "n": 42,
        "saving": stats.trim_mean(saved_n, 0.2),
        "verdict": "better",
    }
    expected |= zip(("as_group", "one_by_one"), np.median(decided, 0), strict=True)
    expected |= {
        "n_fewer": sum(saved_n > 0),
        "n_same": sum(saved_n == 0),
        "n_more": sum(saved_n < 0),
    }
    expected |= {"n_first_player": 4, "n_blank": 3, "n_other_class": 2, "n_missing": 1}
    assert {name: overall[name] for name in expected} == pytest.approx(expected)
    bounds = overall["saving_low"], overall["saving_high"]
    assert bounds == pytest.approx(compute_tukey_interval(saved_n), abs=0.3)
    thirds = [stats.trim_mean(x, 0.2) for x in np.split(saved_n, [18, 35])]
    assert [group["saving"] for group in groups] == pytest.approx(thirds)

    assert study.numbers[f"{objective}/moxi/interaction_saving"] == overall["saving"]
    assert study.document.tables["interactions"].records[0]["saving_low"] == bounds[0]
    for text in (study.build_section(0).html, study.document.texts["interactions/findings"]):
        assert f"saves {overall['saving']:.1f} [{bounds[0]:.1f}, {bounds[1]:.1f}] patches" in text
        assert "leaves out 4 images that the first patch decides, 3 images whose blank" in text
    (chart,) = (x for x in study.document.charts if x.name == f"{objective}_interactions")
    shares = [[np.mean(x_n <= 49 * x) for x in chart.x_G] for x_n in decided.T]
    np.testing.assert_allclose([band.mean_G for band in chart.lines.values()], shares)


def describe(study):
    return study.document.texts["interactions/findings"]


def test_three_failed_searches_neither_make_nor_move_the_finding(tmp_path):
    ties = summarize(tmp_path / "a", make_part([(4, 4)] * 37 + [(2, 49)] * 3))
    gains = summarize(tmp_path / "b", make_part([(4, 6)] * 37 + [(49, 2)] * 3))
    assert "differ on too few images for an interval" in describe(ties)
    assert "saves 2.0 [2.0, 2.0]" in describe(gains)
    assert "Three images" not in describe(ties) + describe(gains)


@pytest.mark.parametrize(
    ("pairs", "phrase"),
    [
        ([(2, 9), (3, 20), (2, 7)], "differ on too few images for an interval"),
        ([(2, 4 + 2 * i) for i in range(10)], "Three images can change this by a fifth"),
        ([(1, 1)] * 9, "No image is left on which a saving can be measured."),
        ([(None, None)] * 9, "Orders from an earlier release lack the comparison"),
    ],
)
def test_rows_that_give_no_quotable_finding_say_so(tmp_path, pairs, phrase):
    assert phrase in describe(summarize(tmp_path, make_part(pairs)))


def test_the_table_says_why_a_saving_has_no_interval(tmp_path):
    few, many = (summarize(tmp_path / str(n), make_part([(2, 5)] * n)) for n in (3, 60))
    assert "too few images" in few.document.tables["interactions"].note
    assert not many.document.tables["interactions"].note


def test_a_planted_group_is_found_with_intervals_for_all_groups_together(tmp_path):
    noise_n = np.tile([-3, -2, -1, 0, 0, 1, 2, 3], 6)
    pairs = [(9, 9 + int(noise) + 6 * (i >= 24)) for i, noise in enumerate(noise_n)]
    part = make_part(pairs, change=lambda i: {"label": 1 + (i >= 24)})
    study = summarize(tmp_path, part, by="correct")
    _, wrong, correct = study.document.tables["interactions"].records
    assert (wrong["group"], wrong["verdict"], correct["saving"]) == ("wrong", "better", 0)
    bounds = correct["saving_low"], correct["saving_high"]
    assert bounds == pytest.approx(compute_tukey_interval(noise_n[:24], 0.975))
    assert "wrong" in study.document.to_text().partition("Interactions")[2]


def test_an_order_is_stated_once_and_not_for_a_model_that_has_not_searched(tmp_path):
    pairs = draw_pairs(8).tolist()
    other_curve = make_part(pairs, "blurred", curve_masking="blur")
    other_model = make_part(pairs, "moved", model="other", order_model="timm")
    run = write_parts(tmp_path, make_part(pairs), other_curve, other_model)
    (summary,) = aggregate_curves(run, AggregationOptions(**OPTIONS)).savings
    assert summary.group.fingerprint == "moxi"


def test_the_report_and_the_figure_count_the_images_by_their_savings(tmp_path):
    run = write_parts(tmp_path, make_part([(5, 5 + x) for x in (-2, 0, 0, 1, 2, 3, 4, 7, 40)]))
    aggregate = aggregate_curves(run, AggregationOptions(**OPTIONS))
    (view,) = build_interaction_views(aggregate, name_findings(aggregate, TableColumns(aggregate)))
    assert {name: count for name, count in view.bars.items() if count} == {
        **{"32 to 48 fewer": 1, "4 to 7 fewer": 2, "2 to 3 fewer": 2, "1 fewer": 1},
        **{"as many": 2, "2 to 3 more": 1},
    }
    ((name, figure),) = draw_savings(aggregate, [], 6.0)
    bars = {round(x.get_center()[0]): x.get_height() for x in figure.axes[0].containers[0]}
    assert name == "interactions_moxi"
    assert {x: n for x, n in bars.items() if n} == {
        -2: 1,
        0: 2,
        1: 1,
        2: 1,
        3: 1,
        4: 1,
        7: 1,
        40: 1,
    }
    assert not list(draw_savings(aggregate, ["gradcam"], 6.0))


def test_a_sweep_states_the_saving_of_each_cell(tmp_path):
    parts = [
        make_part([(2, n)] * 12, name, masking=name, curve_masking=name, order_fingerprint=name)
        for name, n in (("zero", 5), ("blur", 9))
    ]
    cells = [CellRecord({"masking": name}, {"moxi": name}) for name in ("zero", "blur")]
    zero, blur = sorted(
        describe(summarize(tmp_path, *parts, cells=cells)).splitlines(), key=lambda x: "blur" in x
    )
    assert "3.0 [3.0, 3.0]" in zero and "7.0 [7.0, 7.0]" in blur
