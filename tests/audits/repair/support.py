"""A network whose shortcut is known."""

import torch
from torch import nn


class Doubling(nn.Module):
    def forward(self, logits_BK):
        return 2 * logits_BK


def colour_network(grass: float = 2.0, red: float = 32.0, doubled: bool = False) -> nn.Module:
    """The log-odds of class 0 are red * (mean red) + grass * (mean green) - 64 (mean blue) - 1.

    With red=0, the features say nothing about red. `doubled` adds a step after the last layer.
    """
    colours = nn.Conv2d(3, 3, 1, bias=False)
    head = nn.Linear(3, 2)
    colours.weight.data = torch.diag(torch.tensor([float(red > 0), 1, 1]))[..., None, None]
    head.weight.data = torch.tensor([[red, grass, 0], [0, 0, 64.0]])
    head.bias.data = torch.tensor([-1.0, 0.0])
    layers = [colours, nn.ReLU(), nn.AvgPool2d(4), nn.AdaptiveAvgPool2d(1), nn.Flatten(), head]
    return nn.Sequential(*layers, *([Doubling()] if doubled else []))
