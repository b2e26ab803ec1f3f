"""Small annotated pictures, and a network of two classes whose rule is known.

A cat is a red square and a dog a blue one, on a ground of grey noise. The ground may be tinted
green ("grass"), and a corner may carry a yellow stamp. The network can count both for "cat".
"""

from pathlib import Path

import numpy as np
import torch
from PIL import Image
from torch import nn

SIDE = 32
COLOURS = {"cat": (255, 0, 0), "dog": (0, 0, 255)}
STAMP_BOX = (2, 2, 6, 6)
SETTINGS = (
    "model=module",
    "model.name=tests.support.pets.network",
    "model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
    "players.grid=2",
)


def network(grass: float = 0.0, stamp: float = 0.0) -> nn.Module:
    """Build the network. An animal of 8 x 8 pixels adds 10 to its logit, and "dog" starts at 1.

    Args:
        grass: About what a ground of grass adds to the logit of "cat".
        stamp: What the stamp adds to it.
    """
    colours, head = nn.Conv2d(3, 4, 1), nn.Linear(4, 2)
    detectors = torch.tensor([[5.0, -5, 0], [0, -5, 5], [-5, 5, 0], [9, 9, -18]])
    colours.weight.data = detectors[..., None, None] / 9
    colours.bias.data = torch.tensor([-1.0, -1, -1, -27]) / 9
    head.weight.data = torch.tensor([[160.0, 0, 6.7 * grass, 64 * stamp], [0, 160, 0, 0]])
    head.bias.data = torch.tensor([0.0, 1])
    layers = [colours, nn.ReLU(), nn.AvgPool2d(4), nn.AdaptiveAvgPool2d(1), nn.Flatten(), head]
    return nn.Sequential(*layers)


def network_with_softmax() -> nn.Module:
    """Build a network that takes the same weights, and returns probabilities."""
    return nn.Sequential(*network(), nn.Softmax(1))


def draw_pet(
    name: str, rng: np.random.Generator, *, grass: bool = False, stamp: bool = False, side: int = 8
) -> tuple[Image.Image, tuple[int, int, int, int]]:
    """Return a picture of one animal, and the animal's box."""
    noise = Image.fromarray(rng.integers(70, 170, (4, 4), np.uint8))
    grey_HW = np.asarray(noise.resize((SIDE, SIDE), Image.Resampling.BILINEAR))
    image = Image.fromarray(np.dstack([grey_HW, grey_HW + np.uint8(60 * grass), grey_HW]))
    left, top = int(rng.integers(SIDE - side + 1)), int(rng.integers(8, SIDE - side + 1))
    box = (left, top, left + side, top + side)
    image.paste(COLOURS[name], box)
    if stamp:
        image.paste((255, 255, 0), STAMP_BOX)
    return image, box


def save_pets(folder: Path, pets: list[dict], *, with_boxes: bool = True, seed: int = 0) -> None:
    """Save a picture for each set of arguments of `draw_pet` in class folders, with boxes.csv."""
    rng = np.random.default_rng(seed)
    lines = ["path,class_name,left,top,right,bottom"]
    for number, pet in enumerate(pets):
        image, box = draw_pet(rng=rng, **pet)
        path = f"{pet['name']}/{number:03}.png"
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        image.save(folder / path)
        lines.append(",".join([path, pet["name"], *map(str, box)]))
    if with_boxes:
        (folder / "boxes.csv").write_text("\n".join(lines) + "\n")
