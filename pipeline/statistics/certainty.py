"""Is one method better than another? The one rule by which that is said, wherever it is said.

Images are a sample: what they say of further ones is the interval of the mean difference, image by
image, and two methods are told apart where it is clear of 0, or of a margin (`side`). Of two that
are equally good that is said in at most a share 1 - confidence of data sets, however few the images
are: of fewer than `least` nothing is said, since by chance alone all of these lie on one side too
often.

The interval also holds where images come in clusters (those of one identity, class or source vary
together). With deviations summed by cluster, s_c, of n_c of all n images in G clusters, the
jackknife has

    Var(mean) = (G - 1) / G * sum over c of (s_c / (1 - n_c / n))^2 / n^2

(cluster-robust: Liang and Zeger, Biometrika 1986; for evaluations: Miller, arXiv 2411.00640), and
Student's t has G' - 1 degrees of freedom, G' = n^2 / sum n_c^2: unequal clusters count for fewer.
With every image a cluster of its own this is the usual interval of a mean. Skewed values deceive
it, so that what it says has to stand after Hall's correction, too (J. R. Statist. Soc. B 1992):

    t + g t^2 / (3 sqrt(G)) + g^2 t^3 / (27 G) + g / (6 sqrt(G))

with the skewness g; the interval is as wide as the wider of both on each side. For a large t the
correction goes too far: its p value is never taken to be more than MOST times that of t.

Of several methods one is the best if it is told apart from each of the others. Where none is, each
pair has to stand after a correction for their number (Holm, Scand. J. Statist. 1979).

Controls, which know nothing of the model, come first and by themselves: that a method is ahead of
one is corrected for the number of such pairs alone. What else there is to say waits until one of
these is clear, and is held to the share of them that are (a gate: Dmitrienko et al., Statist. Med.
2003), so that one of twenty holds for all of it together.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal

import numpy as np
from scipy import special

Range = tuple[float, float]
UNBOUNDED: Range = (-math.inf, math.inf)
"""Between what values can lie of which nothing is known."""
UNSEEN = 1.5
"""Times the skewness of few images is that of all: a long tail is rarely among them."""
MOST = 150.0
"""With it, eight images that all differ by two or three standard deviations are enough, and equal
methods with log-normal differences are told apart in at most 8 % of data sets."""
Side = Literal["above", "below", "within", "open"]
DifferenceOutcome = Literal["above", "below", "open", "few"]


@dataclass(frozen=True, kw_only=True)
class Estimate:
    """A mean over `n` images in so many `clusters`: its interval, its standard `error`, and the
    `design_effect`, by which clusters multiply its variance; `counted`: as how many equal clusters
    these count; `skewness` of what they sum up to; `within`: between what the values can lie, and
    so does any interval of their mean, which Student's t knows nothing of. NaN where it cannot be
    known."""

    mean: float
    low: float
    high: float
    error: float
    n: int
    clusters: int
    design_effect: float
    effective_clusters: float = math.nan
    skewness: float = 0.0
    within: Range = UNBOUNDED

    def compute_p_value(self, claim: float = 0.0) -> float:
        """Of the claim that the true mean is `claim`, two-sided: below 1 - c where the interval of
        confidence c leaves it out. 1 where nothing can be known."""
        if self.mean == claim or not self.error >= 0:
            return 1.0
        if self.error == 0:
            return 0.0
        t = (self.mean - claim) / self.error
        df, a = (
            max(self.effective_clusters, 1 + 1e-9) - 1,
            self.skewness / (3 * math.sqrt(self.clusters)),
        )
        bent = t + a * t**2 + a**2 * t**3 / 3 + a / 2
        least = min(abs(t), max(0.0, math.copysign(bent, t * bent)))
        plain, corrected = (2 * special.stdtr(df, -at) for at in (abs(t), least))
        return float(min(corrected, MOST * plain))

    def compute_interval(self, confidence: float) -> Range:
        """The interval of any confidence."""
        if not self.error >= 0:
            return math.nan, math.nan
        df, a = (
            max(self.effective_clusters, 1 + 1e-9) - 1,
            self.skewness / (3 * math.sqrt(self.clusters)),
        )
        reach = float(special.stdtrit(df, (1 + confidence) / 2))
        most = float(special.stdtrit(df, 1 - (1 - confidence) / 2 / MOST))
        above, below = reach, -reach
        if abs(a) >= 1e-9:  # what the correction turns into these
            above, below = (
                (float(np.cbrt(1 + 3 * a * (t - a / 2))) - 1) / a for t in (reach, -reach)
            )
        above, below = min(max(reach, above), most), max(min(-reach, below), -most)
        low, high = self.mean - above * self.error, self.mean - below * self.error
        return max(low, self.within[0]), min(high, self.within[1])


def estimate_mean(
    values_n: np.ndarray,
    cluster_n: np.ndarray | None = None,
    *,
    confidence: float = 0.95,
    within: Range = UNBOUNDED,
) -> Estimate:
    """Mean of finite values with its interval; `cluster_n`: the cluster of each, by any code;
    `within`: between what values can lie. Of fewer than two clusters the bounds are NaN."""
    n = len(values_n)
    code_n = np.arange(n) if cluster_n is None else np.unique(cluster_n, return_inverse=True)[1]
    size_c = np.bincount(code_n) if n else np.zeros(0)
    clusters = len(size_c)
    mean = float(values_n.mean()) if n else math.nan
    known: dict[str, Any] = {"mean": mean, "n": n, "clusters": clusters, "within": within}
    unknown = dict.fromkeys(("low", "high", "error", "design_effect"), math.nan)
    if clusters < 2:
        return Estimate(**known, **unknown)
    if np.ptp(values_n) == 0:  # what sums are wrong by is no spread
        mean = known["mean"] = float(values_n[0])
    off_n = values_n - mean
    sums_c = np.bincount(code_n, off_n) / (1 - size_c / n)
    error = float(np.sqrt((clusters - 1) / clusters * (sums_c**2).sum()) / n)
    alone = float(np.sqrt(n / (n - 1) * (off_n**2).sum()) / n)
    known |= {"error": error, "design_effect": (error / alone) ** 2 if alone else 1.0}
    known |= {"counted": n**2 / float((size_c**2).sum()), "skewness": _skewness(sums_c)}
    without_bounds = Estimate(**known, low=math.nan, high=math.nan)
    low, high = without_bounds.compute_interval(confidence)
    return replace(without_bounds, low=low, high=high)


def estimate_proportion(count: int, n: int, confidence: float = 0.95) -> tuple[float, float, float]:
    """`count` of `n` images, with Wilson's interval, which is one of none or all of them, too."""
    z = float(special.ndtri((1 + confidence) / 2))
    middle, reach = count + z**2 / 2, z * math.sqrt(count * (n - count) / n + z**2 / 4)
    low = (middle - reach) / (n + z**2) if count else 0.0
    return count / n, low, (middle + reach) / (n + z**2) if count < n else 1.0


