"""Every comparison calls equally good methods different in at most about one of twenty datasets."""

import numpy as np
import pytest
from scipy import stats

from benchmarks.certainty import (
    DIFFERENCE_SCALE,
    DISTRIBUTIONS,
    collect_claims,
    draw_clustered_differences,
    draw_equal_methods,
    has_false_claim_with_control,
    measure_claim_rates,
)
from pipeline.statistics.certainty import (
    compute_probability_above,
    draw_conclusions,
    estimate_mean,
    estimate_proportion,
    get_min_sample_size,
    has_too_few_samples,
    locate_interval,
)

RUNS = 400
MOST = 0.06
"""One of twenty, and what so few data sets are off by; these are seeded."""


@pytest.mark.thorough
@pytest.mark.parametrize(("kind", "n", "m"), [("t2", 5, 2), ("normal", 8, 2), ("t3", 16, 3)])
def test_equal_methods_are_seldom_told_apart(kind, n, m):
    found = measure_claim_rates(
        RUNS,
        lambda run: collect_claims(
            draw_equal_methods(np.random.default_rng([run, n]), DISTRIBUTIONS[kind], n, m)
        ),
    )
    assert max(found.values()) <= MOST, found


@pytest.mark.thorough
@pytest.mark.parametrize("shape", [(8, 6, True), (20, 10, False)])
def test_nor_are_they_where_images_come_in_clusters(shape):
    def of(run: int) -> dict[str, bool]:
        difference_n, code_n = draw_clustered_differences(
            np.random.default_rng(run), DISTRIBUTIONS["normal"], *shape
        )
        return collect_claims(np.stack([difference_n, 0 * difference_n], 1), code_n)

    found = measure_claim_rates(RUNS, of)
    assert max(found.values()) <= MOST, found


@pytest.mark.parametrize("worse", [0, 1, 2])
def test_nor_are_they_beside_a_control(worse):
    drawn = [
        draw_equal_methods(np.random.default_rng(run), DISTRIBUTIONS["normal"], 8, 4)
        for run in range(RUNS)
    ]
    assert (
        0 < np.mean([has_false_claim_with_control(value_nM, worse) for value_nM in drawn]) <= MOST
    )


def test_who_beats_a_control_is_corrected_for_such_pairs_alone():
    """Three equal methods on eight images, far ahead of a random order."""
    rng = np.random.default_rng(11)
    ahead = [estimate_mean(0.4 + rng.normal(0, 0.15, 8)) for _ in range(3)]
    alike = [estimate_mean(rng.normal(0, 0.05, 8)) for _ in range(3)]
    assert 0.05 / 4 < max(one.compute_p_value() for one in ahead) < 0.05 / 3
    together = draw_conclusions([*ahead, *alike], confidence=0.95)
    apart = draw_conclusions([*ahead, *alike], confidence=0.95, controls=range(3))
    assert [one.is_significant for one in apart] == [True] * 3 + [False] * 3
    assert not all(one.is_significant for one in together[:3])


@pytest.mark.thorough
def test_every_place_says_the_same_of_two_methods():
    told_apart = 0
    for run in range(200):
        value_nM = draw_equal_methods(np.random.default_rng(run), DISTRIBUTIONS["normal"], 16)
        value_nM[:, 0] += 0.6 * DIFFERENCE_SCALE
        found = collect_claims(value_nM)
        del found["nightly"]  # looks one way
        assert len(set(found.values())) == 1, (run, found)
        told_apart += found["best"]
    assert 50 < told_apart < 150


def test_images_of_two_clusters_say_nothing():
    rng = np.random.default_rng(0)
    difference_n = np.repeat([0.1, 0.3], 100) + 0.01 * rng.normal(size=200)
    two = estimate_mean(difference_n, np.repeat([0, 1], 100))
    assert (
        draw_conclusions([two], confidence=0.95)[0].outcome == "few"
        and compute_probability_above(two) <= 0.5
    )


