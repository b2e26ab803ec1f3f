"""A network with a known rule, and images for it: red and green patches on grey."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import nn

GRID = 4
PATCH_SIDE = 8
RED, GREEN, GREY = range(3)
SETTINGS = (
    "model=module",
    "model.name=tests.support.colour_network.ColourNetwork",
    "+model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
    f"players.grid={GRID}",
    "model.output=softmax",
)


class ColourNetwork(nn.Module):
    """Each red patch adds 2 to the logit of RED, and each green patch adds 2 to that of GREEN.

    The logit of GREY is `bias`, so GREY is the class of a blank image under every fill.

    Args:
        bias: The logit of GREY.
        offset: A value that is added to all logits, which matters only for sigmoid outputs.
        darkness: The amount by which each black patch lowers the logit of GREY.
        has_gradients: Whether gradients flow through the network.
    """

    def __init__(self, bias=3.0, offset=0.0, darkness=0.0, has_gradients=True):
        super().__init__()
        self.has_gradients = has_gradients
        self.colours = nn.Conv2d(3, 3, PATCH_SIDE, PATCH_SIDE)
        self.activation = nn.ReLU()
        self.pool = nn.AdaptiveAvgPool2d(1)
        self.head = nn.Linear(3, 3)
        channels = torch.tensor([[1.0, -1, 0], [-1, 1, 0], [-1, -1, 0]]) / PATCH_SIDE**2
        with torch.no_grad():
            self.colours.weight.copy_(channels[:, :, None, None])
            self.colours.bias.fill_(-1)
            self.head.weight.copy_(GRID**2 * torch.tensor([2, 2, -darkness]).diag())
            self.head.bias.copy_(torch.tensor([0, 0, bias]) + offset)

    def forward(self, x_BCHW):
        logits_BK = self.head(self.pool(self.activation(self.colours(x_BCHW))).flatten(1))
        return logits_BK if self.has_gradients else torch.tensor(logits_BK.tolist())


def build_two_class_network(bias: float) -> nn.Module:
    """Return a network of RED and GREEN alone, in which the logit of RED starts at `bias`."""
    network = ColourNetwork()
    head = nn.Linear(3, 2)
    head.weight.data, head.bias.data = network.head.weight.data[:2], torch.tensor([bias, 0.0])
    network.head = head
    return network


def save_image(path: Path, patches: Mapping[int, Sequence[int]]) -> None:
    """Save a grey image in which the patches listed under RED and under GREEN have that colour."""
    colours_N3 = np.full((GRID**2, 3), 128, np.uint8)
    for colour, players in patches.items():
        colours_N3[list(players)] = 255 * np.eye(3)[colour]
    pixels_HWC = colours_N3.reshape(GRID, GRID, 3).repeat(PATCH_SIDE, 0).repeat(PATCH_SIDE, 1)
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(pixels_HWC).save(path)
