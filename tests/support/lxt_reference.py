"""Compute the relevance of small transformers with lxt, the package of AttnLRP's authors.

lxt patches classes of PyTorch and Zennit for the whole process, so the tests read its results from
fixtures/lxt_relevance.json. These commands rewrite that file:

    pip install --no-deps lxt==2.1
    python -m tests.support.lxt_reference
"""

import json
import sys
from functools import partial
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple
from zlib import crc32

import numpy as np
import torch
from timm.layers import LayerNorm
from torch import Tensor, nn
from zennit.composites import NameMapComposite
from zennit.rules import Gamma

from tests.support.plain_transformers import SIZE, build_family


class Case(NamedTuple):
    """A network with its rules. lxt's name for the rule `libragrad` is CP-LRP."""

    family: str
    rule: str
    has_gamma: bool


def draw_values(name: str, shape) -> Tensor:
    """Draw normal values that are the same under all versions of the libraries."""
    return torch.tensor(np.random.RandomState(crc32(name.encode())).randn(*shape)).float()


RELEVANCE_PATH = Path(__file__).parents[1] / "fixtures" / "lxt_relevance.json"
IMAGE_CHW = draw_values("image", SIZE)
TARGET = 1
CASES = {
    "attnlrp": Case("timm ViT", "attnlrp", has_gamma=False),
    "attnlrp_gamma": Case("timm ViT", "attnlrp", has_gamma=True),
    "authors_example": Case("torchvision ViT", "libragrad", has_gamma=True),
}


def build_network(family: str) -> nn.Module:
    module = build_family(family).module
    for name, weight in module.named_parameters():
        is_norm_scale = weight.ndim == 1 and name.endswith("weight")
        weight.data = is_norm_scale + 0.15 * draw_values(name, weight.shape)
    return module


def apply_lxt_patches() -> None:
    """Give torchvision's transformer lxt's default rules, and timm's the rules of AttnLRP."""
    # These packages import lxt's language models, which need transformers 4, so their own code is
    # not run.
    for package in ("lxt.efficient", "lxt.efficient.models"):
        sys.modules[package] = module_from_spec(find_spec(package))
    patches = import_module("lxt.efficient.patches")
    import_module("lxt.efficient.zennit_patches").monkey_patch_zennit()
    for layer_class, patch in import_module("lxt.efficient.models.vit_torch").cp_LRP.items():
        patch(layer_class)
    patches.patch_method(patches.layer_norm_forward, LayerNorm)
    attend = patches.wrap_attention_forward(
        lambda _, *args, **kwargs: nn.functional.scaled_dot_product_attention(*args, **kwargs)
    )
    import_module("timm.layers.attention").F = SimpleNamespace(
        scaled_dot_product_attention=partial(attend, None)
    )


def compute_relevance(module: nn.Module, image_CHW: Tensor, target: int, has_gamma: bool) -> Tensor:
    """Return the relevance of each pixel (H, W). The patches must have been applied."""
    gammas = {nn.Conv2d: 0.25, nn.Linear: 0.05} if has_gamma else {}
    rules = [
        ([name], Gamma(gammas[type(layer)]))
        for name, layer in module.named_modules()
        if type(layer) in gammas and ".attn." not in name
    ]
    x_1CHW = image_CHW[None].double().requires_grad_(True)
    with NameMapComposite(rules).context(module.double()):
        module(x_1CHW)[0, target].backward()
    return (x_1CHW * x_1CHW.grad).detach().sum((0, 1))


def write_fixture() -> None:
    apply_lxt_patches()
    relevance = {}
    for name, case in CASES.items():
        heat_HW = compute_relevance(build_network(case.family), IMAGE_CHW, TARGET, case.has_gamma)
        relevance[name] = heat_HW.flatten().round(decimals=8).tolist()
    RELEVANCE_PATH.write_text(json.dumps(relevance) + "\n")


if __name__ == "__main__":
    write_fixture()
