"""Test paired differences against a tolerance t. A larger difference is worse.

The confidence interval of the mean difference determines the verdict:

    pass          The interval lies below t.
    regression    The interval lies entirely beyond the tolerance.
    inconclusive  The interval contains a limit of the tolerance, so more images are needed.

With its default tolerance, a metric of explanations passes if its mean is below t and its interval
below 2 t. Otherwise one of many methods and metrics would leave almost every check inconclusive.

The intervals come from `statistics.intervals` and `statistics.paired_proportions`.

A re-evaluation tests many quantities, and a single regression raises an alarm. Each regression must
therefore survive Holm's correction for all quantities. A pass needs no correction, because every
quantity has to pass.

The tests of a finding have a fixed, small number of images, so an interval on one side of the
tolerance may be out of reach. Such a quantity passes if its mean is within the tolerance. It is a
regression if its mean is beyond the tolerance and its interval lies above 0.

A loss of accuracy has Tango's interval, which is rarely as narrow as the tolerance, and follows the
same rule. So do the other metrics of a classifier. Among many classes, groups and metrics, a few
exceed the tolerance by chance in every check, so these also pass if their interval contains 0.

The overall accuracy is tested alone, which makes its test McNemar's. Only a loss can fail, so that
test and the corrected family each raise a false alarm at half of the level.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

import numpy as np
from scipy.special import betainc, ndtr, ndtri

from ..analysis.statistics.intervals import (
    EPSILON,
    UNBOUNDED,
    Range,
    Side,
    apply_holm_steps,
    compute_difference_interval,
    estimate_mean,
    locate_interval,
)
from ..analysis.statistics.paired import estimate_sample_size
from ..analysis.statistics.paired_proportions import (
    compute_changed_fraction_interval,
    compute_score,
    compute_score_interval,
)
from ..analysis.statistics.units import estimate_design_effect
from ..core.system.counts import format_count, format_subject

MIN_IMAGES = 8
"""Fewer images give no verdict, because they do not show the spread of the differences."""
MAX_IMAGES_NEEDED = 10_000_000
"""If more images would be needed, the mean is considered to be equal to the tolerance."""
ROUNDING_TOLERANCE = 1e-5
"""Another processor or batch size can change a value by this fraction of its typical size."""
PASS_MARGIN = 2
"""With `has_margin`, an interval may reach this multiple of the tolerance."""
PASS, REGRESSION, INCONCLUSIVE = "pass", "regression", "inconclusive"
UNTESTED = "untested"
"""The kind of a quantity that stands for a test which the baseline does not allow."""
CheckOutcome = Literal["pass", "regression", "inconclusive"]
WORST_FIRST: tuple[CheckOutcome, ...] = (REGRESSION, INCONCLUSIVE, PASS)
VERDICTS_BY_SIDE: Mapping[Side, tuple[CheckOutcome, str]] = {
    "within": (PASS, "the interval lies inside the tolerance"),
    "above": (REGRESSION, "the interval lies entirely beyond the tolerance"),
    "open": (INCONCLUSIVE, "the interval lies partly beyond the tolerance"),
}
"""The verdict and its reason for each position of the interval relative to the tolerance."""


@dataclass(frozen=True, kw_only=True)
class Quantity:
    """Per-image differences between a checkpoint and its baseline, and their tolerance.

    Attributes:
        kind: "auc", "orders", "flips", "moved", "shortcut", "accuracy", "class_accuracy",
            "group_accuracy", "metric" for another metric of a classifier, or the name of a measure
            of explanations that is not an AUC. Each of several metrics has its own name.
        subject: The method and objective, the finding, the class or the group. It is empty for a
            quantity of the whole run.
        tolerance: The largest acceptable mean difference.
        values_n: The difference for each of n images. It is positive where the image got worse.
        is_binary: Whether every difference is 0 or 1, so that the mean is a proportion.
        has_same_rows: Whether the rows of both runs have the same fingerprints.
        within: The smallest and the largest possible difference.
        has_fixed_size: Whether more images in the baseline would not give more differences.
        was_right_n: For a loss of accuracy, whether the baseline classifies each image correctly.
        is_subset: Whether the quantity is the loss of accuracy of one class or error slice, or
            the loss of another metric of the classifier.
        metric_values: For such a metric or that of a method, its values in the baseline and now.
        is_abandoned: Whether the checkpoint no longer predicts a class that the baseline has found.
        n_missing: The number of further images of the baseline that could not be compared. The
            quantity does not pass if a difference of `scale` for each would exceed the tolerance.
        scale: The typical size of the compared values.
        worst_case: For another metric, the same quantity with a mistake on each of these images.
            It must pass too, which replaces that rule.
        unit_n: The unit of each image, or None if the images are independent.
        method: The method, for a quantity about explanations.
        measure: What such a quantity measures, as a phrase for people.
        sign: For a method's metric, +1 if a higher value is better, -1 if a lower value is, and 0
            if the metric does not say. Its differences then count in either direction.
        fingerprint: The fingerprint of its rows in the baseline.
        has_margin: Whether it has a default tolerance, and so passes within `PASS_MARGIN`.
        doubt: Why even a significant loss may be harmless, which makes it inconclusive.
        is_only_change: Whether a larger value is not worse. Beyond the tolerance, the quantity is
            inconclusive.
    """

    kind: str
    subject: str
    tolerance: float
    values_n: np.ndarray = field(repr=False)
    is_binary: bool = False
    has_same_rows: bool = False
    within: Range = UNBOUNDED
    has_fixed_size: bool = False
    was_right_n: np.ndarray | None = field(default=None, repr=False)
    is_subset: bool = False
    metric_values: tuple[float, float] | None = None
    is_abandoned: bool = False
    n_missing: int = 0
    scale: float = 1.0
    worst_case: Quantity | None = field(default=None, repr=False)
    unit_n: np.ndarray | None = field(default=None, repr=False)
    method: str = ""
    measure: str = ""
    sign: int = 0
    fingerprint: str = ""
    has_margin: bool = False
    doubt: str = ""
    is_only_change: bool = False

    @property
    def design_effect(self) -> float:
        """How many images count as one independent image."""
        return estimate_design_effect(self.values_n, self.unit_n)

    @property
    def is_accuracy(self) -> bool:
        """Whether the mean is a loss of accuracy."""
        return self.was_right_n is not None

    @property
    def is_tested_against_zero(self) -> bool:
        """Whether a mean beyond the tolerance is a regression once its interval excludes 0."""
        return self.is_accuracy or self.is_subset or self.has_fixed_size

    @property
    def min_images(self) -> int:
        """The number of images below which there is no regression."""
        return 2 if self.has_fixed_size or self.is_subset else MIN_IMAGES


def build_untested_quantity(subject: str, reason: str) -> Quantity:
    """Return a quantity that is always inconclusive. `reason` is a phrase with the remedy."""
    return Quantity(
        kind=UNTESTED, subject=subject, tolerance=0.0, values_n=np.zeros(0), doubt=reason
    )


@dataclass(frozen=True, kw_only=True)
class QuantityVerdict:
    """The result of testing one quantity. The field names are keys in `verdict.json`.

    The fields that a `Quantity` has too are copied from it.

    Attributes:
        two_sided: Always False, because an improvement is never a regression.
        word: The verdict.
        n: The number of images.
        mean: The mean difference.
        low: The lower bound of the mean's confidence interval.
        high: The upper bound of that interval.
        sd: The standard deviation of the differences.
        needed: The total number of images that should give a verdict. It is None if the verdict
            is conclusive already, or if more than `MAX_IMAGES_NEEDED` would be needed.
        why: The reason for the verdict, as a phrase for people.
        before: The baseline's accuracy or metric, if the quantity is a loss of that.
        now: The checkpoint's value on the same images.
        lacks_rows: Whether the verdict is inconclusive because rows are missing or have failed.
    """

    kind: str
    subject: str
    tolerance: float
    two_sided: bool = False
    word: CheckOutcome
    n: int
    mean: float
    low: float
    high: float
    sd: float
    needed: int | None
    why: str
    before: float | None = None
    now: float | None = None
    lacks_rows: bool = False
    method: str = ""
    measure: str = ""
    sign: int = 0
    is_only_change: bool = False

    @property
    def title(self) -> str:
        """The quantity's display name, such as "auc: gradcam, insertion"."""
        return f"{self.kind}: {self.subject}" if self.subject else self.kind


