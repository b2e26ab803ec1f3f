"""Rows with a few points of each curve give the mean of the whole curves, within its band."""

from pathlib import Path

import numpy as np
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.analysis.curve_points import CurvePoints
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.curves.study import build_curves_table
from pixel_quorum.studies.base import AggregationOptions
from tests.support.commands import run_job_inline
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

GRID = np.linspace(0, 1, 101)


def draw_curves(rng, n: int, x: np.ndarray) -> np.ndarray:
    """Draw curves that fall steeply at first, with levels and bumps of their own."""
    level, scale, place = rng.uniform([0.2, 0.01, 0.2], [1, 0.08, 0.8], (n, 3)).T[:, :, None]
    return level * (0.7 * np.exp(-x / scale) + 0.3 / (1 + np.exp(30 * (x - place))))


TRUTH = draw_curves(np.random.default_rng(0), 40_000, GRID).mean(0)


def keep_points(rng, n_steps: int, stride: int) -> list[int]:
    return [0, *range(1 + rng.integers(stride), n_steps, stride), n_steps]


def estimate(xs, ys, strides=1, units=None):
    points = CurvePoints(
        row_n=np.arange(len(xs)),
        stride_n=np.broadcast_to(strides, len(xs)),
        length_n=np.array([len(x) for x in xs]),
        x_P=np.concatenate(xs),
        y_QP=np.concatenate(ys)[None],
    )
    units = points.row_n if units is None else units
    return points.estimate_means(units, len(set(units)), GRID, 0.95)[0]


def sample_curves(rng, n: int, n_steps: int = 100, stride: int = 12):
    """Return the kept x and y values of n curves, and the mean of their whole curves."""
    x = np.linspace(0, 1, n_steps + 1)
    whole = draw_curves(rng, n, x)
    kept = [keep_points(rng, n_steps, stride) for _ in whole]
    ys = [y[points] for y, points in zip(whole, kept, strict=True)]
    return [x[points] for points in kept], ys, np.interp(GRID, x, whole.mean(0))


def test_a_steep_start_has_no_bias_and_the_bands_cover_the_mean():
    rng, errors, covered, shortcuts = np.random.default_rng(1), [], [], []
    for _ in range(60):
        xs, ys, whole = sample_curves(rng, 400)
        band = estimate(xs, ys)
        errors.append(band.mean_G - whole)
        covered.append((band.low_G <= TRUTH) & (band.high_G >= TRUTH))
        shortcuts.append(
            np.mean([np.interp(GRID, *curve) for curve in zip(xs, ys, strict=True)], 0)
        )
        assert band.mean_G[[0, -1]] == pytest.approx(whole[[0, -1]])
    assert abs(np.mean(errors, 0)).max() < 0.004 < 0.04 < abs(np.mean(shortcuts, 0) - TRUTH).max()
    assert 0.93 <= np.mean(covered) < 0.995


@pytest.mark.parametrize(("n_steps", "stride"), [(224, 28), (600, 75), (1000, 2)])
def test_many_images_give_the_mean_of_their_whole_curves(n_steps, stride):
    xs, ys, whole = sample_curves(np.random.default_rng(2), 120 * stride, n_steps, stride)
    assert estimate(xs, ys).mean_G == pytest.approx(whole, abs=0.008)


def test_a_jump_that_all_images_share_is_not_smoothed_away():
    rng = np.random.default_rng(3)
    xs, ys, whole = sample_curves(rng, 2000)
    band = estimate(xs, [y + 0.3 * (x > 0.505) for x, y in zip(xs, ys, strict=True)])
    assert band.mean_G == pytest.approx(whole + 0.3 * (GRID > 0.505), abs=0.02)


def test_images_with_steps_of_their_own_give_the_mean_curve():
    rng, xs, ys, whole = np.random.default_rng(4), [], [], []
    for n_steps in (all_steps := rng.integers(35, 60, 4000)):
        x = np.concatenate([[0], rng.gamma(5, size=n_steps).cumsum()])
        x /= x[-1]
        (y,) = draw_curves(rng, 1, x)
        kept = keep_points(rng, n_steps, round(n_steps / 8))
        xs.append(x[kept])
        ys.append(y[kept])
        whole.append(np.interp(GRID, x, y))
    band, expected = estimate(xs, ys, (all_steps / 8).round()), np.mean(whole, 0)
    assert band.mean_G == pytest.approx(expected, abs=0.008)


def test_copies_of_an_image_do_not_narrow_the_band():
    xs, ys, _ = sample_curves(np.random.default_rng(5), 300)
    single, copies = estimate(xs, ys), estimate(9 * xs, 9 * ys, units=np.tile(np.arange(300), 9))
    assert (
        0.85 < (copies.high_G - copies.low_G).mean() / (single.high_G - single.low_G).mean() < 1.3
    )


