"""The searches for evidence and removal sets, on games whose answers are known."""

import numpy as np
import pytest
import torch

from pixel_quorum.audits.evidence.search import PairedFillQuery, Reading, Rule, SetSearch
from pixel_quorum.audits.fast_copies.copies import ReducedPrecisionQuery
from pixel_quorum.inference.game import Outputs, drive_coroutine
from pixel_quorum.inference.game.readout import PREDICTED_CLASS, compute_readout

N = 49
RULE = Rule(target=0, min_probability=0.9)
"""Log-odds of 2.2 are needed."""


def build_additive_game(weights, bias=-4.0):
    weights_N = torch.zeros(N, dtype=torch.float64)
    weights_N[list(weights)] = torch.tensor(list(weights.values()), dtype=torch.float64)
    return lambda visible_CN: bias + visible_CN.double() @ weights_N


def answer_with(value, estimate=None):
    """Answer ordinary queries from `value`, and those in reduced precision from `estimate`."""

    def answer(query):
        if isinstance(query, ReducedPrecisionQuery):
            value_C = estimate(query.coalitions.coalitions_CN)
        else:
            value_C = value(query.coalitions_CN)
        classes = (0, PREDICTED_CLASS)
        logits_CK = torch.stack([value_C, torch.zeros_like(value_C)], 1)
        read_CR = compute_readout(logits_CK, torch.tensor([classes] * len(value_C)))
        return Outputs(classes, read_CR.numpy(), n_classes=2)

    return answer


def evaluate_players(value, players):
    return float(value(torch.isin(torch.arange(N), torch.tensor(players))[None]))


@pytest.mark.parametrize("heat", [None, list(range(N)), list(range(N, 0, -1))])
def test_evidence_has_the_strongest_players_whatever_the_heatmap_says(heat):
    value = build_additive_game({24: 4.0, 30: 3.0, 20: 1.0})
    found = drive_coroutine(SetSearch(N, RULE, heat).find_evidence(25), answer_with(value))
    assert sorted(found.players) == [24, 30] and found.reading == Reading(3.0, 0, 0.0)


def test_a_set_that_the_model_rejects_is_not_tried_under_the_paired_fill():
    # Player 0 alone falls short by less than the tolerance.
    value = build_additive_game({0: 6.0, 1: 1.0})
    exact_paired_sizes = []

    def answer(query):
        if isinstance(query, PairedFillQuery):
            query = query.query
            if not isinstance(query, ReducedPrecisionQuery):
                exact_paired_sizes.append(int(query.coalitions_CN.sum()))
        return answer_with(value, value)(query)

    search = SetSearch(N, RULE, has_fast_copy=True, has_paired_fill=True)
    assert drive_coroutine(search.find_evidence(25), answer).players == [0, 1]
    assert exact_paired_sizes == [2]


def test_evidence_grows_until_it_reaches_the_minimum_probability():
    value = build_additive_game({3: 4.5, 7: 1.0, 9: 1.0})
    for min_probability, expected in ((0.0, [3]), (0.8, [3, 7]), (0.9, [3, 7, 9])):
        search = SetSearch(N, Rule(target=0, min_probability=min_probability))
        assert drive_coroutine(search.find_evidence(25), answer_with(value)).players == expected


def test_a_good_heatmap_saves_most_passes():
    weights = {40: 4.0, 41: 3.0}
    guided = SetSearch(N, RULE, [weights.get(player, 0.0) for player in range(N)])
    unguided = SetSearch(N, RULE)
    for search in (guided, unguided):
        assert drive_coroutine(search.find_evidence(25), answer_with(build_additive_game(weights)))
    assert guided.evaluations < unguided.evaluations / 2


def test_a_player_that_later_players_make_unnecessary_is_dropped():
    def value(visible_CN):
        return build_additive_game({0: 2.0, 1: 1.0, 2: 1.0})(visible_CN) + 5 * visible_CN[
            :, 1:3
        ].all(1)

    found = drive_coroutine(SetSearch(N, RULE).find_evidence(25), answer_with(value))
    assert found.players == [1, 2]