def _skewness(sums_c: np.ndarray) -> float:
    """Of all clusters, by what these few say; 0 of fewer than three."""
    count = len(sums_c)
    if count < 3 or np.ptp(sums_c) == 0:
        return 0.0
    off_c = sums_c - sums_c.mean()
    off_c /= np.abs(off_c).max()
    third = float((off_c**3).mean() / (off_c**2).mean() ** 1.5)
    return UNSEEN * third * math.sqrt(count * (count - 1)) / (count - 2)


def locate_interval(
    low: float, high: float, margin: float = 0.0, floor: float | None = None
) -> Side:
    """Where an interval lies: `above` a margin, `below` the floor, which is -margin unless it is
    given, `within` both, or `open`, as what is not known (NaN)."""
    floor = -margin if floor is None else floor
    if low > margin:
        return "above"
    if high < floor:
        return "below"
    return "within" if low >= floor and high <= margin else "open"


@dataclass(frozen=True, kw_only=True)
class Conclusion:
    """What is said of a difference: that it is `above` 0, `below`, neither yet (`open`), or that
    images are too `few`; `low` and `high` agree with it, NaN of too few; `p`, corrected, is below
    1 - confidence where it is told apart; `times`: what the p value was corrected by."""

    outcome: DifferenceOutcome
    low: float
    high: float
    p: float
    correction_factor: float = 1.0

    @property
    def is_significant(self) -> bool:
        """Whether there is a difference, in further images too."""
        return self.outcome in ("above", "below")

    def reverse(self) -> "Conclusion":
        """Of the difference the other way round."""
        words: dict[DifferenceOutcome, DifferenceOutcome] = {"above": "below", "below": "above"}
        word = words.get(self.outcome, self.outcome)
        return replace(self, outcome=word, low=-self.high, high=-self.low)


