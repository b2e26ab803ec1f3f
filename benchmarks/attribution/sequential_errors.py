"""Measure how often early stopping refutes a true mean, although it tests after every image.

python -m benchmarks.sequential_errors
"""

import numpy as np

from pixel_quorum.analysis.statistics import confidence_sequence

ALPHA = 0.05
N_RUNS = 2000


def measure_error_rate(runs: int, total: int, rng: np.random.Generator) -> float:
    """Return how often the true mean is refuted at any time, over four kinds of population."""
    n_refuted = 0
    for run in range(runs):
        kind = run % 4
        x_n, mean = [
            lambda: (rng.integers(0, 2, total).astype(float), 0.5),
            lambda: (rng.beta(5, 2, total), 5 / 7),
            lambda: (0.5 + 0.02 * rng.normal(size=total), 0.5),
            lambda: ((rng.random(total) < 0.03) * rng.random(total), 0.015),
        ][kind]()
        low = confidence_sequence.find_refutation_time(x_n, mean, ALPHA)
        high = confidence_sequence.find_refutation_time(1 - x_n, 1 - mean, ALPHA)
        n_refuted += low is not None or high is not None
    return n_refuted / runs


def main() -> None:
    """Print the rate of errors for a small and a large data set."""
    for total in (150, 1500):
        rate = measure_error_rate(N_RUNS, total, np.random.default_rng(1))
        print(f"{total} images: the truth was refuted in {rate:.2%} of {N_RUNS} runs.")


if __name__ == "__main__":
    main()
