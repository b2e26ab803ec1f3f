"""Compare the token adapters of all plain transformers with each library's own forward pass."""

from contextlib import ExitStack
from typing import Any

import pytest
import torch
import transformers
from torch import Tensor
from torchvision.models.vision_transformer import ConvStemConfig, VisionTransformer

from pipeline.api import explain
from pipeline.errors import UsageError
from pipeline.masking.token_drop import TokenDrop
from pipeline.methods.attention_relevance import AttentionRelevance
from pipeline.methods.rollout import Rollout
from pipeline.players.patch_grid import PatchGrid
from tests.support.games import logits, prepared
from tests.support.plain_transformers import FAMILIES, HUGGING, SIZE, build_family, wrap_as_model

pytestmark = pytest.mark.usefixtures("one_thread")

REGIONS_HW = PatchGrid(grid=4).cut(16, 16)


@pytest.fixture(scope="module", params=FAMILIES, ids=str)
def one(request):
    return build_family(request.param)


def images(n: int = 1) -> Tensor:
    return torch.randn(n, *SIZE, generator=torch.Generator().manual_seed(1))


def coalitions(size: int) -> Tensor:
    """Four different ones (4, 16) of as many players."""
    generator = torch.Generator().manual_seed(size)
    rows_CN = torch.zeros(4, 16, dtype=torch.bool)
    for row_N in rows_CN:
        row_N[torch.randperm(16, generator=generator)[:size]] = True
    return rows_CN


def masked_forward(one, found, x_1CHW: Tensor, visible_CN: Tensor) -> Tensor:
    """Logits of the module's own forward, in whose layers hidden keys get -inf; what the hidden
    tokens become is taken away before the head."""
    seen_CL = torch.cat([torch.ones(len(visible_CN), one.prefix, dtype=torch.bool), visible_CN], 1)
    bias_C11L = torch.zeros(seen_CL.shape).masked_fill(~seen_CL, -torch.inf)[:, None, None]

    def hide(layer, args, kwargs):
        if isinstance(layer, torch.nn.MultiheadAttention):
            return args, kwargs | {"key_padding_mask": ~seen_CL}
        name = "attention_mask" if "transformers.models" in type(layer).__module__ else "attn_mask"
        return args[:1], kwargs | {name: bias_C11L}

    def take(_, __, x_CLD):
        return x_CLD[seen_CL].unflatten(0, (len(x_CLD), -1))

    with ExitStack() as stack:
        for layer in one.module.modules():
            if type(layer).__name__ in one.attention.split("|"):
                stack.enter_context(layer.register_forward_pre_hook(hide, with_kwargs=True))
        stack.enter_context(one.module.get_submodule(one.last).register_forward_hook(take))
        return found.module(x_1CHW.expand(len(visible_CN), -1, -1, -1))


def test_dropping_is_masking_attention_in_every_layer(one):
    found, x_BCHW = wrap_as_model(one.module), images()
    ready = prepared(found, TokenDrop(), x_BCHW[0], REGIONS_HW)
    with torch.no_grad():
        plain_1K = found.module(x_BCHW)
        everyone = logits(found, TokenDrop(), ready, torch.ones(1, 16, dtype=torch.bool))
        torch.testing.assert_close(everyone, plain_1K, atol=1e-4, rtol=0)
        for size in (1, 7, 15):
            rows_CN = coalitions(size)
            dropped_CK = logits(found, TokenDrop(), ready, rows_CN)
            masked_CK = masked_forward(one, found, x_BCHW, rows_CN)
            torch.testing.assert_close(dropped_CK, masked_CK, atol=1e-4, rtol=0)
            assert (dropped_CK[0] - dropped_CK[1]).abs().max() > 0.02
        nothing_1K = logits(found, TokenDrop(), ready, torch.zeros(1, 16, dtype=torch.bool))
    assert nothing_1K.isfinite().all() and (nothing_1K - plain_1K).abs().max() > 0.02


def followed_by_hand(one, found, monkeypatch, x_1CHW: Tensor, target: int) -> list[Tensor]:
    """Rollout's and relevance's shares of all patches (16,), from queries and keys that the layers
    hand to PyTorch's attention."""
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
        found.module(x_1CHW.clone().requires_grad_(True))[0, target].backward()
    pooled = [layer for layer in layers if layer.shape[2] == 1]
    layers = [layer for layer in layers if layer.shape[2] > 1]
    assert len(layers) == 3
    rolled, relevant = (torch.eye(one.prefix + 16).double() for _ in range(2))
    for layer in layers:
        weight, slope = layer[0].detach().double(), layer.grad[0].double()
        rolled = (weight.mean(0) + torch.eye(len(rolled))) / 2 @ rolled
        relevant = relevant + (weight * slope).clamp_min(0).mean(0) @ relevant
    return [row(one, matrix, pooled)[one.prefix :] for matrix in (rolled, relevant)]


def row(one, matrix_LL: Tensor, pooled: list[Tensor]) -> Tensor:
    """Of what the head reads."""
    name = type(one.module).__name__
    pooled = pooled if name != "SiglipForImageClassification" else []
    first, patches = matrix_LL[0], matrix_LL[one.prefix :].mean(0)
    averages = getattr(one.module, "global_pool", "") == "avg"
    if averages or name.startswith(("Siglip", "IJepa", "CLIP")):
        return patches
    if pooled:
        return pooled[0][0, :, 0].detach().double().mean(0) @ matrix_LL
    if name.startswith("Dinov2"):
        return (first + patches) / 2
    return (first + matrix_LL[1]) / 2 if name.endswith("WithTeacher") else first


