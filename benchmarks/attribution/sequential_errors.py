"""Measure how often the sequential test calls one of two equally good methods better.

python -m benchmarks.sequential_errors
"""

from collections.abc import Callable

import numpy as np

from pixel_quorum.analysis.statistics.decision import decide_from_gains

ALPHA = 0.05
N_RUNS = 1000
POPULATIONS: dict[str, Callable[[np.random.Generator, int], np.ndarray]] = {
    "binary": lambda rng, n: rng.choice([-1.0, 1.0], n),
    "normal": lambda rng, n: rng.normal(0, 0.04, n),
    "skewed": lambda rng, n: rng.beta(5, 2, n) - 5 / 7,
    "mostly tied": lambda rng, n: (rng.random(n) < 0.1) * (rng.beta(1, 3, n) - 1 / 4),
    "outliers": lambda rng, n: rng.normal(-0.009, 0.04, n) + 0.3 * (rng.random(n) < 0.03),
}
"""Each function draws n advantages whose true mean is 0."""


def measure_error_rates(
    population: str, n_runs: int, total: int, rng: np.random.Generator
) -> tuple[float, float]:
    """Return how often a run stops early with a verdict, and how often it ends with any verdict."""
    n_early = n_wrong = 0
    for _ in range(n_runs):
        gain_n = POPULATIONS[population](rng, total)
        early, last = (
            decide_from_gains(seen_n, total, margin=0, alpha=ALPHA).verdict
            for seen_n in (gain_n[:-1], gain_n)
        )
        n_early += early is not None
        n_wrong += (early or last) is not None
    return n_early / n_runs, n_wrong / n_runs


def main() -> None:
    """Print the rates of errors for a small and a large data set."""
    for total in (150, 1500):
        for population in POPULATIONS:
            early, wrong = measure_error_rates(population, N_RUNS, total, np.random.default_rng(1))
            print(f"{total} images, {population}: {wrong:.1%} wrong, {early:.1%} before the end")


if __name__ == "__main__":
    main()
