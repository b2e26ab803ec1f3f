"""Compare the token adapters of all plain transformers with each library's own forward pass."""

from contextlib import ExitStack
from typing import Any

import pytest
import torch
import transformers
from torch import Tensor
from torchvision.models.vision_transformer import ConvStemConfig, VisionTransformer

from pixel_quorum.api import explain
from pixel_quorum.attribution.methods.attention_relevance import AttentionRelevance
from pixel_quorum.attribution.methods.rollout import Rollout
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.games import compute_masked_logits, prepare_masking
from tests.support.plain_transformers import (
    FAMILIES,
    SIZE,
    TRANSFORMERS_SETTINGS,
    build_family,
    wrap_as_model,
)

pytestmark = pytest.mark.usefixtures("one_thread")

REGIONS_HW = PatchGrid(grid=4).cut(16, 16)


@pytest.fixture(scope="module", params=FAMILIES, ids=str)
def family(request):
    return build_family(request.param)


def draw_images(n: int = 1) -> Tensor:
    return torch.randn(n, *SIZE, generator=torch.Generator().manual_seed(1))


def draw_coalitions(size: int) -> Tensor:
    """Draw four coalitions (4, 16) of `size` players each."""
    generator = torch.Generator().manual_seed(size)
    rows_CN = torch.zeros(4, 16, dtype=torch.bool)
    for row_N in rows_CN:
        row_N[torch.randperm(16, generator=generator)[:size]] = True
    return rows_CN


def run_with_masked_attention(family, model, x_1CHW: Tensor, visible_CN: Tensor) -> Tensor:
    """Compute logits with hidden keys set to -inf, and hidden tokens removed before the head."""
    seen_CL = torch.cat(
        [torch.ones(len(visible_CN), family.prefix, dtype=torch.bool), visible_CN], 1
    )
    bias_C11L = torch.zeros(seen_CL.shape).masked_fill(~seen_CL, -torch.inf)[:, None, None]

    def hide(layer, args, kwargs):
        if isinstance(layer, torch.nn.MultiheadAttention):
            return args, kwargs | {"key_padding_mask": ~seen_CL}
        name = "attention_mask" if "transformers.models" in type(layer).__module__ else "attn_mask"
        return args[:1], kwargs | {name: bias_C11L}

    def drop_hidden_tokens(_, __, x_CLD):
        return x_CLD[seen_CL].unflatten(0, (len(x_CLD), -1))

    with ExitStack() as stack:
        for layer in family.module.modules():
            if type(layer).__name__ in family.attention.split("|"):
                stack.enter_context(layer.register_forward_pre_hook(hide, with_kwargs=True))
        stack.enter_context(
            family.module.get_submodule(family.last_norm).register_forward_hook(drop_hidden_tokens)
        )
        return model.module(x_1CHW.expand(len(visible_CN), -1, -1, -1))


def test_token_drop_equals_masking_attention_in_every_layer(family):
    model, x_BCHW = wrap_as_model(family.module), draw_images()
    prepared_image = prepare_masking(model, TokenDrop(), x_BCHW[0], REGIONS_HW)
    with torch.no_grad():
        plain_1K = model.module(x_BCHW)
        full_1K = compute_masked_logits(
            model, TokenDrop(), prepared_image, torch.ones(1, 16, dtype=torch.bool)
        )
        torch.testing.assert_close(full_1K, plain_1K, atol=1e-4, rtol=0)
        for size in (1, 7, 15):
            rows_CN = draw_coalitions(size)
            dropped_CK = compute_masked_logits(model, TokenDrop(), prepared_image, rows_CN)
            masked_CK = run_with_masked_attention(family, model, x_BCHW, rows_CN)
            torch.testing.assert_close(dropped_CK, masked_CK, atol=1e-4, rtol=0)
            assert (dropped_CK[0] - dropped_CK[1]).abs().max() > 0.02
        empty_1K = compute_masked_logits(
            model, TokenDrop(), prepared_image, torch.zeros(1, 16, dtype=torch.bool)
        )
    assert empty_1K.isfinite().all() and (empty_1K - plain_1K).abs().max() > 0.02


