"""Intervals have their stated coverage in simulations, and tests agree with reference libraries."""

import itertools

import numpy as np
import pytest
from scipy import stats

from pixel_quorum.analysis.statistics import bootstrap, intervals
from pixel_quorum.analysis.statistics.bootstrap import _compute_quantiles
from pixel_quorum.analysis.statistics.intervals import estimate_difference, estimate_mean
from pixel_quorum.analysis.statistics.paired import (
    apply_holm_correction,
    compare_paired,
    estimate_needed_images,
)
from pixel_quorum.analysis.statistics.standings import (
    compute_performance_profile,
    compute_standings,
)
from pixel_quorum.core.system.name_hashes import hash_names

COVERAGE_RANGE = (0.93, 0.97)
RUNS = 1000


def measure_coverage(low, high, truth) -> float:
    return float(np.mean((np.asarray(low) <= truth) & (truth <= np.asarray(high))))


def draw_clustered(rng, clusters=40, size=6):
    """Draw values and their clusters, which explain half of the variance."""
    shared_n = np.repeat(rng.normal(size=clusters), size)
    return 1 + shared_n + rng.normal(size=clusters * size), np.repeat(range(clusters), size)


def test_intervals_of_a_mean_have_nominal_coverage():
    rng = np.random.default_rng(0)
    estimates = [estimate_mean(rng.beta(2, 3, 25)) for _ in range(RUNS)]
    coverage = measure_coverage([e.low for e in estimates], [e.high for e in estimates], 0.4)
    assert COVERAGE_RANGE[0] <= coverage <= COVERAGE_RANGE[1], coverage


def test_clustered_intervals_cover_where_plain_ones_do_not():
    rng = np.random.default_rng(1)
    datasets = [draw_clustered(rng) for _ in range(RUNS)]
    aware = [estimate_mean(values, cluster) for values, cluster in datasets]
    plain = [estimate_mean(values) for values, _ in datasets]
    coverage = measure_coverage([e.low for e in aware], [e.high for e in aware], 1)
    assert COVERAGE_RANGE[0] <= coverage <= COVERAGE_RANGE[1], coverage
    assert measure_coverage([e.low for e in plain], [e.high for e in plain], 1) < 0.8
    assert np.mean([e.design_effect for e in aware]) == pytest.approx(1 + 5 * 0.5, rel=0.05)


@pytest.mark.parametrize("clusters", [None, 25])
@pytest.mark.parametrize("n", [10, 100])
def test_bayesian_bootstrap_has_nominal_coverage(n, clusters):
    rng = np.random.default_rng(2)
    unit_n = np.arange(n if clusters is None else clusters, dtype=np.uint64)
    values_nK = rng.gamma(4, 0.25, (n, RUNS)) if clusters is None else None
    if values_nK is None:
        unit_n = np.repeat(unit_n, 4)
        values_nK = 1 + np.repeat(rng.normal(size=(clusters, RUNS)), 4, 0)
        values_nK += rng.normal(size=values_nK.shape)
    sums = bootstrap.BootstrapSums.build_empty(1000, RUNS)
    sums.add(values_nK, bootstrap.draw_unit_weights(unit_n, 1000, seed=0))
    band = sums.compute_band(len(set(unit_n.tolist())), 0.95)
    coverage = measure_coverage(band.low_G, band.high_G, 1)
    # Ten skewed values give slightly less coverage.
    assert COVERAGE_RANGE[0] - 0.01 * (n == 10) <= coverage <= COVERAGE_RANGE[1], coverage


