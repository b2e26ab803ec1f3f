"""The intervals from moments hold their level, and are used only where they match the bootstrap."""

import numpy as np
import pytest
from scipy import stats

from pixel_quorum.analysis.statistics.means import Sample, estimate_means
from pixel_quorum.analysis.statistics.moments import MIN_UNITS, Moments
from pixel_quorum.analysis.statistics.standings import compute_standings

N = 2 * MIN_UNITS
IMAGES = np.arange(N)
PAIRS = IMAGES // 2
POPULATIONS = {
    "skewed": (lambda rng: rng.exponential(size=N), IMAGES, 1.0),
    "binary": (lambda rng: (rng.random(N) < 0.03).astype(float), IMAGES, 0.03),
    "clustered": (lambda rng: rng.exponential(size=N)[PAIRS] + rng.random(N), PAIRS, 1.5),
}


def estimate(samples, unit_n, seed=0, resamples=20):
    samples = (Sample(values_n, unit_n, unit_n.max() + 1) for values_n in samples)
    return estimate_means(samples, IMAGES, resamples=resamples, seed=seed, confidence=0.95)


def bootstrap_plainly(values_n, unit_n):
    weights_Ru = np.random.default_rng(1).exponential(size=(2000, unit_n.max() + 1))
    means_R = weights_Ru @ np.bincount(unit_n, values_n) / (weights_Ru @ np.bincount(unit_n))
    return np.quantile(means_R, [0.025, 0.975])


@pytest.mark.parametrize("population", POPULATIONS)
def test_many_units_get_an_interval_that_covers_the_mean_and_matches_a_bootstrap(population):
    draw, unit_n, mean = POPULATIONS[population]
    rng = np.random.default_rng(0)
    intervals = estimate((draw(rng) for _ in range(800)), unit_n)
    assert np.mean([low < mean < high for _, low, high in intervals]) == pytest.approx(
        0.95, abs=0.02
    )

    values_n = draw(rng)
    ((_, *bounds),) = estimate([values_n], unit_n)
    assert estimate([values_n], unit_n) == estimate([values_n], unit_n, seed=1)
    assert bounds == pytest.approx(bootstrap_plainly(values_n, unit_n), abs=np.ptp(bounds) / 20)


@pytest.mark.parametrize(
    ("values_n", "unit_n"),
    [
        (np.sin(IMAGES[: MIN_UNITS - 1]), IMAGES[: MIN_UNITS - 1]),
        (np.sin(IMAGES), IMAGES // 10),
        (np.sin(IMAGES), IMAGES.clip(max=N - 200)),
        ((IMAGES < 20).astype(float), IMAGES),
        (np.concatenate([np.sin(IMAGES[1:]), [100]]), IMAGES),
    ],
    ids=["few images", "few clusters", "unequal clusters", "rare events", "an outlier"],
)
def test_difficult_samples_keep_the_bootstrap(values_n, unit_n):
    ((_, *bounds),) = estimate([values_n], unit_n, resamples=2000)
    assert bounds == pytest.approx(bootstrap_plainly(values_n, unit_n), abs=np.ptp(bounds) / 10)
    assert estimate([values_n], unit_n) != estimate([values_n], unit_n, seed=1)


def test_streamed_moments_give_the_exact_quantiles_of_the_bootstrap_for_rare_events():
    count_K = np.array([1, 3, 30, N // 2, N - 2])
    values_nK = 1e6 + (IMAGES[:, None] < count_K)
    first, *others = map(Moments.measure, np.split(values_nK, [1, 20, 3000]))
    band = sum(others, first).compute_band(0.95)
    exact_2K = 1e6 + np.array(stats.beta.interval(0.95, count_K, N - count_K))
    assert (np.abs([band.low_G, band.high_G] - exact_2K) < np.ptp(exact_2K, 0) / 100).all()


def test_standings_of_many_clusters_follow_the_paired_error_and_keep_ties():
    rng = np.random.default_rng(0)
    shared_n, noise_u = rng.exponential(size=N), stats.zscore(rng.normal(size=N // 2))
    ahead_n = shared_n + noise_u[PAIRS] + 1 / np.sqrt(N // 2)  # It leads by one standard error.
    values_nM = np.stack([shared_n + 9, shared_n + 9, ahead_n, shared_n], 1)
    standings = compute_standings(values_nM, PAIRS, resamples=4000, seed=0)
    assert standings.best_M.tolist() == [0.5, 0.5, 0, 0]
    assert standings.ranks_MP[2, 2] == pytest.approx(stats.norm.cdf(1), abs=0.02)


def draw_deletion_aucs(rng, shape):
    """Draw values that are as skewed as deletion AUCs. Their mean is 0.04."""
    return rng.beta(0.4, 9.6, shape)


@pytest.mark.parametrize("n_images", [6, 10, 30])
def test_few_skewed_values_get_an_interval_that_covers_the_mean(n_images):
    images, rng = np.arange(n_images), np.random.default_rng(0)
    samples = (
        Sample(x, images, n_images, (0, 1)) for x in draw_deletion_aucs(rng, (500, n_images))
    )
    intervals = estimate_means(samples, images, resamples=400, seed=0, confidence=0.95)
    assert np.mean([low <= 0.04 <= high for _, low, high in intervals]) >= 0.92


def test_values_that_do_not_crowd_at_a_bound_keep_their_interval():
    values_n, images = 0.8 + 0.02 * np.sin(np.arange(6)), np.arange(6)
    samples = [Sample(values_n, images, 6), Sample(values_n, images, 6, (0, 1))]
    unbounded, bounded = estimate_means(samples, images, resamples=400, seed=0, confidence=0.95)
    assert bounded == pytest.approx(unbounded)
