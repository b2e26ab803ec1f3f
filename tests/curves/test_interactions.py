"""The own values and the interactions that rows store, and their share over a dataset."""

from dataclasses import replace
from operator import indexOf
from types import SimpleNamespace

import numpy as np
import pytest
import timm
import torch

from benchmarks.attribution.presets import build_named_method
from pixel_quorum.api import explain
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods.fast import Fast
from pixel_quorum.attribution.methods.moxi_minus import MoxiMinus
from pixel_quorum.attribution.metrics.needed_players import count_needed_players
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.explainer import Explainer
from pixel_quorum.curves.rows import NEEDED_COLUMNS
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import OBJECTIVES
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.studies.base import AggregationOptions
from tests.support.hub import skip_without_hub
from tests.support.one_image import build_curves_work, compute_image_rows, make_image_sample
from tests.support.searches import build_small_vit
from tests.support.synthetic import make_curve_row, make_provenance, write_parts


@pytest.fixture(scope="module")
def model():
    return build_small_vit()


def compute_interactions(model, judge):
    explainer = Explainer(
        model=model, players=PatchGrid(grid=2), masking=Zero(), curve_masking=Zero(), metric=judge
    )
    image_CHW = torch.randn(3, *model.input_hw, generator=torch.Generator().manual_seed(0))
    view = View(image_CHW, model.preprocessing)
    session = ImageSession(model, view, explainer.players(view), "")

    def run_method():
        yield from session.evaluate_full_image(Zero(), None)
        games = {explainer.masking: (yield from session.open_game(Zero()))}
        return (yield from explainer.explain_and_score(session, games, MoxiMinus(), OBJECTIVES))

    (results,) = Engine(model).run([run_method()], in_flight=1)
    return {objective: result.columns["interaction"] for objective, result in results.items()}


@pytest.mark.parametrize(
    ("judge", "supported_objectives"),
    [
        (Regions(masking=Zero()), OBJECTIVES),
        (build_preset("metrics", "srg"), OBJECTIVES),
        (build_preset("metrics", "monotonicity"), ["deletion"]),
        (build_preset("metrics", "regions_least"), []),
        (build_preset("metrics", "smdl_region"), []),
        (build_preset("metrics", "smdl_iclr"), []),
    ],
)
def test_interactions_do_not_depend_on_the_metric(model, judge, supported_objectives):
    expected = compute_interactions(model, Regions())
    for objective, interactions in compute_interactions(model, judge).items():
        if objective in supported_objectives:
            np.testing.assert_allclose(interactions, expected[objective], atol=1e-5)
        else:
            assert interactions is None


def compute_plain_logits(network, image_CHW, visible_N, drops_tokens):
    """Hide patches of a 7 x 7 grid with nothing but PyTorch and timm."""
    if not drops_tokens:
        side = image_CHW.shape[-1] // 7
        return network((image_CHW * visible_N.view(7, 7).kron(torch.ones(side, side)))[None])[0]
    tokens_1LD = network._pos_embed(network.patch_embed(image_CHW[None]))
    is_kept_L = torch.cat([torch.ones(1), visible_N.view(7, 7).kron(torch.ones(2, 2)).flatten()])
    return network.forward_head(network.norm(network.blocks(tokens_1LD[:, is_kept_L.bool()])))[0]


@pytest.mark.slow
@torch.no_grad()
@pytest.mark.parametrize(
    ("name", "side", "masking"),
    [("resnet18", 112, Zero()), ("vit_tiny_patch16_224", 224, TokenDrop())],
)
def test_stored_values_equal_a_plain_computation(name, side, masking, photographs):
    with skip_without_hub():
        model = TimmModel(name=name, preprocessing={"input_size": (3, side, side)}).load()
        network = timm.create_model(name, pretrained=True).eval()
    settings = {"masking": masking, "curve_masking": masking, "players": PatchGrid(grid=7)}
    work = build_curves_work(model, methods={"moxi": Fast(quality="draft")}, **settings)
    sample = replace(make_image_sample(), encoded=photographs["chelsea.png"])
    rows, _ = compute_image_rows(work, sample)
    _, image_CHW = work.load_image(sample)

    for (_, objective), row in rows.items():

        def compute_logits(picked, objective=objective):
            picked_N = torch.zeros(49).index_fill(0, torch.tensor(picked, dtype=torch.long), 1)
            visible_N = picked_N if objective == "insertion" else 1 - picked_N
            return compute_plain_logits(network, image_CHW, visible_N, masking != Zero())

        def compute_value(picked, compute_logits=compute_logits, target=row["target"]):
            return float(compute_logits(picked).double().softmax(0)[target].logit())

        order, start = list(row["order"]), compute_value([])
        sign = 1 if objective == "insertion" else -1
        one_by_one = np.argsort(-row["own_value"], kind="stable").tolist()
        for column, ranking in zip(NEEDED_COLUMNS, (order, one_by_one), strict=True):
            is_predicted = (
                compute_logits(ranking[:size]).argmax() == row["target"] for size in range(50)
            )
            assert row[column] == indexOf(is_predicted, objective == "insertion")
        for step in (0, 1, 2, 10, 30, 48):
            alone = compute_value([order[step]]) - start
            together = compute_value(order[: step + 1]) - compute_value(order[:step])
            divisor = 1 if objective == "insertion" else 49 - step
            assert row["own_value"][order[step]] == pytest.approx(sign * alone, abs=1e-3)
            assert row["interaction"][step] == pytest.approx((together - alone) / divisor, abs=1e-3)


