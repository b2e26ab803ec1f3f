"""The guard decides from intervals, and the interval of the worst group covers the truth."""

import numpy as np
import pytest

from pixel_quorum.audits.repair.gains import Cost, Gains
from pixel_quorum.audits.repair.guard import check_unit_count, decide
from pixel_quorum.audits.repair.options import RepairTolerance
from pixel_quorum.audits.repair.result import Measurement, compare_groups, compare_rates

# For each group, the images that stay wrong, are corrected, become wrong, and stay right.
BIASED = [(5, 25, 0, 30), (5, 0, 40, 495)]
FEW_BIASED = [(2, 2, 1, 5), (1, 0, 4, 85)]
GUESSING = [(30, 30, 0, 0), (0, 0, 300, 240)]
UNCHANGED = [(20, 0, 0, 280)] * 2
SLIGHTLY_WORSE = [(2, 0, 2, 21), (68, 0, 0, 157)]
MUCH_WORSE = [(60, 0, 0, 240), (0, 0, 30, 270)]
RARE_GROUP_LOST = [(0, 0, 10, 10), (0, 0, 0, 3000)]
COSTLY = [(5, 45, 0, 0), (0, 0, 150, 400)]
GONE, LEFT, REVERSED = 0.0, 0.55, -0.4


def build_outcomes(counts_G4):
    cell_N = np.repeat(np.arange(np.size(counts_G4)), np.ravel(counts_G4))
    hit_2N = np.stack([cell_N % 4 >= 2, cell_N % 2 == 1])
    return hit_2N, cell_N // 4 == np.arange(len(counts_G4))[:, None]


def judge(counts_G4, remainder, has_other_grown=False, **tolerance):
    hit_2N, is_member_GN = build_outcomes(counts_G4)
    worst, mean = compare_groups(hit_2N, is_member_GN, 0.95)
    cost = Cost(compare_rates("accuracy", "accuracy", hit_2N, 0.95), "accuracy")
    before, after, change = ((x, x - 0.1, x + 0.1) for x in (0.6, remainder, remainder - 0.6))
    effect = Measurement(name="gap", title="gap", n=50, before=before, after=after, change=change)
    gains = Gains(costs=[cost], worst_group=worst, group_mean=mean)
    return decide(gains, [effect], RepairTolerance(**tolerance), has_other_grown)


@pytest.mark.parametrize(
    ("counts", "remainder", "word", "writes_weights", "phrase"),
    [
        (BIASED, LEFT, "accepted", True, "can be the price of a right repair"),
        (UNCHANGED, GONE, "accepted", True, "accepted only because it weakens"),
        (FEW_BIASED, GONE, "undecided", False, "100 images are too few"),
        (SLIGHTLY_WORSE, GONE, "undecided", True, "not as a proven repair"),
        (COSTLY, GONE, "refused", False, "falls by 17.5 points"),
        (GUESSING, GONE, "refused", False, "costs too much"),
        (MUCH_WORSE, GONE, "refused", False, "costs too much"),
        (RARE_GROUP_LOST, GONE, "refused", False, "the worst group loses"),
        (UNCHANGED, LEFT, "refused", False, "leaves most of the shortcut"),
        (UNCHANGED, REVERSED, "refused", False, "counts against its class"),
    ],
)
def test_each_outcome_gets_its_decision(counts, remainder, word, writes_weights, phrase):
    decision = judge(counts, remainder)
    assert (decision.word, decision.writes_weights) == (word, writes_weights)
    assert phrase in " ".join([decision.headline, *decision.reasons])


def test_a_given_tolerance_binds_even_if_the_worst_group_gains():
    assert judge(BIASED, GONE, accuracy=0.02).word == "refused"
    assert judge(BIASED, GONE, accuracy=0.025).word == "accepted"


@pytest.mark.parametrize("counts", [UNCHANGED, SLIGHTLY_WORSE, FEW_BIASED])
def test_a_repair_without_a_shown_gain_says_that_first(counts):
    assert judge(counts, GONE).headline.startswith("No gain on real images was shown.")


def test_a_weaker_shortcut_does_not_count_if_another_has_grown():
    assert judge(UNCHANGED, GONE, has_other_grown=True).word == "refused"


def test_a_stricter_tolerance_never_accepts_more():
    rng = np.random.default_rng(0)
    drawn = [rng.multinomial(300, rng.dirichlet([0.5, 0.3, 0.1, 8]), 2) for _ in range(12)]
    words = set()
    for counts in (BIASED, UNCHANGED, RARE_GROUP_LOST, COSTLY, *drawn):
        for limits in ((0.0, 0.005, 0.01, None), (0.01, 0.03, 0.1, 1.0)):
            decisions = [judge(counts, GONE, accuracy=limit) for limit in limits]
            for outcomes in zip(
                *((x.word == "accepted", x.writes_weights) for x in decisions), strict=True
            ):
                assert list(outcomes) == sorted(outcomes)
            words |= {decision.word for decision in decisions}
    assert words == {"accepted", "refused", "undecided"}


def test_few_subjects_cannot_decide_however_many_images_they_have():
    decision = check_unit_count(n_images=160, n_units=8)
    assert (decision.word, decision.writes_weights) == ("undecided", False)
    assert "only 8 independent subjects" in decision.headline and decision.images_needed == 400
    assert check_unit_count(n_images=20, n_units=20) is None


def test_about_the_stated_number_of_images_settles_an_undecided_repair():
    factor = judge(FEW_BIASED, GONE).images_needed / 100
    assert judge(np.array(FEW_BIASED) * round(0.5 * factor), GONE).word == "undecided"
    assert judge(np.array(FEW_BIASED) * round(1.5 * factor), GONE).word == "accepted"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rare", "gain"), [((0.08, 0.35, 0.02, 0.55), 0.33), ((0.1, 0.05, 0.05, 0.8), 0)]
)
def test_the_interval_of_the_worst_groups_gain_covers_the_truth(rare, gain):
    rng = np.random.default_rng(0)
    n_covered = 0
    for _ in range(200):
        counts = [*rng.multinomial(30, rare, 2), *rng.multinomial(270, (0.01, 0, 0.04, 0.95), 2)]
        _, low, high = compare_groups(*build_outcomes(counts), 0.95)[0].change
        n_covered += low <= gain <= high
    assert n_covered >= 185


def test_a_gain_does_not_excuse_another_shortcut_that_has_grown():
    assert judge(BIASED, LEFT).word == "accepted"
    assert "another shortcut has grown" in judge(BIASED, LEFT, has_other_grown=True).headline


def test_the_headline_of_an_accepted_repair_names_a_lost_recall():
    hit_2N, is_member_GN = build_outcomes([(1, 0, 24, 75), (10, 50, 0, 40)])
    worst, mean = compare_groups(hit_2N, is_member_GN, 0.95)
    recall = compare_rates("recall/0", "recall of “tumour”", hit_2N[:, is_member_GN[0]], 0.95)
    cost = Cost(compare_rates("accuracy", "accuracy", hit_2N, 0.95), "accuracy")
    gains = Gains(costs=[cost], worst_group=worst, group_mean=mean, lost_recalls=[recall])
    decision = decide(gains, [], RepairTolerance())
    assert decision.word == "accepted"
    assert "although the recall of “tumour” falls from 99% to 75%" in decision.headline
