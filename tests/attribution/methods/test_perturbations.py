"""Test LIME, KernelSHAP, RISE and HSIC on games with known answers, and test OwnPlayers."""

import numpy as np
import pytest
import torch

from pixel_quorum.api import explain
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods import play
from pixel_quorum.attribution.methods.hsic import Hsic
from pixel_quorum.attribution.methods.kernel_shap import KernelShap, sample_weighted_coalitions
from pixel_quorum.attribution.methods.lime import Lime, fit_ridge_regression
from pixel_quorum.attribution.methods.own_players import OwnPlayers
from pixel_quorum.attribution.methods.rise_players import RisePlayers
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.methods.shapley import ShapleyExact, ShapleyPermutation
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import VariantGameQuery
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.inference.players.saliency_groups import SaliencyGroups
from tests.support.games import build_moxi, build_table_game

WEIGHTS = torch.tensor([0.3, -1.0, 2.0, 0.7, 2.5, -0.2]).double()
LOG_ODDS = {"read": "log_odds"}
METHODS = (Lime(**LOG_ODDS), KernelShap(**LOG_ODDS), RisePlayers(**LOG_ODDS), Hsic(**LOG_ODDS))


def evaluate_additive_game(coalitions_CN):
    return coalitions_CN.double() @ WEIGHTS - 1.5


def compute_scores(method, value, n, key=""):
    return play(method, value, n, key=key)["insertion"].scores_N


@pytest.mark.parametrize("method", METHODS[:3])
def test_an_additive_game_is_ordered_by_weight(method):
    explanation = play(method, evaluate_additive_game, 6)
    for objective in ("insertion", "deletion"):
        assert explanation[objective].order == torch.argsort(-WEIGHTS).tolist()


def test_lime_recovers_coefficients_of_linear_function():
    x_CN = torch.from_numpy(np.random.default_rng(0).random((40, 6)) < 0.5).double()
    coefficients = fit_ridge_regression(
        x_CN, x_CN @ WEIGHTS + 7, torch.rand(40).double() + 0.1, 1e-9
    )
    torch.testing.assert_close(coefficients, WEIGHTS, atol=1e-6, rtol=0)
    lime_scores = compute_scores(
        Lime(forwards=2000, ridge=1e-6, **LOG_ODDS), evaluate_additive_game, 6
    )
    torch.testing.assert_close(lime_scores, WEIGHTS, atol=1e-5, rtol=0)


def test_kernel_shap_of_all_coalitions_is_the_shapley_value():
    value = build_table_game(7)
    exact = compute_scores(ShapleyExact(), value, 7)
    torch.testing.assert_close(
        compute_scores(KernelShap(forwards=126, **LOG_ODDS), value, 7), exact
    )
    for n, forwards in ((7, 126), (7, 500), (8, 100), (9, 60), (2, 2), (3, 4)):
        coalitions_CN, weight_C = sample_weighted_coalitions(n, forwards, np.random.default_rng(0))
        assert len(coalitions_CN.unique(dim=0)) == len(coalitions_CN) <= forwards
        assert len(coalitions_CN) >= min(forwards, 2**n - 2) - 1
        mass = sum(1 / (s * (n - s)) for s in range(1, n))
        assert float(weight_C.sum()) == pytest.approx(mass)
        torch.testing.assert_close(
            weight_C @ coalitions_CN.double(), torch.full((n,), mass / 2).double()
        )


@pytest.mark.slow
def test_shapley_estimators_and_shapiq_agree_with_exact_values():
    from shapiq import Game as ShapiqGame
    from shapiq.game_theory.exact import ExactComputer

    value, n = build_table_game(10), 10
    exact = compute_scores(ShapleyExact(), value, n)
    # At this budget, the standard error of each estimate is about 0.04 of the spread. The bound of
    # 0.15 is then more than three standard errors, so it does not depend on a lucky seed.
    sampled = compute_scores(ShapleyPermutation(forwards=160_000), value, n)
    regression = compute_scores(KernelShap(forwards=900, **LOG_ODDS), value, n)
    spread = float(exact.std())
    assert float((sampled - exact).abs().max()) < 0.15 * spread
    assert float((regression - exact).abs().max()) < 0.25 * spread
    # The regression satisfies the efficiency axiom exactly.
    assert float(regression.sum()) == pytest.approx(float(exact.sum()))

    class Toy(ShapiqGame):
        def value_function(self, coalitions):
            return value(torch.from_numpy(coalitions)).numpy()

    empty = float(value(torch.zeros(1, n, dtype=torch.bool))[0])
    shapiq_values = ExactComputer(Toy(n_players=n, normalize=True, normalization_value=empty))(
        "SV", 1
    )
    np.testing.assert_allclose([shapiq_values[(i,)] for i in range(n)], exact.numpy(), atol=1e-6)


