"""Simulate the false-positive rate and the power of the statistical comparisons between methods.

The datasets are synthetic. Each dataset is passed to the same functions that the commands use, so
the tables show how often each command claims a difference between equally good methods, and how
many images are needed to detect a real difference.

    python -m benchmarks.certainty                        # The tables of docs/validation.md.
    python -m benchmarks.certainty --only t2 --methods 8  # A part of these tables.
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import combinations, product

import numpy as np

from pixel_quorum.analysis.report.tables import format_text_table
from pixel_quorum.analysis.statistics.decision import decide_from_gains
from pixel_quorum.analysis.statistics.intervals import (
    compute_difference_interval,
    draw_conclusions,
    estimate_difference,
    estimate_mean,
)
from pixel_quorum.analysis.statistics.paired import compare_paired
from pixel_quorum.analysis.statistics.ranking import Ranking
from pixel_quorum.analysis.statistics.score_array import ScoreArray
from pixel_quorum.curves.analysis.columns import GridCell, GridColumn
from pixel_quorum.curves.analysis.comparisons import compare_methods
from pixel_quorum.reevaluation.verdicts import (
    MIN_IMAGES,
    DecisionRule,
    Quantity,
    decide_quantities,
)
from pixel_quorum.studies.base import AggregationOptions

Distribution = Callable[[np.random.Generator, tuple[int, ...]], np.ndarray]
"""A function that draws an array of the given shape."""
Simulation = Callable[[int], dict[str, bool]]
"""A function from a seed to the result of `collect_claims` for a new dataset."""
TextTable = tuple[Sequence[str], list[list[str]]]
"""The headers and the rows of a table."""

IMAGE_COUNTS = (5, 8, 16, 50, 500)
CLUSTER_DESIGNS = {
    "8 clusters of 6": (8, 6, True),
    "12 unequal clusters": (12, 10, False),
    "20 unequal clusters": (20, 10, False),
}
"""The number of clusters, their mean size, and whether all clusters have the same size."""
DIFFERENCE_SCALE = 0.05
"""The scale of the differences between methods. The differences must stay between -1 and 1."""
DISTRIBUTIONS: Mapping[str, Distribution] = {
    "normal": lambda rng, shape: rng.normal(size=shape),
    "t3": lambda rng, shape: rng.standard_t(3, shape),
    "t2": lambda rng, shape: rng.standard_t(2, shape),
    "ties": lambda rng, shape: rng.normal(size=shape) * (rng.random(shape) < 0.3),
    "exponential": lambda rng, shape: rng.exponential(size=shape) - 1,
    "log-normal": lambda rng, shape: np.exp(rng.normal(size=shape)) - np.exp(0.5),
}
"""Distributions with mean 0 for the difference between two equally good methods. The last two are
skewed, which cannot happen if the errors of both methods have the same distribution."""
TWO_METHOD_DISTRIBUTIONS = ("ties", "exponential", "log-normal")
"""The harder distributions, which are simulated with two methods only."""
PROCEDURES = ("paired", "table", "wins", "best", "decide", "nightly", "compare")
"""The procedures that can claim a difference. In order, they are `statistics.paired`,
comparisons.parquet, the report's first sentence, the standings, `until=decided`, and the jobs
`reevaluate` and `compare`."""

CONFIDENCE = 0.95
ALPHA = 0.05
TARGET_POWER = 0.8
REGRESSION_TOLERANCE = 0.02
REGRESSION_RULE = DecisionRule(confidence=CONFIDENCE, power=TARGET_POWER)
AGGREGATION_OPTIONS = AggregationOptions(subset="all", resamples=500, confidence=CONFIDENCE, seed=0)


def draw_equal_methods(
    rng: np.random.Generator, distribution: Distribution, n_images: int, n_methods: int = 2
) -> np.ndarray:
    """Draw the AUCs (images, methods) of methods that are equally good on average.

    `distribution` gives each method's difference from the first method.
    """
    level_n1 = rng.uniform(0.2, 0.8, (n_images, 1))
    differences = [np.zeros((n_images, 1)), distribution(rng, (n_images, n_methods - 1))]
    return level_n1 + DIFFERENCE_SCALE * np.concatenate(differences, 1)


def draw_clustered_differences(
    rng: np.random.Generator,
    distribution: Distribution,
    n_clusters: int,
    mean_size: int,
    equal_sizes: bool = False,
) -> tuple[np.ndarray, np.ndarray]:
    """Draw differences between two methods, where clusters of images cause half of the variance.

    Without `equal_sizes`, the sizes of the clusters are geometric.

    Returns:
        The difference on each image, and the cluster index of each image.
    """
    if equal_sizes:
        sizes = np.full(n_clusters, mean_size)
    else:
        sizes = 1 + rng.geometric(1 / (mean_size - 1), n_clusters)
    cluster_n = np.repeat(np.arange(n_clusters), sizes)
    cluster_effect_n = distribution(rng, (n_clusters,))[cluster_n]
    return DIFFERENCE_SCALE * (cluster_effect_n + distribution(rng, cluster_n.shape)), cluster_n


def collect_claims(value_nM: np.ndarray, cluster_n: np.ndarray | None = None) -> dict[str, bool]:
    """Check which procedures claim that a method is better than another method, or is the best.

    Returns:
        Whether a claim is made, for each of `PROCEDURES` that applies to this kind of dataset.
    """
    n_images, n_methods = value_nM.shape
    unit_n = np.arange(n_images) if cluster_n is None else cluster_n
    # The bootstrap weights depend on the unit IDs, so each dataset gets its own IDs.
    unit_n = unit_n + int(1e6 * value_nM[0, 0])
    unit_C, code_n = np.unique(unit_n.astype(np.uint64), return_inverse=True)
    result = compare_methods([_build_column(value_nM, code_n)], unit_C, AGGREGATION_OPTIONS)
    claims = {
        "table": any(map(_claims_difference, result.comparisons)),
        "wins": any(row["chosen"] and row["verdict"] == "worse" for row in result.comparisons),
        "best": max(row["probability_best"] for row in result.standings) >= CONFIDENCE,
    }
    gain_nM = (value_nM[:, :1] - value_nM[:, 1:]).clip(-1, 1)
    if n_methods == 2:
        paired = compare_paired(gain_nM[:, 0], unit_n)
        claims["paired"] = paired.p < ALPHA or _excludes_zero(paired.mean.low, paired.mean.high)
    if cluster_n is not None:
        return claims
    if n_methods == 2:
        decision = decide_from_gains(gain_nM[:, 0], n_images, margin=0.0, alpha=ALPHA)
        claims["decide"] = decision.verdict is not None
        interval = compute_difference_interval(gain_nM[:, 0], confidence=CONFIDENCE)
        claims["compare"] = _excludes_zero(*interval)
    if n_images >= MIN_IMAGES:
        claims["nightly"] = _claims_regression(gain_nM)
    return claims


def has_false_claim_with_control(value_nM: np.ndarray, n_worse: int) -> bool:
    """Check whether two equally good methods are called different when a control is present.

    The last method is the control. The last `n_worse` methods are made worse than the others.
    """
    n_methods = value_nM.shape[1]
    is_worse_M = np.arange(n_methods) >= n_methods - n_worse
    shifted_nM = value_nM - DIFFERENCE_SCALE * is_worse_M
    best_method = shifted_nM.mean(0).argmax()
    pairs = list(combinations(range(n_methods), 2))
    conclusions = draw_conclusions(
        [estimate_mean(shifted_nM[:, i] - shifted_nM[:, j]) for i, j in pairs],
        confidence=CONFIDENCE,
        best=[k for k, pair in enumerate(pairs) if best_method in pair],
        controls=[k for k, pair in enumerate(pairs) if n_methods - 1 in pair],
    )
    return any(
        conclusion.is_significant
        for conclusion, (i, j) in zip(conclusions, pairs, strict=True)
        if is_worse_M[i] == is_worse_M[j]
    )


def measure_claim_rates(runs: int, simulate: Simulation) -> dict[str, float]:
    """Return the fraction of simulated datasets in which each procedure claims a difference."""
    results = [simulate(seed) for seed in range(runs)]
    return {name: float(np.mean([claims[name] for claims in results])) for name in results[0]}


def tabulate_false_positives(
    runs: int, distribution_names: Sequence[str], method_counts: Sequence[int]
) -> TextTable:
    """Tabulate how often each procedure claims a difference between equally good methods."""
    rows = []
    for name in distribution_names:
        counts = (2,) if name in TWO_METHOD_DISTRIBUTIONS else method_counts
        for images_label, n_methods, simulate in _list_simulations(DISTRIBUTIONS[name], counts):
            rates = measure_claim_rates(runs, simulate)
            cells = [f"{100 * rates[key]:.1f}" if key in rates else "-" for key in PROCEDURES]
            _append_and_print(rows, [name, images_label, str(n_methods), *cells])
    return ("differences", "images", "methods", *PROCEDURES), rows


def tabulate_false_positives_with_control(runs: int) -> TextTable:
    """Tabulate how often two equal methods are called different when a control is present."""
    rows = []
    for name, n_methods, n_images in product(DISTRIBUTIONS, (3, 4, 8), IMAGE_COUNTS[1:4]):
        datasets = [
            _draw_dataset(DISTRIBUTIONS[name], n_images, n_methods, seed) for seed in range(runs)
        ]
        cells = []
        for n_worse in range(3):
            rate = np.mean(
                [has_false_claim_with_control(value_nM, n_worse) for value_nM in datasets]
            )
            cells.append(f"{100 * rate:.1f}")
        _append_and_print(rows, [name, str(n_images), str(n_methods), *cells])
    return (
        "differences",
        "images",
        "methods",
        "all equal",
        "control worse",
        "one more worse",
    ), rows


def tabulate_power(runs: int) -> TextTable:
    """Tabulate the number of images with which a real difference is detected in 80% of the runs.

    The effect sizes are in units of the distribution's scale.
    """
    names = ("normal", "t3", "t2")
    rows = []
    for effect in (2.0, 1.0, 0.5, 0.2):
        counts = [_find_required_images(DISTRIBUTIONS[name], effect, runs) for name in names]
        _append_and_print(rows, [f"{effect:g}", *(str(count or "-") for count in counts)])
    return ("difference / scale", *names), rows


def _build_column(value_nM: np.ndarray, cluster_n: np.ndarray) -> GridColumn:
    """Wrap synthetic AUCs in the object that the aggregation builds from the rows of a run."""
    values = {frozenset([f"m{index}"]): value_n for index, value_n in enumerate(value_nM.T)}
    scores = ScoreArray.from_values(values, cluster_n)
    return GridColumn(
        metric="regions",
        heading="AUC",
        cells={x: GridCell(method=x, fingerprints=list(x), mean=scores.means[x]) for x in values},
        ranking=Ranking(scores=scores, sign=1, confidence=CONFIDENCE),
    )


def _claims_difference(row: Mapping[str, float | str]) -> bool:
    """Return whether any column of a row of comparisons.parquet indicates a difference."""
    return (
        abs(float(row["probability_better"]) - 0.5) >= 0.45
        or _excludes_zero(float(row["difference_low"]), float(row["difference_high"]))
        or float(row["p_holm"]) < ALPHA
        or row["verdict"] in ("better", "worse")
    )


def _claims_regression(gain_nM: np.ndarray) -> bool:
    """Return whether a re-evaluation reports a regression for losses exactly at its tolerance."""
    quantities = [
        Quantity(
            kind="auc",
            subject="m",
            tolerance=REGRESSION_TOLERANCE,
            values_n=REGRESSION_TOLERANCE + gain_n,
        )
        for gain_n in gain_nM.T
    ]
    verdicts = decide_quantities(quantities, REGRESSION_RULE)
    return any(verdict.word == "regression" for verdict in verdicts)


def _excludes_zero(low: float, high: float) -> bool:
    """Return whether an interval lies entirely on one side of 0."""
    return low > 0 or high < 0


def _draw_dataset(
    distribution: Distribution, n_images: int, n_methods: int, seed: int
) -> np.ndarray:
    """Draw the AUCs of equal methods with a generator that depends on the seed and the shape."""
    rng = np.random.default_rng([seed, n_images, n_methods])
    return draw_equal_methods(rng, distribution, n_images, n_methods)


def _simulate_independent_images(
    distribution: Distribution, n_images: int, n_methods: int, seed: int
) -> dict[str, bool]:
    """Draw independent images, and return which procedures claim that methods differ."""
    return collect_claims(_draw_dataset(distribution, n_images, n_methods, seed))


def _simulate_clustered_images(
    distribution: Distribution, design: tuple[int, int, bool], seed: int
) -> dict[str, bool]:
    """Draw clustered images, and return which procedures claim that two methods differ."""
    rng = np.random.default_rng([seed, *design])
    difference_n, cluster_n = draw_clustered_differences(rng, distribution, *design)
    return collect_claims(np.stack([difference_n, 0 * difference_n], 1), cluster_n)


def _list_simulations(
    distribution: Distribution, method_counts: Sequence[int]
) -> Iterator[tuple[str, int, Simulation]]:
    """For each table row, yield the label of its images, its method count and its simulation.

    Rows with 500 or more images, and rows with clustered images, exist only for two methods.
    """
    for n_methods, n_images in product(method_counts, IMAGE_COUNTS):
        if n_methods == 2 or n_images < 500:
            simulate = partial(_simulate_independent_images, distribution, n_images, n_methods)
            yield str(n_images), n_methods, simulate
    if 2 in method_counts:
        for label, design in CLUSTER_DESIGNS.items():
            yield label, 2, partial(_simulate_clustered_images, distribution, design)


def _find_required_images(distribution: Distribution, effect: float, runs: int) -> int | None:
    """Return the first number of images that reaches the target power, or None beyond 5,000."""
    candidates = sorted({*range(5, 40), *np.geomspace(40, 5000, 60).astype(int).tolist()})
    for n_images in candidates:
        rng = np.random.default_rng(n_images)
        n_detected = 0
        for _ in range(runs):
            estimate = estimate_difference(effect + distribution(rng, (n_images,)))
            n_detected += draw_conclusions([estimate], confidence=CONFIDENCE)[0].is_significant
        if n_detected / runs >= TARGET_POWER:
            return n_images
    return None


def _append_and_print(rows: list[list[str]], row: list[str]) -> None:
    """Add a row to a table and print it at once, because a whole table takes minutes."""
    rows.append(row)
    print("  ".join(row), flush=True)


def _print_table(table: TextTable) -> None:
    """Print a finished table between blank lines."""
    print(f"\n{format_text_table(*table)}\n")


def main() -> None:
    """Run the selected simulations and print their tables."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=1000, help="The datasets for each table row.")
    parser.add_argument(
        "--only",
        choices=(*DISTRIBUTIONS, "control", "power"),
        help="Simulate only one distribution, or only the table with a control or of the power.",
    )
    parser.add_argument(
        "--methods", type=int, nargs="+", default=(2, 3, 8), help="The numbers of methods."
    )
    options = parser.parse_args()
    if options.only not in ("power", "control"):
        names = [options.only] if options.only else list(DISTRIBUTIONS)
        _print_table(tabulate_false_positives(options.runs, names, options.methods))
    if options.only in (None, "control"):
        _print_table(tabulate_false_positives_with_control(options.runs))
    if options.only in (None, "power"):
        _print_table(tabulate_power(options.runs))


if __name__ == "__main__":
    main()
