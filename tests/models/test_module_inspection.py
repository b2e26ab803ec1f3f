"""For any kind of module, `explain` agrees with a plain loop or names the cause of its error."""

import re
import warnings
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

from pipeline.api import explain
from pipeline.errors import UsageError
from pipeline.models.loading import prepare_model
from tests.support.odd_modules import CLASSES, FORMS, REFUSED, SIDE, OddClassifier, convert_module

pytestmark = pytest.mark.usefixtures("one_thread")


@torch.no_grad()
def area(module: OddClassifier, x_CHW: torch.Tensor, found) -> float:
    """Of the target's probability, players shown one by one in the order that was found."""
    regions_HW, shown_HW = found.regions[0], np.zeros((SIDE, SIDE), bool)
    shares, values = [], []
    for player in (None, *found.order[0]):
        shown_HW = shown_HW | (regions_HW == player)
        seen_CHW = x_CHW * torch.from_numpy(shown_HW)
        p_K = module.probabilities(seen_CHW)
        yes = found.target[0] if len(p_K) > 1 else 0
        values.append(float(p_K[yes]) if len(p_K) > 1 or found.target[0] else 1 - float(p_K[0]))
        shares.append(shown_HW.mean())
    return float(np.trapezoid(values, shares))


PREPARED = {"interpolation": "bilinear", "crop_pct": 1.0, "crop_mode": "center"}


def of_a_run(module: torch.nn.Module, odd: OddClassifier):
    """As a class of somebody's package makes it for a run."""
    count = odd.channels
    size, plain = (count, SIDE, SIDE), {"mean": (0.0,) * count, "std": (1.0,) * count}
    named = {"name": "odd", "weights_hash": "", "device": "cpu", "precision": "fp32"}
    known = PREPARED | plain | {"input_size": size}
    return prepare_model(module, preprocessing=known, output=odd.output, **named)


def wrong(seed: int) -> str:
    """What is wrong with the explanation of one module; empty where nothing is."""
    draw = Random(seed)
    module, form = OddClassifier(draw), draw.choice(FORMS)
    given, meaning = convert_module(module, form)
    x_CHW = torch.rand(module.channels, SIDE, SIDE)
    modes = [part.training for part in module.modules()]
    causes = [REFUSED[part] for part in module.parts if part in REFUSED]
    target = draw.choice([None, draw.randrange(CLASSES if module.output is None else 2)])
    in_a_run = draw.random() < 0.3
    said = f"{seed}, {form}{', in a run' * in_a_run}: {', '.join(map(str, module.parts))}"
    with warnings.catch_warnings(record=True) as told:
        warnings.simplefilter("always")
        try:
            if in_a_run:
                found = explain(of_a_run(given, module), x_CHW, target, grid=2)
            else:
                found = explain(given, x_CHW, target, grid=2, output=module.output)
        except UsageError as error:
            clear = any(re.search(cause, str(error)) for cause in causes)
            return "" if clear else f"{said}: refused, {error}"
        except Exception as error:
            return f"{said}: {type(error).__name__}: {str(error)[:300]}"
    if causes:
        return f"{said}: explained"
    if not in_a_run and modes != [part.training for part in module.modules()]:
        return f"{said}: another mode"
    if not in_a_run and any("black" in str(one.message) for one in told) == (
        module.reads == "as it is"
    ):
        return f"{said}: told {[str(one.message) for one in told]}"
    expected = area(meaning.eval(), x_CHW, found)
    same = abs(found.auc[0] - expected) < 1e-4
    return "" if same else f"{said}: area {found.auc[0]:.4f}, by hand {expected:.4f}"


@pytest.mark.thorough
def test_a_hundred_modules_of_different_making():
    assert list(filter(None, map(wrong, range(100)))) == []


def small(*first: nn.Module, channels: int = 3) -> nn.Sequential:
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
def test_features_are_no_classes(encoder):
    with pytest.raises(UsageError, match=r"features, not class logits\. Add a classifier"):
        explain(encoder(), torch.randn(3, 32, 32), grid=2)


class Standardised(nn.Module):
    def forward(self, x):
        return (x - x.mean((1, 2, 3), keepdim=True)) / x.std((1, 2, 3), keepdim=True)


def test_a_coalition_without_a_value_is_named_with_another_masking():
    said = r"NaN when masking=zero .*visible players: none, out of 4\)\. Try masking=blur"
    with pytest.raises(UsageError, match=said):
        explain(small(Standardised()), torch.randn(3, SIDE, SIDE), grid=2)
    assert explain(small(Standardised()), torch.randn(3, SIDE, SIDE), grid=2, masking="blur").auc[0]


def test_threads_leave_a_network_as_it_was():
    shared, wrong = small(), []
    before = [held.clone() for held in shared.state_dict().values()]

    def ask(i: int) -> None:
        module = nn.Sequential(shared, nn.Softmax(1)) if i % 2 else shared
        found = explain(module, images[i % 3], grid=2, method="gradcam" if i % 4 else "random_0")
        wrong.extend([i] if not 0 < found.auc[0] < 1 else [])

    images = torch.randn(3, 3, SIDE, SIDE)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(ask, range(12)))
    assert not wrong and all(map(torch.equal, before, shared.state_dict().values()))
    assert all(part.training for part in shared.modules())
    assert all(weight.requires_grad for weight in shared.parameters())


class Learning(nn.Module):
    """Its `train` is no mode."""

    def __init__(self):
        super().__init__()
        self.network = small()

    def train(self, data: str = "coco8.yaml", epochs: int = 100):
        raise AssertionError("a training begins")

    def forward(self, x):
        return self.network(x)


def test_no_training_begins():
    module, x_CHW = nn.Sequential(Learning()), torch.randn(3, SIDE, SIDE)
    assert explain(module, x_CHW, grid=2).order == explain(small(), x_CHW, grid=2).order
    assert all(part.training for part in module.modules())


def test_grey_pictures_and_transforms_that_name_what_they_make():
    digit = Image.fromarray(np.random.default_rng(0).integers(0, 256, (SIDE, SIDE), np.uint8))
    expected = explain(small(channels=1), ToTensor()(digit), grid=2).auc
    for transform in (ToTensor(), lambda image: {"image": ToTensor()(image), "mask": None}):
        found = explain(small(channels=1), [digit] * 9, grid=2, transform=transform)
        assert found.auc == pytest.approx([*expected] * 9)
