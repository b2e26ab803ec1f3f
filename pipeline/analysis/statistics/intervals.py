"""The rule that decides whether one method is significantly better than another.

Every table, report and command uses this rule. The evaluated images are a sample, and conclusions
about further images use the confidence interval of the mean per-image difference. Methods differ
significantly if that interval excludes 0, or a margin (`locate_interval`). For two equally good
methods, this should happen in at most a fraction 1 - confidence of all datasets. The simulated
rates in docs/validation.md exceed that for skewed differences with few images or clusters.
Below `get_min_sample_size` no conclusion is drawn, because all differences have the same sign too
often by chance.

Clusters. The interval is also valid if images come in clusters that vary together, such as the
images of one identity, class or source. Let s_c be the summed deviations of cluster c, which has
n_c of the n images, and let G be the number of clusters. The jackknife variance is

    Var(mean) = (G - 1) / G * sum over c of (s_c / (1 - n_c / n))^2 / n^2

(cluster-robust variance: Liang and Zeger, Biometrika 1986; for evaluations: Miller, arXiv
2411.00640). Student's t has G' - 1 degrees of freedom with G' = n^2 / sum n_c^2, so unequal
clusters count as fewer clusters. With one image per cluster this is the usual interval of a mean.

Skewness. Skewed values mislead the t test, so a result must also be significant after Hall's
correction (J. R. Statist. Soc. B 1992), where g is the skewness:

    t + g t^2 / (3 sqrt(G)) + g^2 t^3 / (27 G) + g / (6 sqrt(G))

On each side, the interval is the wider of the plain and the corrected interval. The correction goes
too far for a large t, so its p value is limited to `MAX_P_VALUE_INFLATION` times the plain p value.

Outliers. Two methods often differ greatly on a few images. A sample that misses these images is
shifted, and shows neither their spread nor their skewness. `estimate_difference` therefore
multiplies the variance by 1 + `OUTLIER_ALLOWANCE` / G', but at most as for `SMALL_SAMPLE` images.

Several methods. A method is the best if it differs significantly from each other method. Otherwise
each pair must be significant after Holm's correction for the number of pairs (Scand. J. Statist.
1979).

Controls. A control is a method that does not use the model, such as a random order. The pairs of a
method and a control are tested first, and are corrected only for the number of such pairs. The
other pairs are tested only if at least one control pair is significant, and their level is
multiplied by the fraction of significant control pairs (gatekeeping: Dmitrienko et al., Statist.
Med. 2003). The error rate of all conclusions together thus stays at 1 - confidence.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

import numpy as np
from scipy import special

Range = tuple[float, float]
"""A lower and an upper bound."""
UNBOUNDED: Range = (-math.inf, math.inf)

SKEWNESS_INFLATION = 1.5
"""The sample skewness is multiplied by this, because a small sample rarely contains a long tail."""
MAX_P_VALUE_INFLATION = 150.0
"""The largest factor by which Hall's correction may increase a p value.

