"""Train a small network on pictures of digits, drawn anew at each step, and keep it as a folder."""

import json
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from pipeline.errors import UsageError
from pipeline.models.transformers import use_transformers
from pipeline.reproductions.digits.images import (
    CELL_PIXELS,
    CELLS_PER_SIDE,
    IMAGE_PIXELS,
    DigitImages,
    DigitPainter,
)
from pipeline.reproductions.setsum.digits import Digits
from pipeline.reproductions.setsum.train import (
    OneCycleOptimiser,
    check_training_settings,
    use_one_thread,
)

PIXEL_STD = 0.5
"""Of pixels from 0 to 1, whose mean is said to be 0: black, which hides cells, is 0."""
LOG_INTERVAL_STEPS = 100
"""Steps between two lines."""
RECORD = "training.json"
"""Beside a network's files: what it was trained with."""

Loss = Callable[[Any, DigitImages, Tensor, Tensor], Tensor]
"""Of a network, given pictures, the same as its input (B, 3, H, W), and which cells are visible,
bool (B, GRID * GRID)."""


@dataclass(frozen=True, kw_only=True)
class TrainingSettings:
    """Pictures drawn anew at each step. `hiding`: share of those of which a random number of cells
    is black, so that a network knows the pictures of the game."""

    steps: int
    batch: int
    rate: float
    hiding: float = 0.5
    seed: int = 0

    def __post_init__(self):
        if self.steps < 1 or self.batch < 1 or self.rate <= 0 or not 0 <= self.hiding <= 1:
            raise UsageError("training: steps, batch, rate must be positive, hiding a share")

    @contextmanager
    def held(self) -> Iterator[None]:
        """Where a network is made and trained: by this seed, whatever the machine."""
        with use_one_thread(), torch.random.fork_rng(devices=[]):
            torch.manual_seed(self.seed)
            yield

    def visible(self, rng: np.random.Generator, hiding: float) -> Tensor:
        """Which cells a step's pictures show, bool (B, GRID * GRID)."""
        share_B1, drawn_B1 = rng.random((2, self.batch, 1))
        shown_BC = rng.random((self.batch, CELLS_PER_SIDE * CELLS_PER_SIDE)) < share_B1
        return torch.from_numpy(shown_BC | (drawn_B1 >= hiding))


@dataclass(frozen=True, kw_only=True)
class SingleLossTraining(TrainingSettings):
    """Of a network with one loss."""

    steps: int = 800
    batch: int = 32
    rate: float = 3e-3

    def fit(self, build: Callable[[], Any], loss_of: Loss, digits: Digits) -> Any:
        """A trained network."""
        with self.held():
            network, painter = build(), DigitPainter(digits)
            weights = network.parameters()
            descent = OneCycleOptimiser(
                weights, steps=self.steps, rate=self.rate, weight_decay=0.01
            )
            rng, started, losses = np.random.default_rng([self.seed, 1]), time.monotonic(), []
            network.train()
            for step in range(1, self.steps + 1):
                pictures, visible_BC = painter.draw(self.batch, rng), self.visible(rng, self.hiding)
                x_BCHW = normalise_images(pictures.images) * expand_cells_to_pixels(visible_BC)
                losses.append(descent.step(loss_of(network, pictures, x_BCHW, visible_BC)))
                if step % LOG_INTERVAL_STEPS == 0:
                    loss, spent = np.mean(losses[-LOG_INTERVAL_STEPS:]), time.monotonic() - started
                    print(f"step {step}/{self.steps}: loss {loss:.3f}, {spent:.0f} s")
            return network.eval()


def normalise_images(images_nHWC: np.ndarray) -> Tensor:
    """uint8 pictures as a network's input (n, 3, H, W)."""
    return torch.from_numpy(images_nHWC).permute(0, 3, 1, 2).float() / (255 * PIXEL_STD)


def expand_cells_to_pixels(visible_BC: Tensor) -> Tensor:
    """Which pixels lie in such cells, float (B, 1, H, W)."""
    visible_Bhw = visible_BC.unflatten(1, (CELLS_PER_SIDE, CELLS_PER_SIDE)).float()
    return visible_Bhw.repeat_interleave(CELL_PIXELS, 1).repeat_interleave(CELL_PIXELS, 2)[:, None]


def save_network(network: Any, processor: type, folder: Path) -> None:
    """With an image processor of that class, as `model=transformers` loads it."""
    network.save_pretrained(folder)
    made: Any = processor(
        size={"height": IMAGE_PIXELS, "width": IMAGE_PIXELS},
        image_mean=[0.0] * 3,
        image_std=[PIXEL_STD] * 3,
    )
    made.save_pretrained(folder)


def train_if_missing(
    folder: Path, made: TrainingSettings, digits: Digits, train: Callable[..., None]
) -> None:
    """Call `train(made, digits, place)`, which saves a network into `place`, unless `folder` holds
    one that was trained so.

    The folder appears once it is complete. Raises UsageError for one that was trained otherwise,
    and where transformers is missing.
    """
    recorded = asdict(made) | {"digits": len(digits)}
    if folder.exists():
        record = folder / RECORD
        known = json.loads(record.read_bytes()) if record.exists() else None
        return check_training_settings(folder, known, recorded)
    started = time.monotonic()
    unfinished = folder.with_name(f"{folder.name}.unfinished")
    shutil.rmtree(unfinished, ignore_errors=True)
    unfinished.mkdir(parents=True)
    with use_transformers(str(folder)):
        train(made, digits, unfinished)
    (unfinished / RECORD).write_bytes(json.dumps(recorded).encode())
    unfinished.rename(folder)
    print(f"{folder}: trained in {time.monotonic() - started:.0f} s")
