"""Test that balanced gradients of a transformer attribute exactly the target's logit."""

import pytest
import timm
import torch
import torchvision
from torch import nn

from pipeline.api import explain
from pipeline.methods.libragrad import LibraGrad
from pipeline.methods.saliency import Saliency
from pipeline.models.balanced_gradients import balance_gradients
from tests.support import small_transformers, tiny_language_models

ADDED = (
    "bias",
    "pos_embed",
    "cls_token",
    "class_token",
    "pos_embedding",
    "reg_token",
    "position_embeddings",
)
SMALL = {"img_size": 32, "patch_size": 8, "embed_dim": 32, "depth": 3, "num_heads": 2}


def total(module: nn.Module, x_BCHW: torch.Tensor) -> tuple[float, float]:
    """The logit of class 1, and the sum of all input x gradient, of what is added too."""
    module = module.eval().requires_grad_(True)
    x_BCHW = x_BCHW.requires_grad_(True)
    given = module(x_BCHW)
    logit = getattr(given, "logits", given)[0, 1]
    logit.backward()
    found = float((x_BCHW.detach() * x_BCHW.grad).sum())
    for name, added in module.named_parameters():
        if name.endswith(ADDED) and added.grad is not None:
            values, slopes = added.detach().flatten(), added.grad.flatten()
            of_values = len(values) // 3 * 2 if name.endswith("in_proj_bias") else 0  # not q and k
            found += float((values * slopes)[of_values:].sum())
    return float(logit.detach()), found


def network(name: str) -> nn.Module:
    torch.manual_seed(0)
    if name == "transformers":
        return small_transformers.build_classifier("ViT")
    if name == "mixer":
        small = {"img_size": 32, "patch_size": 8, "embed_dim": 32, "num_blocks": 2}
        kind = timm.models.mlp_mixer.MlpMixer(num_classes=5, **small)
    elif name == "torchvision":
        kind = torchvision.models.VisionTransformer(32, 8, 3, 2, 32, 64, num_classes=5)
    elif name == "swiglu":
        kind = timm.models.eva.Eva(num_classes=5, swiglu_mlp=True, **SMALL)
    else:
        kind = timm.models.vision_transformer.VisionTransformer(num_classes=5, **SMALL)
    for weights in kind.parameters():
        nn.init.normal_(weights, std=0.2)  # biases, too
    return kind


@pytest.mark.parametrize("name", ["vit", "swiglu", "mixer", "transformers", "torchvision"])
def test_everything_sums_up_to_the_logit(name):
    module = network(name)
    size = 64 if name == "transformers" else 32
    module, x_BCHW = module.double(), torch.randn(1, 3, size, size).double()
    with torch.no_grad():
        plain = module(x_BCHW)
    with balance_gradients(module):
        logit, found = total(module, x_BCHW)
    assert logit == pytest.approx(float(getattr(plain, "logits", plain)[0, 1]), rel=1e-6)
    assert found == pytest.approx(logit, rel=1e-6)
    unbalanced = total(module, x_BCHW.detach().clone())
    assert unbalanced[1] != pytest.approx(logit, rel=0.02)


@pytest.mark.parametrize("kind", ["idefics3", "gemma3"])
def test_a_language_model_gives_its_logit_back_to_its_tokens(kind):
    """Llama and Gemma, whose layers have no biases."""
    network, _ = tiny_language_models.build_language_model(kind)
    network = network.double().eval()
    for weights in network.parameters():
        nn.init.normal_(weights, std=0.2)
    width = network.config.text_config.hidden_size
    x_1LD = torch.randn(1, 6, width, dtype=torch.double, requires_grad=True)

    def logit() -> torch.Tensor:
        return network.lm_head(network.model.get_decoder()(inputs_embeds=x_1LD)[0])[0, -1, 3]

    with balance_gradients(network):
        given = logit()
    assert float(given) == pytest.approx(float(logit()), rel=1e-6)
    (slope_1LD,) = torch.autograd.grad(given, x_1LD)
    assert float((x_1LD * slope_1LD).sum()) == pytest.approx(float(given), rel=1e-6)


class Cosines(nn.Module):
    """Classes by prototypes, as dual encoders tell them."""

    def __init__(self):
        super().__init__()
        self.embed, self.prototypes = nn.Linear(12, 6, bias=False), nn.Linear(6, 3, bias=False)

    def forward(self, x_BCHW):
        return self.prototypes(nn.functional.normalize(self.embed(x_BCHW.flatten(1)), dim=-1))


def test_cosines_sum_up_as_well():
    module, x_BCHW = Cosines().double(), torch.randn(1, 3, 2, 2).double()
    with balance_gradients(module):
        logit, found = total(module, x_BCHW)
    assert found == pytest.approx(logit, rel=1e-6)


def test_it_works_with_other_methods_of_gradients():
    module = network("vit")
    x_BCHW = torch.randn(2, 3, 32, 32)
    plain, better = (
        explain(module, x_BCHW, 1, method=one, grid=4)
        for one in (Saliency(), LibraGrad(method=Saliency()))  # type: ignore[arg-type]
    )
    assert plain.order != better.order