def test_hsic_finds_the_only_player_that_matters():
    for sign in (1, -1):
        explanation = play(
            Hsic(forwards=200), lambda c, sign=sign: sign * 4.0 * c[:, 3].double() - 2, 8
        )
        scores_N = explanation["insertion"].scores_N
        assert explanation["insertion"].order[0] == 3
        assert float(scores_N[3]) > 20 * float(scores_N[[0, 1, 2, 4, 5, 6, 7]].abs().max())
    with pytest.raises(ValueError, match="the output is the same for all coalitions"):
        play(Hsic(forwards=8), lambda c: torch.zeros(len(c)), 4)


@pytest.mark.parametrize("method", METHODS, ids=lambda m: type(m).__name__)
@pytest.mark.parametrize("n", [1, 2, 5])
def test_no_coalition_is_evaluated_twice(method, n):
    evaluated = []

    def value(coalitions_CN):
        evaluated.extend(map(tuple, coalitions_CN.tolist()))
        return build_table_game(n)(coalitions_CN)

    attribution = play(method, value, n)["insertion"]
    # The game itself evaluates the empty and the full coalition.
    assert len(evaluated) == len(set(evaluated)) == attribution.evaluations + 2
    assert attribution.evaluations <= min(method.most_forwards(n), 2**n - 2)


@pytest.mark.parametrize("method_class", [Lime, KernelShap, RisePlayers, Hsic])
def test_scores_are_determined_by_seed_and_key(method_class):
    value = build_table_game(12)
    scores = compute_scores(method_class(forwards=60), value, 12, key="a")
    assert torch.equal(scores, compute_scores(method_class(forwards=60), value, 12, key="a"))
    assert not torch.equal(scores, compute_scores(method_class(forwards=60), value, 12, key="b"))
    assert not torch.equal(
        scores, compute_scores(method_class(forwards=60, seed=1), value, 12, key="a")
    )


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: Lime(forwards=0), r"lime\.forwards=0"),
        (lambda: Lime(read="odds"), r"lime\.read='odds'"),
        (lambda: Lime(width=0.0), r"lime\.width=0"),
        (lambda: KernelShap(forwards=1), r"kernel_shap\.forwards=1"),
        (lambda: RisePlayers(keep=1.0), r"rise_players\.keep=1"),
        (lambda: OwnPlayers(method=Lime(), players=None, masking=Zero(), smooth=True), "smooth"),
        (
            lambda: OwnPlayers(
                method=Lime(), players=None, masking=Zero(), smooth=True, sharp=True
            ),
            "sharp=true",
        ),
    ],
)
def test_invalid_setting_is_named_in_error(build, message):
    with pytest.raises(UsageError, match=message):
        build()


@pytest.mark.usefixtures("one_thread")
def test_own_players_give_same_scores_as_run_with_those_players(tiny_model):
    x_BCHW = torch.randn(2, 3, *tiny_model.input_hw)
    method = KernelShap(forwards=14)
    wrapper = OwnPlayers(method=method, players=PatchGrid(grid=2), masking=Blur())
    wrapped = explain(tiny_model, x_BCHW, method=wrapper, grid=4)
    direct = explain(tiny_model, x_BCHW, method=method, grid=2, masking=Blur())
    fine_HW, coarse_HW = (PatchGrid(grid=g).cut(*tiny_model.input_hw) for g in (4, 2))
    coarse_players = [int(coarse_HW[fine_HW == i][0]) for i in range(16)]
    for a, b in zip(wrapped.scores, direct.scores, strict=True):
        np.testing.assert_allclose(a, b[coarse_players], atol=1e-6)
    assert wrapped.attributions[0]["insertion"].evaluations == 14 == wrapper.most_forwards(16)


@pytest.mark.usefixtures("one_thread")
def test_search_on_saliency_groups_works_as_method_and_as_prior(tiny_model):
    x_BCHW = torch.randn(1, 3, *tiny_model.input_hw)
    groups = SaliencyGroups(prior=Saliency(), cells=4, size=4)
    method = OwnPlayers(method=build_moxi("insertion"), players=groups, masking=Zero())
    wrapped = explain(tiny_model, x_BCHW, method=method, grid=4)
    direct = explain(tiny_model, x_BCHW, method=build_moxi("insertion"), players=groups)
    assert wrapped.attributions[0]["insertion"].evaluations == 1 + 4 * 5 // 2
    order = direct.order[0]
    first_HW = torch.from_numpy(direct.regions[0]) == order[0]
    fine_HW = PatchGrid(grid=4).cut(*tiny_model.input_hw)
    covered_patches = [i for i in range(16) if bool(first_HW[fine_HW == i].all())]
    assert set(wrapped.order[0][: len(covered_patches)]) >= set(covered_patches[:1])
    nested = SaliencyGroups(prior=method, cells=4, size=8)
    assert int(explain(tiny_model, x_BCHW, method="random_0", players=nested).regions[0].max()) == 1


@pytest.mark.parametrize("name", ["hsic_grid8", "lime_slico", "kernel_shap_slico"])
def test_presets_use_own_players_and_zero_masking(name):
    method = build_preset("methods", name)
    assert isinstance(method, OwnPlayers) and isinstance(method.masking, Zero)
    assert VariantGameQuery(method.method.explain).sets == 0
