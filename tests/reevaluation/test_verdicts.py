"""Test the verdicts on paired differences, and the estimate of the number of images needed."""

import numpy as np
import pytest
from scipy.stats import binom, norm

from pipeline.reevaluation.verdicts import (
    MIN_IMAGES,
    DecisionRule,
    Quantity,
    combine_verdicts,
    compute_mean_interval,
    decide_quantities,
    decide_quantity,
)

RULE = DecisionRule(confidence=0.95, resamples=300, seed=0, power=0.8)


def quantity(values, tolerance=0.03, **more):
    values_n = np.asarray(values, dtype=float)
    return Quantity(kind="auc", subject="m", tolerance=tolerance, values_n=values_n, **more)


def spread(mean, sd, n):
    """n values of just this mean and standard deviation."""
    x = norm.ppf((np.arange(n) + 0.5) / n)
    return mean + sd * (x - x.mean()) / x.std(ddof=1)


@pytest.mark.parametrize(
    ("mean", "two_sided", "word"),
    [
        (0.0, False, "pass"),
        (-0.2, False, "pass"),  # better is no regression
        (0.2, False, "regression"),
        (0.033, False, "inconclusive"),
        (-0.2, True, "regression"),
        (-0.033, True, "inconclusive"),
        (0.0, True, "pass"),
    ],
)
def test_the_interval_s_place_is_the_verdict(mean, two_sided, word):
    found = decide_quantity(quantity(spread(mean, 0.02, 40), two_sided=two_sided), RULE)
    assert found.word == word and found.low < found.mean < found.high
    assert (found.needed is None) == (word != "inconclusive")


def test_the_same_rows_pass_however_few_and_other_rows_need_some():
    zeros = [0.0] * (MIN_IMAGES - 1)
    assert decide_quantity(quantity(zeros, has_same_rows=True), RULE).word == "pass"
    few = decide_quantity(quantity(zeros), RULE)
    assert (few.word, few.needed) == ("inconclusive", MIN_IMAGES)
    assert decide_quantity(quantity([*zeros, 0.0]), RULE).word == "pass"
    assert decide_quantity(quantity([]), RULE).word == "inconclusive"
    # the same rows by address that are not the same by value are a question of statistics again
    assert (
        decide_quantity(quantity(spread(0.2, 0.02, 40), has_same_rows=True), RULE).word
        == "regression"
    )


def test_no_changed_prediction_of_few_is_no_proof_that_none_changes():
    found = decide_quantity(quantity([0] * 8, 0.05, is_binary=True), RULE)
    assert found.word == "inconclusive" and (found.low, found.mean) == (0, 0)
    assert found.high == pytest.approx(3.8415 / (8 + 3.8415), abs=1e-4)  # Wilson, none of 8
    assert found.needed == 73  # z^2 (1 - t) / t
    assert decide_quantity(quantity([0] * 72, 0.05, is_binary=True), RULE).word == "inconclusive"
    assert decide_quantity(quantity([0] * 73, 0.05, is_binary=True), RULE).word == "pass"
    assert decide_quantity(quantity([1] * 8, 0.05, is_binary=True), RULE).word == "regression"
    assert compute_mean_interval(quantity([0] * 8, is_binary=True, has_same_rows=True), RULE) == (
        0,
        0,
    )


@pytest.mark.parametrize("tolerance", [0.01, 0.05, 0.1])
@pytest.mark.parametrize("n", [8, 11, 17, 60])
def test_as_many_changed_as_are_tolerated_are_seldom_a_regression(tolerance, n):
    """By the exact chance of each number of changed images."""
    wrong = 0.0
    for changed in range(n + 1):
        night = [quantity([1] * changed + [0] * (n - changed), tolerance, is_binary=True)]
        (found,) = decide_quantities(night, RULE)
        wrong += (found.word == "regression") * binom.pmf(changed, n, tolerance)
        assert (found.word == "regression") == (found.low > tolerance)
    assert wrong <= 0.025


def test_one_changed_image_is_a_regression_where_none_is_tolerated():
    found = decide_quantities([quantity([0] * 20 + [1], 0.0, is_binary=True)], RULE)
    assert found[0].word == "regression"


def test_a_mean_on_the_tolerance_is_never_decided():
    found = decide_quantity(quantity(spread(0.03, 0.02, 40)), RULE)
    assert found.word == "inconclusive"
    assert found.needed is None and "too many" in found.why


def test_the_worst_verdict_is_that_of_the_whole():
    found = [decide_quantity(quantity(spread(m, 0.02, 40)), RULE) for m in (0.0, 0.03, 0.2)]
    assert combine_verdicts(found) == "regression"
    assert combine_verdicts(found[:2]) == "inconclusive" and combine_verdicts(found[:1]) == "pass"
    assert combine_verdicts([]) == "inconclusive"


@pytest.mark.thorough
@pytest.mark.parametrize("share", [False, True])
def test_as_many_images_as_are_asked_for_decide_most_of_the_time(share):
    """Pilots of synthetic differences with a known mean and spread: of those that decide nothing,
    the median of what they ask for is near what theory has, and decides as often as the power."""
    rng = np.random.default_rng(1)
    mean, sd, tolerance, pilot = (0.02, 0.14, 0.1, 60) if share else (0.0, 0.05, 0.02, 24)

    def draw(n):
        return rng.random(n) < mean if share else rng.normal(mean, sd, n)

    pilots = [
        decide_quantity(quantity(draw(pilot), tolerance, is_binary=share), RULE) for _ in range(200)
    ]
    asked = [one.needed for one in pilots if one.word == "inconclusive"]
    assert len(asked) > 30 and not any(one.word == "regression" for one in pilots)
    median = int(np.median([10**7 if n is None else n for n in asked]))
    gap = tolerance - mean
    theory = ((1.96 + 0.8416) * sd / gap) ** 2  # 49 of means
    if share:
        theory = ((1.96 * 0.3 + 0.8416 * 0.14) / gap) ** 2  # 78
    assert 0.7 * theory < median < 2.5 * theory
    again = [
        decide_quantity(quantity(draw(median), tolerance, is_binary=share), RULE)
        for _ in range(200)
    ]
    assert np.mean([one.word == "pass" for one in again]) > 0.7


@pytest.mark.parametrize(
    ("n_returned", "word"), [(2, "pass"), (3, "inconclusive"), (9, "regression")]
)
def test_a_rare_shortcut_that_returns_is_a_regression_among_many_quantities(n_returned, word):
    growth = quantity(np.arange(80) < n_returned, has_fixed_size=True, within=(-2, 2))
    others = [quantity(spread(0, 0.01, 50)) for _ in range(10)]
    assert decide_quantities([growth, *others], RULE)[0].word == word
