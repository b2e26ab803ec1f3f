"""Train a small network on new random digit images at every step, and save it as a directory."""

import json
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from pixel_quorum.core.system.torch_state import seed_host_generator, use_one_thread
from pixel_quorum.errors import UsageError
from pixel_quorum.models.transformers_utils import use_transformers

from ...training.loop import OneCycleOptimiser, check_training_settings
from ..setsum.digits import Digits
from .images import (
    CELL_PIXELS,
    CELLS_PER_SIDE,
    IMAGE_PIXELS,
    N_CELLS,
    DigitImages,
    DigitPainter,
)

PIXEL_STD = 0.5
"""Pixels from 0 to 1 are divided by this. No mean is subtracted, so hidden black cells are 0."""
LOG_INTERVAL_STEPS = 100
RECIPE_FILE = "training.json"
"""The file in a network's directory that records the settings of its training."""

LossFunction = Callable[[Any, DigitImages, Tensor, Tensor], Tensor]
"""A function of the network, the ground truth of a batch, the masked input (B, 3, H, W) and the
visible cells (B, C) that returns the scalar loss."""


@dataclass(frozen=True, kw_only=True)
class TrainingSettings:
    """The settings that all digit networks share. The fields are stored in `RECIPE_FILE`.

    Attributes:
        steps: The number of optimiser steps.
        batch: The number of images per step.
        rate: The highest learning rate.
        hiding: The fraction of the images in which a random number of cells is black. This teaches
            the network the masked images that it will see when it is explained.
        seed: The seed of the initial weights and of the images.
    """

    steps: int
    batch: int
    rate: float
    hiding: float = 0.5
    seed: int = 0

    def __post_init__(self):
        if self.steps < 1 or self.batch < 1 or self.rate <= 0 or not 0 <= self.hiding <= 1:
            raise UsageError(
                f"A digit network cannot be trained with steps={self.steps}, batch={self.batch}, "
                f"rate={self.rate} and hiding={self.hiding}. The first three must be positive, and "
                "hiding must be between 0 and 1. Set the steps with explained.<kind>.steps, where "
                "<kind> is box, mask or words."
            )

    @contextmanager
    def run_reproducibly(self) -> Iterator[None]:
        """Seed PyTorch and use one thread within the block, so that training is reproducible.

        The caller's random state is restored afterwards.
        """
        with use_one_thread(), seed_host_generator(self.seed):
            yield

    def draw_visible_cells(self, rng: np.random.Generator, hiding: float) -> Tensor:
        """Draw a boolean mask (B, C) of the visible cells of a batch.

        With the probability `hiding`, an image shows only a uniformly random fraction of its cells.
        """
        visible_fraction_B1, hiding_draw_B1 = rng.random((2, self.batch, 1))
        visible_BC = rng.random((self.batch, N_CELLS)) < visible_fraction_B1
        return torch.from_numpy(visible_BC | (hiding_draw_B1 >= hiding))


@dataclass(frozen=True, kw_only=True)
class SingleLossTraining(TrainingSettings):
    """The training of the detector or the segmenter, each of which has a single loss."""

    steps: int = 800
    batch: int = 32
    rate: float = 3e-3

    def fit(
        self, build_network: Callable[[], Any], compute_loss: LossFunction, digits: Digits
    ) -> Any:
        """Train a new network, printing the loss at intervals, and return it in evaluation mode."""
        with self.run_reproducibly():
            network = build_network()
            painter = DigitPainter(digits)
            optimiser = OneCycleOptimiser(
                network.parameters(), steps=self.steps, rate=self.rate, weight_decay=0.01
            )
            rng = np.random.default_rng([self.seed, 1])
            start_time = time.monotonic()
            losses = []
            network.train()
            for step in range(1, self.steps + 1):
                batch = painter.draw(self.batch, rng)
                visible_BC = self.draw_visible_cells(rng, self.hiding)
                x_BCHW = normalise_images(batch.images) * expand_cells_to_pixels(visible_BC)
                losses.append(optimiser.step(compute_loss(network, batch, x_BCHW, visible_BC)))
                if step % LOG_INTERVAL_STEPS == 0:
                    mean_loss = np.mean(losses[-LOG_INTERVAL_STEPS:])
                    elapsed_s = time.monotonic() - start_time
                    print(f"step {step}/{self.steps}: loss {mean_loss:.3f}, {elapsed_s:.0f} s")
            return network.eval()


def normalise_images(images_nHWC: np.ndarray) -> Tensor:
    """Convert uint8 RGB images into a network's input (n, 3, H, W)."""
    return torch.from_numpy(images_nHWC).permute(0, 3, 1, 2).float() / (255 * PIXEL_STD)


def expand_cells_to_pixels(visible_BC: Tensor) -> Tensor:
    """Convert a mask of cells into a float mask of pixels (B, 1, H, W)."""
    visible_Bhw = visible_BC.unflatten(1, (CELLS_PER_SIDE, CELLS_PER_SIDE)).float()
    return visible_Bhw.repeat_interleave(CELL_PIXELS, 1).repeat_interleave(CELL_PIXELS, 2)[:, None]


def save_network(network: Any, processor_class: type, folder: Path) -> None:
    """Save a network with its preprocessing, in the form that `model=transformers` loads."""
    network.save_pretrained(folder)
    size = {"height": IMAGE_PIXELS, "width": IMAGE_PIXELS}
    processor: Any = processor_class(size=size, image_mean=[0.0] * 3, image_std=[PIXEL_STD] * 3)
    processor.save_pretrained(folder)


def train_if_missing(
    folder: Path, training: TrainingSettings, digits: Digits, train: Callable[..., None]
) -> None:
    """Train a network into a directory, unless the directory already holds that network.

    The directory appears only once `train(training, digits, directory)` has finished. A network
    there that was trained with other settings raises UsageError.
    """
    recipe = asdict(training) | {"digits": len(digits)}
    if folder.exists():
        recipe_path = folder / RECIPE_FILE
        stored_recipe = json.loads(recipe_path.read_bytes()) if recipe_path.exists() else None
        check_training_settings(folder, stored_recipe, recipe)
        return
    start_time = time.monotonic()
    folder.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".unfinished-", dir=folder.parent) as temporary:
        unfinished = Path(temporary, folder.name)
        unfinished.mkdir()
        with use_transformers(str(folder)):
            train(training, digits, unfinished)
        (unfinished / RECIPE_FILE).write_bytes(json.dumps(recipe).encode())
        unfinished.rename(folder)
    print(f"{folder}: trained in {time.monotonic() - start_time:.0f} s")
