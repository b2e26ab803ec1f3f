"""A classifier of 14 x 14 pixels that costs next to nothing, as a plugin for any checkout."""

from torch import nn


def build() -> nn.Module:
    """Return the network, whose convolution sees each of 7 x 7 patches apart."""
    return nn.Sequential(nn.Conv2d(3, 8, 2, 2), nn.ReLU(), nn.Flatten(), nn.Linear(8 * 49, 10))
