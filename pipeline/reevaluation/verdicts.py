"""Three verdicts on a paired quantity, by its interval and a tolerance t; more is worse.

    pass          the interval of the mean lies below t (between -t and t, of two-sided quantities)
    regression    it lies wholly beyond
    inconclusive  it holds a border of the tolerance: more images are needed,
                  n = ((z_c + z_p) s / gap)^2                             of a mean,
                  n = ((z_c sqrt(t(1 - t)) + z_p sqrt(p(1 - p))) / gap)^2  of a share p

with the standard deviation s of the paired differences, the gap between the mean and that border,
and normal quantiles z of the confidence and of the power: the chance that so many images decide,
if the mean is what it seems. Means have the interval of every difference (`statistics.certainty`);
shares Wilson's upper bound, which holds where no image has changed at all, and the exact lower one
(Clopper and Pearson, Biometrika 1934), since two of ten that changed are no proof of many.

Many quantities are looked at in a night, and one regression among them is an alarm: each has to
stand after Holm's correction for all of them (`statistics.certainty`). A pass needs none, since all
quantities have to pass.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from scipy.special import ndtri
from scipy.stats import binom, binomtest

from pipeline.comparison.agreement import iter_groups, to_float_array
from pipeline.statistics.attributes import get_difference_range, get_value_range
from pipeline.statistics.certainty import (
    UNBOUNDED,
    Range,
    Side,
    apply_holm_steps,
    compute_difference_interval,
    estimate_mean,
    estimate_proportion,
    locate_interval,
)

MIN_IMAGES = 8
"""Images below which nothing is decided: fewer do not tell their spread."""
MAX_IMAGES_NEEDED = 10_000_000
"""Images beyond which it is no use to ask for more: the mean lies on the tolerance."""
PASS, REGRESSION, INCONCLUSIVE = "pass", "regression", "inconclusive"
Verdict = Literal["pass", "regression", "inconclusive"]
_BEYOND: tuple[Verdict, str] = (REGRESSION, "the interval lies wholly beyond the tolerance")
WORDS: Mapping[Side, tuple[Verdict, str]] = {
    "within": (PASS, "the interval lies inside the tolerance"),
    "above": _BEYOND,
    "below": _BEYOND,
    "open": (INCONCLUSIVE, "the interval reaches beyond the tolerance, and not wholly"),
}
"""What is said where the interval lies on which side of the tolerance, and why."""


@dataclass(frozen=True, kw_only=True)
class Quantity:
    """Paired differences of n images, positive where it has become worse, and what is tolerated.

    `kind`: auc, orders, flips or moved; `subject`: whose; `two_sided`: change in either direction
    counts; `share`: differences are 0 or 1; `same`: both sides hold the very same rows, by address;
    `within`: between what differences can lie.
    """

    kind: str
    subject: str
    tolerance: float
    values_n: np.ndarray = field(repr=False)
    two_sided: bool = False
    is_binary: bool = False
    has_same_rows: bool = False
    within: Range = UNBOUNDED


@dataclass(frozen=True, kw_only=True)
class QuantityVerdict:
    """What is said of a quantity; `needed`: images in all that should decide, None where that is
    decided already or more than MOST."""

    kind: str
    subject: str
    tolerance: float
    two_sided: bool
    word: Verdict
    n: int
    mean: float
    low: float
    high: float
    sd: float
    needed: int | None
    why: str

    @property
    def title(self) -> str:
        """Kind and subject."""
        return f"{self.kind}: {self.subject}" if self.subject else self.kind


@dataclass(frozen=True, kw_only=True)
class DecisionRule:
    """The confidence of intervals, and with which chance the images that are asked for should
    decide. `resamples` and `seed` are part of a night's address, and decide nothing."""

    confidence: float
    resamples: int
    seed: int
    power: float


def decide_quantities(quantities: Sequence[Quantity], rule: DecisionRule) -> list[QuantityVerdict]:
    """The verdicts on all quantities of a night."""
    verdicts = [decide_quantity(quantity, rule) for quantity in quantities]
    p_m = np.array([compute_p_value(quantity) for quantity in quantities])
    for i, (p, stepped) in enumerate(zip(p_m, apply_holm_steps(p_m), strict=True)):
        if verdicts[i].word == REGRESSION and stepped > 1 - rule.confidence:
            level = 1 - (1 - rule.confidence) * p / stepped
            verdicts[i] = decide_quantity(quantities[i], replace(rule, confidence=level))
    return verdicts


def compute_p_value(quantity: Quantity) -> float:
    """The p value of the claim that the true mean is on the border of the tolerance, of a mean that
    lies beyond; of others 1."""
    values_n, t = quantity.values_n, quantity.tolerance
    mean = float(values_n.mean()) if len(values_n) >= MIN_IMAGES else 0.0
    if not (mean > t or (quantity.two_sided and mean < -t)):
        return 1.0
    if quantity.is_binary:
        return min(1.0, 2 * float(binom.sf(values_n.sum() - 1, len(values_n), t)))
    return estimate_mean(values_n).compute_p_value(math.copysign(t, mean))


