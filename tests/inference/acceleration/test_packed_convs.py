"""A network with packed convolutions computes the same fp32 outputs as the network itself."""

from dataclasses import replace

import pytest
import torch
from torch import nn
from torch.utils.flop_counter import FlopCounterMode

from pixel_quorum.inference.acceleration import get_acceleration, pack_weights, packed_convs
from pixel_quorum.models.conv_fusion import FUSED_FLOP_FORMULAS
from pixel_quorum.models.timm import TimmModel
from tests.support.games import sharpen_attention

X_BCHW = torch.randn(5, 3, 64, 64, generator=torch.Generator().manual_seed(0))


@pytest.fixture(autouse=True)
def pack_small_networks(monkeypatch):
    monkeypatch.setattr(packed_convs, "MIN_CONV_WEIGHTS", 1)


def load(name):
    options = {"kwargs": {"num_classes": 10}, "preprocessing": {"input_size": (3, 64, 64)}}
    return sharpen_attention(TimmModel(name=name, weights="random", **options).load())


def encode_and_count(model):
    counter = FlopCounterMode(display=False, custom_mapping=FUSED_FLOP_FORMULAS)
    with torch.inference_mode(), counter:
        features_BD = model.encode(X_BCHW.contiguous(memory_format=torch.channels_last))
    return features_BD, counter.get_total_flops()


@pytest.mark.parametrize("name", ["test_resnet", "test_efficientnet"])
def test_outputs_and_counted_operations_stay_the_same(name):
    model = load(name)
    packed = pack_weights(model)
    assert (
        get_acceleration(packed).packed_body is not None
        and get_acceleration(model).packed_body is None
    )
    (expected_BD, expected_flops), (features_BD, flops) = map(encode_and_count, (model, packed))
    torch.testing.assert_close(features_BD, expected_BD, rtol=1e-4, atol=1e-5 * expected_BD.max())
    assert flops == expected_flops


def test_residual_connections_are_merged():
    graph = packed_convs.pack_convolutions(load("test_resnet").body, X_BCHW).graph
    assert not [node for node in graph.nodes if "add" in node.name]


def test_gradients_and_other_weights_use_the_network_itself():
    packed = pack_weights(load("test_resnet"))
    assert packed.encode(X_BCHW.clone().requires_grad_()).requires_grad
    assert get_acceleration(replace(packed, module=load("test_resnet").module)).packed_body is None


def test_a_network_that_a_trace_would_change_is_left_alone():
    conv = nn.Conv2d(3, 4, 3)
    conv.register_forward_hook(lambda _layer, _inputs, output: 2 * output)
    assert packed_convs.pack_convolutions(nn.Sequential(conv), X_BCHW) is None


def test_the_layers_of_a_network_that_cannot_be_traced_are_packed():
    class Branching(nn.Sequential):
        def forward(self, x):
            return super().forward(x if x.isfinite().all() else x.nan_to_num())

    network = Branching(nn.Conv2d(3, 4, 3))
    packed = packed_convs.pack_convolutions(network, X_BCHW)
    assert type(packed[0]) is packed_convs.PackedConv and type(network[0]) is nn.Conv2d
    with torch.inference_mode():
        torch.testing.assert_close(packed(-X_BCHW), network(-X_BCHW))


def test_no_batch_size_makes_onednn_convert_the_weights_again(capfd):
    conv = nn.Conv2d(128, 128, 3, padding=1)
    packed = packed_convs.PackedConv(conv)
    for n_rows in (2, 1, 5, 6):
        x_BCHW = torch.randn(n_rows, 128, 28, 28).contiguous(memory_format=torch.channels_last)
        with torch.inference_mode():
            torch.testing.assert_close(packed(x_BCHW), conv(x_BCHW))
            with torch.backends.mkldnn.verbose(1):
                packed(x_BCHW)
        calls = capfd.readouterr().out
        assert ",convolution," in calls and ",reorder," not in calls


def test_calls_with_the_same_layout_share_one_copy_of_the_weights():
    packed = packed_convs.PackedConv(nn.Conv2d(3, 4, 3))
    with torch.inference_mode():
        for n_rows in range(1, 6):
            packed(X_BCHW[:n_rows])
    assert len(set(map(id, packed._weight_by_call.values()))) < 5
