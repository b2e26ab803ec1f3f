"""The search under two maskings, on games whose right orders are known."""

from dataclasses import replace

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.attribution.methods.robust import Robust
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import VariantGameQuery, build_toy_game, drive_coroutine
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.donors import Donors
from pixel_quorum.inference.players import build_prefix_coalitions
from pixel_quorum.inference.players.regions import build_grid_regions
from tests.support import pets
from tests.support.processes import run_job


def search(method, own, blurred, n_players, key="", **game_settings):
    """Return the explanation of a game with two maskings, and its number of evaluations."""
    game, answer_own = build_toy_game(own, n_players, key=key)
    other_game, answer_other = build_toy_game(blurred, n_players, key=key)
    sizes = []

    def answer(query):
        sizes.append(query.sets)
        if isinstance(query, VariantGameQuery):
            assert query.masking == Blur(sigma=20, kernel=81)
            return drive_coroutine(query.play(other_game), answer_other)
        return answer_own(query)

    return drive_coroutine(method.explain(replace(game, **game_settings)), answer), sum(sizes)


def add_up(weight_N):
    return lambda visible_CN: visible_CN.double() @ torch.as_tensor(weight_N).double()


@pytest.mark.parametrize("n_players", [1, 2, 3, 20, 49])
def test_an_additive_game_is_ordered_by_its_weights_and_the_path_follows_the_order(n_players):
    weight_N = np.random.default_rng(0).permutation(n_players) / 50
    value = add_up(weight_N)
    explanation, n_evaluated = search(Robust(), value, value, n_players)
    for objective, attribution in explanation.items():
        assert attribution.order == np.argsort(-weight_N).tolist()
        picked_CN = build_prefix_coalitions(attribution.order, n_players)
        expected_C = value(picked_CN if objective == "insertion" else ~picked_CN)
        torch.testing.assert_close(attribution.path.value_C.double(), expected_C)
    assert sum(x.evaluations for x in explanation.values()) == n_evaluated
    assert n_evaluated <= Robust().most_forwards(n_players)


def test_49_players_take_at_most_350_passes_with_their_curves_and_own_values():
    seen = set()

    def value(visible_CN):
        seen.update(map(tuple, visible_CN.tolist()))
        return add_up(np.arange(49))(visible_CN).sin()

    _, n_evaluated = search(Robust(), value, add_up(np.arange(49)), 49)
    assert 340 <= n_evaluated <= Robust().most_forwards(49) <= 350
    alone_NN = np.eye(49, dtype=bool)
    assert seen >= set(map(tuple, np.vstack([alone_NN, ~alone_NN]).tolist()))


def test_players_that_count_only_together_come_first_although_their_own_values_are_zero():
    def value(visible_CN):
        return (visible_CN[:, [2, 5, 11]].sum(1) >= 2).double()

    explanation, _ = search(Robust(), value, value, 25)
    assert [set(x.order[:3]) for x in explanation.values()] == [{2, 5, 11}] * 2


def test_a_player_that_matters_under_both_maskings_precedes_an_artefact_of_one():
    own_N, blurred_N = np.zeros((2, 16))
    own_N[[3, 9]], blurred_N[9] = (0.11, 0.1), 0.1
    explanation, _ = search(Robust(), add_up(own_N), add_up(blurred_N), 16)
    assert [attribution.order[:2] for attribution in explanation.values()] == [[9, 3], [9, 3]]


def test_a_large_gain_under_the_runs_masking_overrules_the_importance():
    own_N, blurred_N = np.zeros((2, 16))
    own_N[[3, 9]], blurred_N[9] = (1.5, 1), 1
    explanation, _ = search(Robust(), add_up(own_N), add_up(blurred_N), 16)
    assert explanation["deletion"].order[:2] == [3, 9]


def test_among_equal_players_the_neighbours_of_an_important_player_come_first():
    value = add_up(np.eye(25)[12] / 10)
    explanation, _ = search(Robust(), value, value, 25, regions_HW=build_grid_regions(5, 10, 10))
    first, *following = explanation["deletion"].order[:3]
    assert first == 12 and set(following) <= {7, 11, 13, 17}


def test_the_orders_depend_on_the_sample_and_on_nothing_else():
    def value(visible_CN):
        return add_up(np.arange(16))(visible_CN).sin() / 10

    orders = [search(Robust(), value, value, 16, key)[0]["deletion"].order for key in "aab"]
    assert orders[0] == orders[1] != orders[2]


def test_the_second_masking_may_equal_the_first_but_cannot_be_donors():
    explanation, _ = search(Robust(), add_up([1, 2]), add_up([1, 2]), 2, masking=Robust().masking)
    assert explanation["insertion"].order == [1, 0]
    with pytest.raises(UsageError, match="cannot be donors"):
        Robust(masking=Donors())


@pytest.mark.thorough
def test_two_workers_give_the_rows_of_one_with_interactions_under_the_runs_masking(
    tmp_path, forked_worker_env
):
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}, {"name": "dog"}] * 2, with_boxes=False)
    torch.save(pets.network(grass=5).state_dict(), tmp_path / "pets.pth")
    settings = (
        "pets",
        *pets.SETTINGS,
        "model.weights=pets.pth",
        "players.grid=5",
        "tracking=disabled",
    )
    settings += ("methods=[moxi_robust]", "curve_maskings=[donors]", "cluster.threads=1")
    results, env = [], forked_worker_env
    for n_workers in (1, 2):
        arguments = (f"cluster.actors={n_workers}", f"out=run{n_workers}")
        run_job("run", "report=false", *settings, *arguments, cwd=tmp_path, env=env)
        rows = pq.read_table(tmp_path / f"run{n_workers}" / "results")
        rows = rows.filter(
            [name.startswith("donors") for name in rows["curve_masking"].to_pylist()]
        )
        results.append(rows.sort_by([("key", "ascending"), ("objective", "ascending")]).to_pylist())
    assert len(results[0]) == 8
    for one, two in zip(*results, strict=True):
        assert (one["masking"], one["order"]) == ("zero", two["order"]) and len(one["order"]) == 25
        np.testing.assert_allclose(one["interaction"], two["interaction"], atol=1e-4)
