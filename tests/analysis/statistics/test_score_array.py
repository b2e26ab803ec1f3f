"""The array of scores aligns, averages and subtracts as a plain loop over the images does."""

from statistics import fmean

import numpy as np
import pytest

from pixel_quorum.analysis.statistics.ranking import Ranking
from pixel_quorum.analysis.statistics.score_array import ScoreArray

VALUES = {
    ("a", 0): {2: 0.5, 7: 0.1, 9: 0.3},
    ("a", 1): {2: 0.7, 9: np.inf},
    ("b", 0): {4: 1.0, 7: 0.4, 9: 0.1},
}
"""The value on each image, by method and seed."""


@pytest.fixture
def array():
    rows = [(label, *entry) for label, own in VALUES.items() for entry in own.items()]
    labels, image_N, value_N = zip(*rows, strict=True)
    indices = {x: np.array([i for i, label in enumerate(labels) if label == x]) for x in VALUES}
    return ScoreArray.from_rows(
        indices, np.array(value_N), np.array(image_N), np.array(image_N) // 5
    )


def test_rows_are_aligned_by_their_images(array):
    assert array.image_n.tolist() == [2, 4, 7, 9] and array.cluster_n.tolist() == [0, 0, 1, 1]
    np.testing.assert_equal(array["a", 1], [0.7, np.nan, np.nan, np.nan])
    assert list(array.counts.values()) == [3, 1, 3]
    assert array.means["b", 0] == pytest.approx(fmean(VALUES["b", 0].values()))


def test_seeds_are_averaged_before_methods_are_subtracted(array):
    pooled = array.average(lambda label: label[0])
    np.testing.assert_allclose(pooled["a"], [0.6, np.nan, 0.1, 0.3])
    assert pooled.contrast("a", "b").mean == pytest.approx(fmean([0.1 - 0.4, 0.3 - 0.1]))
    assert pooled.keep_common_images().image_n.tolist() == [7, 9]
    assert array.average(lambda label: label[0], needs_all=True).counts == {"a": 1, "b": 3}


@pytest.mark.parametrize(
    ("rules", "marks"),
    [
        ({"sign": 1}, {"high": "best", "noisy": "tie"}),
        ({"sign": -1}, {"low": "best", "noisy": "tie"}),
        ({"sign": 0}, {}),
        ({"sign": 1, "is_fair": False}, {}),
    ],
)
def test_only_a_fair_ranking_with_a_direction_has_marks(rules, marks):
    noise_n = np.tile([-1.0, 1.0], 10)
    values = {"low": 0.01 * noise_n, "high": 0.1 - 0.01 * noise_n, "noisy": 0.05 + noise_n}
    ranking = Ranking(
        scores=ScoreArray.from_values(values, np.arange(20)), confidence=0.95, **rules
    )
    assert ranking.marks == marks


def test_equal_methods_with_rare_outliers_seldom_get_a_winner():
    rng, images = np.random.default_rng(0), np.arange(30)
    pool_n = np.concatenate([rng.normal(0, 0.03, 58), [0.2, 0.25]])
    samples = rng.choice(pool_n - pool_n.mean(), (1500, 30))
    arrays = (ScoreArray.from_values({"a": x, "b": np.zeros(30)}, images) for x in samples)
    rankings = (Ranking(scores=scores, sign=1, confidence=0.95) for scores in arrays)
    assert np.mean([len(ranking.marks) == 1 for ranking in rankings]) <= 0.065


def test_beating_the_controls_agrees_with_the_verdict_of_each_pair():
    rng, outcomes = np.random.default_rng(0), set()
    controls = ["flat", "noise", "edges"]
    for _ in range(40):
        values = {x: rng.normal(0 if x in controls else 1, 1, 24) for x in [*"ab", *controls]}
        scores = ScoreArray.from_values(values, np.arange(24))
        ranking = Ranking(scores=scores, sign=1, confidence=0.95, controls=controls)
        wins = ranking.wins_over_controls[ranking.best]
        assert wins == ranking.marks.keys().isdisjoint(controls)
        outcomes.add(wins)
    assert outcomes == {True, False}
