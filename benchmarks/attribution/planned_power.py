"""Test how often a run of the planned size resolves a difference, on the AUCs of stored runs.

    python -m benchmarks.planned_power runs/whole

The images of a run stand for all images. For each pair of methods and each curve, the differences
are shifted to a known mean. A random pilot gives the size, and a second sample of that size is
tested as the report would test it.

The manual's figures are from this run:

    pixel-quorum run /data/imagenet-val dataset.limit=502 model=mobilenetv3_small_100 \\
        players.grid=5 label_check=skip 'model.preprocessing.input_size=[3,96,96]' \\
        'methods=[gradcam,layercam,saliency]' 'metrics=[regions]' out=runs/whole
"""

import argparse
from itertools import combinations
from pathlib import Path

import numpy as np

from benchmarks.attribution.stored_coverage import CONFIDENCE, read_aucs
from pixel_quorum.analysis.statistics.intervals import estimate_difference
from pixel_quorum.analysis.statistics.paired import POWER, estimate_needed_images

PILOT_SIZES = (30, 100)
EFFECT_SIZE = 0.15
"""The stated difference in standard deviations. It needs about 350 images."""


def measure_power(
    difference_N: np.ndarray, n_pilot: int, n_samples: int, rng: np.random.Generator
) -> float:
    """Return the share of planned runs in which the shifted difference is significant."""
    stated = EFFECT_SIZE * difference_N.std() * (np.sign(difference_N.mean()) or 1)
    shifted_N = difference_N - difference_N.mean() + stated
    n_resolved = 0
    for _ in range(n_samples):
        pilot = estimate_difference(rng.choice(shifted_N, n_pilot))
        n_images = estimate_needed_images(pilot, np.copysign(stated, pilot.mean), CONFIDENCE)
        final = estimate_difference(rng.choice(shifted_N, n_images or 0))
        n_resolved += final.low > 0 if stated > 0 else final.high < 0
    return n_resolved / n_samples


def main() -> None:
    """Print the mean and the range of the rates over all pairs, for each size of the pilot."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runs", nargs="+", type=Path)
    parser.add_argument("--samples", type=int, default=500)
    arguments = parser.parse_args()
    differences = [
        first_N - second_N
        for aucs in read_aucs(arguments.runs).values()
        for first_N, second_N in combinations(aucs, 2)
    ]
    for n_pilot in PILOT_SIZES:
        rng = np.random.default_rng(0)
        rates = [measure_power(own_N, n_pilot, arguments.samples, rng) for own_N in differences]
        print(
            f"pilots of {n_pilot}: {POWER:.0%} promised, {np.mean(rates):.1%} resolved "
            f"({min(rates):.1%} to {max(rates):.1%} over {len(rates)} pairs)"
        )


if __name__ == "__main__":
    main()
