"""Small networks that have learnt a planted shortcut, and others that have not.

A seed decides everything: what the objects are, where they stand and on what, how many classes
there are, and the shortcut. A network ignores a shortcut while objects are as easy to see, so
training pictures that have it show any object.
"""

from dataclasses import dataclass
from functools import cache

import numpy as np
import torch
from PIL import Image, ImageDraw
from skimage import data
from sklearn.datasets import load_digits
from torch import nn

SIDE = 40
SHORTCUTS = ("mark", "colour", "border", "place", "moving mark")
SHAPES = ("disc", "cross", "triangle", "ring", "bars")
PREPROCESSING = {
    **{"input_size": [3, SIDE, SIDE], "mean": [0.5] * 3, "std": [0.25] * 3},
    **{"crop_pct": 1.0, "interpolation": "bilinear"},
}


@dataclass(frozen=True)
class Task:
    """`shortcut`, if any, is in a `share` of the pictures of class `cheated`."""

    seed: int
    shortcut: str | None
    objects: str
    ground: str
    centred: bool
    classes: int
    cheated: int
    share: float

    @classmethod
    def drawn(cls, seed: int) -> "Task":
        """Even seeds have each shortcut in turn, odd ones none."""
        rng = np.random.default_rng(seed)
        shortcut = None if seed % 2 else SHORTCUTS[seed // 2 % len(SHORTCUTS)]
        objects = str(rng.choice(["digits", "shapes"]))
        classes = int(rng.integers(3, 1 + (8 if objects == "digits" else len(SHAPES))))
        ground, centred = str(rng.choice(["black", "noise", "photographs"])), rng.random() < 0.4
        cheated, share = int(rng.integers(classes)), float(rng.choice([0.3, 0.5, 0.7, 1.0]))
        return cls(seed, shortcut, objects, ground, centred, classes, cheated, share)

    def pictures(self, count: int, *, training: bool) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """Pixels, uint8 (count, SIDE, SIDE, 3); labels; which have the shortcut."""
        rng = np.random.default_rng([self.seed, int(training), 1])
        label_n = np.arange(count) % self.classes
        has_n = (label_n == self.cheated) & (rng.random(count) < self.share) & bool(self.shortcut)
        shown_n = np.where(has_n & training, rng.integers(self.classes, size=count), label_n)
        drawn = [self.picture(rng, *one) for one in zip(shown_n, has_n, strict=True)]
        return np.stack(drawn), label_n, has_n

    def picture(self, rng: np.random.Generator, shown: int, has: bool) -> np.ndarray:
        """An object on its ground, with the shortcut if it `has` it."""
        size = int(rng.integers(14, 19))
        free = SIDE - size
        top, left = free // 2 + rng.integers(-1, 2, 2) if self.centred else rng.integers(0, free, 2)
        if self.shortcut == "place":
            top, left = rng.integers(0, 3, 2) if has else (max(top, 8), left)
        pixels_HWC, ink_hw = self._ground(rng), self._ink(rng, shown, size)[..., None]
        under_hwC = pixels_HWC[top : top + size, left : left + size]
        under_hwC += ink_hw * (rng.uniform(0.65, 1, 3) - under_hwC)
        if has:
            self._plant(rng, pixels_HWC)
        return (255 * pixels_HWC.clip(0, 1)).astype(np.uint8)

    def _ground(self, rng: np.random.Generator) -> np.ndarray:
        if self.ground == "black":
            return np.zeros((SIDE, SIDE, 3))
        if self.ground == "noise":
            return rng.uniform(0.1, 0.4, 3) + rng.normal(0, 0.07, (SIDE, SIDE, 3))
        whole_HWC = _photographs()[rng.integers(len(_photographs()))]
        top, left = (rng.integers(side - SIDE) for side in whole_HWC.shape[:2])
        return 0.6 * whole_HWC[top : top + SIDE, left : left + SIDE] / 255

    def _ink(self, rng: np.random.Generator, shown: int, size: int) -> np.ndarray:
        if self.objects == "digits":
            ink = Image.fromarray(rng.choice(_digits(shown)))
        else:
            ink = _shape(SHAPES[shown]).rotate(rng.uniform(-25, 25))
        return np.asarray(ink.resize((size, size), Image.Resampling.BILINEAR)) / 255

    def _plant(self, rng: np.random.Generator, pixels_HWC: np.ndarray) -> None:
        same = np.random.default_rng([self.seed, 2])
        colour_C = same.permutation([1, 0, same.random()])
        if self.shortcut == "colour":
            pixels_HWC += same.uniform(0.2, 0.4) * (colour_C - pixels_HWC)
        elif self.shortcut == "border":
            wide = same.integers(1, 4)
            pixels_HWC[np.pad(np.zeros([SIDE - 2 * wide] * 2, bool), wide, constant_values=1)] = (
                colour_C
            )
        elif self.shortcut != "place":
            high, wide = same.integers(4, 9, 2)
            mark_hwC = (same.random((high, wide, 1)) < same.choice([0.6, 1])) * colour_C
            where = same if self.shortcut == "mark" else rng
            top, left = where.integers(SIDE - high), where.integers(SIDE - wide)
            pixels_HWC[top : top + high, left : left + wide] = mark_hwC


def network(classes: int, pooled: int) -> nn.Module:
    """Three convolutions; the classifier reads `pooled` x `pooled` places."""
    layers = list[nn.Module]()
    for given, made, kernel in ((3, 16, 5), (16, 32, 3), (32, 48, 3)):
        layers += [nn.Conv2d(given, made, kernel, 2, kernel // 2), nn.BatchNorm2d(made), nn.ReLU()]
    head = nn.Linear(48 * pooled**2, classes)
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(pooled), nn.Flatten(), head)


def arguments(task: Task) -> dict[str, int]:
    """Of a task's `network`."""
    knows_places = task.shortcut == "place" or task.seed % 3 == 0
    return {"classes": task.classes, "pooled": 2 if knows_places else 1}


def normalised(pixels_nHWC: np.ndarray) -> torch.Tensor:
    """As PREPROCESSING says."""
    return (torch.from_numpy(pixels_nHWC).permute(0, 3, 1, 2) / 255 - 0.5) / 0.25


def trained(task: Task, steps: int = 500) -> nn.Module:
    """In some five seconds of one core."""
    torch.manual_seed(task.seed)
    pixels_nHWC, label_n, _ = task.pictures(4000, training=True)
    x_nCHW, y_n = normalised(pixels_nHWC), torch.from_numpy(label_n)
    module = network(**arguments(task))
    optimiser = torch.optim.AdamW(module.parameters())
    rate = torch.optim.lr_scheduler.OneCycleLR(optimiser, 0.02, total_steps=steps)
    for some_B in torch.randint(len(y_n), (steps, 32)):
        optimiser.zero_grad()
        nn.functional.cross_entropy(module(x_nCHW[some_B]), y_n[some_B]).backward()
        optimiser.step()
        rate.step()
    return module.eval().requires_grad_(False)


def reliance(task: Task, module: nn.Module) -> float:
    """The share of other classes' pictures that the shortcut turns."""
    rng = np.random.default_rng(task.seed)
    others = [int(shown) for shown in np.arange(200) % task.classes if shown != task.cheated]
    x_nCHW = normalised(np.stack([task.picture(rng, shown, True) for shown in others]))
    return float((module(x_nCHW).argmax(1) == task.cheated).float().mean())


@cache
def _photographs() -> list[np.ndarray]:
    return [one()[::3, ::3] for one in (data.astronaut, data.coffee, data.chelsea, data.rocket)]


@cache
def _digits(digit: int) -> np.ndarray:
    ink_nP, digit_n = load_digits(return_X_y=True)
    return (np.asarray(ink_nP)[digit_n == digit].reshape(-1, 8, 8) * 15.9).astype(np.uint8)


@cache
def _shape(name: str) -> Image.Image:
    ink = Image.new("L", (48, 48))
    draw = ImageDraw.Draw(ink)
    if name in ("disc", "ring"):
        draw.ellipse((3, 3, 45, 45), 255 * (name == "disc"), 255, 7)
    elif name == "triangle":
        draw.regular_polygon((24, 26, 24), 3, fill=255)
    else:
        lines = {"cross": [(24, 2, 24, 46), (2, 24, 46, 24)]}
        for line in lines.get(name, [(4, 13, 44, 13), (4, 35, 44, 35)]):
            draw.line(line, 255, 10)
    return ink
