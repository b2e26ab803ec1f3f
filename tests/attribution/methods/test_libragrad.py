"""Test that balanced gradients of a transformer attribute exactly the target's logit."""

import json
from dataclasses import replace

import pytest
import timm
import torch
import torchvision
from torch import nn

from pixel_quorum.api import explain
from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods.libragrad import LibraGrad
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.models.gradients.balanced_gradients import balance_gradients
from tests.support import lxt_reference, small_transformers, tiny_language_models
from tests.support.games import compute_heatmaps_in_engine
from tests.support.plain_transformers import wrap_as_model

ADDITIVE_PARAMETERS = (
    "bias",
    "pos_embed",
    "cls_token",
    "class_token",
    "pos_embedding",
    "reg_token",
    "position_embeddings",
)
SMALL_VIT = {"img_size": 32, "patch_size": 8, "embed_dim": 32, "depth": 3, "num_heads": 2}


def compute_logit_and_total(module: nn.Module, x_BCHW: torch.Tensor) -> tuple[float, float]:
    """Return the logit of class 1, and input x gradient summed over the image and all biases."""
    module = module.eval().requires_grad_(True)
    x_BCHW = x_BCHW.requires_grad_(True)
    output = module(x_BCHW)
    logit = getattr(output, "logits", output)[0, 1]
    logit.backward()
    total = float((x_BCHW.detach() * x_BCHW.grad).sum())
    for name, parameter in module.named_parameters():
        if name.endswith(ADDITIVE_PARAMETERS) and parameter.grad is not None:
            values, gradients = parameter.detach().flatten(), parameter.grad.flatten()
            # The biases of the queries and keys are skipped.
            start = len(values) // 3 * 2 if name.endswith("in_proj_bias") else 0
            total += float((values * gradients)[start:].sum())
    return float(logit.detach()), total


def build_network(name: str) -> nn.Module:
    torch.manual_seed(0)
    if name == "transformers":
        return small_transformers.build_classifier("ViT")
    if name == "mixer":
        kwargs = {"img_size": 32, "patch_size": 8, "embed_dim": 32, "num_blocks": 2}
        module = timm.models.mlp_mixer.MlpMixer(num_classes=5, **kwargs)
    elif name == "torchvision":
        module = torchvision.models.VisionTransformer(32, 8, 3, 2, 32, 64, num_classes=5)
    elif name == "swiglu":
        module = timm.models.eva.Eva(num_classes=5, swiglu_mlp=True, **SMALL_VIT)
    else:
        module = timm.models.vision_transformer.VisionTransformer(num_classes=5, **SMALL_VIT)
    for weights in module.parameters():
        nn.init.normal_(weights, std=0.2)  # This includes the biases.
    return module


@pytest.mark.parametrize("name", ["vit", "swiglu", "mixer", "transformers", "torchvision"])
def test_balanced_contributions_sum_to_logit(name):
    module = build_network(name)
    size = 64 if name == "transformers" else 32
    module, x_BCHW = module.double(), torch.randn(1, 3, size, size).double()
    with torch.no_grad():
        output = module(x_BCHW)
    with balance_gradients(module):
        logit, total = compute_logit_and_total(module, x_BCHW)
    assert logit == pytest.approx(float(getattr(output, "logits", output)[0, 1]), rel=1e-6)
    assert total == pytest.approx(logit, rel=1e-6)
    unbalanced = compute_logit_and_total(module, x_BCHW.detach().clone())
    assert unbalanced[1] != pytest.approx(logit, rel=0.02)


@pytest.mark.parametrize("kind", ["idefics3", "gemma3"])
def test_language_model_token_contributions_sum_to_logit(kind):
    """The decoders are Llama and Gemma, whose layers have no biases."""
    network, _ = tiny_language_models.build_language_model(kind)
    network = network.double().eval()
    for weights in network.parameters():
        nn.init.normal_(weights, std=0.2)
    width = network.config.text_config.hidden_size
    x_1LD = torch.randn(1, 6, width, dtype=torch.double, requires_grad=True)

    def compute_logit() -> torch.Tensor:
        return network.lm_head(network.model.get_decoder()(inputs_embeds=x_1LD)[0])[0, -1, 3]

    with balance_gradients(network):
        logit = compute_logit()
    assert logit.item() == pytest.approx(compute_logit().item(), rel=1e-6)
    (gradient_1LD,) = torch.autograd.grad(logit, x_1LD)
    assert (x_1LD * gradient_1LD).sum().item() == pytest.approx(logit.item(), rel=1e-6)


class CosineClassifier(nn.Module):
    """A classifier that compares normalised features with prototypes, like a dual encoder."""

    def __init__(self):
        super().__init__()
        self.embed, self.prototypes = nn.Linear(12, 6, bias=False), nn.Linear(6, 3, bias=False)

    def forward(self, x_BCHW):
        return self.prototypes(nn.functional.normalize(self.embed(x_BCHW.flatten(1)), dim=-1))


def test_cosine_classifier_contributions_sum_to_logit():
    module, x_BCHW = CosineClassifier().double(), torch.randn(1, 3, 2, 2).double()
    with balance_gradients(module):
        logit, total = compute_logit_and_total(module, x_BCHW)
    assert total == pytest.approx(logit, rel=1e-6)


@pytest.mark.filterwarnings("ignore:.*The normalisation of these tensors is unknown")
def test_libragrad_changes_order_of_wrapped_method():
    module = build_network("vit")
    x_BCHW = torch.randn(2, 3, 32, 32)
    plain, balanced = (
        explain(module, x_BCHW, 1, method=method, grid=4, output="softmax")
        for method in (Saliency(), LibraGrad(method=Saliency()))  # type: ignore[arg-type]
    )
    assert plain.order != balanced.order


@pytest.mark.parametrize("name", lxt_reference.CASES)
def test_relevance_matches_the_package_of_attnlrps_authors(name):
    case = lxt_reference.CASES[name]
    preset = build_preset("methods", "attnlrp_gamma" if case.has_gamma else "attnlrp")
    model = wrap_as_model(lxt_reference.build_network(case.family))
    (heat_HW,), _ = compute_heatmaps_in_engine(
        model, replace(preset, rule=case.rule), [lxt_reference.IMAGE_CHW], [lxt_reference.TARGET]
    )
    expected_P = torch.tensor(json.loads(lxt_reference.RELEVANCE_PATH.read_text())[name])
    tolerance = 1e-4 * float(expected_P.abs().max())
    torch.testing.assert_close(heat_HW.flatten(), expected_P, rtol=0, atol=tolerance)