With this limit, eight images that all differ by two or three standard deviations are significant.
A lower limit would call equal methods with very skewed differences different more often.
"""
OUTLIER_ALLOWANCE = 10
"""The variance that an unseen image adds, as a number of ordinary images."""
SMALL_SAMPLE = 30
EPSILON = 1e-9
"""The tolerance for rounding errors."""

Side = Literal["above", "below", "within", "open"]
DifferenceOutcome = Literal["above", "below", "open", "few"]


class Interval(NamedTuple):
    """An estimate with its confidence interval."""

    value: float
    low: float
    high: float

    def to_columns(self, name: str) -> dict[str, float]:
        """Return the columns `<name>`, `<name>_low` and `<name>_high`."""
        return {name: self.value, f"{name}_low": self.low, f"{name}_high": self.high}


@dataclass(frozen=True, kw_only=True)
class Estimate:
    """A mean over images with its uncertainty. Values that cannot be estimated are NaN.

    Attributes:
        error: The cluster-robust standard error of the mean.
        n: The number of images.
        clusters: The number of clusters. It equals `n` if the images are independent.
        design_effect: The factor by which the clustering multiplies the variance of the mean.
        effective_clusters: The number of equally large clusters that give the same precision.
        skewness: The estimated skewness of the cluster sums.
        within: The bounds of the values. Intervals are clipped to them, because Student's t does
            not respect bounds.
        allows_outliers: Whether its tests and intervals allow for an outlier that it has missed.
    """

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
    allows_outliers: bool = False

    @property
    def test_error(self) -> float:
        """The standard error that its tests and intervals use."""
        allowance = OUTLIER_ALLOWANCE / max(SMALL_SAMPLE, self.effective_clusters)
        return self.error * math.sqrt(1 + allowance * self.allows_outliers)

    def compute_p_value(self, claim: float = 0.0) -> float:
        """Return the two-sided p value of the hypothesis that the true mean is `claim`.

        It is below 1 - c exactly if the interval with confidence c excludes `claim`. It is 1 if the
        standard error is unknown.
        """
        if self.mean == claim or math.isnan(self.error):
            return 1.0
        if self.error == 0:
            return 0.0
        t = (self.mean - claim) / self.test_error
        corrected_t = self._apply_hall_correction(t)
        # The correction may only increase the p value. If it flips the sign, t counts as 0.
        corrected_size = max(0.0, math.copysign(corrected_t, t * corrected_t))
        plain_p = 2 * special.stdtr(self._degrees_of_freedom, -abs(t))
        corrected_p = 2 * special.stdtr(self._degrees_of_freedom, -min(abs(t), corrected_size))
        return float(min(corrected_p, MAX_P_VALUE_INFLATION * plain_p))

    def compute_interval(self, confidence: float) -> Range:
        """Compute the mean's interval at any level. It is NaN if the standard error is unknown."""
        if math.isnan(self.error):
            return math.nan, math.nan
        df = self._degrees_of_freedom
        plain_t = float(special.stdtrit(df, (1 + confidence) / 2))
        max_t = float(special.stdtrit(df, 1 - (1 - confidence) / 2 / MAX_P_VALUE_INFLATION))
        upper_t = min(max(plain_t, self._invert_hall_correction(plain_t)), max_t)
        lower_t = max(min(-plain_t, self._invert_hall_correction(-plain_t)), -max_t)
        low = self.mean - upper_t * self.test_error
        high = self.mean - lower_t * self.test_error
        return max(low, self.within[0]), min(high, self.within[1])

    @property
    def _degrees_of_freedom(self) -> float:
        """The degrees of freedom of Student's t, which must stay above 0."""
        return max(self.effective_clusters, 1 + EPSILON) - 1

    @property
    def _hall_coefficient(self) -> float:
        """The coefficient g / (3 sqrt(G)) of Hall's correction."""
        return self.skewness / (3 * math.sqrt(self.clusters))

    def _apply_hall_correction(self, t: float) -> float:
        """Return a t statistic with the effect of the skewness removed."""
        a = self._hall_coefficient
        return t + a * t**2 + a**2 * t**3 / 3 + a / 2

    def _invert_hall_correction(self, corrected_t: float) -> float:
        """Return the t statistic that Hall's correction maps to `corrected_t`."""
        a = self._hall_coefficient
        if abs(a) >= EPSILON:
            return (float(np.cbrt(1 + 3 * a * (corrected_t - a / 2))) - 1) / a
        return corrected_t


@dataclass(frozen=True, kw_only=True)
class Conclusion:
    """The result of testing one of several differences against 0.

    Attributes:
        outcome: `above` or `below` if the difference is significant, `open` if it is not, and
            `few` if the sample is too small for a test.
        low: The lower bound of an interval that agrees with the outcome. It is NaN for `few`.
        high: The upper bound of that interval.
        p: The p value after the correction for multiple comparisons.
        correction_factor: The factor by which that correction multiplied the p value.
    """

    outcome: DifferenceOutcome
    low: float
    high: float
    p: float
    correction_factor: float = 1.0

    @property
    def is_significant(self) -> bool:
        """Whether the difference is expected to hold on further images."""
        return self.outcome in ("above", "below")

    def reverse(self) -> Conclusion:
        """Return a new conclusion about B - A, given that this conclusion is about A - B."""
        opposites: dict[DifferenceOutcome, DifferenceOutcome] = {"above": "below", "below": "above"}
        outcome = opposites.get(self.outcome, self.outcome)
        return replace(self, outcome=outcome, low=-self.high, high=-self.low)


def estimate_mean(
    values_n: np.ndarray,
    cluster_n: np.ndarray | None = None,
    *,
    confidence: float = 0.95,
    within: Range = UNBOUNDED,
) -> Estimate:
    """Estimate a mean with an interval that accounts for clusters and skewness.

    The values must be finite, and `within` gives their bounds. Without `cluster_n`, the images are
    independent. With fewer than two clusters, the error and the interval are NaN.
    """
    n = len(values_n)
    code_n = np.arange(n)
    if cluster_n is not None and not np.greater(cluster_n[1:], cluster_n[:-1]).all():
        code_n = np.unique(cluster_n, return_inverse=True)[1]
    size_c = np.bincount(code_n) if n else np.zeros(0)
    n_clusters = len(size_c)
    estimate = Estimate(
        mean=float(values_n.mean()) if n else math.nan,
        low=math.nan,
        high=math.nan,
        error=math.nan,
        n=n,
        clusters=n_clusters,
        design_effect=math.nan,
        within=within,
    )
    if n_clusters < 2:
        return estimate

    # For constant values, the rounding error of the mean must not look like variance.
    mean = float(values_n[0]) if np.ptp(values_n) == 0 else estimate.mean
    deviation_n = values_n - mean
    jackknife_sum_c = np.bincount(code_n, deviation_n) / (1 - size_c / n)
    error = float(np.sqrt((n_clusters - 1) / n_clusters * (jackknife_sum_c**2).sum()) / n)
    independent_error = float(np.sqrt(n / (n - 1) * (deviation_n**2).sum()) / n)
    estimate = replace(
        estimate,
        mean=mean,
        error=error,
        design_effect=(error / independent_error) ** 2 if independent_error else 1.0,
        effective_clusters=n**2 / float((size_c**2).sum()),
        skewness=_estimate_skewness(jackknife_sum_c),
    )
    low, high = estimate.compute_interval(confidence)
    return replace(estimate, low=low, high=high)


