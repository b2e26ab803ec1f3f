"""Every comparison calls equally good methods different in at most about one of twenty datasets."""

import numpy as np
import pytest
from scipy import stats

from benchmarks.attribution.certainty import (
    DIFFERENCE_SCALE,
    DISTRIBUTIONS,
    collect_claims,
    draw_clustered_differences,
    draw_equal_methods,
    has_false_claim_with_control,
    measure_claim_rates,
)
from pixel_quorum.analysis.statistics.intervals import (
    compute_probability_above,
    draw_conclusions,
    estimate_mean,
    estimate_proportion,
    get_min_sample_size,
    has_too_few_samples,
    locate_interval,
)

RUNS = 400
MAX_ERROR_RATE = 0.06
"""The nominal 5%, plus the sampling error of `RUNS` seeded datasets."""


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "n", "m"), [("t2", 5, 2), ("normal", 8, 2), ("t3", 16, 3)])
def test_equal_methods_are_rarely_called_different(kind, n, m):
    rates = measure_claim_rates(
        RUNS,
        lambda run: collect_claims(
            draw_equal_methods(np.random.default_rng([run, n]), DISTRIBUTIONS[kind], n, m)
        ),
    )
    assert max(rates.values()) <= MAX_ERROR_RATE, rates


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("shape", [(8, 6, True), (20, 10, False)])
def test_equal_methods_are_rarely_called_different_on_clustered_images(shape):
    def simulate_claims(run: int) -> dict[str, bool]:
        difference_n, code_n = draw_clustered_differences(
            np.random.default_rng(run), DISTRIBUTIONS["normal"], *shape
        )
        return collect_claims(np.stack([difference_n, 0 * difference_n], 1), code_n)

    rates = measure_claim_rates(RUNS, simulate_claims)
    assert max(rates.values()) <= MAX_ERROR_RATE, rates


@pytest.mark.parametrize("worse", [0, 1, 2])
def test_equal_methods_are_rarely_called_different_beside_a_control(worse):
    datasets = [
        draw_equal_methods(np.random.default_rng(run), DISTRIBUTIONS["normal"], 8, 4)
        for run in range(RUNS)
    ]
    assert (
        0
        < np.mean([has_false_claim_with_control(value_nM, worse) for value_nM in datasets])
        <= MAX_ERROR_RATE
    )


def test_comparisons_with_a_control_are_corrected_as_their_own_family():
    """Three equal methods on eight images, far ahead of a random order."""
    rng = np.random.default_rng(11)
    ahead = [estimate_mean(0.4 + rng.normal(0, 0.15, 8)) for _ in range(3)]
    alike = [estimate_mean(rng.normal(0, 0.05, 8)) for _ in range(3)]
    assert 0.05 / 4 < max(result.compute_p_value() for result in ahead) < 0.05 / 3
    one_family = draw_conclusions([*ahead, *alike], confidence=0.95)
    two_families = draw_conclusions([*ahead, *alike], confidence=0.95, controls=range(3))
    assert [result.is_significant for result in two_families] == [True] * 3 + [False] * 3
    assert not all(result.is_significant for result in one_family[:3])


@pytest.mark.thorough
def test_all_comparisons_agree_on_significance():
    n_significant = 0
    for run in range(200):
        value_nM = draw_equal_methods(np.random.default_rng(run), DISTRIBUTIONS["normal"], 16)
        value_nM[:, 0] += 0.6 * DIFFERENCE_SCALE
        claims = collect_claims(value_nM)
        del claims["nightly"]  # This test is one-sided.
        # This test makes no allowance for outliers, so it may find more.
        assert claims.pop("compare") >= claims["best"], (run, claims)
        assert len(set(claims.values())) == 1, (run, claims)
        n_significant += claims["best"]
    assert 50 < n_significant < 150


def test_two_clusters_are_too_few_for_a_conclusion():
    rng = np.random.default_rng(0)
    difference_n = np.repeat([0.1, 0.3], 100) + 0.01 * rng.normal(size=200)
    estimate = estimate_mean(difference_n, np.repeat([0, 1], 100))
    assert (
        draw_conclusions([estimate], confidence=0.95)[0].outcome == "few"
        and compute_probability_above(estimate) <= 0.5
    )