def test_a_true_difference_is_found():
    rng = np.random.default_rng(1)
    found = [estimate_mean(1 + rng.normal(size=12)) for _ in range(200)]
    assert (
        np.mean([draw_conclusions([one], confidence=0.95)[0].is_significant for one in found]) > 0.7
    )


def test_the_least_is_where_chance_alone_puts_all_on_one_side_too_often():
    assert [get_min_sample_size(c) for c in (0.9, 0.95, 0.99)] == [5, 6, 8]
    steady = [estimate_mean(np.full(n, 0.02)) for n in range(8)]
    words = [one.outcome for one in draw_conclusions(steady, confidence=0.95)]
    assert words == ["few"] * 6 + ["above"] * 2
    assert [has_too_few_samples(one, 0.95) for one in steady] == [word == "few" for word in words]
    assert (
        all(compute_probability_above(one) < 0.95 for one in steady[:6])
        and compute_probability_above(steady[6]) > 0.95
    )


@pytest.mark.parametrize(
    ("ends", "margin", "where"),
    [
        ((0.1, 0.3), 0.0, "above"),
        ((-0.3, -0.1), 0.0, "below"),
        ((-0.1, 0.1), 0.0, "open"),
        ((0.1, 0.3), 0.2, "open"),
        ((-0.1, 0.1), 0.2, "within"),
        ((0.3, 0.4), 0.2, "above"),
        ((float("nan"),) * 2, 0.2, "open"),
    ],
)
def test_an_interval_lies_on_one_side_of_a_margin_or_holds_it(ends, margin, where):
    assert locate_interval(*ends, margin) == where
    mirrored = {"above": "below", "below": "above"}.get(where, where)
    assert locate_interval(-ends[1], -ends[0], margin) == mirrored
    assert locate_interval(*ends, margin, floor=-1) == ("within" if where == "below" else where)


def test_no_difference_anywhere_is_none():
    (one,) = draw_conclusions([estimate_mean(np.zeros(50))], confidence=0.95)
    assert (one.outcome, one.low, one.high, one.p) == ("open", 0, 0, 1)


def test_interval_p_and_word_say_the_same():
    rng = np.random.default_rng(2)
    for _ in range(200):
        found = [estimate_mean(rng.normal(shift, 1, 20)) for shift in (0, 0.4, 0.6, 0.9)]
        for one in draw_conclusions(found, confidence=0.95):
            assert one.is_significant == (one.p <= 0.05) == (one.low > 0 or one.high < 0)
            assert one.reverse().reverse() == one and one.reverse().low == -one.high


def test_the_best_is_told_apart_from_each_other_and_needs_no_correction():
    rng = np.random.default_rng(3)
    found = [estimate_mean(0.6 + rng.normal(size=30) * 0.9) for _ in range(7)]
    alone = [one for one in found if one.compute_p_value() < 0.05]
    some = [*alone, *(estimate_mean(rng.normal(size=30)) for _ in range(20))]
    corrected = draw_conclusions(some, confidence=0.95)
    assert not all(one.is_significant for one in corrected[: len(alone)])
    best = draw_conclusions(some, confidence=0.95, best=range(len(alone)))
    assert all(one.is_significant for one in best[: len(alone)])


def test_a_large_difference_on_every_image_is_told_in_spite_of_skewness():
    """MoXI and a random order on eight photographs."""
    found = estimate_mean(np.array([-0.55, -0.48, -0.31, -0.41, -0.26, -0.49, -0.44, -0.08]))
    (said,) = draw_conclusions([found], confidence=0.95)
    assert said.outcome == "below" and found.high == said.high < 0 and 0.01 < said.p < 0.05


@pytest.mark.parametrize(("count", "n"), [(0, 8), (1, 1), (21, 24), (200, 200), (3, 1000)])
def test_a_share_has_wilson_s_interval(count, n):
    ends = stats.binomtest(count, n).proportion_ci(0.9, "wilson")
    assert estimate_proportion(count, n, 0.9) == pytest.approx((count / n, ends.low, ends.high))
