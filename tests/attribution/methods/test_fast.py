"""Test that moxi_fast chooses the right search for each model, masking and number of players."""

from dataclasses import replace
from typing import get_args

import pytest
import torch

from benchmarks.attribution.presets import build_named_method
from pixel_quorum.api import explain
from pixel_quorum.attribution.methods import play
from pixel_quorum.attribution.methods.fast import (
    MAX_PLAYERS_FOR_GREEDY,
    Fast,
    Quality,
    select_search,
)
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.attribution.searches.probes.stale import Stale
from pixel_quorum.core.components import compute_fingerprint, describe_component
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.game import Game, Outputs
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from tests.support.games import build_moxi
from tests.support.searches import (
    MOXI_SCORES,
    NonlinearGame,
    assert_matches_greedy,
    assert_path_matches_order,
    build_small_vit,
)

ENDS = Outputs.from_tensors((0,), torch.zeros(2, 1), torch.zeros(2, 1), torch.zeros(2), 2)


def build_game(n_players, **settings) -> Game:
    return Game(n_players=n_players, key="", ends=ENDS, **settings)


@pytest.mark.parametrize(
    ("settings", "n_players", "objective", "name", "changes"),
    [
        ({"tokens": True}, 49, "insertion", "moxi_both_ends", {}),
        ({"tokens": True}, 196, "insertion", "moxi_both_ends_many", {}),
        ({"tokens": True}, 49, "deletion", "moxi_screened_deletion_vit", {}),
        ({"tokens": True}, 196, "deletion", "moxi_screened_deletion_vit", {}),
        ({"masking": Zero()}, 49, "insertion", "moxi_backward", {"risk": 0.002}),
        ({"masking": Zero()}, 196, "insertion", "moxi_rivals", {}),
        (
            *({"masking": Blur()}, 49, "insertion", "moxi_screened"),
            {"risk": 0.01, "probe": Stale(first=3, refresh=6)},
        ),
        ({"masking": Zero()}, 49, "deletion", "moxi_screened_deletion", {}),
        (
            *({"masking": Zero()}, 196, "deletion", "moxi_screened_deletion"),
            {"probe": Stale(first=3, refresh=12)},
        ),
    ],
)
def test_selected_search_matches_recommended_preset(settings, n_players, objective, name, changes):
    expected = replace(build_named_method(name).search, **changes)
    assert select_search(build_game(n_players, **settings), objective, "good") == expected


@pytest.mark.parametrize("objective", MOXI_SCORES)
@pytest.mark.parametrize("quality", get_args(Quality))
def test_every_quality_gives_valid_orders_within_its_cost_bound(quality, objective):
    method = Fast(quality=quality)
    assert_matches_greedy(method, objective)
    for n_players in (MAX_PLAYERS_FOR_GREEDY + 1, 23):
        game = NonlinearGame(n_players, 3, forbid_repeats=False)
        explanation = play(method, game, n_players)
        assert_path_matches_order(explanation[objective], game, objective)
        assert sum(
            attribution.evaluations for attribution in explanation.values()
        ) <= method.most_forwards(n_players)


def test_few_players_are_searched_exactly():
    game = NonlinearGame(9, 0, forbid_repeats=False)
    attribution = play(Fast(), game, 9)["insertion"]
    assert attribution.order == play(build_moxi("insertion"), game, 9)["insertion"].order
    assert isinstance(
        select_search(build_game(MAX_PLAYERS_FOR_GREEDY), "insertion", "good"), Greedy
    )


@pytest.mark.slow
def test_vit_uses_probes_only_with_token_drop():
    vit = build_small_vit()
    image_CHW = torch.randn(3, *vit.input_hw, generator=torch.Generator().manual_seed(0))
    backward = build_named_method("moxi_backward")
    backward = replace(backward, search=replace(backward.search, risk=0.002))
    for masking, equivalent in (
        ("token_drop", build_named_method("moxi_both_ends")),
        ("zero", backward),
    ):
        explanations = [
            explain(vit, image_CHW, method=method, masking=masking, grid=5).attributions[0]
            for method in ("moxi_fast", equivalent)
        ]
        assert explanations[0]["insertion"].order == explanations[1]["insertion"].order
        assert set(explanations[0]) == {"insertion", "deletion"}


def test_fingerprint_depends_on_quality_and_search_versions(monkeypatch):
    fingerprint = compute_fingerprint(describe_component(Fast()))
    assert fingerprint != compute_fingerprint(describe_component(Fast(quality="exact")))
    monkeypatch.setattr(Greedy, "version", 9)  # `Fast` uses greedy search for few players.
    assert fingerprint != compute_fingerprint(describe_component(Fast()))


def test_an_unknown_quality_is_refused():
    with pytest.raises(
        UsageError, match="quality='best': The value must be one of draft, good, exact"
    ):
        Fast(quality="best")


def test_smdl_fast_uses_core_search_unless_exact_or_few_players():
    method, exact, cheap = (build_named_method(name) for name in ("smdl_fast", "smdl", "smdl_core"))
    assert method.build_method(23) == cheap and method.build_method(MAX_PLAYERS_FOR_GREEDY) == exact
    assert replace(method, quality="exact").build_method(23) == exact
    assert method.objectives == ("insertion", "deletion")
    assert compute_fingerprint(describe_component(method)) != compute_fingerprint(
        describe_component(replace(method, quality="exact"))
    )
