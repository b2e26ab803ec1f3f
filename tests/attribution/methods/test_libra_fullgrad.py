"""Test that Libra FullGrad's parts add up to the logit, and that FullGrad+ follows its formula."""

import io
from dataclasses import replace
from functools import partial

import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum.attribution.methods.libra_fullgrad import LibraFullGradPlus, decompose_output
from pixel_quorum.errors import UsageError
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.gradients.balanced_gradients import balance_gradients
from pixel_quorum.models.layers import watch_outputs
from pixel_quorum.models.timm import TimmModel
from tests.support.hub import skip_without_hub
from tests.support.plain_transformers import (
    FAMILIES,
    assert_heatmaps_match,
    build_family,
    make_images,
    wrap_as_model,
)

pytestmark = pytest.mark.usefixtures("one_thread")


def assert_parts_sum_to_top_logit(model, images_BCHW, tolerance: float) -> None:
    parts = decompose_output(model, images_BCHW, lambda logits_BK: logits_BK.amax(1))
    total_B = (parts.block_inputs_BL[0] + parts.biases_BL).sum(1) + parts.head_biases_B
    torch.testing.assert_close(total_B, model.module(images_BCHW).amax(1), rtol=0, atol=tolerance)


@pytest.mark.thorough
@pytest.mark.parametrize("family", FAMILIES)
def test_parts_sum_to_logit(family):
    assert_parts_sum_to_top_logit(wrap_as_model(build_family(family).module), make_images(2), 1e-4)


def test_gated_mlp_is_not_balanced_twice_inside_libragrad():
    model = wrap_as_model(build_family("timm EVA-02").module)
    with balance_gradients(model.module):
        assert_parts_sum_to_top_logit(model, make_images(2), 1e-4)


@pytest.mark.thorough
def test_parts_of_released_vit_tiny_sum_to_logit(photographs):
    with skip_without_hub():
        model = TimmModel(name="vit_tiny_patch16_224.augreg_in21k_ft_in1k").load()
    image = Image.open(io.BytesIO(next(iter(photographs.values())))).convert("RGB")
    assert_parts_sum_to_top_logit(model, ImagePreprocessor(model.preprocessing)(image)[None], 1e-3)


def compute_reference_heatmap(vit, x_1CHW, target: int, read: str) -> torch.Tensor:
    """Sum the terms layer by layer. As in the authors' code, the default is the probability."""
    terms = []

    def record(name, layer, inputs, output):
        if layer in vit.blocks:
            terms.append((inputs[0], inputs[0]))
        elif isinstance(layer, nn.Linear | nn.LayerNorm) and output.ndim == 3:
            terms.append((layer.bias, output))

    with balance_gradients(vit), watch_outputs(dict(vit.named_modules()), record):
        logits_K = vit(x_1CHW.requires_grad_(True))[0]
    values, places = zip(*terms, strict=True)
    outputs_K = logits_K if read == "logit" else logits_K.softmax(0)
    gradients = torch.autograd.grad(outputs_K[target], places)
    return sum(product.sum(2) for product in map(torch.mul, values, gradients, strict=True))[0, 1:]


@pytest.mark.parametrize("read", ["log_odds", "logit"])
def test_heatmap_matches_reference(read):
    reference = partial(compute_reference_heatmap, read=read)
    assert_heatmaps_match(
        reference, LibraFullGradPlus(read=read, smooth=False), build_family("timm ViT").module
    )


def test_heatmap_is_unchanged_when_the_probability_rounds_to_one():
    vit = build_family("timm ViT").module
    compute = partial(LibraFullGradPlus().heatmaps, wrap_as_model(vit), make_images(1), [2])
    expected_1HW = compute()
    vit.head.bias[2] += 200
    torch.testing.assert_close(compute(), expected_1HW)


def test_independent_labels_do_not_compete():
    model = replace(wrap_as_model(build_family("timm ViT").module), output="sigmoid")
    torch.testing.assert_close(
        LibraFullGradPlus().heatmaps(model, make_images(1), [2]),
        LibraFullGradPlus(read="logit").heatmaps(model, make_images(1), [2]),
    )


def test_cnn_is_refused(tiny_model):
    with pytest.raises(UsageError, match="not a supported plain Vision Transformer"):
        LibraFullGradPlus().heatmaps(tiny_model, torch.zeros(1, 3, *tiny_model.input_hw), [0])
