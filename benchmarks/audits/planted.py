"""Train small networks on synthetic images, with or without a planted shortcut.

A seed determines the whole task: the objects, their positions and backgrounds, the number of
classes, and the shortcut. A network ignores a shortcut as long as the object is equally easy to
see. Training images that have the shortcut therefore show an object of a random class.
"""

from dataclasses import dataclass
from functools import cache

import numpy as np
import torch
from PIL import Image, ImageDraw
from skimage import data
from sklearn.datasets import load_digits
from torch import nn

IMAGE_SIDE = 40
SHORTCUTS = ("mark", "colour", "border", "place", "moving mark")
MARK_SETS = ("blocks", "signs")
"""Marks are either rectangles of random pixels, or letters, stripes, frames and chequers."""
SHAPES = ("disc", "cross", "triangle", "ring", "bars")
MAX_DIGIT_CLASSES = 8
PIXEL_MEAN = 0.5
PIXEL_STD = 0.25
PREPROCESSING = {
    "input_size": [3, IMAGE_SIDE, IMAGE_SIDE],
    "mean": [PIXEL_MEAN] * 3,
    "std": [PIXEL_STD] * 3,
    "crop_pct": 1.0,
    "interpolation": "bilinear",
}


@dataclass(frozen=True)
class ShortcutTask:
    """A synthetic classification task. Its fields are the keys of result.json.

    Attributes:
        seed: The seed of the task, of its images and of the training.
        shortcut: One of `SHORTCUTS`, or None if the task has no shortcut.
        objects: `digits` or `shapes`.
        ground: The background: `black`, `noise`, or `photographs` for crops of natural images.
        centred: Whether the objects are near the centre instead of anywhere in the image.
        classes: The number of classes.
        cheated: The class whose images have the shortcut.
        share: The fraction of that class's images that have the shortcut.
        marks: One of `MARK_SETS`.
    """

    seed: int
    shortcut: str | None
    objects: str
    ground: str
    centred: bool
    classes: int
    cheated: int
    share: float
    marks: str = "blocks"

    @classmethod
    def from_seed(cls, seed: int, marks: str = "blocks") -> ShortcutTask:
        """Draw a random task. Even seeds cycle through the shortcuts, and odd seeds have none."""
        rng = np.random.default_rng(seed)
        objects = str(rng.choice(["digits", "shapes"]))
        max_classes = MAX_DIGIT_CLASSES if objects == "digits" else len(SHAPES)
        n_classes = int(rng.integers(3, max_classes + 1))
        return cls(
            seed=seed,
            shortcut=None if seed % 2 else SHORTCUTS[seed // 2 % len(SHORTCUTS)],
            objects=objects,
            classes=n_classes,
            ground=str(rng.choice(["black", "noise", "photographs"])),
            centred=rng.random() < 0.4,
            cheated=int(rng.integers(n_classes)),
            share=float(rng.choice([0.3, 0.5, 0.7, 1.0])),
            marks=marks,
        )

    def draw_dataset(
        self, n_images: int, *, training: bool
    ) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """Draw images with balanced labels.

        In the training set, an image with the shortcut shows an object of a random class.

        Returns:
            The uint8 pixels (n, H, W, 3), the labels, and whether each image has the shortcut.
        """
        rng = np.random.default_rng([self.seed, int(training), 1])
        label_n = np.arange(n_images) % self.classes
        is_selected_n = rng.random(n_images) < self.share
        has_shortcut_n = (label_n == self.cheated) & is_selected_n & bool(self.shortcut)
        random_class_n = rng.integers(self.classes, size=n_images)
        object_class_n = np.where(has_shortcut_n & training, random_class_n, label_n)
        images = [
            self.draw_image(rng, object_class, has_shortcut)
            for object_class, has_shortcut in zip(object_class_n, has_shortcut_n, strict=True)
        ]
        return np.stack(images), label_n, has_shortcut_n

    def draw_image(
        self, rng: np.random.Generator, object_class: int, has_shortcut: bool
    ) -> np.ndarray:
        """Draw one object on a background, as uint8 pixels (H, W, 3)."""
        size = int(rng.integers(14, 19))
        top, left = self._draw_position(rng, size, has_shortcut)
        pixels_HWC = self._draw_background(rng)
        opacity_hw1 = self._draw_object(rng, object_class, size)[..., None]
        patch_hwC = pixels_HWC[top : top + size, left : left + size]
        patch_hwC += opacity_hw1 * (rng.uniform(0.65, 1, 3) - patch_hwC)
        if has_shortcut:
            self._add_shortcut(rng, pixels_HWC)
        return (255 * pixels_HWC.clip(0, 1)).astype(np.uint8)

    def _draw_position(
        self, rng: np.random.Generator, size: int, has_shortcut: bool
    ) -> tuple[int, int]:
        """Return an object's top and left edge. The shortcut `place` is the top left corner.

        In a task with that shortcut, objects without it stay at least 8 pixels below the top edge.
        """
        free_pixels = IMAGE_SIDE - size
        if self.centred:
            top, left = free_pixels // 2 + rng.integers(-1, 2, 2)
        else:
            top, left = rng.integers(0, free_pixels, 2)
        if self.shortcut == "place" and has_shortcut:
            top, left = rng.integers(0, 3, 2)
        elif self.shortcut == "place":
            top = max(top, 8)
        return top, left

    def _draw_background(self, rng: np.random.Generator) -> np.ndarray:
        """Return a background (H, W, 3) with values from about 0 to 1."""
        shape = (IMAGE_SIDE, IMAGE_SIDE, 3)
        if self.ground == "black":
            return np.zeros(shape)
        if self.ground == "noise":
            return rng.uniform(0.1, 0.4, 3) + rng.normal(0, 0.07, shape)
        images = _load_natural_images()
        image_HWC = images[rng.integers(len(images))]
        top, left = (rng.integers(side - IMAGE_SIDE) for side in image_HWC.shape[:2])
        return 0.6 * image_HWC[top : top + IMAGE_SIDE, left : left + IMAGE_SIDE] / 255

    def _draw_object(self, rng: np.random.Generator, object_class: int, size: int) -> np.ndarray:
        """Return the opacity (size, size) of a random digit or a rotated shape of a class."""
        if self.objects == "digits":
            image = Image.fromarray(rng.choice(_load_digit_images(object_class)))
        else:
            image = _render_shape(SHAPES[object_class]).rotate(rng.uniform(-25, 25))
        return np.asarray(image.resize((size, size), Image.Resampling.BILINEAR)) / 255

    def _add_shortcut(self, rng: np.random.Generator, pixels_HWC: np.ndarray) -> None:
        """Add a tint, a border or a mark to an image in place.

        The task's `shortcut` selects which. For any other shortcut, the image is unchanged.
        """
        # This generator restarts for each image, so that the shortcut always looks the same.
        task_rng = np.random.default_rng([self.seed, 2])
        colour_C = task_rng.permutation([1, 0, task_rng.random()])
        if self.shortcut == "colour":
            pixels_HWC += task_rng.uniform(0.2, 0.4) * (colour_C - pixels_HWC)
        elif self.shortcut == "border":
            width = task_rng.integers(1, 4)
            inside_HW = np.zeros([IMAGE_SIDE - 2 * width] * 2, bool)
            pixels_HWC[np.pad(inside_HW, width, constant_values=1)] = colour_C
        elif self.shortcut in ("mark", "moving mark"):
            height, width = task_rng.integers(4, 9, 2)
            mark_hwC = (task_rng.random((height, width, 1)) < task_rng.choice([0.6, 1])) * colour_C
            if self.marks == "signs":
                mark_hwC = _draw_sign(task_rng, colour_C)
                height, width, _ = mark_hwC.shape
            position_rng = task_rng if self.shortcut == "mark" else rng
            top = position_rng.integers(IMAGE_SIDE - height)
            left = position_rng.integers(IMAGE_SIDE - width)
            pixels_HWC[top : top + height, left : left + width] = mark_hwC


def _draw_sign(rng: np.random.Generator, colour_C: np.ndarray) -> np.ndarray:
    """Return a small letter, frame, or striped or chequered square (h, w, 3) in two colours."""
    side = int(rng.integers(6, 10))
    row_hw, column_hw = np.indices((side, side))
    letter = Image.new("L", (12, 12))
    ImageDraw.Draw(letter).text((2, 0), str(rng.choice(list("AEKRWZ"))), fill=255)
    figures = [
        np.asarray(letter.crop(letter.getbbox()).resize((side, side))) > 96,
        np.minimum(row_hw, column_hw) * np.minimum(side - 1 - row_hw, side - 1 - column_hw) == 0,
        (row_hw + column_hw) // 2 % 2 == 0,
        (row_hw // 2 + column_hw // 2) % 2 == 0,
    ]
    return np.where(figures[rng.integers(len(figures))][..., None], colour_C, rng.random(3))


def network(classes: int, pooled: int) -> nn.Module:
    """Build a network with three convolutions.

    Stored runs refer to this function as `model.name=benchmarks.planted.network`. `pooled` is the
    side of the pooled feature map. With 1, the classifier sees no positions.
    """
    layers: list[nn.Module] = []
    for in_channels, out_channels, kernel in ((3, 16, 5), (16, 32, 3), (32, 48, 3)):
        convolution = nn.Conv2d(in_channels, out_channels, kernel, stride=2, padding=kernel // 2)
        layers += [convolution, nn.BatchNorm2d(out_channels), nn.ReLU()]
    head = nn.Linear(48 * pooled**2, classes)
    return nn.Sequential(*layers, nn.AdaptiveAvgPool2d(pooled), nn.Flatten(), head)


def get_network_arguments(task: ShortcutTask) -> dict[str, int]:
    """Return the keyword arguments of `network` for a task.

    The classifier sees positions if the shortcut is a position, and also for every third seed.
    """
    sees_positions = task.shortcut == "place" or task.seed % 3 == 0
    return {"classes": task.classes, "pooled": 2 if sees_positions else 1}


def train_network(task: ShortcutTask, steps: int = 500) -> nn.Module:
    """Train a network on 4,000 images of a task. This takes about five seconds on one core.

    Returns:
        The network in eval mode, with `requires_grad` off. PyTorch's global seed is left changed.
    """
    torch.manual_seed(task.seed)
    pixels_nHWC, label_n, _ = task.draw_dataset(4000, training=True)
    x_nCHW = normalise_images(pixels_nHWC)
    y_n = torch.from_numpy(label_n)
    module = network(**get_network_arguments(task))
    optimiser = torch.optim.AdamW(module.parameters())
    scheduler = torch.optim.lr_scheduler.OneCycleLR(optimiser, 0.02, total_steps=steps)
    for indices_B in torch.randint(len(y_n), (steps, 32)):
        optimiser.zero_grad()
        nn.functional.cross_entropy(module(x_nCHW[indices_B]), y_n[indices_B]).backward()
        optimiser.step()
        scheduler.step()
    return module.eval().requires_grad_(False)


def measure_reliance(task: ShortcutTask, module: nn.Module) -> float:
    """Measure how strongly a network relies on the shortcut.

    Returns:
        The fraction of the images of other classes that the network assigns to the shortcut's class
        when the shortcut is added to them.
    """
    rng = np.random.default_rng(task.seed)
    other_classes = [int(label) for label in np.arange(200) % task.classes if label != task.cheated]
    images = [task.draw_image(rng, label, has_shortcut=True) for label in other_classes]
    prediction_n = module(normalise_images(np.stack(images))).argmax(1)
    return float((prediction_n == task.cheated).float().mean())


def normalise_images(pixels_nHWC: np.ndarray) -> torch.Tensor:
    """Convert uint8 images into the network's input (n, C, H, W), as `PREPROCESSING` specifies."""
    return (torch.from_numpy(pixels_nHWC).permute(0, 3, 1, 2) / 255 - PIXEL_MEAN) / PIXEL_STD


@cache
def _load_natural_images() -> list[np.ndarray]:
    """Return four sample images of scikit-image, at a third of their size."""
    return [load()[::3, ::3] for load in (data.astronaut, data.coffee, data.chelsea, data.rocket)]


@cache
def _load_digit_images(digit: int) -> np.ndarray:
    """Return scikit-learn's 8 x 8 images of one digit, scaled from 0-16 to uint8."""
    pixels_nP, digit_n = load_digits(return_X_y=True)
    return (np.asarray(pixels_nP)[digit_n == digit].reshape(-1, 8, 8) * 15.9).astype(np.uint8)


@cache
def _render_shape(name: str) -> Image.Image:
    """Return one of `SHAPES` in white on black, at 48 x 48 pixels."""
    image = Image.new("L", (48, 48))
    draw = ImageDraw.Draw(image)
    if name in ("disc", "ring"):
        draw.ellipse((3, 3, 45, 45), fill=255 if name == "disc" else 0, outline=255, width=7)
    elif name == "triangle":
        draw.regular_polygon((24, 26, 24), 3, fill=255)
    else:
        lines = {
            "cross": [(24, 2, 24, 46), (2, 24, 46, 24)],
            "bars": [(4, 13, 44, 13), (4, 35, 44, 35)],
        }
        for line in lines[name]:
            draw.line(line, fill=255, width=10)
    return image
