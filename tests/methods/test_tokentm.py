"""Test TokenTM against a direct implementation of its formula."""

import pytest
import torch

from pipeline.errors import UsageError
from pipeline.methods.tokentm import TokenTM, compute_transformation_weights
from tests.support.plain_transformers import (
    assert_heatmaps_match,
    build_family,
    make_images,
    wrap_as_model,
)

pytestmark = pytest.mark.usefixtures("one_thread")


def test_tokens_that_keep_their_direction_count_more():
    before = torch.tensor([[[1.0, 0], [0, 2], [3, 4]]])
    after = torch.tensor([[[3.0, 0], [2, 0], [-3, -4]]])  # as it was, turned, turned round
    shares = torch.tensor([1.0, 0, -1]).exp()
    expected = torch.tensor([3.0, 1, 1]) * shares / shares.sum()
    torch.testing.assert_close(compute_transformation_weights(before, after)[0], expected)


def by_hand(vit, x_1CHW: torch.Tensor, target: int) -> torch.Tensor:
    """The class token's row, from matrices (L, L) of timm's network."""
    x = vit.norm_pre(vit._pos_embed(vit.patch_embed(x_1CHW)))
    tokens, weights = [x], []
    for block in vit.blocks:
        attn = block.attn
        qkv = attn.qkv(block.norm1(x))[0].unflatten(1, (3, attn.num_heads, -1))
        q, k, v = qkv.permute(1, 2, 0, 3)
        weight = (q @ k.mT / attn.head_dim**0.5).softmax(-1)
        weights.append(weight if weight.requires_grad else weight.requires_grad_(True))
        x = x + block.ls1(attn.proj((weights[-1] @ v).transpose(0, 1).flatten(1)[None]))
        tokens.append(x)
        x = x + block.ls2(block.mlp(block.norm2(x)))
        tokens.append(x)
    slopes = torch.autograd.grad(vit.forward_head(vit.norm(x))[0, target], weights)
    lengths = [one[0].detach().double().norm(dim=1) for one in tokens]
    units = [one[0].detach().double() / n[:, None] for one, n in zip(tokens, lengths, strict=True)]

    def change(i: int) -> torch.Tensor:
        near = (units[i] * units[i + 1]).sum(1).exp()
        return torch.diag(lengths[i + 1] / lengths[i] * near / near.sum())

    found, own = torch.diag(lengths[0]), torch.eye(len(lengths[0])).double()
    for i, (weight, slope) in enumerate(zip(weights, slopes, strict=True)):
        mean, favour = weight.detach().double().mean(0), slope.double().clamp_min(0).mean(0)
        found = (own + change(2 * i + 1)) @ (own + mean @ change(2 * i) * favour) @ found
    return found[0, 1:].float()


def test_heat_is_the_contribution_of_patches():
    assert_heatmaps_match(by_hand, TokenTM(), build_family("timm ViT").module)


def test_blocks_of_another_order_are_refused():
    found = wrap_as_model(build_family("timm ViT").module)
    assert found.transformer is not None
    del found.transformer.network.blocks[1].norm2  # type: ignore[union-attr]
    with pytest.raises(
        UsageError, match=r"^tokentm: Block is not a supported block of [^\n]*chefer\]\.$"
    ):
        TokenTM().heatmaps(found, make_images(1), [0])
