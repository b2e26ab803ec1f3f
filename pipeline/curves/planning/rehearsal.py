"""Compute the rows of one method for a few real images, and measure what that takes."""

import time
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from ...attribution.methods.heatmaps import CostedHeatmap
from ...core.counters import Counters
from ...inference.engine import Engine, Request, map_requests
from ...inference.engine.memory import PeakMemory
from ...inference.game.session import CoroutineCost
from ...studies.base.work import Row
from ..kept_heatmaps import HeatmapStore, encode_heatmaps
from ..work import CurvesWork, PreparedImage


class Wave(NamedTuple):
    """The cost of some images that were computed together."""

    n_images: int
    forwards: int
    seconds: float


@dataclass
class _MeasuringStore(HeatmapStore):
    """Adds up the size of the heatmaps that a run would keep, and writes nothing."""

    n_bytes: int = 0

    def write(self, name: str, heatmaps: Sequence[CostedHeatmap], cost: CoroutineCost) -> None:
        self.n_bytes += len(encode_heatmaps(heatmaps, cost))


@dataclass
class Rehearsal:
    """The images that one method has computed so far. `SHARED` only classifies them.

    Attributes:
        uses_gradients: Whether any of its passes needs a gradient, and thus always runs in fp32.
    """

    work: CurvesWork
    method: str
    waves: list[Wave] = field(default_factory=list)
    rows_by_image: list[list[Row]] = field(default_factory=list)
    uses_gradients: bool = False

    def __post_init__(self):
        nowhere: Any = None
        self._store = _MeasuringStore(nowhere, nowhere, [])
        self.work = replace(self.work, heatmap_stores={self.method: self._store})
        self._engine = Engine(self.work.model, counts_flops=False)
        self._peak_memory = PeakMemory(self.work.model.device)

    def run_wave(self, images: Sequence[PreparedImage], deadline: float) -> bool:
        """Compute some images together, and return whether they have finished by the deadline."""
        work, engine = self.work, self._engine
        requested = [
            row for row in work.expected_rows if work.results[row[0]].method == self.method
        ]
        started_at, before = time.monotonic(), replace(engine.counters)
        rows_by_image: list[list[Row]] = []
        for image in images:
            task = map_requests(work.compute_rows(image, requested, {}), self._note_gradients)
            engine.add(task, rows_by_image.append)
        while engine.step() and time.monotonic() < deadline:
            pass
        if len(rows_by_image) < len(images):
            return False
        spent = engine.counters - before
        # Several workers keep a GPU busy, but a CPU must also do the work between the passes.
        host_s = time.monotonic() - started_at if work.model.device.type == "cpu" else 0.0
        self.waves.append(Wave(len(images), spent.forwards, max(spent.seconds, host_s)))
        self.rows_by_image += rows_by_image
        return True

    @property
    def counters(self) -> Counters:
        """All work so far, including that of an unfinished wave."""
        return self._engine.counters

    @property
    def forwards(self) -> float:
        """The mean number of forward passes of an image."""
        return sum(wave.forwards for wave in self.waves) / len(self.rows_by_image)

    @property
    def seconds(self) -> float:
        """The mean time of an image. The largest wave has the batches most like those of a run."""
        wave = max(reversed(self.waves), key=lambda wave: wave.n_images)
        return self.forwards * wave.seconds / max(1, wave.forwards)

    @property
    def heatmap_bytes(self) -> float:
        """The mean size of an image's kept heatmaps."""
        return self._store.n_bytes / len(self.rows_by_image)

    def measure_peak_bytes(self) -> int:
        """Return the most memory that a batch has needed in addition to the model."""
        return self._peak_memory.measure_bytes()

    def _note_gradients(self, request: Request) -> Request:
        self.uses_gradients |= getattr(request.program, "gradients", False)
        return request
