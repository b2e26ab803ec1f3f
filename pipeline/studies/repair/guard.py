"""Decide from the intervals whether a repair is accepted, refused, or needs more images."""

import math
from collections.abc import Sequence
from typing import Literal, NamedTuple

from ...analysis.statistics.intervals import Interval
from ...core.system.counts import format_count
from .gains import Cost, Gains
from .invariant_fit import MAX_USEFUL_REMAINDER
from .options import RepairTolerance
from .result import Estimate, Measurement

ROUNDING_ERROR = 1e-9
MIN_DISTANCE = 0.005
"""For the number of needed images, an estimate counts as at least this far from its threshold."""
EXPORT_ADVICE = "set export=true to get images for your own training"


class Decision(NamedTuple):
    """The guard's answer.

    Attributes:
        word: The value of `RepairResult.decision`.
        writes_weights: Whether the new layer is saved.
        headline: The answer in one sentence.
        reasons: Further sentences, which follow the figures.
        images_needed: About how many images would settle an undecided repair.
    """

    word: Literal["accepted", "refused", "undecided"]
    writes_weights: bool
    headline: str
    reasons: Sequence[str] = ()
    images_needed: int | None = None


def decide(gains: Gains, effects: Sequence[Measurement], tolerance: RepairTolerance) -> Decision:
    """Judge a repair by its gains, and by what is left of the chosen shortcuts' effects.

    docs/reference/rules.md lists the rules in the same order.
    """
    accuracy = next((rate for rate, _ in gains.costs if rate.name == "accuracy"), None)
    if accuracy is None:
        return _refuse("its cost is unknown", "No image is free of the cue. Audit more images.")
    excesses = [cost for cost in gains.costs if _measure_reserve(cost, tolerance).value < 0]
    if binding := [cost for cost in excesses if getattr(tolerance, cost.setting) is not None]:
        return _refuse_costs(binding, tolerance)

    gain = Interval(*gains.worst_group.change) if gains.worst_group else Interval(0, 0, 0)
    # A worst group can also gain because the layer now guesses, but then the groups' mean falls.
    helps_groups = gain.value > 0 and bool(gains.group_mean and gains.group_mean.change[0] > 0)
    if helps_groups and gain.low > 0:
        return _accept_gain(accuracy, gains)

    weakened = [effect for effect in effects if _is_weakened(effect)]
    if any(effect.after[2] < 0 for effect in effects):
        advice = f"Audit more images, or {EXPORT_ADVICE}."
        return _refuse("a shortcut now counts against its class", advice)
    if not weakened and not helps_groups:
        return _refuse_useless(effects)
    if gain.high < 0 and tolerance == RepairTolerance():
        return _refuse("the worst group loses", "Set tolerance.accuracy to accept this cost.")
    proven = [cost for cost in excesses if _measure_reserve(cost, tolerance).high < 0]
    if proven and not helps_groups:
        return _refuse_costs(proven, tolerance)

    reserves = [_measure_reserve(cost, tolerance) for cost in gains.costs]
    is_weaker = any(effect.change[2] < 0 for effect in weakened)
    if is_weaker and all(reserve.low >= 0 for reserve in reserves):
        headline = "The repair is accepted, because it weakens the shortcut at a tolerable cost."
        if gains.mistakes and gains.mistakes["corrected"] <= gains.mistakes["introduced"]:
            headline += " It lowers a risk, but not the number of mistakes on these images."
        return Decision("accepted", True, headline)

    growths = [_estimate_growth(gain)] if helps_groups else []
    if weakened and not excesses:
        benefit = min(_estimate_growth(effect.change) for effect in weakened)
        growths.append(max(benefit, *map(_estimate_growth, reserves)))
    growths = growths or [_estimate_growth(reserve) for reserve in reserves if reserve.value < 0]
    n_images = max(rate.n for rate, _ in gains.costs)
    return _leave_undecided(n_images, min(growths), accuracy, excesses, tolerance)


def _measure_reserve(cost: Cost, tolerance: RepairTolerance) -> Interval:
    """Return how much further a rate may fall. It is negative if the tolerance is exceeded."""
    limit = tolerance.get_limit(cost.setting) + ROUNDING_ERROR
    return Interval(*(change + limit for change in cost.rate.change))


