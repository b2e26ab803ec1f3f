"""Test LeGrad against a direct implementation of its formula."""

import pytest
import torch
from torchcam.methods import LeGrad as TorchcamLeGrad

from pipeline.methods.legrad import LeGrad
from tests.support.plain_transformers import (
    assert_heatmaps_match,
    build_family,
    make_images,
    wrap_as_model,
)

pytestmark = pytest.mark.usefixtures("one_thread")


def test_maps_are_those_of_torchcam():
    """Which has them for torchvision's network."""
    module, x_BCHW, targets = build_family("torchvision ViT").module, make_images(3), [1, 3, 2]
    found_Bhw = LeGrad().heatmaps(wrap_as_model(module), x_BCHW, targets)[:, ::4, ::4]
    with TorchcamLeGrad(module, list(module.encoder.layers)) as cam:  # type: ignore[attr-defined]
        (expected_Bhw,) = cam(targets, module(x_BCHW), normalized=False)
    expected_Bhw = expected_Bhw / expected_Bhw.amax((1, 2), keepdim=True)
    torch.testing.assert_close(found_Bhw, expected_Bhw, atol=1e-5, rtol=1e-4)


def by_hand(vit, x_1CHW: torch.Tensor, target: int) -> torch.Tensor:
    """Of timm's network, one layer after the other: the heat of its 16 patches."""
    x_1LD, heat_L = vit.norm_pre(vit._pos_embed(vit.patch_embed(x_1CHW))), torch.zeros(())
    for block in vit.blocks:
        attn = block.attn
        qkv = attn.qkv(block.norm1(x_1LD))[0].unflatten(1, (3, attn.num_heads, -1))
        q, k, v = qkv.permute(1, 2, 0, 3)
        weight = (q @ k.mT / attn.head_dim**0.5).softmax(-1).detach().requires_grad_(True)
        x_1LD = x_1LD + block.ls1(attn.proj((weight @ v).transpose(0, 1).flatten(1)[None]))
        x_1LD = x_1LD + block.ls2(block.mlp(block.norm2(x_1LD)))
        logits_1K = vit.forward_head(vit.norm(x_1LD.mean(1, keepdim=True).expand_as(x_1LD)))
        (slope,) = torch.autograd.grad(logits_1K[0, target], weight)
        heat_L, x_1LD = heat_L + slope.clamp_min(0).mean((0, 1)), x_1LD.detach()
    return heat_L[-16:]


@pytest.mark.parametrize("name", ["timm ViT", "timm SigLIP"])
def test_each_layer_is_read_by_itself(name):
    assert_heatmaps_match(by_hand, LeGrad(), build_family(name).module)


def test_it_costs_one_forward_and_one_backward_an_image():
    module, rows = build_family("timm ViT").module, []
    for block in module.blocks:  # type: ignore[union-attr]
        block.mlp.register_forward_hook(lambda _, __, x_BLD: rows.append(("forward", len(x_BLD))))
        block.mlp.register_full_backward_hook(lambda _, __, by: rows.append(("back", len(by[0]))))
    found = wrap_as_model(module)
    LeGrad().heatmaps(found, make_images(1), [0])  # looks into the network
    rows.clear()
    LeGrad().heatmaps(found, make_images(2), [0, 1])
    assert rows == [("forward", 2)] * 3 + [("back", 2)] * 3
    assert LeGrad().most_forwards(49) == 1
