"""Test the accuracy, the cost and the errors of first-order estimates of removals."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from pixel_quorum.api import explain
from pixel_quorum.attribution.searches.probes.first_order import FirstOrder, FirstOrderQuery
from pixel_quorum.attribution.searches.probes.frozen_tokens import FrozenTokenQuery
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import Coalitions
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.games import build_moxi
from tests.support.searches import build_screened_method, build_small_vit

pytestmark = pytest.mark.usefixtures("one_thread")
MODEL = build_small_vit()
EYE = torch.eye(25, dtype=torch.bool)
MASKING = TokenDrop()


def answer_queries(queries, seed=0, masking=MASKING, grid=5):
    image_CHW = torch.randn(3, *MODEL.input_hw, generator=torch.Generator().manual_seed(seed))
    regions_HW = PatchGrid(grid=grid).cut(*MODEL.input_hw)
    session = ImageSession(MODEL, View(image_CHW, MODEL.preprocessing), regions_HW, str(seed))

    def yield_queries():
        answers = []
        for query in queries:
            answers.append((yield query))
        return answers

    yield from session.evaluate_full_image(masking, 2)
    yield from session.open_game(masking)
    answers, _ = yield from session.play(yield_queries(), masking)
    return SimpleNamespace(answers=answers, session=session)


def run_queries(*queries, **settings):
    engine = Engine(MODEL)
    (result,) = engine.run([answer_queries(queries, **settings)], in_flight=1)
    return result, engine.counters


def test_removal_estimate_matches_finite_differences():
    """The reference moves one block at a time slightly towards its output without the player."""
    players = torch.arange(100)
    rows_CN = (players != torch.tensor([[3], [11], [64]])) & (players != 20)
    result, _ = run_queries(FirstOrderQuery(Coalitions(rows_CN), 1.0), grid=10)
    (estimated,) = result.answers
    prepared, vit = result.session._prepared[MASKING], MODEL.body.double()
    visible = [patch for patch in range(100) if patch != 20]
    tokens_1SD = prepared.tokens_LD.double()[[0, *(1 + p for p in visible)]][None]

    def compute_log_odds(block=None, removed=None, step=0.0):
        def shift_attention(attn, inputs, mixed_1SD):
            q, k, v = (
                attn.qkv(inputs[0]).unflatten(2, (3, attn.num_heads, -1)).permute(2, 0, 3, 1, 4)
            )
            score = q @ k.transpose(-1, -2) * attn.scale
            original = score.softmax(-1) @ v
            score[..., removed] = -torch.inf
            difference = score.softmax(-1) @ v - original
            difference[:, :, removed] = 0
            return mixed_1SD + step * (difference.transpose(1, 2).flatten(2) @ attn.proj.weight.T)

        hook = (
            None if block is None else vit.blocks[block].attn.register_forward_hook(shift_attention)
        )
        with torch.no_grad():
            features = vit.forward_head(vit.norm(vit.blocks(tokens_1SD)))
            z_K = MODEL._parts.head.double()(features)[0]
        if hook is not None:
            hook.remove()
        return float(z_K[2] - torch.cat([z_K[:2], z_K[3:]]).logsumexp(0))

    try:
        base, step = compute_log_odds(), 1e-5
        for row, player in enumerate([3, 11, 64]):
            removed = 1 + visible.index(player)
            changes = [
                compute_log_odds(block, removed, step) - base for block in range(len(vit.blocks))
            ]
            assert float(estimated.value_C[row]) == pytest.approx(
                base + sum(changes) / step, abs=1e-3
            )
    finally:
        MODEL.module.float()


@pytest.mark.thorough
def test_removal_estimates_cost_two_passes_and_correlate_with_exact_values():
    result, baseline = run_queries()
    for n_visible in (25, 15):
        base_N = torch.arange(25) < n_visible
        query = Coalitions((base_N & ~EYE)[:n_visible])
        result, counters = run_queries(query, FirstOrderQuery(query, 1.0))
        exact, estimated = (answer.value_C.numpy() for answer in result.answers)
        assert np.corrcoef(exact, estimated)[0, 1] > 0.8
        assert counters.forwards == baseline.forwards + n_visible + 2
        assert counters.tokens == baseline.tokens + n_visible * (4 * n_visible - 3) + 2 * (
            1 + 4 * n_visible
        )
        assert result.answers[1].prediction_C.unique().numel() == 1


@pytest.mark.thorough
def test_batched_estimates_equal_single_estimates():
    query = FirstOrderQuery(Coalitions(~EYE), 1.0)
    tasks = [answer_queries([query], seed) for seed in range(3)]
    together = Engine(MODEL).run(tasks, in_flight=3)
    together = {result.session.key: result.answers[0].value_C for result in together}
    for seed in range(3):
        alone, _ = run_queries(query, seed=seed)
        torch.testing.assert_close(together[str(seed)], alone.answers[0].value_C, atol=1e-4, rtol=0)


def test_additions_are_estimated_with_frozen_tokens():
    rows_CN = (torch.arange(25) < 6) | EYE[6:]
    query = Coalitions(rows_CN)
    result, _ = run_queries(FirstOrderQuery(query, 0.5), FrozenTokenQuery(query, 0.5))
    torch.testing.assert_close(*(answer.value_C for answer in result.answers), atol=1e-5, rtol=0)


@pytest.mark.slow
def test_whole_setting_makes_first_steps_exact():
    """With the probe alone, one image differs from greedy search at pick 1 and another at 2."""
    x_BCHW = torch.randn(4, 3, *MODEL.input_hw, generator=torch.Generator().manual_seed(1))

    def find_first_picks(method):
        result = explain(MODEL, x_BCHW, method=method, grid=5, masking="token_drop")
        (forwards,) = {explanation["deletion"].evaluations for explanation in result.attributions}
        assert forwards == method.most_forwards(25)
        return [order[:3] for order in result.order], forwards

    exact, _ = find_first_picks(build_moxi("deletion"))
    method = build_screened_method(
        "deletion", probe=FirstOrder(refresh=1, whole=2), sets=2 * 2 + 25 + 24
    )
    result, forwards = find_first_picks(replace(method, stop="budget", budget=2))
    assert forwards == 53 and [prefix[:2] for prefix in exact] == result, (
        "Only two steps may be evaluated."
    )
    for whole, n_matching in ((0, [3, 1, 0, 3]), (1, [3, 1, 1, 3]), (2, [3, 3, 3, 3])):
        probe = FirstOrder(refresh=1, whole=whole)
        result, forwards = find_first_picks(
            build_screened_method("deletion", probe=probe, risk=0.0, most=1)
        )
        assert forwards == 3 * 25 + sum(24 - step for step in range(whole))
        pairs = zip(result, exact, strict=True)
        assert [[*np.equal(*pair), False].index(False) for pair in pairs] == n_matching
    with pytest.raises(UsageError, match="whole=-1"):
        FirstOrder(whole=-1)


def test_pixel_masking_and_feature_requests_are_refused():
    with pytest.raises(UsageError, match="need masking=token_drop"):
        run_queries(FirstOrderQuery(Coalitions(~EYE), 1.0), masking=Zero())
    with pytest.raises(UsageError, match="the score needs the entropy or the features"):
        run_queries(FirstOrderQuery(Coalitions(~EYE, features=True), 1.0))