def test_sums_are_the_same_in_any_order_and_batches():
    rng = np.random.default_rng(3)
    values_nK, unit_n = rng.random((50, 3)), hash_names((f"i{i}",) for i in range(50))
    whole, parts = bootstrap.BootstrapSums.build_empty(40, 3), []
    whole.add(values_nK, bootstrap.draw_unit_weights(unit_n, 40, seed=1))
    for batch in np.split(rng.permutation(50), [7, 20]):
        parts.append(bootstrap.BootstrapSums.build_empty(40, 3))
        parts[-1].add(values_nK[batch], bootstrap.draw_unit_weights(unit_n[batch], 40, seed=1))
    added = parts[0] + parts[1] + parts[2]
    np.testing.assert_allclose(
        added.compute_resampled_means(), whole.compute_resampled_means(), rtol=1e-12
    )
    np.testing.assert_allclose(whole.compute_mean(), values_nK.mean(0))
    assert not np.allclose(
        bootstrap.draw_unit_weights(unit_n, 40, seed=2),
        bootstrap.draw_unit_weights(unit_n, 40, seed=1),
    )


def test_weights_of_a_unit_depend_only_on_its_id_and_the_seed():
    unit_n, expected = hash_names(("a", "b", "c")), []
    for unit in unit_n:
        rng = np.random.Generator(np.random.Philox(key=np.array([5, unit], np.uint64)))
        expected.append(rng.standard_exponential(7))
    assert (bootstrap.draw_unit_weights(unit_n, 7, seed=5) == np.stack(expected, 1)).all()


def apply_closed_testing(p_m: np.ndarray) -> np.ndarray:
    """Reject a hypothesis only if Bonferroni's test rejects every set that contains it."""
    adjusted_m = np.zeros(len(p_m))
    for members in itertools.product((False, True), repeat=len(p_m)):
        inside = np.array(members)
        if inside.any():
            joint_p = min(1.0, inside.sum() * p_m[inside].min())
            adjusted_m[inside] = np.maximum(adjusted_m[inside], joint_p)
    return adjusted_m


def test_holm_is_the_closure_of_bonferroni():
    for seed in range(20):
        p_m = np.random.default_rng(seed).random(7) ** 3
        np.testing.assert_allclose(
            np.minimum(intervals.apply_holm_steps(p_m), 1), apply_closed_testing(p_m)
        )


def test_paired_comparison_matches_known_values_and_the_t_test():
    comparison = compare_paired(np.array([0.3, 0.1, -0.2, 0.0, 0.4]))
    assert (comparison.above, comparison.below, comparison.equal) == (3, 1, 1)
    assert comparison.mean.mean == pytest.approx(0.12)
    assert comparison.improvement.mean == pytest.approx(0.7)
    assert comparison.rank_biserial == pytest.approx((1 + 3 + 4 - 2) / 10)
    assert comparison.cohens_dz == pytest.approx(0.12 / np.std([0.3, 0.1, -0.2, 0, 0.4], ddof=1))
    symmetric = compare_paired(np.array([-0.1, 0.0, 0.1, 0.2, 0.3]))  # not skewed: Student's t
    spread = np.sqrt(4 / 3)  # This is the allowance for outliers, up to 30 images.
    reference = stats.ttest_1samp(0.1 + spread * np.array([-0.2, -0.1, 0.0, 0.1, 0.2]), 0)
    bounds = reference.confidence_interval()
    assert (symmetric.mean.low, symmetric.mean.high) == pytest.approx((bounds.low, bounds.high))
    assert symmetric.p == pytest.approx(reference.pvalue)
    tied = compare_paired(np.zeros(4))
    assert (tied.p, tied.rank_biserial) == (1.0, 0.0)


@pytest.mark.parametrize("n_pilot", [30, 100])
def test_a_sample_of_the_needed_size_detects_the_difference_four_times_in_five(n_pilot):
    rng = np.random.default_rng(7)
    detections = []
    for _ in range(300):
        pilot = estimate_difference(rng.laplace(0, 1, n_pilot))
        n_images = estimate_needed_images(pilot, 0.2, 0.95)
        detections.append(estimate_difference(rng.laplace(0.2, 1, n_images)).low > 0)
    assert 0.75 < np.mean(detections) < 0.9


def test_a_difference_of_a_rounding_error_has_no_estimate_of_the_needed_images():
    pilot = estimate_difference(np.tile([-0.1, 0.1], 20))
    assert estimate_needed_images(pilot, 1e-15, 0.95) is None
    assert estimate_needed_images(pilot, 0.0, 0.95) is None