def test_true_difference_is_usually_significant():
    rng = np.random.default_rng(1)
    estimates = [estimate_mean(1 + rng.normal(size=12)) for _ in range(200)]
    assert (
        np.mean(
            [
                draw_conclusions([estimate], confidence=0.95)[0].is_significant
                for estimate in estimates
            ]
        )
        > 0.7
    )


def test_no_conclusion_is_drawn_below_the_minimum_sample_size():
    assert [get_min_sample_size(c) for c in (0.9, 0.95, 0.99)] == [5, 6, 8]
    estimates = [estimate_mean(np.full(n, 0.02)) for n in range(8)]
    outcomes = [result.outcome for result in draw_conclusions(estimates, confidence=0.95)]
    assert outcomes == ["few"] * 6 + ["above"] * 2
    assert [has_too_few_samples(result, 0.95) for result in estimates] == [
        outcome == "few" for outcome in outcomes
    ]
    assert (
        all(compute_probability_above(result) < 0.95 for result in estimates[:6])
        and compute_probability_above(estimates[6]) > 0.95
    )


@pytest.mark.parametrize(
    ("ends", "margin", "where"),
    [
        ((0.1, 0.3), 0.0, "above"),
        ((-0.3, -0.1), 0.0, "below"),
        ((-0.1, 0.1), 0.0, "open"),
        ((0.1, 0.3), 0.2, "open"),
        ((-0.1, 0.1), 0.2, "within"),
        ((0.3, 0.4), 0.2, "above"),
        ((float("nan"),) * 2, 0.2, "open"),
    ],
)
def test_interval_is_located_relative_to_the_margin(ends, margin, where):
    assert locate_interval(*ends, margin) == where
    mirrored = {"above": "below", "below": "above"}.get(where, where)
    assert locate_interval(-ends[1], -ends[0], margin) == mirrored
    assert locate_interval(*ends, margin, floor=-1) == ("within" if where == "below" else where)


def test_zero_differences_are_not_significant():
    (conclusion,) = draw_conclusions([estimate_mean(np.zeros(50))], confidence=0.95)
    assert (conclusion.outcome, conclusion.low, conclusion.high, conclusion.p) == ("open", 0, 0, 1)


def test_interval_p_value_and_outcome_agree():
    rng = np.random.default_rng(2)
    for _ in range(200):
        estimates = [estimate_mean(rng.normal(shift, 1, 20)) for shift in (0, 0.4, 0.6, 0.9)]
        for conclusion in draw_conclusions(estimates, confidence=0.95):
            assert (
                conclusion.is_significant
                == (conclusion.p <= 0.05)
                == (conclusion.low > 0 or conclusion.high < 0)
            )
            assert (
                conclusion.reverse().reverse() == conclusion
                and conclusion.reverse().low == -conclusion.high
            )


def test_comparisons_with_the_best_method_need_no_correction():
    rng = np.random.default_rng(3)
    estimates = [estimate_mean(0.6 + rng.normal(size=30) * 0.9) for _ in range(7)]
    significant = [result for result in estimates if result.compute_p_value() < 0.05]
    differences = [*significant, *(estimate_mean(rng.normal(size=30)) for _ in range(20))]
    corrected = draw_conclusions(differences, confidence=0.95)
    assert not all(result.is_significant for result in corrected[: len(significant)])
    best = draw_conclusions(differences, confidence=0.95, best=range(len(significant)))
    assert all(result.is_significant for result in best[: len(significant)])


def test_large_consistent_difference_is_significant_despite_skewness():
    """MoXI and a random order on eight photographs."""
    estimate = estimate_mean(np.array([-0.55, -0.48, -0.31, -0.41, -0.26, -0.49, -0.44, -0.08]))
    (conclusion,) = draw_conclusions([estimate], confidence=0.95)
    assert (
        conclusion.outcome == "below"
        and estimate.high == conclusion.high < 0
        and 0.01 < conclusion.p < 0.05
    )


@pytest.mark.parametrize(("count", "n"), [(0, 8), (1, 1), (21, 24), (200, 200), (3, 1000)])
def test_proportion_interval_matches_the_wilson_interval_of_scipy(count, n):
    bounds = stats.binomtest(count, n).proportion_ci(0.9, "wilson")
    assert estimate_proportion(count, n, 0.9) == pytest.approx((count / n, bounds.low, bounds.high))
