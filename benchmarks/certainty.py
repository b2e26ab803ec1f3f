"""How often equally good methods are called better, and how many images a true difference takes.

Each data set is made up; what every place says of it is asked of the functions that say it there.

    python -m benchmarks.certainty                        # the tables of docs/statistics.md
    python -m benchmarks.certainty --only t2 --methods 8  # a part of them
"""

import argparse
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, product

import numpy as np

from pipeline.evaluation.analysis.best_method import find_best_methods
from pipeline.evaluation.analysis.comparison_groups import (
    GROUP_LABELS,
    ComparedMethod,
    ComparisonGroup,
)
from pipeline.evaluation.analysis.comparisons import compare_within_group
from pipeline.reevaluation.verdicts import MIN_IMAGES, DecisionRule, Quantity, decide_quantities
from pipeline.report import GroupName
from pipeline.report.tables import format_text_table
from pipeline.statistics import DEFAULTS
from pipeline.statistics.certainty import (
    compute_difference_interval,
    draw_conclusions,
    estimate_mean,
)
from pipeline.statistics.decision import decide_from_gains
from pipeline.statistics.paired import compare_paired

SIZES = (5, 8, 16, 50, 500)
CLUSTERS = {
    "8 clusters of 6": (8, 6, True),
    "12 unequal clusters": (12, 10, False),
    "20 unequal clusters": (20, 10, False),
}
"""How many clusters, of how many images on average, and whether all are of one size."""
DIFFERENCE_SCALE = 0.05
"""Of differences, which have to stay between -1 and 1."""
RULE = DecisionRule(confidence=0.95, resamples=1, seed=0, power=0.8)
SETTINGS = {**DEFAULTS, "subset": "all", "resamples": 500, "confidence": 0.95, "seed": 0}
PLACES = ("paired", "table", "wins", "best", "decide", "nightly", "compare")
"""`statistics.paired`, comparisons.parquet, the report's first sentence, `standings`, jobs.decide,
jobs.reevaluate, jobs.compare."""
Draw = Callable[[np.random.Generator, tuple[int, ...]], np.ndarray]

DISTRIBUTIONS: Mapping[str, Draw] = {
    "normal": lambda rng, shape: rng.normal(size=shape),
    "t3": lambda rng, shape: rng.standard_t(3, shape),
    "t2": lambda rng, shape: rng.standard_t(2, shape),
    "ties": lambda rng, shape: rng.normal(size=shape) * (rng.random(shape) < 0.3),
    "exponential": lambda rng, shape: rng.exponential(size=shape) - 1,
    "log-normal": lambda rng, shape: np.exp(rng.normal(size=shape)) - np.exp(0.5),
}
"""Differences of two methods that are equally good: their mean is 0. The last two are skewed, which
those of methods that err alike are not."""
HARDER = ("ties", "exponential", "log-normal")
"""Of which there are but two methods."""


def draw_equal_methods(rng: np.random.Generator, draw: Draw, n: int, m: int = 2) -> np.ndarray:
    """Areas (n, m) of equally good methods, the first a common level of each image."""
    level_n1 = rng.uniform(0.2, 0.8, (n, 1))
    return level_n1 + DIFFERENCE_SCALE * np.concatenate(
        [np.zeros((n, 1)), draw(rng, (n, m - 1))], 1
    )


def draw_clustered_differences(
    rng: np.random.Generator, draw: Draw, clusters: int, size: int, equal: bool = False
) -> tuple[np.ndarray, np.ndarray]:
    """Differences in clusters that are half of the variance, and their codes."""
    size_c = np.full(clusters, size) if equal else 1 + rng.geometric(1 / (size - 1), clusters)
    code_n = np.repeat(np.arange(clusters), size_c)
    return DIFFERENCE_SCALE * (draw(rng, (clusters,))[code_n] + draw(rng, code_n.shape)), code_n