def get_min_sample_size(confidence: float) -> int:
    """Images (or clusters) from which something is said: that all lie on one side has a chance of
    2^(1 - n) where there is no difference."""
    return math.ceil(1 - math.log2(1 - confidence) - 1e-9)


def has_too_few_samples(difference: Estimate, confidence: float) -> bool:
    """Whether a difference stands on too few images, or on too few clusters of them."""
    return not difference.effective_clusters >= get_min_sample_size(confidence) - 1e-9


def compute_difference_interval(
    difference_n: np.ndarray, *, confidence: float, within: Range = UNBOUNDED
) -> Range:
    """Interval of a mean difference; where all are equal the value itself, and NaN of so few that
    these may be so by chance."""
    if len(difference_n) and np.ptp(difference_n) == 0:
        known = not difference_n[0] or len(difference_n) >= get_min_sample_size(confidence)
        value = float(difference_n[0]) if known else math.nan
        return value, value
    mean = estimate_mean(difference_n, confidence=confidence, within=within)
    return mean.low, mean.high


def compute_probability_above(
    difference: Estimate, claim: float = 0.0, correction: float = 1.0
) -> float:
    """How sure it is, 0 to 1, that a difference is above `claim`; c or more only where an interval
    of confidence c is, and a half where nothing speaks for either side."""
    if difference.mean == claim or math.isnan(difference.mean):
        return 0.5
    counted = (
        math.floor(difference.effective_clusters + 1e-9)
        if difference.effective_clusters >= 1
        else 1
    )
    sure = max(0.5, 1 - max(difference.compute_p_value(claim) * correction, 2.0 ** (1 - counted)))
    return sure if difference.mean > claim else 1 - sure


def draw_conclusions(
    differences: Sequence[Estimate],
    *,
    confidence: float,
    best: Sequence[int] = (),
    controls: Sequence[int] = (),
) -> list[Conclusion]:
    """What is said of each of several differences; `best`: which of them are those of the best
    method from each of the others; `controls`: which are those of a method from a control."""
    p_m = np.array(
        [
            1.0 if has_too_few_samples(mean, confidence) else mean.compute_p_value()
            for mean in differences
        ]
    )
    first_m = np.isin(np.arange(len(p_m)), list(controls))
    stepped_m = np.where(first_m, p_m * first_m.sum(), p_m)
    stepped_m[~first_m] = apply_holm_steps(p_m[~first_m])
    if first_m.any():
        clear = (stepped_m[first_m] <= 1 - confidence).sum()
        gate = 0 if clear else stepped_m[first_m].min()
        held_m = np.maximum(stepped_m * first_m.sum() / max(1, clear), gate)
        stepped_m = np.where(first_m | (p_m == 0), stepped_m, held_m)
    if len(best):
        chosen = list(best)
        stepped_m[chosen] = np.minimum(stepped_m[chosen], p_m[chosen].max())
    found = []
    for difference, p, stepped in zip(differences, p_m.tolist(), stepped_m.tolist(), strict=True):
        corrected, times = min(1.0, stepped), stepped / p if p else 1.0
        word: DifferenceOutcome = "few"
        low = high = math.nan
        if not has_too_few_samples(difference, confidence):
            apart = corrected <= 1 - confidence
            word = "open" if not apart else "above" if difference.mean > 0 else "below"
            # clear of 0 by itself, and not as one of several: the interval is that of several
            level = 1 - (1 - confidence) / (times if p <= 1 - confidence and not apart else 1)
            low, high = difference.compute_interval(level)
        found.append(
            Conclusion(outcome=word, low=low, high=high, p=corrected, correction_factor=times)
        )
    return found


def apply_holm_steps(p_m: np.ndarray) -> np.ndarray:
    """P values after Holm's step-down, not cut off at 1."""
    order_m = p_m.argsort()
    factors_m = len(p_m) - np.arange(len(p_m))
    stepped_m = np.empty(len(p_m))
    stepped_m[order_m] = np.maximum.accumulate(p_m[order_m] * factors_m)
    return stepped_m