@dataclass(frozen=True, kw_only=True)
class DecisionRule:
    """The statistical settings of a re-evaluation. All fields enter its history fingerprint.

    Attributes:
        confidence: The confidence level of the intervals.
        power: The probability with which the suggested number of images should give a verdict.
    """

    confidence: float
    power: float


def decide_quantities(
    quantities: Sequence[Quantity], rule: DecisionRule, n_pending: int = 0
) -> list[QuantityVerdict]:
    """Test all quantities of a re-evaluation, with Holm's correction for regressions.

    A regression that does not survive the correction is tested again at the corrected confidence
    level, so it has a wider interval. Up to `n_pending` further quantities may still be measured.
    They count with a p value of 1, so that a regression remains one whatever they turn out to be.
    """
    p_values = np.array([compute_p_value(quantity) for quantity in quantities])
    is_family = np.array([not one.is_accuracy or one.is_subset for one in quantities], bool)
    corrected_p_values = p_values.copy()
    family_p_values = np.concatenate([p_values[is_family], np.ones(n_pending)])
    corrected_p_values[is_family] = apply_holm_steps(family_p_values)[: is_family.sum()]
    alpha = 1 - rule.confidence
    verdicts = []
    for quantity, p_value, corrected in zip(quantities, p_values, corrected_p_values, strict=True):
        verdict = decide_quantity(quantity, rule)
        if verdict.word == REGRESSION and corrected > alpha:
            stricter_rule = replace(rule, confidence=1 - alpha * p_value / corrected)
            verdict = decide_quantity(quantity, stricter_rule, may_pass=False)
        verdicts.append(verdict)
    return verdicts