def decide_quantity(quantity: Quantity, rule: DecisionRule) -> QuantityVerdict:
    """The verdict on one quantity that is looked at alone."""
    values_n, n = quantity.values_n, len(quantity.values_n)
    mean = float(values_n.mean()) if n else math.nan
    sd = float(values_n.std(ddof=1)) if n > 1 else math.nan
    low, high = compute_mean_interval(quantity, rule)
    needed: int | None = None
    if quantity.has_same_rows and n and not values_n.any():
        word, why = PASS, "the same rows: checkpoint, settings and images are those of the baseline"
    elif n < MIN_IMAGES:
        word, why, needed = (
            INCONCLUSIVE,
            f"{n} images are too few, {MIN_IMAGES} is the least",
            MIN_IMAGES,
        )
    else:
        t = quantity.tolerance
        word, why = WORDS[
            locate_interval(low, high, t, floor=-t if quantity.two_sided else -math.inf)
        ]
        if word == INCONCLUSIVE:
            needed = estimate_images_needed(quantity, mean, sd, rule)
            more = "too many: the mean lies on the tolerance" if needed is None else f"{needed:,}"
            why = f"{why}; images that should decide: {more}"
    return QuantityVerdict(
        kind=quantity.kind,
        subject=quantity.subject,
        tolerance=quantity.tolerance,
        two_sided=quantity.two_sided,
        word=word,
        n=n,
        mean=mean,
        low=low,
        high=high,
        sd=sd,
        needed=needed,
        why=why,
    )


def combine_verdicts(verdicts: Sequence[QuantityVerdict]) -> Verdict:
    """The worst of all; inconclusive of none."""
    words = {verdict.word for verdict in verdicts} or {INCONCLUSIVE}
    return next(word for word in (REGRESSION, INCONCLUSIVE, PASS) if word in words)


def compute_mean_interval(quantity: Quantity, rule: DecisionRule) -> Range:
    """The interval of a quantity's mean."""
    values_n = quantity.values_n
    if quantity.is_binary and len(values_n) and not quantity.has_same_rows:
        count, n = int(values_n.sum()), len(values_n)
        exact = binomtest(count, n).proportion_ci(rule.confidence, "exact")
        return float(exact.low), estimate_proportion(count, n, rule.confidence)[2]
    return compute_difference_interval(values_n, confidence=rule.confidence, within=quantity.within)


def estimate_images_needed(
    quantity: Quantity, mean: float, sd: float, rule: DecisionRule
) -> int | None:
    """How many images should decide, if the mean and the spread are what they seem; more than there
    are. None beyond MOST."""
    t = quantity.tolerance
    gap = abs(t - (abs(mean) if quantity.two_sided else mean))
    surely, likely = float(ndtri((1 + rule.confidence) / 2)), float(ndtri(rule.power))
    if quantity.is_binary:
        spread = surely * math.sqrt(t * (1 - t)) + likely * math.sqrt(mean * (1 - mean))
    else:
        spread = (surely + likely) * sd
    if spread >= gap * math.sqrt(MAX_IMAGES_NEEDED):
        return None
    return max(len(quantity.values_n) + 1, math.ceil((spread / gap) ** 2))


def collect_quantities(drift: pa.Table, tolerance: Mapping[str, float | None]) -> list[Quantity]:
    """Every quantity whose tolerance, by kind, is not None.

    auc: of each method and objective, how much worse the measure has become; a measure that has no
    better and worse counts in either direction. orders: 1 - Spearman's rho. moved: share of heat
    that has left the boxes, of images that have some. flips: whether an image's prediction changed.
    """
    judged = []
    for key, rows in iter_groups(drift, ("method", "objective", "measure")):
        measure = key["measure"] or "auc_probability"
        directed = rows["loss"].null_count < len(rows)
        changed_n = to_float_array(rows["loss"] if directed else rows["difference"])
        values = {
            "auc": (changed_n, get_difference_range(get_value_range(measure))),
            "orders": (1 - to_float_array(rows["spearman"]), (0.0, 2.0)),
            "moved": (to_float_array(rows["moved"]), (-1.0, 1.0)),
        }
        for kind, (values_n, within) in values.items():
            known_n, limit = values_n[np.isfinite(values_n)], tolerance[kind]
            if limit is not None and (kind != "moved" or len(known_n)):
                one = Quantity(
                    kind=kind if kind != "auc" or measure.startswith("auc_") else measure,
                    subject=f"{key['method']}, {key['objective']}",
                    tolerance=limit,
                    values_n=known_n,
                    two_sided=kind == "auc" and not directed,
                    has_same_rows=_same(rows),
                    within=within,
                )
                judged.append(one)
    if (limit := tolerance["flips"]) is not None:
        images = drift.group_by(["dataset", "shard", "key"], use_threads=False)
        flipped_n = to_float_array(images.aggregate([("flipped", "max")])["flipped_max"])
        known_n, same = flipped_n[np.isfinite(flipped_n)], _same(drift)
        judged.append(
            Quantity(
                kind="flips",
                subject="",
                tolerance=limit,
                values_n=known_n,
                is_binary=True,
                has_same_rows=same,
            )
        )
    return judged


def _same(rows: pa.Table) -> bool:
    return bool(pc.all(pc.equal(rows["fingerprint"], rows["against_fingerprint"])).as_py())
