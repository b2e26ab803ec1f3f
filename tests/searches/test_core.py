"""Test which search orders the core, what core search costs, and where it stops."""

import numpy as np
import pytest

from pipeline.errors import UsageError
from pipeline.methods import play
from pipeline.methods.subset import Subset
from pipeline.players import build_prefix_coalitions
from pipeline.searches.core import Core
from pipeline.searches.greedy import Greedy
from tests.support.searches import (
    MOXI_SCORES,
    TWO_SIDED_SCORE,
    NonlinearGame,
    assert_matches_greedy,
    assert_path_matches_order,
)


def core(score=TWO_SIDED_SCORE, stop=None, **settings):
    return Subset(score=score, search=Core(**settings), **(stop or {}))


def worth(order, game):
    """v(S) + 1 - v(rest) after each player."""
    sets_CN = build_prefix_coalitions(order, game.n)
    return (game(sets_CN).probability_C + 1 - game(~sets_CN).probability_C).numpy()


@pytest.mark.parametrize("objective", MOXI_SCORES)
def test_in_an_additive_game_there_is_one_order(objective):
    assert_matches_greedy(core(MOXI_SCORES[objective]), objective)


@pytest.mark.parametrize("objective", MOXI_SCORES)
def test_what_it_says_of_an_order_is_that_order_s(objective):
    game = NonlinearGame(13, 1, once=False)
    assert_path_matches_order(
        play(core(MOXI_SCORES[objective]), game, 13)[objective], game, objective
    )


def test_the_core_has_the_better_of_two_orders():
    """Elimination's, or that of greedy search among the same players."""
    whose = set()
    for seed in range(12):
        game = NonlinearGame(15, seed, once=False)
        behind = play(Subset(score=TWO_SIDED_SCORE, search=Core().behind), game, 15)[
            "insertion"
        ].order
        found = play(core(share=0.4, exchange=None), game, 15)["insertion"]
        assert set(found.order[:6]) == set(behind[:6]) and found.order[6:] == behind[6:]
        left, picked = set(behind[:6]), list[int]()
        while left:
            value = {a: worth([*picked, a], game)[-1] for a in left}
            picked.append(max(value, key=value.__getitem__))
            left.remove(picked[-1])
        better = worth(picked, game).sum() > worth(behind[:6], game).sum()
        assert found.order[:6] == (picked if better else behind[:6])
        assert found.details == {"core": "greedy" if better else "backward"}
        whose.add(better)
    assert whose == {True, False}


def test_neighbours_that_change_places_take_nothing_from_the_curve():
    gained = 0.0
    for seed in range(6):
        game = NonlinearGame(15, seed, once=False)
        plain, mended = (
            worth(play(core(exchange=least), game, 15)["insertion"].order, game)
            for least in (None, 0.0)
        )
        assert (mended >= plain - 1e-9).all()
        gained += mended.sum() - plain.sum()
    assert gained > 0


@pytest.mark.thorough
def test_it_is_as_good_as_greedy_search_for_two_fifths_of_its_forwards():
    areas, forwards = [], []
    for seed in range(8):
        game = NonlinearGame(49, seed, once=False)
        found = [
            play(Subset(score=TWO_SIDED_SCORE, search=search), game, 49)["insertion"]
            for search in (Core(), Greedy())
        ]
        areas.append([worth(one.order, game).mean() for one in found])
        forwards.append([one.evaluations for one in found])
    (area, best), (spent, all_of_them) = np.mean(areas, 0), np.mean(forwards, 0)
    assert area > best - 0.01
    assert spent < 0.4 * all_of_them


@pytest.mark.parametrize("budget", [1, 4, 9])
def test_an_early_end_is_the_head_of_the_order(budget):
    game = NonlinearGame(13, 2, once=False)
    full = play(core(), game, 13)["insertion"]
    head = play(core(stop={"stop": "budget", "budget": budget}), game, 13)["insertion"]
    assert head.order == full.order[:budget]


@pytest.mark.parametrize("wrong", [{"share": 0.0}, {"exchange": -1.0}, {"behind": Greedy()}])
def test_settings_are_checked(wrong):
    with pytest.raises(UsageError, match=rf"search\.{next(iter(wrong))}"):
        Core(**wrong)
