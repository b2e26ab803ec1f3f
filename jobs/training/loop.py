"""The shared parts of the training loops of small networks."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from pixel_quorum.errors import UsageError

WARM_UP_FRACTION = 0.1
MAX_GRADIENT_NORM = 1.0


class OneCycleOptimiser:
    """AdamW with gradient clipping and a learning rate that warms up and then decays."""

    def __init__(
        self, weights: Iterable[nn.Parameter], *, steps: int, rate: float, weight_decay: float
    ):
        """Plan a schedule for `steps` calls of `step`, with `rate` as the highest learning rate."""
        self._weights = list(weights)
        self._optimiser = torch.optim.AdamW(self._weights, lr=rate, weight_decay=weight_decay)
        self._schedule = torch.optim.lr_scheduler.OneCycleLR(
            self._optimiser, rate, total_steps=steps + 1, pct_start=WARM_UP_FRACTION
        )

    def step(self, loss: Tensor) -> float:
        """Update the weights, advance the learning rate, and return the value of the loss."""
        self._optimiser.zero_grad()
        loss.backward()
        torch.nn.utils.clip_grad_norm_(self._weights, MAX_GRADIENT_NORM)
        self._optimiser.step()
        self._schedule.step()
        return loss.item()


def check_training_settings(path: Path, stored: Any, requested: Any) -> None:
    """Print that an existing network is reused, or raise UsageError if its settings differ."""
    if stored != requested:
        raise UsageError(
            f"{path} was trained with {stored}, but this command requests {requested}. Use the "
            "same settings, or set out to a new directory."
        )
    print(f"{path} is already trained.")
