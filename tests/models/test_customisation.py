"""No faster path loses an adapter, a hook or a patched layer."""

import pytest
import torch
from peft import LoraConfig, inject_adapter_in_model
from timm.layers.attention import Attention
from torch import nn

from pixel_quorum.api import explain
from pixel_quorum.audits.fast_copies import FastCopy
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.acceleration import pack_weights, packed_convs
from pixel_quorum.inference.masking.token_drop import (
    TokenDrop,
    can_pack_rows,
    supports_frozen_tokens,
)
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.games import compute_masked_logits, prepare_masking
from tests.support.plain_transformers import FAMILIES, build_family, make_images, wrap_as_model

pytestmark = pytest.mark.usefixtures("one_thread")
X_1CHW = make_images(1)
COALITIONS_CN = torch.arange(16) * 7 % 16 < torch.tensor([[0], [3], [16]])


def drop_tokens(model, x_1CHW=X_1CHW):
    prepared = prepare_masking(model, TokenDrop(), x_1CHW[0], PatchGrid(grid=4).cut(16, 16))
    rows = COALITIONS_CN.split(1)
    return torch.cat([compute_masked_logits(model, TokenDrop(), prepared, row) for row in rows])


def drop_in_plain_loop(vit, entry, coalitions_CN=COALITIONS_CN):
    logits = []
    for kept_L in nn.functional.pad(coalitions_CN, (1, 0), value=True):
        with entry.register_forward_hook(lambda _, __, x_BLD, kept_L=kept_L: x_BLD[:, kept_L]):
            logits.append(vit(X_1CHW))
    return torch.cat(logits)


def customise(layer, way, change):
    if way == "hook":
        layer.register_forward_hook(lambda _, __, output: change(output))
    elif way == "pre-hook":
        layer.register_forward_pre_hook(lambda _, args: (change(args[0]), *args[1:]))
    else:
        forward = layer.forward
        layer.forward = lambda *args, **kwargs: change(forward(*args, **kwargs))


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("way", ["hook", "pre-hook", "patch"])
@pytest.mark.parametrize(
    ("family", "path"),
    [
        *(("timm ViT", path) for path in ("", "patch_drop", "blocks", "blocks.0", "norm", "head")),
        *(
            ("timm ViT", f"blocks.2{path}")
            for path in ("", ".attn", ".attn.qkv", ".attn.proj_drop", ".mlp", ".drop_path2")
        ),
        *(("torchvision ViT", path) for path in ("", "encoder", "encoder.dropout")),
    ],
)
def test_dropped_tokens_pass_through_every_change(family, path, way):
    vit = build_family(family).module
    entry = vit.norm_pre if family == "timm ViT" else vit.encoder.dropout
    unchanged_CK = drop_in_plain_loop(vit, entry)
    mixes_tokens = path.startswith(("blocks", "norm"))
    customise(
        vit.get_submodule(path), way, lambda x: x.abs() - mixes_tokens * x.mean(1, keepdim=True)
    )
    expected_CK = drop_in_plain_loop(vit, entry)
    assert (expected_CK - unchanged_CK).abs().max() > 0.01
    model = wrap_as_model(vit)
    torch.testing.assert_close(drop_tokens(model), expected_CK, atol=1e-4, rtol=0)
    assert not can_pack_rows(model) or path == "head"
    assert not supports_frozen_tokens(model) or path.endswith(("head", "qkv", "mlp"))


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("family", [name for name in FAMILIES if "normalises" not in name])
def test_a_hook_on_the_transformer_runs_once(family):
    def double_image(_, args, kwargs):
        if args:
            return (2 * args[0], *args[1:]), kwargs
        return args, kwargs | {"pixel_values": 2 * kwargs["pixel_values"]}

    module = build_family(family).module
    plain = wrap_as_model(module)
    expected_CK = drop_tokens(plain, 2 * X_1CHW)
    vit = next(x for x in module.modules() if type(x) is type(plain.transformer.network.module))
    vit.register_forward_pre_hook(double_image, with_kwargs=True)
    torch.testing.assert_close(drop_tokens(wrap_as_model(module)), expected_CK, atol=1e-4, rtol=0)


