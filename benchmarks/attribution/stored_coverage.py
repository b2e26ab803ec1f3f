"""Test the intervals and the winners on samples from the AUCs that some runs have stored.

    python -m benchmarks.stored_coverage runs/whole runs/other

The images of a result stand for all images, so their mean is the true mean. The first table gives
the percentage of samples whose 95% interval covers it. For the second table, one of two methods is
shifted until both have the same mean, so that every winner is false. Each line has the range over
the methods, or over their pairs.

The manual's table is from `runs/whole` and `runs/imputed` of these commands:

    pixel-quorum run -m /data/imagenet-val dataset.limit=150 model=mobilenetv3_small_100,resnet18 \\
        players.grid=5 'model.preprocessing.input_size=[3,112,112]' label_check=skip \\
        'methods=[gradcam,random_0,moxi_minus]' 'metrics=[regions]' out=runs/whole
    pixel-quorum run /data/imagenet-val dataset.limit=60 model=mobilenetv3_small_100 \\
        'methods=[moxi_robust,gradcam]' 'metrics=[imputed]' out=runs/imputed
"""

import argparse
from collections.abc import Iterator, Sequence
from itertools import combinations
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.analysis.statistics.means import Sample, estimate_means
from pixel_quorum.analysis.statistics.ranking import Ranking
from pixel_quorum.analysis.statistics.score_array import ScoreArray

IMAGE_COUNTS = (6, 10, 30, 100)
CONFIDENCE = 0.95
SAMPLES_PER_SEED = 100
"""The samples that share the weights of their bootstrap."""
Column = tuple[str, str, str]
"""A model, a metric and an objective."""


def read_aucs(runs: Sequence[Path]) -> dict[Column, list[np.ndarray]]:
    """Return the AUCs of each method of each column, on the images that all these methods have."""
    labels = ["model", "metric", "objective"]
    aucs: dict[Column, dict[str, dict[str, float]]] = {}
    for path in sorted(path for run in runs for path in run.glob("results/**/*.parquet")):
        for row in pq.read_table(
            path, columns=[*labels, "fingerprint", "key", "value"]
        ).to_pylist():
            if row["value"] is not None:
                column = aucs.setdefault((row["model"], row["metric"], row["objective"]), {})
                column.setdefault(row["fingerprint"], {})[row["key"]] = row["value"]
    columns = {}
    for column, methods in sorted(aucs.items()):
        keys = sorted(set.intersection(*map(set, methods.values())))
        columns[column] = [
            np.array([own[key] for key in keys]) for _, own in sorted(methods.items())
        ]
    return columns


def iter_coverage(auc_n: np.ndarray, n_images: int, n_samples: int) -> Iterator[bool]:
    """Yield for each sample whether its interval covers the mean of all images."""
    rng, images = np.random.default_rng(0), np.arange(n_images)
    for start in range(0, n_samples, SAMPLES_PER_SEED):
        shape = min(SAMPLES_PER_SEED, n_samples - start), n_images
        samples = [Sample(x, images, n_images, (0, 1)) for x in rng.choice(auc_n, shape)]
        intervals = estimate_means(
            samples, images, resamples=2000, seed=start, confidence=CONFIDENCE
        )
        yield from (low <= auc_n.mean() <= high for _, low, high in intervals)


def iter_false_winners(difference_n: np.ndarray, n_images: int, n_samples: int) -> Iterator[bool]:
    """Yield for each sample whether it has a winner, although the mean difference is removed."""
    rng = np.random.default_rng(0)
    for sample in rng.choice(difference_n - difference_n.mean(), (n_samples, n_images)):
        values = {"first": sample, "second": np.zeros(n_images)}
        scores = ScoreArray.from_values(values, np.arange(n_images))
        yield len(Ranking(scores=scores, sign=1, confidence=CONFIDENCE).marks) == 1


def format_range(outcomes: Sequence[Sequence[bool]]) -> str:
    """Format the lowest and the highest percentage of some series of outcomes."""
    rates = [100 * np.mean(series) for series in outcomes]
    return " to ".join(dict.fromkeys(f"{rate:.1f}" for rate in (min(rates), max(rates))))


def main() -> None:
    """Print both tables."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("runs", nargs="+", type=Path, help="Run directories with whole curves.")
    parser.add_argument("--samples", type=int, default=2000, help="The samples of each case.")
    options = parser.parse_args()
    covered, winners = [], []
    for column, methods in read_aucs(options.runs).items():
        differences = [first - second for first, second in combinations(methods, 2)]
        cases = [(covered, iter_coverage, methods), (winners, iter_false_winners, differences)]
        for rows, simulate, pools in (case for case in cases if case[2]):
            outcomes = ([[*simulate(x, n, options.samples)] for x in pools] for n in IMAGE_COUNTS)
            rows.append([*column, *map(format_range, outcomes)])
    heads = ["model", "metric", "objective", *(f"{count} images" for count in IMAGE_COUNTS)]
    print(Table(heads, covered, "Intervals that cover the mean, in %").to_markdown())
    print(Table(heads, winners, "False winners, in %").to_markdown())


if __name__ == "__main__":
    main()
