"""Masked passes with packed linear layers compute the same outputs as the network itself."""

from dataclasses import replace

import pytest
import torch
from torch.nn.functional import linear

from pixel_quorum.inference.acceleration import pack_weights, packed_linears, use_mixed_precision
from pixel_quorum.inference.acceleration.packed_linears import is_packing_faster
from pixel_quorum.inference.engine.flops import TotalFlopCounter
from pixel_quorum.inference.masking.protocol import ImageCoalitions
from pixel_quorum.inference.masking.token_drop import EmbeddedImage, TokenDrop
from pixel_quorum.models.timm import TimmModel
from tests.support.games import sharpen_attention

X_BCHW = torch.randn(3, 3, 64, 64, generator=torch.Generator().manual_seed(0))
PACKED_CALL = torch.ops.mkldnn._linear_pointwise
needs_bf16 = pytest.mark.skipif(
    not torch.ops.mkldnn._is_mkldnn_bf16_supported(), reason="oneDNN has no bf16 on this CPU."
)


@pytest.fixture(autouse=True)
def pack_on_any_cpu(monkeypatch):
    monkeypatch.setattr(packed_linears, "MIN_LINEAR_WEIGHTS", 1)
    monkeypatch.setattr(packed_linears, "MIN_MULTIPLICATIONS", 1)
    monkeypatch.setattr(packed_linears, "is_packing_faster", lambda _: True)


def load(name="test_vit", **kwargs):
    kwargs |= {"num_classes": 10} | ({"img_size": 64} if "vit" in name else {})
    options = {"kwargs": kwargs, "preprocessing": {"input_size": (3, 64, 64)}}
    return sharpen_attention(TimmModel(name=name, weights="random", **options).load())


def run_and_count(function, *inputs):
    """Return the result without gradients, its FLOPs, and those of the packed layers."""
    with torch.inference_mode(), TotalFlopCounter() as counter:
        result = function(*inputs)
    return result, counter.get_total_flops(), counter.get_flop_counts()["Global"].get(PACKED_CALL)


@pytest.mark.parametrize(
    ("name", "kwargs"), [("test_vit", {"global_pool": "avg"}), ("test_convnext", {})]
)
def test_outputs_and_counted_operations_stay_the_same(name, kwargs):
    model = load(name, **kwargs)
    expected_BD, expected_flops, _ = run_and_count(model.body, X_BCHW)
    packed = pack_weights(model)
    features_BD, flops, packed_flops = run_and_count(packed.encode_masked, X_BCHW)
    torch.testing.assert_close(features_BD, expected_BD, rtol=1e-4, atol=1e-5)
    assert flops == expected_flops and packed_flops


def test_the_last_block_computes_only_the_class_token():
    model = load()
    expected_BD, whole_flops, _ = run_and_count(model.body, X_BCHW)
    features_BD, flops, _ = run_and_count(pack_weights(model).encode_masked, X_BCHW)
    torch.testing.assert_close(features_BD, expected_BD, rtol=1e-4, atol=1e-5)
    assert flops < 0.95 * whole_flops


@pytest.mark.parametrize("n_visible", [(5, 5), (0, 16, 7)])
def test_dropped_tokens_use_the_packed_layers(n_visible):
    model = load()
    with torch.no_grad():
        tokens_LD = model.transformer.embed(X_BCHW)[0]
    image = EmbeddedImage(tokens_LD, torch.arange(16).numpy(), torch.ones(16).numpy())
    parts = [ImageCoalitions(image, torch.arange(16) < torch.tensor(n_visible)[:, None])]
    expected_BD, _, _ = run_and_count(TokenDrop().encode, model, parts)
    features_BD, _, packed_flops = run_and_count(TokenDrop().encode, pack_weights(model), parts)
    torch.testing.assert_close(features_BD, expected_BD, rtol=1e-4, atol=1e-5)
    assert packed_flops


@needs_bf16
def test_mixed_precision_is_as_close_to_fp32_as_plain_autocast():
    model = load()
    exact_BD, _, _ = run_and_count(model.body, X_BCHW)
    plain_BD, _, _ = run_and_count(use_mixed_precision(model).encode_masked, X_BCHW)
    packed = use_mixed_precision(pack_weights(model))
    features_BD, _, packed_flops = run_and_count(packed.encode_masked, X_BCHW)
    assert packed_flops and (features_BD - exact_BD).norm() < 2 * (plain_BD - exact_BD).norm()


def test_an_arithmetic_that_gains_nothing_keeps_the_kernels_of_pytorch(monkeypatch):
    monkeypatch.setattr(packed_linears, "is_packing_faster", lambda dtype: dtype == torch.float32)
    model = use_mixed_precision(pack_weights(load()))
    assert run_and_count(model.encode_masked, X_BCHW)[2] is None


def test_gradients_whole_images_and_other_weights_use_the_network_itself():
    packed = pack_weights(load())
    assert packed.encode_masked(X_BCHW.clone().requires_grad_()).requires_grad
    other = replace(packed, module=load().module)
    for function in (packed.logits, packed.module, other.encode_masked):
        assert run_and_count(function, X_BCHW)[2] is None


def test_layers_that_change_the_outputs_are_not_used(monkeypatch):
    multiply = packed_linears._multiply
    monkeypatch.setattr(packed_linears, "_multiply", lambda *args: 1.1 * multiply(*args))
    assert packed_linears.pack_linear_layers(load().body, X_BCHW) is None
    assert not is_packing_faster.__wrapped__(torch.float32)


@pytest.mark.parametrize(("plain_s", "is_chosen"), [(1.5, True), (1.1, False), (0.9, False)])
def test_only_a_clear_gain_changes_the_kernels(monkeypatch, plain_s, is_chosen):
    def time_call(function):
        return plain_s if function.func is linear else 1.0

    monkeypatch.setattr(packed_linears, "_time_call", time_call)
    assert is_packing_faster.__wrapped__(torch.float32) == is_chosen