@pytest.mark.parametrize(("max_size", "size"), [(25, 21), (20, None)])
def test_evidence_may_outgrow_the_greedy_steps_but_not_the_limit(max_size, size):
    value = build_additive_game(dict.fromkeys(range(N), 0.3))
    search = SetSearch(N, RULE, list(range(N)))
    found = drive_coroutine(search.find_evidence(max_size), answer_with(value))
    assert (found and len(found.players)) == size


def test_players_that_count_only_together_are_found_from_the_whole_image():
    def value(visible_CN):
        return -4.0 + 8 * visible_CN[:, [30, 40, 48]].all(1)

    found = drive_coroutine(SetSearch(N, RULE).find_evidence(25), answer_with(value))
    assert found.players == [30, 40, 48]


def test_evidence_is_never_empty():
    found = drive_coroutine(
        SetSearch(N, RULE).find_evidence(25), answer_with(build_additive_game({5: 1}, 9))
    )
    assert found.players == [5]


def test_removal_keeps_only_the_players_that_matter():
    value = build_additive_game({10: 3.0, 20: 3.0, 21: 3.0})
    search = SetSearch(N, RULE, list(range(N)))
    found = drive_coroutine(search.find_removal(), answer_with(value))
    assert found.players == [21, 20] and found.reading == Reading(-1.0, 1, 1.0)


def test_a_nearly_tied_blank_image_does_not_make_the_whole_image_the_removal_set():
    value = build_additive_game({10: 3.0, 20: 3.0}, bias=-0.2)
    search = SetSearch(N, RULE, list(range(N)), has_fast_copy=True)
    answer = answer_with(value, lambda visible_CN: value(visible_CN) + 0.3)
    assert drive_coroutine(search.find_removal(), answer).players == [20, 10]


def test_there_is_no_removal_set_if_nothing_changes_the_prediction():
    search = SetSearch(N, RULE)
    assert (
        drive_coroutine(search.find_removal(), answer_with(build_additive_game({1: 1.0}, 5)))
        is None
    )


@pytest.mark.parametrize("offset", [-2.0, 0.0, 2.0])
@pytest.mark.parametrize("seed", range(5))
def test_wrong_estimates_never_give_an_invalid_set(seed, offset):
    rng = np.random.default_rng(seed)
    value = build_additive_game(dict(enumerate(rng.exponential(0.4, N))))

    def estimate(visible_CN):
        return value(visible_CN) + offset + torch.from_numpy(rng.normal(0, 0.5, len(visible_CN)))

    search = SetSearch(N, RULE, has_fast_copy=True)
    answer = answer_with(value, estimate)
    evidence = drive_coroutine(search.find_evidence(25), answer)
    assert evidence.reading.log_odds == pytest.approx(evaluate_players(value, evidence.players))
    assert evidence.reading.probability >= 0.9
    removal = drive_coroutine(search.find_removal(evidence.players), answer)
    remaining = [player for player in range(N) if player not in removal.players]
    assert evaluate_players(value, remaining or [-1]) <= 0


def test_rounding_differences_do_not_break_ties():
    rng = np.random.default_rng(0)

    def value(visible_CN):
        noise_C = torch.from_numpy(rng.uniform(-2e-6, 2e-6, len(visible_CN)))
        return build_additive_game(dict.fromkeys(range(8, 30), 2.5))(visible_CN) + noise_C

    found = drive_coroutine(SetSearch(N, RULE).find_evidence(25), answer_with(value))
    assert found.players == [8, 9, 10]


def test_a_label_of_a_multi_label_model_need_not_rank_first():
    rule = Rule(target=0, min_probability=0.3, is_multi_label=True)
    assert rule.is_evidence(Reading(0.5, prediction=1, deficit=2.0))
    assert not rule.is_evidence(Reading(-0.5, prediction=0, deficit=0.0))
