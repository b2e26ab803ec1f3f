"""Compare the searches on games whose best order is known, and check their exact costs."""

import numpy as np
import pytest
import torch

from benchmarks.attribution.other_searches.beam import Beam
from benchmarks.attribution.other_searches.joint import Joint
from benchmarks.attribution.other_searches.windowed import Windowed
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods.moxi_minus import MoxiMinus
from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.scores.submodular import Submodular
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.bidirectional import Bidirectional
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.attribution.searches.phase_window import PhaseWindow
from pixel_quorum.attribution.searches.stale_scope import StaleScope
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import Coalitions, build_toy_game, drive_coroutine
from tests.support.searches import TWO_SIDED_SCORE, NonlinearGame

INSERTION = Target()
DELETION = Target(visible="others", sign=-1)
SMDL = Submodular()
SEARCHES = [
    *(Greedy(), Bidirectional(pending=3), StaleScope(scope=3, pending=2, update=4)),
    *(PhaseWindow(), PhaseWindow(bend=None), Joint(), Joint(r=3, top=5), Beam(), Windowed()),
    *(Windowed(window=3), Windowed(window=2, prior=MoxiMinus()), PhaseWindow(compares="values")),
]


def explain(method, value, n):
    """Return a method's explanation. A `NonlinearGame` does not count the two end points."""
    game, answer = build_toy_game(value, n)
    if isinstance(value, NonlinearGame):
        value.forwards = 0
        if isinstance(method, Subset) and len(method.objectives) == 1:
            # A one-sided search evaluates its last step again, as the papers count it.
            value.evaluated = set()
    return drive_coroutine(method.explain(game), answer)


@pytest.mark.parametrize("score", [INSERTION, DELETION, SMDL], ids=["in", "de", "smdl"])
@pytest.mark.parametrize(
    "search",
    [Beam(width=1), Joint(r=1), Joint(share=0.0), Windowed(window=12), Bidirectional(pending=12)],
    ids=str,
)
def test_degenerate_settings_reduce_searches_to_greedy(search, score):
    for seed in range(3):
        explanation, expected = (
            explain(
                Subset(score=score, search=s),
                NonlinearGame(12, seed, forbid_repeats=s == Greedy()),
                12,
            )
            for s in (search, Greedy())
        )
        for objective, attribution in expected.items():
            assert explanation[objective].order == attribution.order
            np.testing.assert_allclose(
                explanation[objective].path.value_C, attribution.path.value_C, rtol=1e-12
            )


@pytest.mark.parametrize("score", [INSERTION, DELETION, TWO_SIDED_SCORE], ids=["in", "de", "both"])
@pytest.mark.parametrize("search", SEARCHES, ids=str)
def test_every_search_sorts_an_additive_game(search, score):
    for seed in range(3):
        weights_N = torch.from_numpy(np.random.default_rng(seed).normal(size=11)) / 5
        method = Subset(score=score, search=search)
        explanation = explain(method, lambda c, w=weights_N: c.double() @ w, 11)
        for attribution in explanation.values():
            if score is TWO_SIDED_SCORE and isinstance(
                search, PhaseWindow | StaleScope | Bidirectional
            ):
                continue  # These searches rely on older gains, but probabilities are not additive.
            assert attribution.order == torch.argsort(-weights_N).tolist()


@pytest.mark.parametrize("score", [INSERTION, SMDL], ids=["moxi", "smdl"])
@pytest.mark.parametrize("search", SEARCHES, ids=str)
def test_every_coalition_is_evaluated_once_and_counted(search, score):
    n = 13
    value = NonlinearGame(n, forbid_repeats=getattr(search, "prior", None) is None)
    method = Subset(score=score, search=search)
    explanation = explain(method, value, n)
    for attribution in explanation.values():
        assert attribution.evaluations == value.forwards <= method.most_forwards(n)
        assert sorted(attribution.order) == list(range(n))


@pytest.mark.parametrize(
    ("search", "n", "published", "repeated"),
    [
        (Greedy(), 25, 650, 6),
        (Greedy(), 49, 2450, 6),
        (Bidirectional(pending=8), 25, 506, 18),
        (Bidirectional(pending=8), 49, 1610, 18),
        (Bidirectional(pending=8), 64, 2592, 18),
        (StaleScope(scope=8, pending=4, update=10), 53, 746, 2),
        (StaleScope(scope=6, pending=4, update=15), 48, 560, 2),
    ],
    ids=str,
)
def test_costs_equal_published_counts_minus_cached_repeats(search, n, published, repeated):
    """The cache saves the end points, and the sets that another side or round has evaluated."""
    explanation = explain(Subset(score=TWO_SIDED_SCORE, search=search), NonlinearGame(n), n)
    forwards = {attribution.evaluations for attribution in explanation.values()}
    assert forwards == {published - repeated}