def estimate_difference(
    difference_n: np.ndarray,
    cluster_n: np.ndarray | None = None,
    *,
    confidence: float = 0.95,
    within: Range = UNBOUNDED,
) -> Estimate:
    """Estimate the mean difference of two methods, with an allowance for unseen outliers."""
    estimate = replace(estimate_mean(difference_n, cluster_n, within=within), allows_outliers=True)
    low, high = estimate.compute_interval(confidence)
    return replace(estimate, low=low, high=high)


def estimate_proportion(count: float, n: float, confidence: float = 0.95) -> Interval:
    """Return a proportion with Wilson's bounds, which also hold for 0 and 1. It needs n > 0."""
    z = float(special.ndtri((1 + confidence) / 2))
    centre = count + z**2 / 2
    half_width = z * math.sqrt(count * (n - count) / n + z**2 / 4)
    low = (centre - half_width) / (n + z**2) if count else 0.0
    high = (centre + half_width) / (n + z**2) if count < n else 1.0
    return Interval(count / n, low, high)


def locate_interval(
    low: float, high: float, margin: float = 0.0, floor: float | None = None
) -> Side:
    """Classify where an interval lies relative to the range from `floor` to `margin`.

    The result is `above`, `below` or `within` if the whole interval lies there. Otherwise, and for
    NaN, it is `open`. The default `floor` is `-margin`.
    """
    floor = -margin if floor is None else floor
    if low > margin:
        return "above"
    if high < floor:
        return "below"
    return "within" if low >= floor and high <= margin else "open"


def get_min_sample_size(confidence: float) -> int:
    """Return the number of images or clusters below which no conclusion is drawn.

    Without a true difference, all n differences have the same sign with probability 2^(1 - n). The
    result is the smallest n for which that is at most 1 - confidence. It is 6 for 0.95.
    """
    return math.ceil(1 - math.log2(1 - confidence) - EPSILON)


def has_too_few_samples(difference: Estimate, confidence: float) -> bool:
    """Check whether the effective number of clusters is unknown or too small for a conclusion."""
    has_enough = difference.effective_clusters >= get_min_sample_size(confidence) - EPSILON
    return not has_enough


def compute_difference_interval(
    difference_n: np.ndarray,
    unit_n: np.ndarray | None = None,
    *,
    confidence: float,
    within: Range = UNBOUNDED,
) -> Range:
    """Compute the confidence interval of a mean difference over images in optional units.

    Returns:
        The lower and the upper bound. If all differences are equal, both bounds are that value.
        They are NaN if that value is not 0 and the images are so few that it may be chance.
    """
    if len(difference_n) and np.ptp(difference_n) == 0:
        value = float(difference_n[0])
        n_units = len(difference_n if unit_n is None else np.unique(unit_n))
        if value != 0 and n_units < get_min_sample_size(confidence):
            return math.nan, math.nan
        return value, value
    estimate = estimate_mean(difference_n, unit_n, confidence=confidence, within=within)
    return estimate.low, estimate.high


def compute_probability_above(
    difference: Estimate, claim: float = 0.0, correction: float = 1.0
) -> float:
    """Compute how certain it is, from 0 to 1, that the true mean difference is above `claim`.

    The result is at least c only if the interval with confidence c lies above `claim`. It is 0.5 if
    the images favour neither side, or if there are no images. `correction` multiplies the p value
    for multiple comparisons.
    """
    if difference.mean == claim or math.isnan(difference.mean):
        return 0.5
    n_units = 1
    if difference.effective_clusters >= 1:
        n_units = math.floor(difference.effective_clusters + EPSILON)
    same_sign_probability = 2.0 ** (1 - n_units)
    p_value = max(difference.compute_p_value(claim) * correction, same_sign_probability)
    certainty = max(0.5, 1 - p_value)
    return certainty if difference.mean > claim else 1 - certainty