def test_a_patched_class_is_called(monkeypatch):
    vit, forward = build_family("timm ViT").module, Attention.forward
    monkeypatch.setattr(Attention, "forward", lambda *args, **kw: forward(*args, **kw).relu())
    expected_CK = drop_in_plain_loop(vit, vit.norm_pre)
    torch.testing.assert_close(drop_tokens(wrap_as_model(vit)), expected_CK, atol=1e-4, rtol=0)


def test_a_hook_that_needs_the_positions_of_tokens_is_refused():
    vit = build_family("timm ViT").module
    customise(vit.blocks[0], "hook", lambda x_BLD: x_BLD.cumsum(1))
    with pytest.raises(UsageError, match="a hook or a patched layer needs all tokens"):
        drop_tokens(wrap_as_model(vit))


@pytest.mark.parametrize("change", ["lora", "dora", "hook"])
def test_the_default_search_gives_the_curve_of_the_changed_network(change):
    vit = build_family("timm ViT").module
    if change == "hook":
        customise(vit.blocks[1].attn, "hook", torch.relu)
    else:
        options = {"r": 4, "init_lora_weights": False, "use_dora": change == "dora"}
        inject_adapter_in_model(LoraConfig(target_modules=["qkv", "fc1"], **options), vit)
    model = wrap_as_model(vit.eval().requires_grad_(False))
    assert can_pack_rows(model) == (change != "hook")
    result = explain(model, X_1CHW, 1, method="moxi_fast", masking="token_drop", grid=4)
    prefixes_CN = torch.tensor(result.order[0]).argsort() < torch.arange(17)[:, None]
    expected_C = drop_in_plain_loop(vit, vit.norm_pre, prefixes_CN).softmax(1)[:, 1]
    assert list(result.curves[0]["insertion"].probability) == pytest.approx(
        expected_C.tolist(), abs=1e-4
    )


def build_cnn():
    torch.manual_seed(0)
    features = (nn.Conv2d(3, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.AdaptiveAvgPool2d(1))
    return nn.Sequential(*features, nn.Flatten(), nn.Linear(8, 3)).eval().requires_grad_(False)


@pytest.mark.parametrize("way", ["hook", "patch"])
@pytest.mark.parametrize("path", ["", "0", "1", "2"])
@torch.no_grad()
def test_a_clamp_that_no_trial_image_reaches_survives_merging(path, way, monkeypatch):
    monkeypatch.setattr(packed_convs, "MIN_CONV_WEIGHTS", 1)
    cnn, x_1CHW = build_cnn(), 300 * X_1CHW
    customise(cnn.get_submodule(path), way, lambda x: x.clamp(-8, 8))
    assert not torch.allclose(cnn(x_1CHW), build_cnn()(x_1CHW))
    model = pack_weights(wrap_as_model(cnn), folds_norms=True)
    torch.testing.assert_close(model.logits(x_1CHW), cnn(x_1CHW))


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("precision", ["bf16", pytest.param("int8", marks=pytest.mark.thorough)])
@torch.no_grad()
def test_a_fast_copy_has_the_hooks(precision):
    cnn = build_cnn()
    customise(cnn[2], "hook", lambda x: x + 5)
    fast_copy = FastCopy(wrap_as_model(cnn), precision, Zero())
    torch.testing.assert_close(fast_copy.load().logits(X_1CHW), cnn(X_1CHW), atol=0.2, rtol=0)


@pytest.mark.parametrize("is_in_class", [False, True])
def test_dropped_tokens_pass_through_a_replaced_method_of_any_name(is_in_class, monkeypatch):
    vit = build_family("timm ViT").module
    if is_in_class:
        monkeypatch.setattr(type(vit), "pool", lambda _, x_BLD: x_BLD.amax(1))
    else:
        vit.pool = lambda x_BLD: x_BLD.amax(1)
    expected_CK = drop_in_plain_loop(vit, vit.norm_pre)
    torch.testing.assert_close(drop_tokens(wrap_as_model(vit)), expected_CK, atol=1e-4, rtol=0)
