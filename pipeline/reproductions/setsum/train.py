"""Train the Set-Sum classifier: cross-entropy on composites drawn anew at each step. Other small
networks go down their slopes as it does, by `Descent`."""

import json
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import numpy as np
import safetensors.torch
import torch
from safetensors import safe_open
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor, nn
from torch.nn.functional import cross_entropy
from tqdm import tqdm

from pipeline.errors import UsageError
from pipeline.reproductions.setsum.digits import N_CLASSES, N_TILES, Digits, compute_set_sum
from pipeline.reproductions.setsum.model import build_network, normalise_composites
from pipeline.storage import Storage

WARM_UP = 0.1


class OneCycleOptimiser:
    """AdamW, a linear warm-up and a cosine; gradients are clipped."""

    def __init__(
        self, weights: Iterable[nn.Parameter], *, steps: int, rate: float, weight_decay: float
    ):
        self._weights = list(weights)
        self._optimiser = torch.optim.AdamW(self._weights, lr=rate, weight_decay=weight_decay)
        self._schedule = torch.optim.lr_scheduler.OneCycleLR(
            self._optimiser, rate, total_steps=steps + 1, pct_start=WARM_UP
        )

    def step(self, loss: Tensor) -> float:
        """Go down the slope of a loss; what it is."""
        self._optimiser.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(self._weights, 1.0)
        self._optimiser.step()
        self._schedule.step()
        return loss.item()


@contextmanager
def use_one_thread() -> Iterator[None]:
    """Kernels of small networks gain nothing from more, which wait for each other on busy cores;
    and sums do not depend on the number of cores."""
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        yield
    finally:
        torch.set_num_threads(threads)


SECONDS_PER_LINE = 10.0


@dataclass(frozen=True, kw_only=True)
class SetSumTraining:
    """AdamW, a linear warm-up and a cosine.

    `softness`: the target of set-sum s is p_k ~ exp(-|k - s| / softness), so that a nearer sum has
    higher log-odds and the game of partial composites is, up to its scale, Set-Sum itself; with 0,
    the plain label, the log-odds of sums that the model rules out are noise to a search.
    `blanking`: also drop random tiles, the label then being the set-sum of those that remain, so
    that the model knows partial composites; without it, it sees whole ones only.
    """

    steps: int = 3500
    batch: int = 128
    rate: float = 1e-3
    weight_decay: float = 0.05
    softness: float = 1.0
    blanking: bool = True
    seed: int = 0

    def fit(self, vit: VisionTransformer, digits: Digits) -> list[float]:
        """Train in place; returns the loss of each step."""
        targets_KK, losses = build_soft_targets(self.softness), list[float]()
        with use_one_thread():
            weights = vit.parameters()
            descent = OneCycleOptimiser(
                weights, steps=self.steps, rate=self.rate, weight_decay=self.weight_decay
            )
            rng = np.random.default_rng([self.seed, 1])
            vit.train()
            for _ in _told(self.steps, losses):
                images_BHW, digits_B4 = digits.draw_composites(self.batch, rng)
                visible_B4 = self._visible(rng)
                logits_BK = _forward_visible_tiles(
                    vit, normalise_composites(torch.from_numpy(images_BHW)), visible_B4
                )
                loss = cross_entropy(logits_BK, targets_KK[compute_set_sum(digits_B4, visible_B4)])
                losses.append(descent.step(loss))
            vit.eval()
        return losses

    def _visible(self, rng: np.random.Generator) -> np.ndarray:
        """Which tiles the step's composites show, (B, 4); as many in each, so that they batch."""
        count = int(rng.integers(1, N_TILES + 1)) if self.blanking else N_TILES
        order_B4 = rng.random((self.batch, N_TILES)).argsort(1)
        return order_B4 < count


def build_soft_targets(softness: float) -> Tensor:
    """Row s is the target distribution of set-sum s, (K, K): see `Training`."""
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
    """The classifier that these settings make, trained unless `path` holds it already.

    Raises UsageError where `path` holds one that was made otherwise.
    """
    made = {"width": width, "depth": depth, "test_share": test_share} | asdict(training)
    recorded = json.dumps(made, sort_keys=True)
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(training.seed)
        vit = build_network(width=width, depth=depth)
    if path.exists():
        with safe_open(path, "pt") as file:
            known = (file.metadata() or {}).get("training")
            state = {name: file.get_tensor(name) for name in file.keys()}  # noqa: SIM118
        check_training_settings(path, known, recorded)
        vit.load_state_dict(state)
        return vit.eval()
    started = time.monotonic()
    training.fit(vit, digits)
    content = safetensors.torch.save(vit.state_dict(), metadata={"training": recorded})
    Storage(str(path.parent)).write(str(path), content)
    print(f"{path}: {training.steps} steps in {time.monotonic() - started:.0f} s")
    return vit


def check_training_settings(place: Path, known: Any, asked: Any) -> None:
    """Say that a network is there. Raises UsageError where it was trained otherwise."""
    if known != asked:
        raise UsageError(
            f"{place} was trained with {known}, not {asked}; give those settings or a new out="
        )
    print(f"{place} is there")


def measure_accuracy(vit: VisionTransformer, images_nHW: np.ndarray, labels_n: np.ndarray) -> float:
    """Share of whole composites whose prediction is the label."""
    with torch.inference_mode():
        parts = torch.from_numpy(images_nHW).split(1024)
        prediction_n = torch.cat([vit(normalise_composites(part)).argmax(1) for part in parts])
    return float((prediction_n.numpy() == labels_n).mean())


def _forward_visible_tiles(
    vit: VisionTransformer, x_BCHW: Tensor, visible_B4: np.ndarray
) -> Tensor:
    """Logits with the hidden tiles' tokens dropped; every row shows as many tiles."""
    tokens_BLD = vit._pos_embed(vit.patch_embed(x_BCHW))
    kept_BL = torch.from_numpy(visible_B4).nonzero()[:, 1].view(len(x_BCHW), -1) + 1
    kept_BL = torch.cat([torch.zeros(len(x_BCHW), 1, dtype=torch.int64), kept_BL], 1)
    rows_B1 = torch.arange(len(x_BCHW))[:, None]
    return vit.forward_head(vit.norm(vit.blocks(tokens_BLD[rows_B1, kept_BL])))


def _told(steps: int, losses: list[float]) -> Iterator[int]:
    """Count steps on a bar, or where there is no terminal in a line now and then."""
    bar = tqdm(range(steps), unit="step", dynamic_ncols=True, disable=not sys.stderr.isatty())
    told = time.monotonic()
    for step in bar:
        yield step
        last = step == steps - 1
        if not bar.disable:
            bar.set_description(f"loss {losses[-1]:.3f}", refresh=False)
        elif last or time.monotonic() - told > SECONDS_PER_LINE:
            told = time.monotonic()
            print(f"step {step + 1}/{steps}, loss {losses[-1]:.3f}", file=sys.stderr, flush=True)