def draw_conclusions(
    differences: Sequence[Estimate],
    *,
    confidence: float,
    best: Sequence[int] = (),
    controls: Sequence[int] = (),
    leads: Sequence[Sequence[int]] = (),
) -> list[Conclusion]:
    """Test the difference of each pair of methods against 0. `confidence` holds for all together.

    `best` has the indices of the differences between the leading method and every other method, and
    `controls` those of the differences between a method and a control. `leads` has these again
    for each method, and is empty for a method whose mean is not ahead of every control.
    """
    p_m = np.array(
        [
            1.0 if has_too_few_samples(difference, confidence) else difference.compute_p_value()
            for difference in differences
        ]
    )
    is_control_m = np.isin(np.arange(len(p_m)), list(controls))
    adjusted_m = _adjust_with_gatekeeping(p_m, is_control_m, confidence)
    # Beating all controls is a single claim (Berger, 1982), but each method can make it.
    claim_p = apply_holm_steps(np.array([p_m[list(x)].max() if x else 1.0 for x in leads]))
    for indices, p in zip(map(list, leads), claim_p, strict=True):
        adjusted_m[indices] = np.minimum(adjusted_m[indices], p)
    if len(best):
        # "The leader beats every other method" is a single claim. Its p value is the largest one.
        indices = list(best)
        adjusted_m[indices] = np.minimum(adjusted_m[indices], p_m[indices].max())
    return [
        _build_conclusion(difference, p, adjusted, confidence)
        for difference, p, adjusted in zip(
            differences, p_m.tolist(), adjusted_m.tolist(), strict=True
        )
    ]


def apply_holm_steps(p_m: np.ndarray) -> np.ndarray:
    """Adjust p values with Holm's step-down procedure, without clipping them at 1."""
    ascending_m = p_m.argsort()
    factors_m = len(p_m) - np.arange(len(p_m))
    adjusted_m = np.empty(len(p_m))
    adjusted_m[ascending_m] = np.maximum.accumulate(p_m[ascending_m] * factors_m)
    return adjusted_m


def _adjust_with_gatekeeping(
    p_m: np.ndarray, is_control_m: np.ndarray, confidence: float
) -> np.ndarray:
    """Adjust control pairs by Bonferroni, and the other pairs by Holm behind the controls' gate.

    `p_m` has one p value per pair of methods, and `is_control_m` marks the comparisons with a
    control. The gate multiplies the other pairs' values by the number of control pairs over the
    number of significant ones (at least 1). If none is significant, no other pair falls below the
    smallest adjusted control value, unless its p is 0. The results may exceed 1.
    """
    n_controls = is_control_m.sum()
    adjusted_m = np.where(is_control_m, p_m * n_controls, p_m)
    adjusted_m[~is_control_m] = apply_holm_steps(p_m[~is_control_m])
    if not n_controls:
        return adjusted_m
    n_significant = (adjusted_m[is_control_m] <= 1 - confidence).sum()
    gate_p = 0 if n_significant else adjusted_m[is_control_m].min()
    gated_m = np.maximum(adjusted_m * n_controls / max(1, n_significant), gate_p)
    return np.where(is_control_m | (p_m == 0), adjusted_m, gated_m)


def _build_conclusion(
    difference: Estimate, p: float, adjusted_p: float, confidence: float
) -> Conclusion:
    """Turn the raw and the adjusted p value of a difference into an outcome and an interval.

    The outcome is `few`, with NaN bounds, if there are too few samples. It is `above` or `below`
    (zero) if the adjusted p is significant, and otherwise `open`. The interval is widened if only
    the raw p is significant.
    """
    factor = adjusted_p / p if p else 1.0
    adjusted_p = min(1.0, adjusted_p)
    if has_too_few_samples(difference, confidence):
        return Conclusion(
            outcome="few", low=math.nan, high=math.nan, p=adjusted_p, correction_factor=factor
        )
    alpha = 1 - confidence
    outcome: DifferenceOutcome = "open"
    if adjusted_p <= alpha:
        outcome = "above" if difference.mean > 0 else "below"
    elif p <= alpha:
        # The plain interval excludes 0 although the outcome is open, so widen it to agree.
        alpha /= factor
    low, high = difference.compute_interval(1 - alpha)
    return Conclusion(outcome=outcome, low=low, high=high, p=adjusted_p, correction_factor=factor)


def _estimate_skewness(sum_c: np.ndarray) -> float:
    """Estimate the population skewness from the cluster sums. It is 0 for fewer than three."""
    count = len(sum_c)
    if count < 3 or np.ptp(sum_c) == 0:
        return 0.0
    deviation_c = sum_c - sum_c.mean()
    deviation_c /= np.abs(deviation_c).max()  # The third power of a tiny value would underflow.
    square_c = deviation_c**2
    sample_skewness = float((square_c * deviation_c).mean() / square_c.mean() ** 1.5)
    return SKEWNESS_INFLATION * sample_skewness * math.sqrt(count * (count - 1)) / (count - 2)
