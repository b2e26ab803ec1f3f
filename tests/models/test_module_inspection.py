"""For any kind of module, `explain` agrees with a plain loop or names the cause of its error."""

import re
from concurrent.futures import ThreadPoolExecutor
from random import Random

import numpy as np
import pytest
import timm
import torch
import torchvision
from PIL import Image
from torch import nn
from torchvision.transforms import ToTensor

from pixel_quorum.api import explain
from pixel_quorum.errors import UsageError
from pixel_quorum.models.loading import prepare_model
from tests.support.odd_modules import (
    CLASSES,
    ERROR_PATTERNS,
    FORMS,
    SIDE,
    OddClassifier,
    convert_module,
)

pytestmark = [
    pytest.mark.usefixtures("one_thread"),
    pytest.mark.filterwarnings("ignore:images. The normalisation of these tensors is unknown"),
]


@torch.no_grad()
def compute_reference_auc(module: OddClassifier, x_CHW: torch.Tensor, result, fill) -> float:
    """Compute the insertion AUC of the target's probability with a plain loop."""
    regions_HW, shown_HW = result.regions[0], np.zeros((SIDE, SIDE), bool)
    fractions, values = [], []
    for player in (None, *result.order[0]):
        shown_HW = shown_HW | (regions_HW == player)
        seen_CHW = torch.where(torch.from_numpy(shown_HW), x_CHW, fill)
        p_K = module.probabilities(seen_CHW)
        class_index = result.target[0] if len(p_K) > 1 else 0
        values.append(
            float(p_K[class_index]) if len(p_K) > 1 or result.target[0] else 1 - float(p_K[0])
        )
        fractions.append(shown_HW.mean())
    return float(np.trapezoid(values, fractions))


RESIZE_SETTINGS = {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "center"}


def prepare_as_in_run(module: torch.nn.Module, odd: OddClassifier):
    """Prepare a module as a plugin's loader would."""
    count = odd.channels
    size, plain = (count, SIDE, SIDE), {"mean": (0.0,) * count, "std": (1.0,) * count}
    options = {"name": "odd", "weights_hash": "", "device": "cpu", "precision": "fp32"}
    preprocessing = RESIZE_SETTINGS | plain | {"input_size": size}
    return prepare_model(module, preprocessing=preprocessing, output=odd.output, **options)


def explain_and_answer(module: torch.nn.Module, x_CHW, target, output):
    """Explain a module, and answer the question about the meaning of its logits if it is asked."""
    try:
        return explain(module, x_CHW, target, grid=2, output=output)
    except UsageError as error:
        if 'Pass output="softmax" or' not in str(error):
            raise
    return explain(module, x_CHW, target, grid=2, output="softmax")


def describe_failure(seed: int) -> str:
    """Explain a random module, and describe what went wrong. An empty text means success."""
    rng = Random(seed)
    module, form = OddClassifier(rng), rng.choice(FORMS)
    converted, reference = convert_module(module, form)
    x_CHW = torch.rand(module.channels, SIDE, SIDE)
    modes = [part.training for part in module.modules()]
    causes = [ERROR_PATTERNS[part] for part in module.parts if part in ERROR_PATTERNS]
    target = rng.choice([None, rng.randrange(CLASSES if module.output is None else 2)])
    in_a_run = rng.random() < 0.3
    description = f"{seed}, {form}{', in a run' * in_a_run}: {', '.join(map(str, module.parts))}"
    try:
        if in_a_run:
            result = explain(prepare_as_in_run(converted, module), x_CHW, target, grid=2)
        else:
            result = explain_and_answer(converted, x_CHW, target, module.output)
    except UsageError as error:
        names_cause = any(re.search(cause, str(error)) for cause in causes)
        return "" if names_cause else f"{description}: refused, {error}"
    except Exception as error:
        return f"{description}: {type(error).__name__}: {str(error)[:300]}"
    if causes:
        return f"{description}: explained"
    if not in_a_run and modes != [part.training for part in module.modules()]:
        return f"{description}: another mode"
    fill = 0.0 if module.input_step == "as it is" else 0.4
    if ("(the mean colour)" if fill else "(black)") not in result.statement:
        return f"{description}: stated {result.statement}"
    expected = compute_reference_auc(reference.eval(), x_CHW, result, fill)
    same = abs(result.auc[0] - expected) < 1e-4
    return "" if same else f"{description}: area {result.auc[0]:.4f}, by hand {expected:.4f}"