def compute_reference_maps(family, model, monkeypatch, x_1CHW: Tensor, target: int) -> list[Tensor]:
    """Compute rollout and relevance (16,) from the arguments of PyTorch's attention function."""
    layers = []

    def attend(q, k, v, *_, scale=None, **__):
        weight = (q @ k.mT * (scale or q.shape[-1] ** -0.5)).softmax(-1)
        weight.retain_grad()
        layers.append(weight)
        return weight @ v

    def without_weights(module, q, k, v, need_weights=False):
        return forward(module, q, k, v, need_weights=False)

    forward = torch.nn.MultiheadAttention.forward
    with monkeypatch.context() as patched:
        patched.setattr(torch.nn.MultiheadAttention, "forward", without_weights)
        patched.setattr(torch.nn.functional, "scaled_dot_product_attention", attend)
        model.module(x_1CHW.clone().requires_grad_(True))[0, target].backward()
    pooled = [layer for layer in layers if layer.shape[2] == 1]
    layers = [layer for layer in layers if layer.shape[2] > 1]
    assert len(layers) == 3
    rolled, relevant = (torch.eye(family.prefix + 16).double() for _ in range(2))
    for layer in layers:
        weight, gradient = layer[0].detach().double(), layer.grad[0].double()
        rolled = (weight.mean(0) + torch.eye(len(rolled))) / 2 @ rolled
        relevant = relevant + (weight * gradient).clamp_min(0).mean(0) @ relevant
    return [
        pool_like_head(family, matrix, pooled)[family.prefix :] for matrix in (rolled, relevant)
    ]


def pool_like_head(family, matrix_LL: Tensor, pooled: list[Tensor]) -> Tensor:
    """Combine the rows of the tokens that the head reads."""
    name = type(family.module).__name__
    pooled = pooled if name != "SiglipForImageClassification" else []
    first, patches = matrix_LL[0], matrix_LL[family.prefix :].mean(0)
    averages = getattr(family.module, "global_pool", "") == "avg"
    if averages or name.startswith(("Siglip", "IJepa", "CLIP")):
        return patches
    if pooled:
        return pooled[0][0, :, 0].detach().double().mean(0) @ matrix_LL
    if name.startswith("Dinov2"):
        return (first + patches) / 2
    return (first + matrix_LL[1]) / 2 if name.endswith("WithTeacher") else first


@pytest.mark.sampled(every=2)
def test_rollout_and_relevance_match_reference(family, monkeypatch):
    model, x_BCHW, targets = wrap_as_model(family.module), draw_images(2), [1, 3]
    methods = (Rollout(smooth=False), AttentionRelevance(smooth=False))
    maps = [method.heatmaps(model, x_BCHW, targets) for method in methods]
    for i, target in enumerate(targets):
        expected = compute_reference_maps(family, model, monkeypatch, x_BCHW[i : i + 1], target)
        for actual_BHW, heat_L in zip(maps, expected, strict=True):
            actual_L = actual_BHW[i, ::4, ::4].flatten().double()
            torch.testing.assert_close(actual_L, heat_L / heat_L.max(), atol=1e-4, rtol=1e-3)
            assert actual_L.min() < 0.99  # With mean pooling, every token has some weight.


class Flat(torch.nn.Module):
    """A network whose head needs every token at a fixed position."""

    def __init__(self, backbone):
        super().__init__()
        self.backbone, self.classifier = backbone, torch.nn.Linear(16 * 32, 5)

    def forward(self, x_BCHW):
        return self.classifier(self.backbone(x_BCHW).last_hidden_state[:, 1:].flatten(1))


