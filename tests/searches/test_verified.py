"""Test that reduced precision only ranks the candidates, and that fp32 decides."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from pipeline.engine import Engine
from pipeline.fast_copies import attach_fast_copy
from pipeline.game import Coalitions, Outputs, build_toy_game, drive_coroutine
from pipeline.game.reduced_precision import ReducedPrecisionQuery
from pipeline.game.session import ImageSession
from pipeline.masking.token_drop import TokenDrop
from pipeline.masking.zero import Zero
from pipeline.methods.fast import Fast
from pipeline.methods.subset import Subset
from pipeline.models.timm import TimmModel
from pipeline.players import View
from pipeline.players.patch_grid import PatchGrid
from pipeline.scores.target import Target
from pipeline.searches.backward import Backward
from pipeline.searches.beam import Beam
from pipeline.searches.bidirectional import Bidirectional
from pipeline.searches.both_ends import BothEnds
from pipeline.searches.core import Core
from pipeline.searches.greedy import Greedy
from pipeline.searches.joint import Joint
from pipeline.searches.phase_window import PhaseWindow
from pipeline.searches.probes.stale import Stale
from pipeline.searches.revised import Revised
from pipeline.searches.rivals import Rivals
from pipeline.searches.screened import Screened
from pipeline.searches.stale_scope import StaleScope
from pipeline.searches.windowed import Windowed
from tests.support.games import coalitions, moxi

pytestmark = pytest.mark.usefixtures("one_thread")
N = 25


def game(seed: int, noise: float, offset: float = 0.0):
    """A random game whose reduced answers are off by up to `noise`; counts both questions."""
    rng = np.random.default_rng(seed)
    once_N, pairs_NN = rng.normal(size=N), rng.normal(size=(N, N)) / 4
    counts = {"exact": 0, "reduced": 0}

    def value(coalitions_CN):
        x_CN = coalitions_CN.double().numpy()
        return torch.from_numpy(x_CN @ once_N + ((x_CN @ pairs_NN) * x_CN).sum(1) + offset)

    played, exact = build_toy_game(value, N)
    _, off = build_toy_game(lambda x_CN: value(x_CN) + noise * _noise(x_CN), N)

    def answer(ask):
        is_rough = isinstance(ask, ReducedPrecisionQuery)
        counts["reduced" if is_rough else "exact"] += ask.sets
        return off(ask.coalitions) if is_rough else exact(ask)

    return played, answer, counts


def _noise(coalitions_CN):
    """Between -1 and 1, the same whenever a coalition is asked for."""
    weight_N = torch.arange(1, N + 1, dtype=torch.float64) * 1.7
    return (coalitions_CN.double() @ weight_N).sin()


def found(played, answer, objective="insertion"):
    return drive_coroutine(moxi(objective).explain(played), answer)[objective]


@pytest.mark.parametrize("objective", ["insertion", "deletion"])
@pytest.mark.parametrize("seed", range(5))
def test_small_errors_leave_the_orders_and_paths_of_fp32(seed, objective):
    offset = -50 if objective == "insertion" else 50  # The curve never saturates.
    played, answer, _ = game(seed, 0.01, offset)
    exact = found(played, answer, objective)
    played, answer, counts = game(seed, 0.01, offset)
    verified = found(replace(played, verified=True), answer, objective)
    assert verified.order == exact.order and exact.details is None
    torch.testing.assert_close(verified.path.value_C, exact.path.value_C, atol=1e-9, rtol=0)
    assert torch.equal(verified.singles_N, exact.singles_N)
    assert verified.details["delta"] <= 0.04 and verified.evaluations == sum(counts.values())
    assert counts["exact"] < 0.4 * exact.evaluations


def test_the_model_overrules_the_copy_among_the_best_candidates():
    gain_N = torch.linspace(0, -0.1, N, dtype=torch.float64)
    misjudged_N = gain_N.clone()
    misjudged_N[3] += 1
    played, exact = build_toy_game(lambda x_CN: x_CN.double() @ gain_N, N)
    _, off = build_toy_game(lambda x_CN: x_CN.double() @ misjudged_N, N)

    def answer(ask):
        return off(ask.coalitions) if isinstance(ask, ReducedPrecisionQuery) else exact(ask)

    assert found(replace(played, verified=True), answer).order == list(range(N))


SEARCHES = [
    *(
        Greedy(),
        Beam(width=3),
        Backward(),
        Screened(probe=Stale(refresh=2)),
        Core(),
        Joint(),
        PhaseWindow(),
    ),
    *(Windowed(window=8), Bidirectional(), StaleScope(), Rivals(), Revised(), BothEnds(steps=3)),
]


@pytest.mark.parametrize("stop", [{}, {"stop": "flip"}, {"reach": 3.0}])
@pytest.mark.parametrize("search", SEARCHES, ids=lambda search: type(search).__name__)
def test_every_search_reports_only_exact_values(search, stop):
    played, answer, counts = game(1, 3.0, offset=-8.0)
    method = Subset(score=Target(), search=search, **stop)
    result = drive_coroutine(method.explain(replace(played, verified=True)), answer)["insertion"]
    assert (counts["reduced"] > 0) == (type(search) not in (Backward, BothEnds))
    exact = answer(Coalitions(coalitions(result.order, N, "insertion")))
    torch.testing.assert_close(result.path.value_C, exact.value_C, atol=1e-9, rtol=0)
    has_reached_C = exact.top1_C if "stop" in stop else exact.value_C >= stop.get("reach", np.inf)
    assert not has_reached_C[:-1].any()
    assert has_reached_C[-1] or len(result.order) == N


def test_elimination_is_not_disturbed_by_the_errors_of_a_copy():
    played, answer, _ = game(1, 3.0)
    method = Subset(score=Target(), search=Backward())
    expected, result = (
        drive_coroutine(method.explain(replace(played, verified=verified)), answer)["insertion"]
        for verified in (False, True)
    )
    assert (result.order, result.evaluations) == (expected.order, expected.evaluations)


def test_a_coarse_copy_ranks_a_deletion_only_after_the_target_is_gone():
    # The log-odds fall from 3 to below those of 0.01 when the first eleven players are hidden.
    gain_N = torch.linspace(0.8, 0.3, N, dtype=torch.float64)
    played, exact = build_toy_game(lambda x_CN: x_CN.double() @ gain_N - 10.75, N)
    _, off = build_toy_game(lambda x_CN: x_CN.double() @ gain_N - 10.75 + _noise(x_CN), N)
    estimated_sizes = []

    def answer(query):
        if not isinstance(query, ReducedPrecisionQuery):
            return exact(query)
        estimated_sizes.append(int(query.coalitions.coalitions_CN[0].sum()))
        return off(query.coalitions)

    game_with_copy = replace(played, verified=True)
    result = found(replace(game_with_copy, has_coarse_copy=True), answer, "deletion")
    assert result.order[:11] == list(range(11))
    assert estimated_sizes[0] == N - 12
    assert found(game_with_copy, answer, "deletion").order[:11] != list(range(11))


def test_a_coarse_copy_never_ranks_the_deletion_of_a_scalar_output():
    def read_sum(coalitions_CN):
        value_C1 = coalitions_CN.double() @ torch.arange(N, 0, -1).double()[:, None] - 100
        return Outputs.from_tensors((0,), value_C1, value_C1, torch.zeros(len(value_C1)), 1)

    played, exact = build_toy_game(read_sum, N)
    result = found(replace(played, verified=True, has_coarse_copy=True), exact, "deletion")
    assert result.order == list(range(N)) and result.details["recomputed"] == 1


def test_a_coarse_copy_ranks_all_steps_of_an_insertion():
    played, answer, _ = game(1, 0.5)
    fine, coarse = (
        found(replace(played, verified=True, has_coarse_copy=is_coarse), answer)
        for is_coarse in (False, True)
    )
    assert (coarse.order, coarse.details) == (fine.order, fine.details)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("name", "masking"), [("test_efficientnet", Zero()), ("test_vit", TokenDrop())]
)
def test_a_model_verifies_its_bf16_copy(name, masking):
    x_CHW = torch.randn(3, 80, 80, generator=torch.Generator().manual_seed(0))
    kwargs = {"num_classes": 10} | ({"img_size": 80} if name == "test_vit" else {})
    preprocessing = {"input_size": (3, 80, 80)}
    model = TimmModel(
        name=name, weights="random", kwargs=kwargs, preprocessing=preprocessing
    ).load()
    model = attach_fast_copy(model, "bf16", masking)
    session = ImageSession(
        model, View(x_CHW, model.preprocessing), PatchGrid(grid=5).cut(80, 80), ""
    )

    def task():
        yield from session.evaluate_full_image(masking, 3)
        played = yield from session.open_game(masking)
        explained, _ = yield from session.play(Fast().explain(played), masking)
        visible_CN = coalitions(explained["insertion"].order, 25, "insertion")
        request = session.get_context(masking).request(Coalitions(visible_CN))
        exact = (yield request).answer
        rough = yield ReducedPrecisionQuery(Coalitions(visible_CN)).at(session.get_context(masking))
        return explained["insertion"], exact, rough.answer

    ((result, exact, rough),) = Engine(model).run([task()], in_flight=1)
    assert "recomputed" in result.details
    torch.testing.assert_close(result.path.value_C, exact.value_C, atol=1e-5, rtol=1e-5)
    assert 0 < (rough.value_C - exact.value_C).abs().max() < 0.1


def test_without_a_copy_the_model_answers_itself(linear):
    session = ImageSession(
        linear, View(torch.ones(3, 12, 12), linear.preprocessing), PatchGrid(grid=2).cut(12, 12), ""
    )
    query = Coalitions(torch.eye(4, dtype=torch.bool))

    def task():
        yield from session.evaluate_full_image(Zero(), None)
        assert not (yield from session.open_game(Zero())).verified
        context = session.get_context(Zero())
        return (yield query.at(context)), (yield ReducedPrecisionQuery(query).at(context))

    ((exact, rough),) = Engine(linear).run([task()], in_flight=1)
    assert torch.equal(rough.answer.value_C, exact.answer.value_C)