@pytest.mark.parametrize("x", [[0, 1], [0, 0.3, 1], [0, 0, 0.5, 0.5, 1, 1]])
@pytest.mark.parametrize("slope", [0, 1])
def test_equal_straight_lines_are_their_own_mean(x, slope):
    x = np.array(x, float)
    band = estimate([x] * 3, [0.2 + slope * x] * 3)
    for values in (band.mean_G, band.low_G, band.high_G):
        assert values == pytest.approx(0.2 + slope * GRID, abs=0.02)


def test_one_image_has_a_curve_without_a_band():
    band = estimate([np.array([0, 0.3, 0.7, 1])], [np.array([1, 0.2, 0.4, 0])])
    assert band.mean_G[[0, 30, 70, 100]] == pytest.approx([1, 0.2, 0.4, 0], abs=0.02)
    assert np.isnan([band.low_G, band.high_G]).all()


def write_run(out, n: int, n_whole: int = 0, n_wrong: int = 0, **columns) -> np.ndarray:
    """Write estimates for 100 steps, and return their whole curves. The first images keep these."""
    rng = np.random.default_rng(6)
    whole, rows = draw_curves(rng, n, GRID), []
    for number, y in enumerate(whole):
        stride = None if number < n_whole else 12
        kept = keep_points(rng, 100, stride or 1)
        curve = {"fraction": GRID[kept], "probability": y[kept], "log_odds": 5 * y[kept] - 4}
        curve |= {"top1": y[kept] > 0.2, "stride": stride, "label": int(number >= n_wrong)}
        value = {"measure": "estimated_auc_probability", "value": y.mean()}
        rows.append(make_curve_row(f"{number:04}", "f", **(curve | value | columns)))
    write_parts(out, (rows, make_provenance("f")))
    return whole


def read_curves(out) -> dict[tuple[str, str], dict[str, np.ndarray]]:
    aggregate = aggregate_curves(RunDir(str(out), CURVES), AggregationOptions(resamples=50))
    frame = build_curves_table(aggregate).to_pandas()
    return dict(list(frame.groupby(["subset", "quantity"])))


@pytest.mark.parametrize("n_whole", [0, 300])
def test_stored_estimates_give_each_quantity_and_subset(tmp_path, n_whole):
    whole = write_run(tmp_path, 700, n_whole, n_wrong=200)
    curves = read_curves(tmp_path)
    for subset, own in {"all": whole, "wrong": whole[:200], "correct": whole[200:]}.items():
        quantities = {"probability": (own, 0.025), "log_odds": (5 * own - 4, 0.12)}
        for quantity, (y, tolerance) in (quantities | {"top1": (own > 0.2, 0.1)}).items():
            curve = curves[subset, quantity]
            assert curve["mean"].to_numpy() == pytest.approx(y.mean(0), abs=tolerance)
            assert curve["is_estimate"].all() and not curve["is_coarse"].any()
    top1 = curves["all", "top1"]
    assert top1["low"].min() >= 0 and top1["high"].max() <= 1


def test_a_scalar_output_has_only_its_own_curve(tmp_path):
    write_run(tmp_path, 5, probability=None, top1=None)
    assert {quantity for _, quantity in read_curves(tmp_path)} == {"log_odds"}


def test_a_subset_with_few_images_gets_a_coarser_curve_and_the_report_says_so(tmp_path):
    write_run(tmp_path, 120, n_wrong=20)
    run_job_inline("aggregate", f"out={tmp_path}", "tracking=disabled", "gallery=0")
    frame = pq.read_table(tmp_path / "curves.parquet").to_pandas().query("quantity == 'top1'")
    fine, coarse = (frame[frame["subset"] == subset] for subset in ("all", "wrong"))
    assert len(fine) == 101 and not fine["is_coarse"].any()
    assert 20 <= len(coarse) <= 22 and coarse["is_coarse"].all()
    assert coarse["fraction"].iloc[[0, -1]].tolist() == [0, 1]
    report = Path(tmp_path, "report/index.html").read_text()
    assert "too few images among the wrong predictions" in report


def test_figures_compute_the_estimates_that_an_older_file_has_left_empty(tmp_path, capsys):
    write_run(tmp_path, 10)
    run_job_inline("aggregate", f"out={tmp_path}", "tracking=disabled", "gallery=0")
    points = pq.read_table(tmp_path / "curves.parquet").drop_columns(["is_estimate", "is_coarse"])
    empty = pc.multiply(points["mean"], np.nan)
    points = points.set_column(points.column_names.index("mean"), "mean", empty)
    pq.write_table(points, tmp_path / "curves.parquet")
    run_job_inline("figures", f"out={tmp_path}", "formats=[svg]", "quantities=[probability]")
    assert "coarser" in capsys.readouterr().err
    figure = Path(tmp_path, "figures/insertion_probability_single.svg").read_text()
    assert "insertion (coarse estimate)" in figure