@pytest.mark.parametrize(
    "method", ["moxi_fast", "moxi_robust", "moxi_backward", "moxi_deletion", "moxi_screened"]
)
def test_an_additive_model_has_no_interaction(method):
    network = torch.nn.Sequential(torch.nn.Flatten(), torch.nn.Linear(3 * 12 * 12, 2))
    result = explain(network, torch.randn(1, 3, 12, 12), method=build_named_method(method), grid=6)
    assert result.gains[0].keys() == result.curves[0].keys()
    for objective, gains in result.gains[0].items():
        np.testing.assert_allclose(gains.interaction, 0, atol=1e-4)
        steps = np.diff(result.curves[0][objective].log_odds)
        np.testing.assert_allclose(
            gains.own, steps if objective == "insertion" else -steps, atol=1e-4
        )


def test_single_players_that_the_search_has_evaluated_cost_no_further_pass(small_model):
    work = build_curves_work(small_model, methods={"moxi": Fast()}, players=PatchGrid(grid=5))
    rows, forwards = compute_image_rows(work, make_image_sample())
    searched = sum(row["evaluations"] for row in rows.values())
    searched += sum(row["needed_one_by_one"] for row in rows.values())
    # The search for deletion hides every player alone, and that for insertion shows a few alone.
    assert 0 < forwards - (2 + searched) < 25


def count_on_toy_game(objective, order, deciding, ends=(False, True)):
    """Count in a game of 20 players that flips once `deciding` are picked. Player 0 is the best."""
    is_insertion = objective == "insertion"
    game = SimpleNamespace(n_players=20, ends=SimpleNamespace(top1_C=torch.tensor(ends)))
    top1_S = torch.tensor([deciding <= set(order[: i + 1]) for i in range(len(order))])
    counting = count_needed_players(
        order, top1_S == is_insertion, -torch.arange(20.0), objective, game
    )
    answer, forwards = None, 0
    try:
        while True:
            picked_CN = counting.send(answer).coalitions_CN == is_insertion
            answer = SimpleNamespace(top1_C=picked_CN[:, list(deciding)].all(1) == is_insertion)
            forwards += len(picked_CN)
    except StopIteration as stop:
        return stop.value, forwards


@pytest.mark.parametrize("objective", OBJECTIVES)
def test_the_ranking_one_by_one_is_followed_only_up_to_its_flip(objective):
    assert count_on_toy_game(objective, [0, 6, 1], {0, 6}) == ((2, 7), 8)
    assert count_on_toy_game(objective, [0, 6, 1], {0}) == ((1, 1), 0)
    assert count_on_toy_game(objective, [19], {19}) == ((1, 20), 19)
    assert count_on_toy_game(objective, [9], {9, 2})[0] == (4, 10)  # The order ends too early.
    for ends in ((True, True), (False, False), (True, False)):
        assert count_on_toy_game(objective, [0, 6], {0, 6}, ends) == ((0, 0), 0)


def make_interaction_row(key, objective, own_N, interaction_S, flip, target=1):
    """Build a row of the order 0, 1, 2, 3 whose steps have these two parts."""
    sign = 1 if objective == "insertion" else -1
    log_odds = sign * (np.cumsum([0, *np.add(own_N, interaction_S)]) - 3)
    stored = interaction_S if sign > 0 else -np.divide(interaction_S, [4, 3, 2, 1])
    return make_curve_row(key, "moxi", "moxi", objective=objective, flip=flip, target=target) | {
        "order": [0, 1, 2, 3],
        "own_value": own_N,
        "interaction": list(stored),
        "log_odds": list(log_odds),
    }


@pytest.mark.parametrize("objective", OBJECTIVES)
def test_the_share_is_a_ratio_of_totals_up_to_the_flip(tmp_path, objective):
    rows = [
        make_interaction_row(f"a{i}", objective, [1, 1, 5, 0], [0, 2, -5, 0], 2) for i in range(6)
    ]
    rows.append(make_interaction_row("b", objective, [4, 1, 1, 1], [0, -1, -1, -1], 1, target=2))
    other_curve = make_interaction_row("c", objective, [1, 1, 1, 1], [0, 9, 0, 0], 2)
    rows.append(other_curve | {"log_odds": [0, 0, 0, 0, 0]})
    run = write_parts(tmp_path / "run", (rows, make_provenance("moxi", "moxi")))
    options = AggregationOptions(grid=5, resamples=50)
    overall, *classes = summarize_curves(run, options).extra_files["interactions"].to_pylist()
    assert (overall["target"], overall["share"], overall["n"]) == (None, pytest.approx(12 / 28), 7)
    assert overall["share_low"] < 12 / 28 < overall["share_high"]
    assert overall["gain"] == pytest.approx(4)
    assert {row["target"]: row["share"] for row in classes} == pytest.approx({1: 0.5, 2: 0})


def test_the_last_gain_ends_at_the_curves_own_end_point(tmp_path):
    rounded = make_interaction_row("a", "insertion", [1, 1, 1, 1], [0, 1, 0, 0], None)
    rounded["interaction"][-1] += 0.05
    unrelated = make_interaction_row("a", "deletion", [1, 1, 1, 1], [0, 1, 0, 0], None)
    rows = [rounded, unrelated | {"log_odds": [0, 0, 0, 0, 0]}]
    run = write_parts(tmp_path, (rows, make_provenance("moxi", "moxi")))
    shares = aggregate_curves(run, AggregationOptions(grid=5, resamples=5)).interaction_shares
    assert [(x["objective"], x["share"]) for x in shares] == [("insertion", pytest.approx(0.2))] * 2