def _is_weakened(effect: Measurement) -> bool:
    """Return whether an effect has shrunk by a useful share, without growing as large reversed."""
    return effect.before[0] > 0 and abs(effect.after[0]) <= MAX_USEFUL_REMAINDER * effect.before[0]


def _estimate_growth(estimate: Estimate) -> float:
    """Return the factor on the number of images with which an interval would just exclude 0."""
    value, low, high = estimate
    width = value - low if value >= 0 else high - value
    return (width / max(abs(value), MIN_DISTANCE)) ** 2


def _accept_gain(accuracy: Measurement, gains: Gains) -> Decision:
    """Accept a repair that helps the worst group, and explain any loss of overall accuracy."""
    headline = "The repair is accepted, because the worst group gains"
    if accuracy.change[0] >= 0 or gains.group_mean is None:
        return Decision("accepted", True, f"{headline}.")
    price = (
        "A lower accuracy can be the price of a right repair, because most of these images belong "
        "to the groups that the original model favours. Use the new weights if the rare groups "
        f"matter to you. {gains.group_mean.describe()}"
    )
    return Decision("accepted", True, f"{headline}, although the {accuracy.title} falls.", [price])


def _refuse(cause: str, *reasons: str) -> Decision:
    """Return a refusal. `cause` is a clause."""
    headline = f"The repair was refused, because {cause}. No weights were written."
    return Decision("refused", False, headline, reasons)


def _refuse_costs(excesses: Sequence[Cost], tolerance: RepairTolerance) -> Decision:
    """Return the refusal of a repair that exceeds some tolerances."""
    advice = f"Raise the tolerance to accept this cost, or {EXPORT_ADVICE}."
    reasons = [_describe_excess(cost, tolerance) for cost in excesses]
    return _refuse("it costs too much", *reasons, advice)


def _refuse_useless(effects: Sequence[Measurement]) -> Decision:
    """Return the refusal of a repair that neither helps the groups nor weakens a shortcut."""
    if not any(effect.before[1] > 0 for effect in effects):
        return _refuse("these images show no gain from it")
    return _refuse(
        "the new layer leaves most of the shortcut",
        f"The last layer's inputs may not tell the shortcut from the object, so {EXPORT_ADVICE}.",
    )


def _leave_undecided(
    n_images: int,
    growth: float,
    accuracy: Measurement,
    excesses: Sequence[Cost],
    tolerance: RepairTolerance,
) -> Decision:
    """Say how many images are needed. Weights are written unless a measured cost is too high."""
    unrounded = max(n_images * growth, n_images + 1)
    step = 10 ** max(1, int(math.log10(unrounded)) - 1)
    n_needed = step * math.ceil(unrounded / step)
    headline = (
        f"The repair is undecided, because {n_images} images are too few. If the rates stay as "
        f"they are, about {n_needed} are needed."
    )
    if excesses:
        reasons = [
            *(_describe_excess(cost, tolerance) for cost in excesses),
            "No weights were written. Audit more images, or raise the tolerance to get them.",
        ]
    else:
        doubt = "The weights were written for a trial on other images, not as a proven repair."
        if accuracy.change[1] < 0:
            loss = -100 * accuracy.change[1]
            doubt += f" The {accuracy.title} may have fallen by up to {loss:.1f} points."
        reasons = [doubt]
    return Decision("undecided", not excesses, headline, reasons, n_needed)


def _describe_excess(cost: Cost, tolerance: RepairTolerance) -> str:
    """Return the sentence on an accuracy or a recall that falls by more than its tolerance."""
    rate, setting = cost
    limit = tolerance.get_limit(setting)
    text = (
        f"The {rate.title} falls by {-100 * rate.change[0]:.1f} points on "
        f"{format_count(rate.n, 'images')}, but tolerance.{setting}={limit:g} allows a fall of "
        f"only {100 * limit:.1f} points."
    )
    if 0 < limit * rate.n < 1:
        text += " With so few images, losing a single image exceeds this tolerance."
    return text
