"""Measure the speed of a model, so that a command can predict how long a run takes."""

import math
import time

import torch

from ..core.system.devices import wait_for_device
from ..models import Model
from ..models.layers import make_example_image

TIMED_BATCH_SIZE = 8
MIN_TIMING_S = 1.0
"""Batches are timed until this much time has passed. At least two batches are timed."""


def measure_seconds_per_forward(model: Model, n_forwards: float = math.inf) -> float:
    """Time small batches of an example image, and return the seconds for one image.

    The fastest batch counts, because other programs may slow down some of the batches. If
    the run has only `n_forwards` passes, the timing takes no more than a hundredth of them.
    """
    image_1CHW = make_example_image(model.preprocessing["input_size"])[:1]
    x_BCHW = image_1CHW.expand(TIMED_BATCH_SIZE, -1, -1, -1).to(model.device, model.dtype)
    durations: list[float] = []
    max_batches = n_forwards / 100 / TIMED_BATCH_SIZE
    with torch.inference_mode():
        while len(durations) < 2 or (
            sum(durations) < MIN_TIMING_S and len(durations) < max_batches
        ):
            start = time.monotonic()
            model.logits(x_BCHW)
            wait_for_device(model.device)
            durations.append(time.monotonic() - start)
    return min(durations) / TIMED_BATCH_SIZE
