"""Test which of two rival searches wins, and how much the second search may cost."""

from types import SimpleNamespace

import pytest
import torch

from benchmarks.attribution.other_searches.beam import Beam
from benchmarks.attribution.other_searches.joint import Joint
from benchmarks.attribution.other_searches.windowed import Windowed
from pixel_quorum.attribution.methods import play
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.searches import SearchResult, Stop
from pixel_quorum.attribution.searches.backward import Backward
from pixel_quorum.attribution.searches.bidirectional import Bidirectional
from pixel_quorum.attribution.searches.both_ends import BothEnds
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.attribution.searches.phase_window import PhaseWindow
from pixel_quorum.attribution.searches.revised import Revised
from pixel_quorum.attribution.searches.rivals import Rivals
from pixel_quorum.attribution.searches.screened import Screened
from pixel_quorum.attribution.searches.stale_scope import StaleScope
from pixel_quorum.inference.game import drive_coroutine
from pixel_quorum.inference.players import build_prefix_coalitions
from tests.support.games import build_moxi
from tests.support.searches import (
    MOXI_SCORES,
    LogOddsSetFunction,
    NonlinearGame,
    RecordingSetFunction,
    assert_matches_greedy,
    assert_path_matches_order,
    get_path_values,
    index_sum_game,
    misleading_game,
    sum_curve_heights,
)

# This search loses to greedy search about as often as it wins.
COARSE_SEARCH = Backward(share=0.5, risk=0.05)


def build_method(objective="insertion", stop=None, **settings):
    search = Rivals(**({"search": COARSE_SEARCH} | settings))
    return Subset(score=MOXI_SCORES[objective], search=search, **(stop or {}))


@pytest.mark.parametrize("objective", MOXI_SCORES)
def test_additive_game_gives_greedy_order(objective):
    assert_matches_greedy(build_method(objective), objective)


@pytest.mark.parametrize("objective", MOXI_SCORES)
def test_order_with_larger_auc_wins(objective):
    outcomes = set()
    for seed in range(8):
        game = NonlinearGame(13, seed, forbid_repeats=False)
        first = play(Subset(score=MOXI_SCORES[objective], search=COARSE_SEARCH), game, 13)[
            objective
        ]
        greedy = play(build_moxi(objective), game, 13)[objective]
        method = build_method(objective)
        attribution = play(method, game, 13)[objective]
        assert_path_matches_order(attribution, game, objective)
        rival_wins = sum_curve_heights(greedy, objective) > sum_curve_heights(first, objective)
        assert attribution.order == (greedy if rival_wins else first).order
        assert attribution.details == {"rival": rival_wins}
        assert attribution.evaluations <= method.most_forwards(13)
        outcomes.add(rival_wins)
    assert outcomes == {True, False}


def test_rival_is_stopped_once_it_cannot_win():
    """Elimination finds the trio. Greedy search picks the baits first and cannot catch up."""
    search = Backward(share=0.0)
    first = play(Subset(score=MOXI_SCORES["insertion"], search=search), misleading_game, 8)[
        "insertion"
    ]
    greedy = play(build_moxi("insertion"), misleading_game, 8)["insertion"]
    assert set(first.order[:3]) == {1, 4, 6} and set(greedy.order[:2]) == {0, 2}
    max_shortfall = float((1 - get_path_values(first).sigmoid()).sum())
    shortfall_C = (1 - get_path_values(greedy).sigmoid()).cumsum(0)
    steps = 1 + int((shortfall_C < max_shortfall).sum())
    assert steps < 8
    sets = record_coalitions(build_method(search=search))
    prefix = record_coalitions(build_moxi("insertion", stop="budget", budget=steps))
    assert sets == record_coalitions(Subset(score=MOXI_SCORES["insertion"], search=search)) | prefix
    longer = record_coalitions(build_moxi("insertion", stop="budget", budget=steps + 1))
    assert not longer <= sets
    attribution = play(build_method(search=search), misleading_game, 8)["insertion"]
    assert attribution.order == first.order and attribution.details == {"rival": False}


