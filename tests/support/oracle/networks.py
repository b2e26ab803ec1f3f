"""Tiny classifiers with smooth gradients, so that hardly any two pixels are equally important."""

from torch import nn

KINDS = ("linear", "perceptron", "convolutional")
N_CLASSES = 3


def build_network(kind: str, side: int) -> nn.Sequential:
    """Build a network for colour images of `side` x `side` pixels. Its last layer is linear."""
    if kind == "linear":
        return nn.Sequential(nn.Flatten(), nn.Linear(3 * side**2, N_CLASSES))
    if kind == "perceptron":
        features = (nn.Flatten(), nn.Linear(3 * side**2, 16), nn.Tanh())
    else:
        features = (nn.Conv2d(3, 4, 3, padding=1), nn.GELU(), nn.AdaptiveAvgPool2d(2), nn.Flatten())
    return nn.Sequential(*features, nn.Linear(16, N_CLASSES))
