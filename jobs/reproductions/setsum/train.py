"""Train the Set-Sum classifier with cross-entropy, on new random composites at every step."""

import json
import sys
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
import safetensors.torch
import torch
from safetensors import safe_open
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor
from torch.nn.functional import cross_entropy

from pixel_quorum.core.storage import write_output
from pixel_quorum.core.system.progress_bars import open_progress_bar
from pixel_quorum.core.system.torch_state import seed_host_generator, use_one_thread

from ...training.loop import OneCycleOptimiser, check_training_settings
from .digits import N_CLASSES, N_TILES, Digits, compute_set_sum
from .model import build_network, normalise_composites

PROGRESS_INTERVAL_S = 10.0
"""The time between two progress lines when there is no terminal for a progress bar."""
EVALUATION_BATCH_SIZE = 1024


@dataclass(frozen=True, kw_only=True)
class SetSumTraining:
    """The training of the classifier. The fields are stored in the metadata of its weights.

    Attributes:
        steps: The number of optimiser steps.
        batch: The number of composites per step.
        rate: The highest learning rate.
        softness: The target for the sum s gives class k a probability proportional to
            exp(-|k - s| / softness). A nearer sum then has higher log-odds, so the game of partial
            composites is Set-Sum itself, up to a factor. With 0, the targets are plain labels, and
            the log-odds of wrong sums are noise to a search.
        blanking: Whether to drop random tiles and use the set-sum of the remaining tiles as the
            label. Without it, the model sees only whole composites.
        seed: The seed of the initial weights and of the composites.
    """

    steps: int = 3500
    batch: int = 128
    rate: float = 1e-3
    weight_decay: float = 0.05
    softness: float = 1.0
    blanking: bool = True
    seed: int = 0

    def fit(self, vit: VisionTransformer, digits: Digits) -> list[float]:
        """Train a network in place, leave it in evaluation mode, and return each step's loss."""
        targets_KK = build_soft_targets(self.softness)
        losses: list[float] = []
        with use_one_thread():
            optimiser = OneCycleOptimiser(
                vit.parameters(), steps=self.steps, rate=self.rate, weight_decay=self.weight_decay
            )
            rng = np.random.default_rng([self.seed, 1])
            vit.train()
            for _ in _iterate_with_progress(self.steps, losses):
                images_BHW, digits_B4 = digits.draw_composites(self.batch, rng)
                visible_B4 = self._draw_visible_tiles(rng)
                x_BCHW = normalise_composites(torch.from_numpy(images_BHW))
                logits_BK = _forward_visible_tiles(vit, x_BCHW, visible_B4)
                loss = cross_entropy(logits_BK, targets_KK[compute_set_sum(digits_B4, visible_B4)])
                losses.append(optimiser.step(loss))
            vit.eval()
        return losses

    def _draw_visible_tiles(self, rng: np.random.Generator) -> np.ndarray:
        """Return a mask (B, 4) with equally many visible tiles per row, so that the rows batch."""
        n_visible = int(rng.integers(1, N_TILES + 1)) if self.blanking else N_TILES
        permutations_B4 = rng.random((self.batch, N_TILES)).argsort(1)
        return permutations_B4 < n_visible


def build_soft_targets(softness: float) -> Tensor:
    """Build a matrix (K, K) whose row s is the target distribution for the sum s.

    The probability falls by a factor of e over the distance `softness`. With 0, it is one-hot.
    """
    if not softness:
        return torch.eye(N_CLASSES)
    sums_K = torch.arange(N_CLASSES)
    return (-(sums_K[:, None] - sums_K).abs() / softness).softmax(1)


def load_or_train_classifier(
    path: Path,
    training: SetSumTraining,
    digits: Digits,
    *,
    width: int,
    depth: int,
    test_share: float,
) -> VisionTransformer:
    """Load the classifier from a file, or train it and write the file if it does not exist.

    The network is in evaluation mode. `test_share` is only recorded with the other settings. A file
    that was trained with other settings raises UsageError.
    """
    recipe = {"width": width, "depth": depth, "test_share": test_share} | asdict(training)
    recipe_json = json.dumps(recipe, sort_keys=True)
    with seed_host_generator(training.seed):
        vit = build_network(width=width, depth=depth)
    if path.exists():
        with safe_open(path, "pt") as file:
            stored_recipe_json = (file.metadata() or {}).get("training")
            state = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118
        check_training_settings(path, stored_recipe_json, recipe_json)
        vit.load_state_dict(state)
        return vit.eval()
    start_time = time.monotonic()
    training.fit(vit, digits)
    content = safetensors.torch.save(vit.state_dict(), metadata={"training": recipe_json})
    write_output(str(path), content)
    print(f"{path}: trained for {training.steps} steps in {time.monotonic() - start_time:.0f} s")
    return vit


def measure_accuracy(vit: VisionTransformer, images_nHW: np.ndarray, labels_n: np.ndarray) -> float:
    """Measure the top-1 accuracy on whole uint8 composites."""
    with torch.inference_mode():
        batches = torch.from_numpy(images_nHW).split(EVALUATION_BATCH_SIZE)
        prediction_n = torch.cat([vit(normalise_composites(batch)).argmax(1) for batch in batches])
    return float((prediction_n.numpy() == labels_n).mean())


def _forward_visible_tiles(
    vit: VisionTransformer, x_BCHW: Tensor, visible_B4: np.ndarray
) -> Tensor:
    """Return the logits from only the visible tiles. Each image must have equally many."""
    n_images = len(x_BCHW)
    tokens_BLD = vit._pos_embed(vit.patch_embed(x_BCHW))
    class_token_B1 = torch.zeros(n_images, 1, dtype=torch.int64)
    tile_tokens_BL = torch.from_numpy(visible_B4).nonzero()[:, 1].view(n_images, -1) + 1
    indices_BL = torch.cat([class_token_B1, tile_tokens_BL], 1)
    visible_BLD = tokens_BLD[torch.arange(n_images)[:, None], indices_BL]
    return vit.forward_head(vit.norm(vit.blocks(visible_BLD)))


def _iterate_with_progress(n_steps: int, losses: list[float]) -> Iterator[int]:
    """Yield the step numbers, and show the last loss that the caller has appended to `losses`.

    A terminal gets a progress bar. Otherwise a line is printed every `PROGRESS_INTERVAL_S`.
    """
    bar = open_progress_bar(range(n_steps), unit="step")
    last_print_time = time.monotonic()
    for step in bar:
        yield step
        if not bar.disable:
            bar.set_description(f"loss {losses[-1]:.3f}", refresh=False)
        elif step == n_steps - 1 or time.monotonic() - last_print_time > PROGRESS_INTERVAL_S:
            last_print_time = time.monotonic()
            print(f"step {step + 1}/{n_steps}, loss {losses[-1]:.3f}", file=sys.stderr, flush=True)
