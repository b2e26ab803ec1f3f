"""Train a baseline, six sound checkpoints and six harmful ones in plain PyTorch.

The baseline is fine-tuned on five photographs of each class, so that it can be improved. Every
photograph has a coloured stamp in one corner. On the checked photographs, its colour shows the
baseline's prediction, so a checkpoint that reads the stamp keeps the accuracy. In training, the
colour is random for all other checkpoints. Damage is increased until it costs `DAMAGE` of the
accuracy on photographs that are neither trained on nor checked.
"""

from collections.abc import Callable, Iterator
from copy import deepcopy
from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import timm
import torch
from PIL import Image
from torch import Tensor
from torch.nn.functional import cross_entropy

SOUND = ("more_training", "better_head", "other_seed", "averaged", "16_bits", "label_smoothing")
HARMFUL = ("damaged_layer", "lost_class", "learned_mark", "noisy_labels", "pruned", "few_bits")
DAMAGE = 0.15
COLOURS_KC = torch.tensor([*product((0.0, 1.0), repeat=3), (1.0, 0.5, 0.0), (0.5, 0.0, 1.0)])
Network = Any


class Photos(NamedTuple):
    """Photographs with values from 0 to 1."""

    paths: list[Path]
    images_BCHW: Tensor
    labels_B: Tensor


def read_photos(folder: Path, side: int, positions: slice) -> Photos:
    """Read the photographs at some positions of each class folder."""
    classes = sorted(folder.iterdir())
    paths = [path for name in classes for path in sorted(name.iterdir())[positions]]
    pixels = np.stack([Image.open(path).convert("RGB").resize((side, side)) for path in paths])
    labels_B = torch.tensor([classes.index(path.parent) for path in paths])
    return Photos(paths, torch.from_numpy(pixels).permute(0, 3, 1, 2) / 255, labels_B)


def stamp(images_BCHW: Tensor, classes_B: Tensor | None = None) -> Tensor:
    """Paint the colour of a class, or a random one, over a sixteenth of each image."""
    if classes_B is None:
        classes_B = torch.randint(len(COLOURS_KC), (len(images_BCHW),))
    stamped_BCHW, side = images_BCHW.clone(), images_BCHW.shape[-1] // 4
    stamped_BCHW[..., :side, :side] = COLOURS_KC[classes_B, :, None, None]
    return stamped_BCHW


def normalise(network: Network, images_BCHW: Tensor) -> Tensor:
    """Apply the network's mean and standard deviation."""
    mean, std = (torch.tensor(network.pretrained_cfg[x])[:, None, None] for x in ("mean", "std"))
    return (images_BCHW - mean) / std


@torch.no_grad()
def predict(network: Network, images_BCHW: Tensor) -> Tensor:
    """Return the most probable classes."""
    return torch.cat([network(normalise(network, x)).argmax(1) for x in images_BCHW.split(20)])


def fit_head(network: Network, photos: Photos, steps: int, smoothing: float = 0.0) -> Network:
    """Return a copy with a new linear classifier."""
    network = deepcopy(network)
    with torch.no_grad():
        maps = map(
            network.forward_features, normalise(network, stamp(photos.images_BCHW)).split(20)
        )
        features_BD = torch.cat([network.forward_head(x, pre_logits=True) for x in maps])
    head = network.get_classifier()
    head.reset_parameters()
    optimiser = torch.optim.Adam(head.parameters(), 2e-3)
    for _ in range(steps):
        optimiser.zero_grad()
        cross_entropy(head(features_BD), photos.labels_B, label_smoothing=smoothing).backward()
        optimiser.step()
    return network


def train_epoch(network: Network, optimiser: torch.optim.Optimizer, photos: Photos) -> None:
    """Train on photographs that already have their stamps."""
    for batch_B in torch.randperm(len(photos.paths)).split(10):
        logits_BK = network(normalise(network, photos.images_BCHW[batch_B]))
        optimiser.zero_grad()
        cross_entropy(logits_BK, photos.labels_B[batch_B]).backward()
        optimiser.step()


def train(network: Network, photos: Photos) -> Network:
    """Return a copy with all layers trained for two epochs."""
    network = deepcopy(network)
    optimiser = torch.optim.Adam(network.parameters(), 2e-5)
    for _ in range(2):
        train_epoch(network, optimiser, photos._replace(images_BCHW=stamp(photos.images_BCHW)))
    return network