@pytest.mark.slow
def test_random_modules_match_reference_or_are_refused_with_cause():
    assert list(filter(None, map(describe_failure, range(100)))) == []


def build_small_network(*first: nn.Module, channels: int = 3) -> nn.Sequential:
    torch.manual_seed(0)
    layers = nn.Conv2d(channels, 8, 4, 4), nn.BatchNorm2d(8), nn.ReLU(), nn.Flatten()
    return nn.Sequential(*first, *layers, nn.Linear(128, CLASSES))


@pytest.mark.thorough
@pytest.mark.parametrize(
    "encoder",
    [
        lambda: timm.create_model("test_vit", num_classes=0, img_size=32),
        lambda: nn.Sequential(*list(torchvision.models.resnet18().children())[:-1]),
        lambda: torchvision.models.vgg11().features,
    ],
    ids=["timm without classes", "a ResNet without its last layer", "maps"],
)
def test_network_without_classifier_is_refused(encoder):
    with pytest.raises(UsageError, match=r"features, not class logits\. Add a classifier"):
        explain(encoder(), torch.randn(3, 32, 32), grid=2)


class Standardised(nn.Module):
    def forward(self, x):
        return (x - x.mean((1, 2, 3), keepdim=True)) / x.std((1, 2, 3), keepdim=True)


def test_nan_output_error_suggests_another_masking():
    message = r"NaN when masking=zero .*visible players: none, out of 4\)\. Try masking=blur"
    with pytest.raises(UsageError, match=message):
        explain(build_small_network(Standardised()), torch.randn(3, SIDE, SIDE), grid=2)
    assert explain(
        build_small_network(Standardised()), torch.randn(3, SIDE, SIDE), grid=2, masking="blur"
    ).auc[0]


def test_concurrent_explanations_leave_network_unchanged():
    shared, failures = build_small_network(), []
    before = [tensor.clone() for tensor in shared.state_dict().values()]

    def explain_image(i: int) -> None:
        module = nn.Sequential(shared, nn.Softmax(1)) if i % 2 else shared
        result = explain(module, images[i % 3], grid=2, method="gradcam" if i % 4 else "random_0")
        failures.extend([i] if not 0 < result.auc[0] < 1 else [])

    images = torch.randn(3, 3, SIDE, SIDE)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(explain_image, range(12)))
    assert not failures and all(map(torch.equal, before, shared.state_dict().values(), strict=True))
    assert all(part.training for part in shared.modules())
    assert all(weight.requires_grad for weight in shared.parameters())


class CustomTrainMethod(nn.Module):
    """Its `train` starts a training run instead of setting the mode."""

    def __init__(self):
        super().__init__()
        self.network = build_small_network()

    def train(self, data: str = "coco8.yaml", epochs: int = 100):
        raise AssertionError("a training begins")

    def forward(self, x):
        return self.network(x)


def test_overridden_train_method_is_not_called():
    module, x_CHW = nn.Sequential(CustomTrainMethod()), torch.randn(3, SIDE, SIDE)
    assert (
        explain(module, x_CHW, grid=2).order == explain(build_small_network(), x_CHW, grid=2).order
    )
    assert all(part.training for part in module.modules())


def test_greyscale_images_work_with_tensor_and_dict_transforms():
    digit = Image.fromarray(np.random.default_rng(0).integers(0, 256, (SIDE, SIDE), np.uint8))
    expected = explain(build_small_network(channels=1), ToTensor()(digit), grid=2).auc
    for transform in (ToTensor(), lambda image: {"image": ToTensor()(image), "mask": None}):
        result = explain(build_small_network(channels=1), [digit] * 9, grid=2, transform=transform)
        assert result.auc == pytest.approx([*expected] * 9)
