"""Simulate how often the statistics of large runs err, at a nominal level of 5%.

    python -m benchmarks.large_intervals
    python -m benchmarks.large_intervals --data /data/imagenet-val

The populations have just enough units for the intervals from moments. `mean` is the interval of a
table, `curve` that of a curve's point, and `test` the paired test. `rank` counts the data sets that
put one of two equally good methods, behind a third, ahead with a probability above 97.5%.

`--data` instead explains just enough different crops with the tiny network of `large_run`, and
compares each interval from moments with a plain bootstrap of the stored rows.

The manual's figures are from 2,000 data sets for each of six kinds of values. A data set has 2,000
images or 2,500 clusters.
"""

import argparse
import math
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq

from benchmarks.scale import large_run
from benchmarks.support.commands import measure_command
from pixel_quorum.analysis.statistics.intervals import estimate_mean
from pixel_quorum.analysis.statistics.means import Sample, estimate_means, suits_moments
from pixel_quorum.analysis.statistics.moments import MIN_UNITS, Moments, is_nearly_normal
from pixel_quorum.analysis.statistics.standings import compute_standings
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.analysis.curve_sums import CURVE_COLUMNS
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.studies.base import AggregationOptions

RESAMPLES = 2000
REFERENCE_RESAMPLES = 10_000
CHOICES = (
    "methods=[input_x_gradient]",
    "metrics=[regions,average_drop,confidence_increase,sparseness]",
)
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


def compute_rows(photographs: Path, out: Path) -> Path:
    """Compute the missing rows of `MIN_UNITS` different crops, and return their run directory."""
    large_run.write_crops(photographs, out / "crops", MIN_UNITS)
    command = [
        "pixel_quorum.jobs.run",
        str(out / "crops"),
        f"dataset.limit={MIN_UNITS}",
        *CHOICES,
        "report=false",
    ]
    command += [*large_run.list_model_settings(28), "cluster.actors=0", f"out={out / 'run'}"]
    measure_command(large_run.ROOT, command, out / "run.log")
    return out / "run"


def iter_intervals(run: Path, seed: int) -> Iterator[tuple[str, np.ndarray, np.ndarray]]:
    """Yield the name, the stored values (n, K) and our bounds (2, K) of each mean and curve."""
    options = AggregationOptions(seed=seed, resamples=20, plugins=["benchmarks"])
    for group in aggregate_curves(RunDir(str(run), CURVES), options).groups:
        summary = group.summary
        filters = [(name, "=", summary[name]) for name in ("fingerprint", "objective")]
        rows = pq.read_table(run / "results", filters=[*filters, ("status", "=", "ok")]).to_pandas()
        yield (
            summary["measure"],
            rows["value"].fillna(rows["auc_probability"]).to_numpy()[:, None],
            np.array([[summary["value_low"]], [summary["value_high"]]]),
        )
        for name in CURVE_COLUMNS if rows["fraction"].notna().all() else ():
            points = zip(rows["fraction"], rows[name], strict=True)
            yield (
                f"curve of {name}",
                np.array([np.interp(group.fraction_G, x_P, y_P) for x_P, y_P in points]),
                np.array([group.curves[name].low_G, group.curves[name].high_G]),
            )


def compare_with_bootstrap(run: Path) -> dict[str, list[float]]:
    """Return how far the bounds from moments are from a bootstrap's, in units of its width."""
    weights_Rn = np.random.default_rng(0).dirichlet(np.ones(MIN_UNITS), REFERENCE_RESAMPLES)
    distances: dict[str, list[float]] = {}
    for (name, values_nK, bounds_2K), (*_, reseeded_2K) in zip(
        iter_intervals(run, seed=0), iter_intervals(run, seed=1), strict=True
    ):
        # Bounds that depend on the seed come from our own bootstrap. A constant has no width.
        is_compared_K = (bounds_2K == reseeded_2K).all(0) & (np.ptp(values_nK, 0) > 0)
        expected_2k = np.quantile(weights_Rn @ values_nK[:, is_compared_K], [0.025, 0.975], axis=0)
        distance_k = np.abs(bounds_2K[:, is_compared_K] - expected_2k).max(0)
        distances.setdefault(name, []).extend(distance_k / np.ptp(expected_2k, 0))
    return distances


def main() -> None:
    """Print the error rates for each population, or the distances for each kind of real value."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--trials", type=int, default=2000, help="The number of data sets.")
    parser.add_argument("--data", type=Path, help="A directory of tars with photographs.")
    parser.add_argument("--out", type=Path, default=Path("runs/large-intervals"))
    options = parser.parse_args()
    if options.data:
        run = compute_rows(options.data, options.out.resolve())
        for name, distances in compare_with_bootstrap(run).items():
            largest = max(distances, default=math.nan)
            print(f"{name}: {len(distances)} intervals, at most {largest:.1%} of the width apart")
        return
    for name, (draw, unit_n) in POPULATIONS.items():
        rng = np.random.default_rng(0)
        errors = find_errors(np.stack([draw(rng) for _ in range(options.trials)]), unit_n)
        rates = [f"{kind} {np.mean(x):.1%} of {len(x)}" for kind, x in errors.items() if x]
        print(f"{name}: {', '.join(rates)}", flush=True)


if __name__ == "__main__":
    main()
