"""Test that dropping tokens gives the same output as hiding them from the attention."""

import pytest
import torch
from timm.models.vision_transformer import ResPostBlock

from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.timm import TimmModel
from tests.support.games import build_moxi, compute_masked_logits, prepare_masking

pytestmark = pytest.mark.usefixtures("one_thread")

VITS = {
    "class token": ("test_vit", {}),
    "class token, 4 registers": ("test_vit", {"reg_tokens": 4, "no_embed_class": True}),
    "average": ("test_vit", {"global_pool": "avg", "class_token": False}),
    "average beside a class token": ("test_vit", {"global_pool": "avg"}),
    "distilled": ("deit_tiny_distilled_patch16_224", {"depth": 2}),
    "one block": ("test_vit", {"depth": 1, "qkv_bias": False}),
    "norms and scales": (
        "test_vit",
        {"qk_norm": True, "scale_attn_norm": True, "init_values": 0.5},
    ),
    "another block": ("test_vit", {"block_fn": ResPostBlock, "init_values": 0.5}),
}


@pytest.fixture(params=VITS, ids=str)
def vit(request):
    name, kwargs = VITS[request.param]
    model = TimmModel(name=name, weights="random", kwargs=kwargs).load()
    # Larger weights make the positions and registers affect the output.
    for parameter in model.module.parameters():
        if parameter.ndim > 1:
            torch.nn.init.normal_(parameter, std=0.1)
        else:
            parameter.data += 0.1 * torch.randn_like(parameter)
    return model


def make_image(model) -> torch.Tensor:
    return torch.randn(
        model.preprocessing["input_size"], generator=torch.Generator().manual_seed(0)
    )


def get_grid_size(model) -> int:
    return model.module.patch_embed.grid_size[0]


def build_regions(model) -> torch.Tensor:
    return PatchGrid(grid=get_grid_size(model)).cut(*model.input_hw)


def test_full_coalition_equals_unmasked_forward_pass(vit):
    x = make_image(vit)
    state = prepare_masking(vit, TokenDrop(), x, build_regions(vit))
    full_1N = torch.ones(1, get_grid_size(vit) ** 2, dtype=torch.bool)
    actual = compute_masked_logits(vit, TokenDrop(), state, full_1N)
    with torch.inference_mode():
        torch.testing.assert_close(actual, vit.module(x[None]), atol=1e-5, rtol=1e-5)


def test_only_visible_patches_affect_the_output(vit):
    regions_HW = build_regions(vit)
    visible_N = torch.arange(get_grid_size(vit) ** 2) % 2 == 0
    original, hidden_changed, visible_changed = make_image(vit), make_image(vit), make_image(vit)
    hidden_changed[:, ~visible_N[regions_HW]] += 1.0
    visible_changed[:, visible_N[regions_HW]] += 1.0
    original_logits, hidden_logits, visible_logits = (
        compute_masked_logits(
            vit, TokenDrop(), prepare_masking(vit, TokenDrop(), x, regions_HW), visible_N[None]
        )
        for x in (original, hidden_changed, visible_changed)
    )
    assert torch.equal(original_logits, hidden_logits)
    assert (original_logits - visible_logits).abs().max() > 1e-4


def test_dropping_tokens_equals_masking_attention_in_every_layer():
    """The reference follows the paper, which gives hidden keys an attention score of -inf."""
    vit = TimmModel(name="test_vit", weights="random").load()
    x = make_image(vit)
    n = get_grid_size(vit) ** 2
    visible = torch.rand(n, generator=torch.Generator().manual_seed(1)) < 0.4
    state = prepare_masking(vit, TokenDrop(), x, build_regions(vit))
    bias = torch.zeros(1, 1, 1, n + 1).masked_fill(
        torch.cat([torch.tensor([False]), ~visible]), -torch.inf
    )
    actual = compute_masked_logits(vit, TokenDrop(), state, visible[None])
    with torch.inference_mode():
        expected = vit.module.forward_head(vit.module.forward_features(x[None], attn_mask=bias))
    torch.testing.assert_close(actual, expected, atol=1e-5, rtol=1e-5)


def test_empty_coalition_keeps_only_prefix_tokens(vit):
    x = make_image(vit)
    state = prepare_masking(vit, TokenDrop(), x, build_regions(vit))
    empty_1N = torch.zeros(1, get_grid_size(vit) ** 2, dtype=torch.bool)
    prefix = vit.module.num_prefix_tokens
    assert TokenDrop().lengths(vit, state, empty_1N) == prefix
    assert compute_masked_logits(vit, TokenDrop(), state, empty_1N).isfinite().all()


def test_players_may_span_patches_but_not_split_them():
    vit = TimmModel(name="vit_tiny_patch16_224", weights="random", kwargs={"depth": 1}).load()
    x = make_image(vit)
    state = prepare_masking(vit, TokenDrop(), x, PatchGrid(grid=7).cut(224, 224))
    single_1N = torch.zeros(1, 49, dtype=torch.bool)
    single_1N[0, 8] = True
    assert TokenDrop().lengths(vit, state, single_1N) == 1 + 4
    with pytest.raises(UsageError, match=r"cut through .*\[1, 2, 7, 14\]"):
        TokenDrop().begin(vit, x, PatchGrid(grid=8).cut(224, 224))


@pytest.mark.sampled(every=2)
@pytest.mark.thorough
@pytest.mark.parametrize("name", ["swin_tiny_patch4_window7_224", "resnet10t"])
def test_models_with_windows_or_convolutions_are_refused(name):
    model = TimmModel(name=name, weights="random").load()
    x = make_image(model)
    with pytest.raises(
        UsageError, match=r"token_drop: .* not a supported plain Vision Transformer.*zero"
    ):
        TokenDrop().begin(model, x, torch.zeros(x.shape[1:]).long())


@pytest.mark.thorough
@pytest.mark.parametrize("objective", ["insertion", "deletion"])
def test_search_computes_only_visible_tokens(objective):
    """Each candidate of each step costs its visible patches plus the class token."""
    kwargs, size = {"num_classes": 5, "img_size": 96}, {"input_size": (3, 96, 96)}
    vit = TimmModel(name="test_vit", weights="random", kwargs=kwargs, preprocessing=size).load()
    n = get_grid_size(vit) ** 2

    def search():
        session = ImageSession(
            vit, View(make_image(vit), vit.preprocessing), build_regions(vit), ""
        )
        yield from session.evaluate_full_image(TokenDrop(), 0)
        game = yield from session.open_game(TokenDrop())
        return (yield from session.play(build_moxi(objective).explain(game), TokenDrop()))

    engine = Engine(vit)
    list(engine.run([search()], in_flight=1))
    end_tokens = (n + 1) + 1
    visible = [k if objective == "insertion" else n - k for k in range(1, n + 1)]
    search_tokens = sum((n - k) * (visible[k] + 1) for k in range(n))
    assert engine.counters.tokens == search_tokens + end_tokens
    assert engine.counters.forwards == n * (n + 1) // 2 + 2