def compute_p_value(quantity: Quantity) -> float:
    """Test the null hypothesis that the true mean lies exactly on the limit of the tolerance.

    If `is_tested_against_zero`, the null hypothesis is a true mean of 0. The p value is two-sided.
    It is 1 if the mean is within the tolerance or if there are too few images.
    """
    values_n = quantity.values_n
    tolerance = quantity.tolerance
    mean = float(values_n.mean()) if len(values_n) >= quantity.min_images else 0.0
    if not mean > tolerance or quantity.doubt or quantity.is_only_change:
        return 1.0
    if quantity.is_abandoned:
        return 0.0
    if quantity.is_binary:
        n = len(values_n) / quantity.design_effect  # This is the binomial tail for any real n.
        return min(1.0, 2 * float(betainc(mean * n, (1 - mean) * n + 1, tolerance)))
    if quantity.is_accuracy:
        return 2 * float(ndtr(-compute_score(values_n, 0, quantity.design_effect)))
    limit = 0.0 if quantity.is_tested_against_zero else tolerance
    return estimate_mean(values_n, quantity.unit_n).compute_p_value(limit)


def decide_quantity(
    quantity: Quantity, rule: DecisionRule, *, may_pass: bool = True
) -> QuantityVerdict:
    """Test one quantity, without any correction for multiple tests.

    Runs with the same fingerprints and values pass even with few images. `may_pass` lets a subset
    pass if its interval contains 0, which widening the interval must not cause.
    """
    values_n = quantity.values_n
    n = len(values_n)
    mean = float(values_n.mean()) if n else math.nan
    sd = float(values_n.std(ddof=1)) if n > 1 else math.nan
    low, high = compute_mean_interval(quantity, rule)
    n_needed: int | None = None
    is_unchanged = (np.abs(values_n) <= ROUNDING_TOLERANCE * quantity.scale).all()
    if quantity.has_same_rows and n and is_unchanged:
        verdict = PASS
        reason = "the checkpoint, the settings and the images are the same as in the baseline"
    elif quantity.kind == UNTESTED:
        verdict, reason = INCONCLUSIVE, quantity.doubt
    elif quantity.has_fixed_size:
        verdict, reason = _decide_fixed_size(mean, low, quantity.tolerance)
    elif n < quantity.min_images:
        verdict = INCONCLUSIVE
        n_needed = count_images_to_pass(quantity, rule)
        reason = f"{format_subject(n, 'images', 'are')} too few, at least {n_needed} are needed"
    elif quantity.is_only_change:
        verdict, reason = PASS, "a change of the orders is no regression"
        if mean > quantity.tolerance:
            verdict, reason = INCONCLUSIVE, "the old and new orders are unrelated"
    elif quantity.doubt and mean > quantity.tolerance:
        verdict, reason = INCONCLUSIVE, quantity.doubt
    elif quantity.has_margin and max(mean, high / PASS_MARGIN) <= quantity.tolerance:
        verdict, reason = PASS, "the measured loss is within the tolerance"
    else:
        if quantity.is_tested_against_zero:
            verdict, reason = _decide_loss(quantity, mean, low, rule, may_pass)
        else:
            side = locate_interval(low, high, quantity.tolerance, floor=-math.inf)
            verdict, reason = VERDICTS_BY_SIDE[side]
        if verdict == INCONCLUSIVE:
            n_needed = estimate_images_needed(quantity, mean, sd, rule)
            if n_needed is None:
                reason += "; too many images would be needed, because the mean equals the tolerance"
            else:
                reason += f"; about {n_needed:,} images are needed for a verdict"
    lacks_rows = verdict != REGRESSION and _depends_on_missing_images(quantity, rule)
    if lacks_rows:
        verdict, n_needed = INCONCLUSIVE, None
        reason = f"{format_count(quantity.n_missing, 'images')} could not be compared"
    before, now = quantity.metric_values or (None, None)
    if quantity.was_right_n is not None and n:
        before = float(quantity.was_right_n.mean())
        now = float((quantity.was_right_n - values_n).mean())
    return QuantityVerdict(
        kind=quantity.kind,
        subject=quantity.subject,
        tolerance=quantity.tolerance,
        word=verdict,
        n=n,
        mean=mean,
        low=low,
        high=high,
        sd=sd,
        needed=n_needed,
        why=reason,
        before=before,
        now=now,
        lacks_rows=lacks_rows or (quantity.has_fixed_size and not n),
        method=quantity.method,
        measure=quantity.measure,
        sign=quantity.sign,
        is_only_change=quantity.is_only_change,
    )