def test_token_drop_refuses_networks_that_need_fixed_positions():
    beit = transformers.BeitForImageClassification(
        transformers.BeitConfig(
            **TRANSFORMERS_SETTINGS, use_relative_position_bias=True, num_labels=5
        )
    )
    flat = Flat(
        transformers.ViTModel(
            transformers.ViTConfig(**TRANSFORMERS_SETTINGS), add_pooling_layer=False
        )
    )
    stem = VisionTransformer(
        16, 4, 2, 2, 32, 48, conv_stem_configs=[ConvStemConfig(8, 3, 2), ConvStemConfig(8, 3, 2)]
    )
    for module, name in ((beit, "BeitFor"), (flat, "Flat"), (stem, "VisionTransformer")):
        model = wrap_as_model(module.eval().requires_grad_(False))
        for _ in range(2):
            with pytest.raises(
                UsageError, match=rf"^token_drop: {name}\w* is not a supported plain [^\n]*zero"
            ):
                TokenDrop().begin(model, draw_images()[0], REGIONS_HW)


class Both(torch.nn.Module):
    """Two networks, whose logits are added."""

    def __init__(self):
        super().__init__()
        self.one, self.other = (build_family("timm ViT").module for _ in range(2))

    def forward(self, x_BCHW):
        return self.one(x_BCHW) + self.other(x_BCHW.flip(3))


def test_attention_methods_refuse_ensembles():
    for method, name in ((Rollout(), "rollout"), (AttentionRelevance(), "chefer")):
        with pytest.raises(
            UsageError, match=rf"^{name}: Both is not a supported plain [^\n]*gradcam"
        ):
            method.heatmaps(wrap_as_model(Both()), draw_images(), [1])


def test_token_support_is_checked_once_per_model():
    model = wrap_as_model(build_family("transformers ViT").module)
    TokenDrop().begin(model, draw_images()[0], REGIONS_HW)
    calls = []
    hook = model.module.register_forward_pre_hook(lambda *_: calls.append(1))
    TokenDrop().begin(model, draw_images()[0], REGIONS_HW)
    hook.remove()
    assert not calls


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["timm DINOv3", "torchvision ViT", "transformers SigLIP"])
def test_explain_drops_tokens_in_models_of_each_library(name):
    module, x_BCHW = build_family(name).module, draw_images()
    with torch.no_grad():
        full = float(wrap_as_model(module).module(x_BCHW).softmax(1).amax())
    for method in ("moxi_insertion", "rollout", "chefer"):
        result = explain(
            module, x_BCHW, method=method, masking="token_drop", grid=4, output="softmax"
        )
        assert result.curves[0]["insertion"].probability[-1] == pytest.approx(full, abs=1e-4)
        assert sorted(result.order[0]) == list(range(16))


@pytest.mark.sampled(every=3)
def test_relevance_is_highest_where_a_class_depends_on_the_image(family):
    """The image is empty but for one patch, and the class's weights are that patch's effect.

    The strongest of 32 random patches is used. Guessing finds it one time in 16.
    """
    model = wrap_as_model(family.module)
    if not model.has_features:
        pytest.skip("it has two heads")
    weight_KF: Any = model._parts.head.weight
    original_KF, hits = weight_KF.clone(), 0
    patches_BCP = 3 * torch.randn(32, 3, 16, generator=torch.Generator().manual_seed(5))
    for player in range(0, 16, 2):
        region_HW = player == REGIONS_HW
        x_BCHW = torch.zeros(33, *SIZE)
        x_BCHW[1:, :, region_HW] = patches_BCP
        with torch.no_grad():
            features_BF = model.encode(x_BCHW)
            change_BF = features_BF - features_BF[0]
            strongest = int(change_BF.norm(dim=1).argmax())
            weight_KF[1] = change_BF[strongest] / change_BF[strongest].norm()
        heat_HW = AttentionRelevance().heatmaps(model, x_BCHW[strongest : strongest + 1], [1])[0]
        hits += int(region_HW.flatten()[heat_HW.argmax()])
        weight_KF.copy_(original_KF)
    assert hits >= 5