def test_attention_is_followed_through_all_layers(one, monkeypatch):
    found, x_BCHW, targets = wrap_as_model(one.module), images(2), [1, 3]
    maps = [method.heatmaps(found, x_BCHW, targets) for method in (Rollout(), AttentionRelevance())]
    for i, target in enumerate(targets):
        expected = followed_by_hand(one, found, monkeypatch, x_BCHW[i : i + 1], target)
        for found_BHW, heat_L in zip(maps, expected, strict=True):
            found_L = found_BHW[i, ::4, ::4].flatten().double()
            torch.testing.assert_close(found_L, heat_L / heat_L.max(), atol=1e-4, rtol=1e-3)
            assert found_L.min() < 0.99  # the mean of rows holds each token itself


class Flat(torch.nn.Module):
    """A head that knows tokens by their places."""

    def __init__(self, backbone):
        super().__init__()
        self.backbone, self.classifier = backbone, torch.nn.Linear(16 * 32, 5)

    def forward(self, x_BCHW):
        return self.classifier(self.backbone(x_BCHW).last_hidden_state[:, 1:].flatten(1))


def test_a_network_that_ties_tokens_to_places_is_refused_in_one_line():
    beit = transformers.BeitForImageClassification(
        transformers.BeitConfig(**HUGGING, use_relative_position_bias=True, num_labels=5)
    )
    flat = Flat(transformers.ViTModel(transformers.ViTConfig(**HUGGING), add_pooling_layer=False))
    stem = VisionTransformer(
        16, 4, 2, 2, 32, 48, conv_stem_configs=[ConvStemConfig(8, 3, 2), ConvStemConfig(8, 3, 2)]
    )
    for module, name in ((beit, "BeitFor"), (flat, "Flat"), (stem, "VisionTransformer")):
        found = wrap_as_model(module.eval().requires_grad_(False))
        for _ in range(2):
            with pytest.raises(
                UsageError, match=rf"^token_drop: {name}\w* is not a supported plain [^\n]*zero"
            ):
                TokenDrop().begin(found, images()[0], REGIONS_HW)


class Both(torch.nn.Module):
    """Two networks, whose logits are added."""

    def __init__(self):
        super().__init__()
        self.one, self.other = (build_family("timm ViT").module for _ in range(2))

    def forward(self, x_BCHW):
        return self.one(x_BCHW) + self.other(x_BCHW.flip(3))


def test_attention_is_not_followed_in_a_part_of_a_model():
    for method, name in ((Rollout(), "rollout"), (AttentionRelevance(), "chefer")):
        with pytest.raises(
            UsageError, match=rf"^{name}: Both is not a supported plain [^\n]*gradcam"
        ):
            method.heatmaps(wrap_as_model(Both()), images(), [1])


def test_a_model_is_tried_once():
    found = wrap_as_model(build_family("transformers ViT").module)
    TokenDrop().begin(found, images()[0], REGIONS_HW)
    calls = []
    hook = found.module.register_forward_pre_hook(lambda *_: calls.append(1))
    TokenDrop().begin(found, images()[0], REGIONS_HW)
    hook.remove()
    assert not calls


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["timm DINOv3", "torchvision ViT", "transformers SigLIP"])
def test_explain_takes_them(name):
    module, x_BCHW = build_family(name).module, images()
    with torch.no_grad():
        full = float(wrap_as_model(module).module(x_BCHW).softmax(1).amax())
    for method in ("moxi_insertion", "rollout", "chefer"):
        found = explain(module, x_BCHW, method=method, masking="token_drop", grid=4)
        assert found.curves[0]["insertion"].probability[-1] == pytest.approx(full, abs=1e-4)
        assert sorted(found.order[0]) == list(range(16))


def test_relevance_is_highest_where_a_class_depends_on_the_image(one):
    """All others are empty, and the class's weights are what it changes in the features, the most
    of 32 random patches. By chance it is found once in 16 places."""
    found = wrap_as_model(one.module)
    if not found.has_features:
        pytest.skip("it has two heads")
    weight_KF: Any = found._parts.head.weight
    kept_KF, hits = weight_KF.clone(), 0
    patches_BCP = 3 * torch.randn(32, 3, 16, generator=torch.Generator().manual_seed(5))
    for place in range(0, 16, 2):
        own_HW = place == REGIONS_HW
        x_BCHW = torch.zeros(33, *SIZE)
        x_BCHW[1:, :, own_HW] = patches_BCP
        with torch.no_grad():
            features_BF = found.encode(x_BCHW)
            change_BF = features_BF - features_BF[0]
            most = int(change_BF.norm(dim=1).argmax())
            weight_KF[1] = change_BF[most] / change_BF[most].norm()
        heat_HW = AttentionRelevance().heatmaps(found, x_BCHW[most : most + 1], [1])[0]
        hits += int(own_HW.flatten()[heat_HW.argmax()])
        weight_KF.copy_(kept_KF)
    assert hits >= 5