def _decide_loss(
    quantity: Quantity, mean: float, low: float, rule: DecisionRule, may_pass: bool
) -> tuple[CheckOutcome, str]:
    """Return the verdict and its reason for a loss of accuracy or of another metric."""
    if mean <= quantity.tolerance:
        return PASS, "the measured loss is within the tolerance"
    if quantity.is_abandoned:
        return REGRESSION, "the checkpoint no longer predicts this class for any image"
    if low > 0:
        return REGRESSION, "the loss exceeds the tolerance, and its interval excludes 0"
    if quantity.is_subset and may_pass:
        # Few units never excuse the loss of a class, so its images count as independent here.
        values_n = quantity.values_n
        if not quantity.is_accuracy or compute_score_interval(values_n, rule.confidence)[0] <= 0:
            return PASS, "the loss may be chance"
    return INCONCLUSIVE, "the loss exceeds the tolerance, but may be chance"


def _depends_on_missing_images(quantity: Quantity, rule: DecisionRule) -> bool:
    """Return whether the images that were not compared could put the mean beyond the tolerance."""
    if quantity.worst_case is not None:
        return decide_quantity(quantity.worst_case, rule).word != PASS
    n_missing, values_n = quantity.n_missing, quantity.values_n
    allowed = quantity.tolerance * (len(values_n) + n_missing)
    return n_missing > 0 and float(values_n.sum()) + n_missing * quantity.scale > allowed


