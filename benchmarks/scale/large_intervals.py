"""Simulate how often the statistics of large runs err, at a nominal level of 5%.

    python -m benchmarks.large_intervals

The populations have just enough units for the intervals from moments. `mean` is the interval of a
table, `curve` that of a curve's point, and `test` the paired test. `rank` counts the data sets that
put one of two equally good methods, behind a third, ahead with a probability above 97.5%.
"""

import argparse
import math
from collections.abc import Callable

import numpy as np

from pipeline.analysis.statistics.intervals import estimate_mean
from pipeline.analysis.statistics.means import Sample, estimate_means, suits_moments
from pipeline.analysis.statistics.moments import MIN_UNITS, Moments, is_nearly_normal
from pipeline.analysis.statistics.standings import compute_standings

RESAMPLES = 2000
IMAGES = np.arange(MIN_UNITS)
CLUSTERS = np.repeat(np.arange(2500), 1 + np.arange(2500) % 4)
Draw = Callable[[np.random.Generator], np.ndarray]
POPULATIONS: dict[str, tuple[Draw, np.ndarray]] = {
    "exponential": (lambda rng: rng.exponential(size=MIN_UNITS) - 1, IMAGES),
    "log-normal": (lambda rng: rng.lognormal(size=MIN_UNITS) - math.exp(0.5), IMAGES),
    "binary, 50%": (lambda rng: (rng.random(MIN_UNITS) < 0.5) - 0.5, IMAGES),
    "binary, 4%": (lambda rng: (rng.random(MIN_UNITS) < 0.04) - 0.04, IMAGES),
    "binary, 0.5%": (lambda rng: (rng.random(MIN_UNITS) < 0.005) - 0.005, IMAGES),
    "skewed clusters of 1 to 4": (
        lambda rng: rng.exponential(size=2500)[CLUSTERS] - 1 + rng.normal(0, 0.5, len(CLUSTERS)),
        CLUSTERS,
    ),
}
"""How to draw values whose true mean is 0, and the unit of each value."""


def find_errors(values_Tn: np.ndarray, unit_n: np.ndarray) -> dict[str, list[bool]]:
    """Return whether each statistic errs on each of T data sets to which it applies."""
    unit_U = np.unique(unit_n)
    samples = (Sample(values_n, unit_n, len(unit_U)) for values_n in values_Tn)
    intervals = estimate_means(samples, unit_U, resamples=RESAMPLES, seed=0, confidence=0.95)
    errors = {"mean": [not low <= 0 <= high for _, low, high in intervals]}
    quick = [
        i
        for i, x_n in enumerate(values_Tn)
        if is_nearly_normal(np.bincount(unit_n, x_n - x_n.mean()))
    ]
    errors["mean without bootstrap"] = [errors["mean"][index] for index in quick]
    if suits_moments(unit_n):
        band = Moments.measure(values_Tn.T).compute_band(0.95)
        errors["curve"] = list((band.low_G > 0) | (band.high_G < 0))
    errors["test"] = [estimate_mean(x_n, unit_n).compute_p_value() < 0.05 for x_n in values_Tn]
    errors["rank"] = []
    for index in quick:
        values_nM = np.outer(values_Tn[index], [0, 0, 1]) + np.array([9, 0, 0])
        standings = compute_standings(values_nM, unit_n, resamples=RESAMPLES, seed=index)
        errors["rank"].append(standings.ranks_MP[:, 1].max() > 0.975)
    return errors


def main() -> None:
    """Print the error rates for each population."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--trials", type=int, default=2000, help="The number of data sets.")
    n_trials = parser.parse_args().trials
    for name, (draw, unit_n) in POPULATIONS.items():
        rng = np.random.default_rng(0)
        errors = find_errors(np.stack([draw(rng) for _ in range(n_trials)]), unit_n)
        rates = [f"{kind} {np.mean(x):.1%} of {len(x)}" for kind, x in errors.items() if x]
        print(f"{name}: {', '.join(rates)}", flush=True)


if __name__ == "__main__":
    main()