def cell(value_nM: np.ndarray, cluster_n: np.ndarray) -> ComparisonGroup:
    """As if a run had judged these methods."""
    names = [f"m{i}" for i in range(value_nM.shape[1])]
    return ComparisonGroup(
        labels=dict.fromkeys(GROUP_LABELS, "-"),
        members=[
            ComparedMethod(
                name=GroupName(method=name, variant="", model="-"),
                label=name,
                fingerprints=(name,),
                own_masking=False,
            )
            for name in names
        ],
        value_nM=value_nM,
        image_n=np.arange(len(value_nM)),
        cluster_n=cluster_n,
        unit_n=cluster_n.astype(np.uint64),
        seeds_sd=[float("nan")] * len(names),
        sign=1,
    )


def collect_claims(value_nM: np.ndarray, cluster_n: np.ndarray | None = None) -> dict[str, bool]:
    """Whether each of PLACES calls one of M methods better than another, or the best."""
    n, m = value_nM.shape
    unit_n = np.arange(n) if cluster_n is None else cluster_n
    unit_n = unit_n + int(1e6 * value_nM[0, 0])  # other images, other weights
    found = compare_within_group(cell(value_nM, unit_n), SETTINGS)
    places = {
        "table": any(map(_claims, found.comparisons)),
        "wins": any(not rival.tied for one in find_best_methods(found) for rival in one.rivals),
        "best": max(row["probability_best"] for row in found.standings) >= 0.95,
    }
    gain_nM = (value_nM[:, :1] - value_nM[:, 1:]).clip(-1, 1)
    if m == 2:
        pair = compare_paired(gain_nM[:, 0], unit_n)
        places["paired"] = pair.p < 0.05 or _clear(pair.mean.low, pair.mean.high)
    if cluster_n is not None:
        return places
    if m == 2:
        places["decide"] = (
            decide_from_gains(gain_nM[:, 0], n, margin=0.0, alpha=0.05).verdict is not None
        )
        places["compare"] = _clear(*compute_difference_interval(gain_nM[:, 0], confidence=0.95))
    if n >= MIN_IMAGES:
        night = [
            Quantity(kind="auc", subject="m", tolerance=0.02, values_n=0.02 + gain_n)
            for gain_n in gain_nM.T
        ]
        places["nightly"] = any(one.word == "regression" for one in decide_quantities(night, RULE))
    return places


def has_false_claim_with_control(value_nM: np.ndarray, worse: int) -> bool:
    """Whether any two equals are told apart of methods of which the last is a control, and the last
    so many are worse than the others."""
    place_M = np.arange(value_nM.shape[1])
    bad_M, pairs = place_M >= len(place_M) - worse, list(combinations(place_M, 2))
    lower_nM = value_nM - DIFFERENCE_SCALE * bad_M
    found = draw_conclusions(
        [estimate_mean(lower_nM[:, i] - lower_nM[:, j]) for i, j in pairs],
        confidence=0.95,
        best=[k for k, pair in enumerate(pairs) if lower_nM.mean(0).argmax() in pair],
        controls=[k for k, pair in enumerate(pairs) if place_M[-1] in pair],
    )
    equal = [bad_M[i] == bad_M[j] for i, j in pairs]
    return any(one.is_significant for one, same in zip(found, equal, strict=True) if same)


def _claims(row: Mapping[str, float | str]) -> bool:
    """Whether any column of a comparison says that there is a difference."""
    sure = abs(float(row["probability_better"]) - 0.5) >= 0.45
    clear = _clear(float(row["difference_low"]), float(row["difference_high"]))
    return sure or clear or float(row["p_holm"]) < 0.05 or row["verdict"] in ("better", "worse")


def _clear(low: float, high: float) -> bool:
    return low > 0 or high < 0


def measure_claim_rates(runs: int, make: Callable[[int], dict[str, bool]]) -> dict[str, float]:
    """Of data sets in which each place says so."""
    found = [make(run) for run in range(runs)]
    return {place: float(np.mean([one[place] for one in found])) for place in found[0]}


