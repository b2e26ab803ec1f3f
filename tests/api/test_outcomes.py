"""A result describes its outcome in words, and keeps the colours of its image."""

import pytest
import torch
from PIL import Image
from torch import nn
from torchvision.transforms.functional import to_tensor

from pixel_quorum.api import explain
from pixel_quorum.attribution.metrics.pixel_steps import PixelSteps

pytestmark = pytest.mark.usefixtures("one_thread")

WHITE_CHW = torch.ones(3, 16, 16)


class Quadrants(nn.Module):
    """The top half supports class 0 and the bottom half class 1. Class 2 never wins."""

    def forward(self, x_BCHW):
        top_B, bottom_B = x_BCHW[:, :, :8].mean((1, 2, 3)), x_BCHW[:, :, 8:].mean((1, 2, 3))
        return torch.stack([6 * top_B, 0.5 + 2 * bottom_B, bottom_B - 9], 1)


@pytest.mark.parametrize(
    ("method", "target", "words"),
    [
        ("moxi_insertion", 0, "1 of 4 patches is enough (probability 0.92; whole image 0.97)"),
        ("moxi_insertion", 1, "it wins even with no patch visible (probability 0.62;"),
        ("moxi_deletion", 0, "2 of 4 patches have to go for it to lose"),
        ("undesirable_greedy", 1, "2 of 4 patches have to go for it to win"),
        ("undesirable_greedy", 2, "no patches were found"),
        ("moxi_insertion", 2, "no patches were found"),
    ],
)
def test_describe_states_the_outcome_in_patches(method, target, words):
    result = explain(Quadrants(), WHITE_CHW, target, method, grid=2, output="softmax")
    assert words in result.describe()


def test_steps_of_pixels_are_not_counted_as_patches():
    result = explain(
        Quadrants(),
        WHITE_CHW,
        0,
        "moxi_insertion",
        grid=2,
        metric=PixelSteps(pixels=16),
        output="softmax",
    )
    assert "patch" not in result.describe()


@pytest.mark.parametrize("order", [[0, 1, 2], [2, 1, 0], [1, 2, 0]])
def test_an_image_keeps_its_colours_whatever_the_order_of_the_channels(order):
    mean_C11 = torch.tensor([104.0, 117.0, 123.0])[:, None, None]

    def transform(image):
        return 255 * to_tensor(image)[order] - mean_C11

    image = Image.new("RGB", (16, 16), (200, 90, 20))
    result = explain(
        Quadrants(), image, method="random_0", grid=2, transform=transform, output="softmax"
    )
    assert result.pixels[0][0, 0].tolist() == [200, 90, 20]
