"""The sequential test keeps its error rate over all its looks, and gives the right decisions."""

import numpy as np
import pytest

from benchmarks.attribution.sequential_errors import ALPHA, POPULATIONS, measure_error_rates
from pixel_quorum.analysis.statistics.decision import decide_from_gains, shuffle_images
from pixel_quorum.errors import UsageError


@pytest.mark.parametrize("population", POPULATIONS)
def test_early_looks_are_seldom_wrong(population):
    early, _ = measure_error_rates(population, 200, 400, np.random.default_rng(0))
    assert early <= ALPHA / 2


def test_a_small_difference_with_a_small_spread_needs_few_images():
    """An ordinary test needs 32 images for 80% power."""
    gain_Rn = np.random.default_rng(2).normal(0.01, 0.02, (25, 4096))
    decisions = [decide_from_gains(gain_n, 4096, margin=0, alpha=ALPHA) for gain_n in gain_Rn]
    assert np.median([decision.n for decision in decisions]) <= 128


def test_ties_do_not_show_that_two_methods_are_equal_before_the_last_look():
    assert decide_from_gains(np.zeros(200), 400, margin=0.01, alpha=ALPHA).verdict is None
    assert decide_from_gains(np.zeros(400), 400, margin=0.01, alpha=ALPHA).verdict == "equivalent"


@pytest.mark.parametrize(
    ("mean", "margin", "verdict"),
    [
        (0.15, 0.0, "better"),
        (-0.15, 0.0, "worse"),
        (0.15, 0.05, "better"),
        (0.0, 0.05, "equivalent"),
        (-0.15, 0.05, "worse"),
    ],
)
def test_decision_matches_the_true_difference_and_stops_early(mean, margin, verdict):
    gain_n = np.random.default_rng(5).normal(mean, 0.1, 3000).clip(-1, 1)
    decision = decide_from_gains(gain_n, 3000, margin=margin, alpha=ALPHA)
    assert decision.verdict == verdict and decision.n < 1500
    truncated = decide_from_gains(gain_n[: decision.n], 3000, margin=margin, alpha=ALPHA)
    assert truncated == decision  # Later images do not affect the decision.
    assert (
        decide_from_gains(gain_n[: decision.n - 1], 3000, margin=margin, alpha=ALPHA).verdict
        is None
    )
    if verdict == "better":
        assert decision.low > margin - 1e-6
    assert f"decided on {decision.n} of 3000 images: " in decision.format_text()


def test_few_images_stay_undecided_and_gains_above_one_are_rejected():
    decision = decide_from_gains(np.array([0.1, 0.2]), 100, margin=0.0, alpha=ALPHA)
    assert (decision.verdict, decision.n) == (
        None,
        2,
    ) and "not decided after 2 of 100" in decision.format_text()
    assert decide_from_gains(np.array([]), 100, margin=0.0, alpha=ALPHA).verdict is None
    with pytest.raises(UsageError, match="differences are larger than 1"):
        decide_from_gains(np.array([1.5]), 100, margin=0.0, alpha=ALPHA)


def test_image_order_depends_only_on_the_seed_and_the_names():
    images = [("toy", "s.tar", f"{i}") for i in range(50)]
    order, other_order = shuffle_images(images, 0), shuffle_images(images, 1)
    assert (
        sorted(order) == sorted(images)
        and order != other_order
        and order == shuffle_images(images[::-1], 0)
    )
    subset = [image for image in order if int(image[2]) < 20]
    assert subset == shuffle_images(images[:20], 0)  # Adding images keeps the relative order.