def cases(
    draw: Draw, methods_M: Sequence[int]
) -> Iterator[tuple[str, int, Callable[[int], dict[str, bool]]]]:
    """Images, methods, and what is said of the data set of a number."""
    for m, n in product(methods_M, SIZES):

        def of_images(run: int, n: int = n, m: int = m) -> dict[str, bool]:
            return collect_claims(
                draw_equal_methods(np.random.default_rng([run, n, m]), draw, n, m)
            )

        if m == 2 or n < 500:
            yield f"{n}", m, of_images
    for name, shape in CLUSTERS.items() if 2 in methods_M else ():

        def of_clusters(run: int, shape: tuple[int, int, bool] = shape) -> dict[str, bool]:
            difference_n, code_n = draw_clustered_differences(
                np.random.default_rng([run, *shape]), draw, *shape
            )
            return collect_claims(np.stack([difference_n, 0 * difference_n], 1), code_n)

        yield name, 2, of_clusters


def equal(
    runs: int, kinds: Sequence[str], methods_M: Sequence[int]
) -> tuple[Sequence[str], list[list[str]]]:
    """Per cent of data sets, a line for each kind of differences, images and methods."""
    rows = []
    for kind in kinds:
        for images, m, make in cases(DISTRIBUTIONS[kind], (2,) if kind in HARDER else methods_M):
            found = measure_claim_rates(runs, make)
            told = [f"{100 * found[place]:.1f}" if place in found else "-" for place in PLACES]
            rows.append([kind, images, f"{m}", *told])
            print("  ".join(rows[-1]), flush=True)
    return ("differences", "images", "methods", *PLACES), rows


def controlled(runs: int) -> tuple[Sequence[str], list[list[str]]]:
    """Per cent of data sets of equal methods beside a control in which any two are told apart."""
    rows = []
    for kind, m, n in product(DISTRIBUTIONS, (3, 4, 8), SIZES[1:4]):
        every = [
            draw_equal_methods(np.random.default_rng([run, n, m]), DISTRIBUTIONS[kind], n, m)
            for run in range(runs)
        ]
        told = [
            100 * np.mean([has_false_claim_with_control(one, worse) for one in every])
            for worse in range(3)
        ]
        rows.append([kind, f"{n}", f"{m}", *(f"{share:.1f}" for share in told)])
        print("  ".join(rows[-1]), flush=True)
    return (
        "differences",
        "images",
        "methods",
        "all equal",
        "control worse",
        "one more worse",
    ), rows


def power(runs: int) -> tuple[Sequence[str], list[list[str]]]:
    """How many images find a difference of so many scales of its distribution in 80 % of runs."""
    rows, kinds = [], ("normal", "t3", "t2")
    for effect in (2.0, 1.0, 0.5, 0.2):
        cells = []
        for kind in kinds:
            for n in sorted({*range(5, 40), *np.geomspace(40, 5000, 60).astype(int).tolist()}):
                rng = np.random.default_rng(n)
                every = (
                    estimate_mean(effect + DISTRIBUTIONS[kind](rng, (n,))) for _ in range(runs)
                )
                if (
                    np.mean(
                        [
                            draw_conclusions([one], confidence=0.95)[0].is_significant
                            for one in every
                        ]
                    )
                    >= 0.8
                ):
                    cells.append(f"{n}")
                    break
        rows.append([f"{effect:g}", *cells])
        print("  ".join(rows[-1]), flush=True)
    return ("difference / scale", *kinds), rows


def main() -> None:
    """Print what is asked for."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=1000, help="data sets of each kind")
    parser.add_argument(
        "--only", choices=(*DISTRIBUTIONS, "control", "power"), help="a part of the tables"
    )
    parser.add_argument("--methods", type=int, nargs="+", default=(2, 3, 8), help="how many")
    asked = parser.parse_args()
    if asked.only not in ("power", "control"):
        heads, rows = equal(
            asked.runs, [asked.only] if asked.only else list(DISTRIBUTIONS), asked.methods
        )
        print(f"\n{format_text_table(heads, rows)}\n")
    for name, table in (("control", controlled), ("power", power)):
        if asked.only in (None, name):
            heads, rows = table(asked.runs)
            print(f"\n{format_text_table(heads, rows)}\n")


if __name__ == "__main__":
    main()
