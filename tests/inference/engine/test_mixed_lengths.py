"""Rows of different lengths share a call, and give the values that each gives alone."""

from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import numpy as np
import pytest
import torch

from pixel_quorum.attribution.methods.fast import Fast
from pixel_quorum.attribution.searches.probes.first_order import FirstOrderQuery
from pixel_quorum.attribution.searches.probes.frozen_tokens import FrozenTokenQuery
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import Coalitions
from pixel_quorum.inference.game.program import CoalitionProgram
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.timm import TimmModel
from tests.support.computing_gpu import use_computing_gpus

pytestmark = pytest.mark.usefixtures("one_thread")
MASKING = TokenDrop()
SET_SIZES = (4, 22, 3, 5, 17, 9, 12, 4, 20)


def load_vit(side=40, device="cpu"):
    kwargs = {"img_size": side, "patch_size": 4, "depth": 3, "num_classes": 5, "reg_tokens": 1}
    kwargs |= {"qk_norm": True, "init_values": 4.0, "dynamic_img_size": False}
    preprocessing = {"input_size": (3, side, side)}
    loader = TimmModel(
        name="test_vit", weights="random", kwargs=kwargs, preprocessing=preprocessing
    )
    return loader.load(device)


@pytest.fixture(scope="module")
def vit():
    return load_vit()


def open_session(model, seed):
    image_CHW = torch.randn(3, *model.input_hw, generator=torch.Generator().manual_seed(seed))
    regions_HW = PatchGrid(grid=5).cut(*model.input_hw)
    session = ImageSession(model, View(image_CHW, model.preprocessing), regions_HW, str(seed))
    yield from session.evaluate_full_image(MASKING, seed % 5)
    return session


def build_requests(model, ask, adds):
    """Request all additions or all removals of one player, for sets of many sizes."""
    tasks = [open_session(model, seed) for seed in range(len(SET_SIZES))]
    rng = np.random.default_rng(0)
    for session, size in zip(Engine(model).run(tasks, in_flight=1), SET_SIZES, strict=True):
        visible_N = torch.from_numpy(rng.permutation(25) < size)
        sets_CN = visible_N ^ torch.eye(25, dtype=torch.bool)[visible_N != adds]
        yield ask(Coalitions(sets_CN)).at(session.get_context(MASKING))


def compute_in_one_call(model, requests):
    program, pieces = requests[0].program, [request.rows for request in requests]
    assert program.mixes_lengths(model)
    return program.answer(program.launch(model, pieces, lambda _: None), pieces)


@pytest.mark.parametrize(
    ("ask", "adds"),
    [
        (lambda query: query, True),
        (partial(FirstOrderQuery, share=0.33), False),
        (partial(FrozenTokenQuery, share=0.33), True),
        (partial(FrozenTokenQuery, share=0.67), False),
        (partial(FrozenTokenQuery, share=1.0), True),
    ],
    ids=["exact", "gradient", "frozen additions", "frozen removals", "all blocks frozen"],
)
def test_a_mixed_call_equals_its_requests_one_at_a_time(vit, ask, adds):
    requests = list(build_requests(vit, ask, adds))
    alone = [compute_in_one_call(vit, [request])[0].value_C for request in requests]
    assert min(value_C.std() for value_C in alone) > 1e-3
    for model in (vit, replace(vit, imitates_gpu=True)):
        together = [outputs.value_C for outputs in compute_in_one_call(model, requests)]
        torch.testing.assert_close(together, alone, atol=1e-5, rtol=0)


def test_padding_does_not_carry_a_nan_to_other_images(vit):
    requests = list(build_requests(vit, lambda query: query, True))
    with torch.inference_mode():
        requests[1].rows.prepared.tokens_LD.fill_(torch.nan)
    answers = compute_in_one_call(replace(vit, imitates_gpu=True), requests)
    assert [i for i, answer in enumerate(answers) if isinstance(answer, Exception)] == [1]


def test_hooks_and_plugins_still_get_rows_of_one_length(vit):
    class OwnMasking(TokenDrop):
        pass

    assert not CoalitionProgram(OwnMasking()).mixes_lengths(vit)
    with vit.module.blocks[0].register_forward_hook(lambda *_: None):
        assert not CoalitionProgram(MASKING).mixes_lengths(vit)


def search_images(model, n_images, in_flight):
    def search(seed):
        session = yield from open_session(model, seed)
        game = yield from session.open_game(MASKING)
        explanation, cost = yield from session.play(Fast().explain(game), MASKING)
        return seed, [attribution.order for attribution in explanation.values()], cost.tokens

    engine = Engine(model)
    return sorted(engine.run(map(search, range(n_images)), in_flight=in_flight)), engine.counters


@pytest.mark.slow
@pytest.mark.parametrize(("device", "n_images", "saving"), [("cpu", 10, 2.5), ("cuda", 3, 1)])
def test_gpu_batching_finds_the_same_orders_in_fewer_calls(device, n_images, saving):
    expected, alone = search_images(load_vit(20), n_images, in_flight=1)
    with use_computing_gpus() if device == "cuda" else nullcontext():
        model = replace(load_vit(20, device), imitates_gpu=True)
        results, together = search_images(model, n_images, in_flight=n_images)
    assert results == expected
    assert (together.forwards, together.requests) == (alone.forwards, alone.requests)
    assert saving * together.batches < alone.batches


@pytest.mark.thorough
def test_a_hook_on_a_layer_sees_a_batch_of_rows_in_the_probes_too():
    model, ranks = replace(load_vit(20), imitates_gpu=True), set()
    model.module.blocks[1].mlp.register_forward_hook(lambda _, __, output: ranks.add(output.ndim))
    search_images(model, 2, in_flight=2)
    assert ranks == {3}
