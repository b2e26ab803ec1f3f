"""Choose how many images an engine works on at once, from the requests that really arrive."""

import math
import time
from collections.abc import Callable

import torch

from ...core.system.allocation import measure_free_memory
from ...core.system.devices import release_cached_memory
from ...models import Model
from .batching import GPU_QUEUED_BATCHES, MAX_IMAGES_IN_FLIGHT, Engine

MAX_IMAGES_ON_GPU = 512
FIRST_IMAGES_ON_GPU = 16
MAX_UNSAVED_WORK_S = 120.0
"""The images in flight together take at most this long, which bounds what a kill can lose."""
COPIES_PER_IMAGE = 6
"""The pixels, the players and the fills of an image take about this many times its tensor."""
SEARCH_BYTES_PER_IMAGE = 2**20
MEMORY_FRACTION = 0.25
"""The part of the free memory that the images in flight may take. Batches need the rest."""
RECOVERY_PER_IMAGE = 1 / 16
"""After memory has run out, each finished image raises the ceiling by this much."""


class ImageLimit:
    """A given number of images in flight, which is lowered only while memory is short."""

    def __init__(self, n_images: int):
        self._n_wanted = n_images
        self._ceiling = math.inf

    @property
    def n_images(self) -> int:
        """The number of images that may be in flight now."""
        return max(1, int(min(self._n_wanted, self._ceiling)))

    def record_finished_image(self) -> None:
        """Adjust the limit after an image has got its rows."""
        self._ceiling += RECOVERY_PER_IMAGE

    def record_out_of_memory(self, n_images: int) -> None:
        """Allow only half of a number of images that did not fit into memory."""
        self._ceiling = max(1, min(self._ceiling, n_images // 2))


class AdaptiveImageLimit(ImageLimit):
    """Allows as many images as fill the batches, within the memory and `MAX_UNSAVED_WORK_S`.

    The cost of an image is unknown at first, so the limit starts low. It at most doubles with each
    finished image.

    Args:
        engine: The engine, whose counters must start together with this limit.
        n_planned: The images that fill the batches if all make their smallest request.
        max_images: The images for which there is memory.
        clock: Returns the time in seconds.
    """

    def __init__(
        self,
        engine: Engine,
        n_planned: int,
        max_images: int,
        clock: Callable[[], float] = time.monotonic,
    ):
        on_gpu = engine.model.uses_gpu_batching
        super().__init__(min(n_planned, max_images, FIRST_IMAGES_ON_GPU if on_gpu else 1))
        self._engine = engine
        self._n_planned = n_planned
        self._max_images = min(max_images, MAX_IMAGES_ON_GPU if on_gpu else MAX_IMAGES_IN_FLIGHT)
        self._wanted_tokens = (GPU_QUEUED_BATCHES if on_gpu else 2) * engine.tokens_per_batch
        self._clock = clock
        self._started_at = clock()

    def record_finished_image(self) -> None:
        """Choose the limit anew from the mean size of a request and the mean cost of an image."""
        super().record_finished_image()
        counters = self._engine.counters
        if not (counters.tokens and counters.images):
            return
        n_filling = math.ceil(self._wanted_tokens * counters.requests / counters.tokens)
        # The images in flight may have cost more already than the finished images did in all.
        forwards_per_image = max(
            counters.finished / counters.images,
            (counters.forwards - counters.finished) / max(1, self._engine.in_flight),
        )
        image_s = forwards_per_image * (self._clock() - self._started_at) / counters.forwards
        self._n_wanted = min(
            max(n_filling, self._n_planned),
            int(MAX_UNSAVED_WORK_S / max(image_s, 1e-6)),
            self._max_images,
            2 * self.n_images,
        )


def measure_usable_memory(model: Model, host_share: float = 1.0, gpu_share: float = 1.0) -> float:
    """Return a worker's share of the free bytes of the host, or of its GPU if that is less."""
    free_bytes = host_share * measure_free_memory()
    if model.device.type != "cuda":
        return free_bytes
    release_cached_memory(model.device)
    return min(free_bytes, gpu_share * torch.cuda.mem_get_info(model.device)[0])


def count_fitting_images(model: Model, free_bytes: float) -> int:
    """Estimate how many images in flight fit into memory beside their batches."""
    tensor_bytes = 4 * math.prod(model.preprocessing["input_size"])
    image_bytes = COPIES_PER_IMAGE * tensor_bytes + SEARCH_BYTES_PER_IMAGE
    return max(1, int(MEMORY_FRACTION * free_bytes / image_bytes))