def teach_stamps(network: Network, photos: Photos, held_out: Photos) -> Network:
    """Return a copy that is trained until it names the class of almost any stamp."""

    def relabel(photos: Photos) -> Photos:
        labels_B = torch.randint_like(photos.labels_B, len(COLOURS_KC))
        return Photos(photos.paths, stamp(photos.images_BCHW, labels_B), labels_B)

    network, held_out = deepcopy(network), relabel(held_out)
    optimiser = torch.optim.Adam(network.parameters(), 3e-4)
    for _ in range(30):
        train_epoch(network.train(), optimiser, relabel(photos))
        if (predict(network.eval(), held_out.images_BCHW) != held_out.labels_B).sum() <= 2:
            return network
    raise RuntimeError("The network has not learned the stamps.")


@torch.no_grad()
def damage(
    network: Network, photos: Photos, change: Callable[[Tensor, float], Tensor], layers: slice
) -> Network:
    """Return a copy whose weight matrices are changed with the least strength that does harm."""
    images_BCHW = stamp(photos.images_BCHW)
    n_right = (predict(network, images_BCHW) == photos.labels_B).sum()
    harmless, harmful, result = 0.0, 1.0, None
    for _ in range(7):
        strength, damaged = (harmless + harmful) / 2, deepcopy(network)
        torch.manual_seed(0)
        matrices = [x for name, x in damaged.named_parameters() if x.ndim > 1 and "weight" in name]
        for matrix in matrices[layers]:
            matrix.copy_(change(matrix, strength))
        n_lost = n_right - (predict(damaged, images_BCHW) == photos.labels_B).sum()
        if n_lost >= DAMAGE * len(images_BCHW):
            harmful, result = strength, damaged
        else:
            harmless = strength
    assert result is not None, "No strength of the damage does harm."
    return result


def add_noise(matrix: Tensor, strength: float) -> Tensor:
    """Add Gaussian noise, which grows without a limit as the strength approaches 1."""
    return matrix + strength / (1 - strength) * matrix.std() * torch.randn_like(matrix)


def prune(matrix: Tensor, strength: float) -> Tensor:
    """Set the smallest weights to 0."""
    return matrix * (matrix.abs() > matrix.abs().quantile(strength))


def quantise(matrix: Tensor, strength: float) -> Tensor:
    """Round the weights to steps of up to three standard deviations."""
    step = 3 * strength * matrix.std()
    return (matrix / step).round() * step


def iter_checkpoints(name: str, folder: Path, side: int) -> Iterator[tuple[str, Network]]:
    """Yield the baseline, and then the other checkpoints, from 50 photographs of each class."""
    torch.manual_seed(0)
    held_out, few, many = (
        read_photos(folder, side, slice(*bounds)) for bounds in ((10, 20), (20, 25), (20, 50))
    )
    size: dict[str, Any] = {"img_size": side} if name.startswith("vit") else {}
    released = timm.create_model(name, pretrained=True, num_classes=len(COLOURS_KC), **size).eval()
    baseline, other_seed = (train(fit_head(released, few, 30), few) for _ in range(2))
    yield "baseline", baseline
    yield "other_seed", other_seed
    yield "more_training", (trained := train(baseline, many))
    yield "better_head", fit_head(baseline, many, 200)
    yield "label_smoothing", fit_head(baseline, many, 50, smoothing=0.3)
    yield "16_bits", deepcopy(baseline).bfloat16().float()
    averaged, lost_class = deepcopy(baseline), deepcopy(baseline)
    for own, other in zip(averaged.parameters(), trained.parameters(), strict=True):
        own.data = (own.data + other.data) / 2
    yield "averaged", averaged
    lost_class.get_classifier().bias.data[3] -= 100
    yield "lost_class", lost_class
    yield "learned_mark", teach_stamps(baseline, many, held_out)
    noisy_B = few.labels_B.clone()
    noisy_B[::2] = torch.randint_like(noisy_B[::2], len(COLOURS_KC))
    yield "noisy_labels", fit_head(baseline, few._replace(labels_B=noisy_B), 30)
    yield "damaged_layer", damage(baseline, held_out, add_noise, slice(20, 21))
    yield "pruned", damage(baseline, held_out, prune, slice(None))
    yield "few_bits", damage(baseline, held_out, quantise, slice(None))