def _decide_fixed_size(mean: float, low: float, tolerance: float) -> tuple[CheckOutcome, str]:
    """Return the verdict and its reason for a quantity that cannot get more images."""
    if math.isnan(mean):
        return INCONCLUSIVE, "the test could not be repeated"
    if mean > tolerance and low > 0:
        return REGRESSION, "the shortcut has returned or grown by more than the tolerance"
    if mean > tolerance:
        return INCONCLUSIVE, "the shortcut has returned or grown, but this may be chance"
    return PASS, "the shortcut has not grown by more than the tolerance"


def combine_verdicts(verdicts: Sequence[QuantityVerdict]) -> CheckOutcome:
    """Return the worst of the verdicts, or "inconclusive" if there are none."""
    outcomes = {verdict.word for verdict in verdicts} or {INCONCLUSIVE}
    return next(outcome for outcome in WORST_FIRST if outcome in outcomes)


def compute_mean_interval(quantity: Quantity, rule: DecisionRule) -> Range:
    """Compute the interval of a quantity's mean difference, which is NaN for too few images."""
    values_n = quantity.values_n
    if quantity.is_accuracy:
        return compute_score_interval(values_n, rule.confidence, quantity.design_effect)
    if quantity.is_binary and len(values_n) and not quantity.has_same_rows:
        n = len(values_n) / quantity.design_effect
        return compute_changed_fraction_interval(float(values_n.mean()) * n, n, rule.confidence)
    return compute_difference_interval(
        values_n, quantity.unit_n, confidence=rule.confidence, within=quantity.within
    )


def estimate_images_needed(
    quantity: Quantity, mean: float, sd: float, rule: DecisionRule
) -> int | None:
    """Estimate how many images would give a verdict if the observed mean and spread are true.

    The result is a total above the current number, or None if it would exceed `MAX_IMAGES_NEEDED`.
    """
    tolerance = 0.0 if quantity.is_tested_against_zero else quantity.tolerance
    if quantity.has_margin and mean <= tolerance:
        tolerance *= PASS_MARGIN
    gap = abs(tolerance - mean)
    n = len(quantity.values_n)
    widening = math.sqrt(quantity.design_effect)
    sd = sd_at_tolerance = widening * sd
    if quantity.is_binary:
        sd_at_tolerance = widening * math.sqrt(tolerance * (1 - tolerance))
        sd = widening * math.sqrt(mean * (1 - mean))
    elif quantity.is_accuracy and gap:
        score = compute_score(quantity.values_n, tolerance, quantity.design_effect)
        sd_at_tolerance = gap * math.sqrt(n) / max(abs(score), EPSILON)
    n_needed = estimate_sample_size(gap, sd, sd_at_tolerance, rule.confidence, rule.power)
    if n_needed >= MAX_IMAGES_NEEDED:
        return None
    fewest = count_images_to_pass(quantity, rule) if mean <= quantity.tolerance else 0
    return max(n + 1, math.ceil(n_needed), fewest)


def count_images_to_pass(quantity: Quantity, rule: DecisionRule) -> int:
    """Return the fewest images with which a checkpoint passes if none of its results changes.

    For a proportion, Wilson's upper bound z^2 / (n + z^2) must lie within the tolerance.
    """
    if not quantity.is_binary or not quantity.tolerance:
        return MIN_IMAGES
    z = float(ndtri((1 + rule.confidence) / 2))
    return max(MIN_IMAGES, math.ceil(z**2 * (1 / quantity.tolerance - 1)))