RIVALS = [
    Beam(),
    Bidirectional(),
    BothEnds(front=Greedy(), steps=4, pace=0.2),
    Joint(),
    PhaseWindow(),
    Revised(search=Backward(share=0.8, risk=1.0), again=Backward(share=0.0), exchange=0.0),
    Rivals(search=Backward(share=0.0)),
    Screened(most=4),
    StaleScope(),
    Windowed(window=4),
]


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("rival", RIVALS, ids=lambda rival: type(rival).__name__)
def test_stopping_the_rival_never_changes_the_best_auc(rival):
    """This includes searches that revise their order or follow several orders at once."""
    outcomes = set()
    for seed in range(40):
        game = NonlinearGame(9, seed, forbid_repeats=False)
        first, second, winner = (
            play(Subset(score=MOXI_SCORES["insertion"], search=search), game, 9)["insertion"]
            for search in (COARSE_SEARCH, rival, Rivals(search=COARSE_SEARCH, rival=rival))
        )
        assert sum_curve_heights(winner) == pytest.approx(
            max(sum_curve_heights(first), sum_curve_heights(second)), abs=1e-9
        )
        outcomes.add(winner.details["rival"])
    assert outcomes == {True, False}


def record_coalitions(method) -> set[tuple[bool, ...]]:
    """Return the coalitions of the baited game that a method evaluates."""
    evaluated = set()

    def value(coalitions_CN):
        evaluated.update(map(tuple, coalitions_CN.tolist()))
        return misleading_game(coalitions_CN)

    play(method, value, 8)
    return evaluated


def build_game(n_players):
    return SimpleNamespace(n_players=n_players, share_N=torch.ones(n_players))


def test_search_stops_when_shortfall_reaches_limit():
    value = LogOddsSetFunction(NonlinearGame(9, 3, forbid_repeats=False), 0.0)
    full = drive_coroutine(Greedy()(value, build_game(9), Stop()), pytest.fail)
    shortfall_C = (1 - full.path.value_C.sigmoid()).cumsum(0).tolist()
    for n_picked, shortfall in enumerate(shortfall_C[:-1], start=1):
        for offset, length in ((-1e-9, n_picked), (1e-9, n_picked + 1)):
            result = drive_coroutine(
                Greedy()(value, build_game(9), Stop(short=shortfall + offset)), pytest.fail
            )
            assert result.order == full.order[:length]


def test_rival_runs_to_the_end_if_score_is_not_log_odds():
    """The fixed order scores 0, 1, 3 and 6, which no curve of probabilities could beat."""

    class FixedOrder:
        def __call__(self, value, game, stop):
            path = yield from value(build_prefix_coalitions([0, 1, 2, 3], 4))
            return SearchResult(order=[0, 1, 2, 3], path=path)

    value = RecordingSetFunction(index_sum_game, 0.0)
    result = drive_coroutine(Rivals(search=FixedOrder())(value, build_game(4), Stop()), pytest.fail)
    assert result.order == [3, 2, 1, 0]
    result = drive_coroutine(Rivals(rival=FixedOrder())(value, build_game(4), Stop()), pytest.fail)
    assert result.order == [3, 2, 1, 0]


def test_details_come_from_the_winning_search():
    """Only the rival reports `tail`, and a revision keeps the winner's details."""
    game = NonlinearGame(11, 3, forbid_repeats=False)
    poor_search = Backward(share=0.8, risk=1.0)
    search = Rivals(search=poor_search, rival=Screened(most=11, risk=0.0))
    attribution = play(Subset(score=MOXI_SCORES["insertion"], search=search), game, 11)["insertion"]
    assert attribution.details == {"tail": None, "rival": True}
    revised = Revised(search=search, first=6)
    attribution = play(Subset(score=MOXI_SCORES["insertion"], search=revised), game, 11)[
        "insertion"
    ]
    assert attribution.details == {"tail": None, "rival": True}


@pytest.mark.parametrize("budget", [1, 3, 8])
def test_budget_returns_prefix_of_full_order(budget):
    stop = {"stop": "budget", "budget": budget}
    outcomes = set()
    for seed in range(8):
        game = NonlinearGame(13, seed, forbid_repeats=False)
        full = play(build_method(), game, 13)["insertion"]
        prefix = play(build_method(stop=stop), game, 13)["insertion"]
        assert prefix.order == full.order[:budget]
        torch.testing.assert_close(get_path_values(prefix), get_path_values(full)[:budget])
        assert prefix.details == full.details
        outcomes.add(full.details["rival"])
    assert outcomes == {True, False}