def test_area_and_reach_stop_the_search():
    full = explain(Subset(score=INSERTION, search=Greedy()), NonlinearGame(12), 12)["insertion"]
    half = explain(Subset(score=INSERTION, search=Greedy(), area=0.5), NonlinearGame(12), 12)[
        "insertion"
    ]
    assert half.order == full.order[:6]
    goal = float(full.path.value_C[2])
    explanation = explain(
        Subset(score=INSERTION, search=Greedy(), reach=goal), NonlinearGame(12), 12
    )
    first = int((full.path.value_C >= goal).nonzero()[0])
    assert explanation["insertion"].order == full.order[: first + 1]
    with pytest.raises(UsageError, match="area=0"):
        Subset(score=INSERTION, search=Greedy(), area=0.0)


@pytest.mark.parametrize("search", SEARCHES, ids=str)
def test_budget_limits_order_length_and_lowers_cost(search):
    value = NonlinearGame(13, forbid_repeats=False)
    full = explain(Subset(score=SMDL, search=search), value, 13)["insertion"]
    limited = explain(Subset(score=SMDL, search=search, stop="budget", budget=3), value, 13)
    assert len(limited["insertion"].order) == 3
    assert limited["insertion"].evaluations < full.evaluations


def test_beam_and_joint_search_find_pair_that_greedy_misses():
    """Players 2 and 3 add almost nothing unless both are visible."""

    def value(coalitions_CN):
        value_C = coalitions_CN.double() @ torch.tensor([0.3, 0.2, 0.01, 0.01, 0.1]).double()
        return value_C + 5 * (coalitions_CN[:, 2] & coalitions_CN[:, 3])

    greedy, joint, beam = (
        explain(Subset(score=INSERTION, search=s), value, 5)["insertion"]
        for s in (Greedy(), Joint(top=5), Beam(width=10))
    )
    assert greedy.order[:2] == [0, 1]
    assert set(joint.order[:2]) == set(beam.order[:2]) == {2, 3}
    assert beam.path.value_C.sum() > greedy.path.value_C.sum()


def test_wider_beam_has_higher_mean_score():
    mean_scores = [
        np.mean(
            [
                float(
                    explain(
                        Subset(score=INSERTION, search=Beam(width=w)),
                        NonlinearGame(10, s, False),
                        10,
                    )["insertion"].path.value_C.mean()
                )
                for s in range(12)
            ]
        )
        for w in (1, 6)
    ]
    assert mean_scores[0] < mean_scores[1]


def test_a_windowed_search_follows_its_prior():
    prior_order = explain(Random(seed=3), NonlinearGame(12), 12)["insertion"].order
    search = Windowed(window=1, prior=Random(seed=3))
    attribution = explain(Subset(score=INSERTION, search=search), NonlinearGame(12), 12)[
        "insertion"
    ]
    assert attribution.order == prior_order and attribution.evaluations == 12


def test_phase_window_matches_orders_of_authors_code():
    """The orders were recorded with the authors' selector, without its random deferral."""
    recorded = [
        [4, 7, 0, 11, 6, 9, 3, 8, 10, 2, 5, 1],
        [9, 1, 5, 2, 8, 4, 6, 10, 7, 11, 3, 0],
        [10, 4, 8, 1, 9, 2, 7, 5, 6, 3, 0, 11],
    ]
    search = build_preset("methods", "smdl_phasewin").search
    for seed, order in enumerate(recorded):
        explanation = explain(
            Subset(score=TWO_SIDED_SCORE, search=search), NonlinearGame(12, seed), 12
        )
        assert explanation["insertion"].order == order


@pytest.mark.parametrize(
    ("search_class", "settings", "message"),
    [
        (Bidirectional, {"pending": 0}, "search.pending=0"),
        (StaleScope, {"scope": 0}, "search.scope=0"),
        (Joint, {"r": 3, "top": 2}, "setting r=3"),
        (Joint, {"share": 2.0}, "search.share=2.0"),
        (Beam, {"width": 0}, "search.width=0"),
        (Windowed, {"window": 0}, "search.window=0"),
        (PhaseWindow, {"window": 0.0}, "search.window=0"),
        (PhaseWindow, {"prune": 0.7}, "search.prune=0.7"),
        (PhaseWindow, {"near": 0.0}, "search.near=0"),
        (PhaseWindow, {"compares": "ratios"}, "search.compares='ratios'"),
    ],
)
def test_invalid_setting_is_named_in_error(search_class, settings, message):
    with pytest.raises(UsageError, match=message):
        search_class(**settings)


def test_beam_search_sends_at_most_one_query_per_step():
    game, answer = build_toy_game(NonlinearGame(20, forbid_repeats=False), 20)
    query_sizes = []

    def record_and_answer(query):
        assert isinstance(query, Coalitions)
        query_sizes.append(query.sets)
        return answer(query)

    drive_coroutine(
        Subset(score=TWO_SIDED_SCORE, search=Beam(width=4)).explain(game), record_and_answer
    )
    assert len(query_sizes) <= 20