def test_p_value_accounts_for_clusters():
    rng = np.random.default_rng(8)
    p_values = [compare_paired(*draw_centred_clusters(rng)).p for _ in range(200)]
    assert np.mean(np.array(p_values) < 0.05) < 0.08


def draw_centred_clusters(rng):
    values_n, cluster_n = draw_clustered(rng, 20, 10)
    return values_n - 1, cluster_n


def test_holm_correction_matches_known_values():
    assert apply_holm_correction([0.01, 0.04]).tolist() == [0.02, 0.04]
    assert apply_holm_correction([0.04, 0.01, 0.03]).tolist() == [0.06, 0.03, 0.06]
    assert apply_holm_correction([0.01], n_comparisons=5).tolist() == [0.05]


def test_standings_give_the_probability_of_each_rank():
    rng = np.random.default_rng(9)
    base_n = rng.normal(size=300)
    noise_nM = rng.normal(0, 0.1, (300, 3))
    values_nM = base_n[:, None] + noise_nM + [0.1, 0.09, 0.0]
    standings = compute_standings(
        values_nM, np.arange(300, dtype=np.uint64), resamples=2000, seed=0
    )
    assert standings.best_M.sum() == pytest.approx(1) and standings.best_M[2] < 0.001
    np.testing.assert_allclose(standings.ranks_MP.sum(1), 1)
    np.testing.assert_allclose(standings.ranks_MP[:, 0], standings.best_M)
    probability = intervals.compute_probability_above(
        intervals.estimate_difference(values_nM[:, 0] - values_nM[:, 1])
    )
    assert 0.8 < probability < 0.95 and standings.best_M[0] == pytest.approx(probability, abs=0.001)
    tied = compute_standings(
        values_nM[:, [0, 0]], np.arange(300, dtype=np.uint64), resamples=50, seed=0
    )
    assert tied.best_M.tolist() == [0.5, 0.5]


@pytest.mark.parametrize("seed", range(5))
def test_a_single_cluster_makes_all_ranks_equally_probable(seed):
    values_nM = np.random.default_rng(seed).random((7, 3))
    standings = compute_standings(values_nM, np.zeros(7, np.uint64), resamples=200, seed=0)
    np.testing.assert_allclose(standings.mean_M, values_nM.mean(0))
    np.testing.assert_allclose(standings.ranks_MP, 1 / 3)
    np.testing.assert_allclose(standings.best_M, 1 / 3)


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(("lead", "best"), [(0.0, 0.5), (0.1, 0.75)])
def test_tied_methods_share_their_ranks_whatever_the_rounding(seed, lead, best):
    values_nM = np.random.default_rng(seed).random((3, 1)) + np.array([lead, 0.0, -1.0])
    standings = compute_standings(values_nM, np.arange(3, dtype=np.uint64), resamples=200, seed=0)
    expected_MP = [[best, 1 - best, 0], [1 - best, best, 0], [0, 0, 1]]
    np.testing.assert_allclose(standings.ranks_MP, expected_MP)


def test_performance_profile_is_the_fraction_above_each_threshold():
    thresholds_T = np.array([-1.0, 0.1, 0.2, 5.0])
    assert compute_performance_profile(np.array([0.1, 0.2, 0.2, 0.4]), thresholds_T).tolist() == [
        1,
        0.75,
        0.25,
        0,
    ]


@pytest.mark.parametrize("shape", [(101,), (100, 3), (7, 2, 3)])
def test_the_quantiles_of_draws_equal_numpys(shape):
    draws_RK, level_Q = np.random.default_rng(0).normal(size=shape), np.array([0.025, 0.975])
    for first_value in (0, np.nan):
        draws_RK.flat[0] = first_value
        expected_QK = np.quantile(draws_RK, level_Q, axis=0)
        np.testing.assert_allclose(_compute_quantiles(draws_RK, level_Q), expected_QK)
