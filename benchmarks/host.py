"""Measure the host's work for complete insertion and deletion searches, with a free model.

    python -m benchmarks.host  # One core, 14 x 14 players, 8 images in flight.

A null model answers every batch at once with random logits. It has only two classes, which keeps
the readout small, and its rows count as many tokens as under token dropping. The remaining time is
what the host spends on each image: building coalitions and batches, distributing answers, picking
players, and computing curves and rows. A GPU hides this work only while the GPU's own work takes
longer. The benchmark needs only torch, timm and numpy.
"""

import argparse
import time
from collections import defaultdict
from collections.abc import Generator
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch
from torch import Tensor

from pipeline.attribution.methods import Attribution, MethodCoroutine
from pipeline.attribution.methods.fast import Fast
from pipeline.attribution.methods.subset import Subset
from pipeline.attribution.metrics.regions import Regions
from pipeline.attribution.scores.target import Target
from pipeline.attribution.searches.greedy import Greedy
from pipeline.curves.work import CurvesWork, PreparedImage
from pipeline.data import Sample
from pipeline.data.shards import Shards
from pipeline.inference.engine import Engine, Task
from pipeline.inference.game import Game, Objective
from pipeline.inference.masking import ImageCoalitions
from pipeline.inference.masking.token_drop import count_row_tokens
from pipeline.inference.players import View
from pipeline.inference.players.patch_grid import PatchGrid
from pipeline.models import Model

PATCH_PIXELS = 16
RANDOM_LOGITS_BK = torch.randn(1 << 16, 2, generator=torch.Generator().manual_seed(0))
SEARCH_STAGE = "search"
METRIC_STAGE = "metric and row"


class _StageTimer:
    """A stopwatch for nested coroutines, which counts each moment towards the innermost stage."""

    def __init__(self):
        self.seconds: defaultdict[str, float] = defaultdict(float)
        self._counted_seconds = 0.0

    def wrap(self, coroutine: Generator[Any, Any, Any], stage: str) -> Generator[Any, Any, Any]:
        """Run a coroutine, and add its time to a stage, except for nested wrapped coroutines."""
        reply = None
        while True:
            start = time.perf_counter()
            counted_before = self._counted_seconds
            try:
                query = coroutine.send(reply)
            except StopIteration as stop:
                return stop.value
            finally:
                elapsed = time.perf_counter() - start
                nested_seconds = self._counted_seconds - counted_before
                self.seconds[stage] += elapsed - nested_seconds
                self._counted_seconds = counted_before + elapsed
            reply = yield query


_TIMER = _StageTimer()


@dataclass(frozen=True, kw_only=True)
class _NullMasking:
    """A masking with the row lengths of token dropping, which never runs the model."""

    def begin(self, model: Model, image_CHW: Tensor, regions_HW: Tensor) -> np.ndarray:
        """Return the number of tokens of each player, which is 1."""
        return np.ones(int(regions_HW.max()) + 1, dtype=np.float32)

    def prepare(self, model: Model, tokens_N: np.ndarray) -> Generator[Any, Any, Any]:
        """Return the token counts unchanged, without a request to the engine."""
        yield from ()
        return tokens_N

    def lengths(self, model: Model, prepared: Any, coalitions_CN: Tensor) -> int | np.ndarray:
        """Return the number of visible tokens of each row, plus one class token."""
        return count_row_tokens(prepared, coalitions_CN, prefix=1)

    def encode(self, model: Model, parts: list[ImageCoalitions]) -> Tensor:
        """Return precomputed random features for each row."""
        return RANDOM_LOGITS_BK[: sum(map(len, parts))]


class _NullNetwork(torch.nn.Module):
    """A network without a classifier layer, so that its features are used as its logits."""

    def __init__(self):
        super().__init__()
        self.weight = torch.nn.Parameter(torch.zeros(1))

    def forward(self, x_BCHW: Tensor) -> Tensor:
        """Return the first two values of each image as its logits."""
        return x_BCHW.flatten(1)[:, :2]


@dataclass(frozen=True, kw_only=True)
class _TimedSearch(Subset):
    """A search method whose host time is recorded."""

    def explain(self, game: Game) -> MethodCoroutine:
        """Run the search, and count its time towards the search stage."""
        return _TIMER.wrap(super().explain(game), SEARCH_STAGE)


@dataclass(frozen=True, kw_only=True)
class _TimedFast(Fast):
    """`moxi_fast`, whose host time is recorded. Its probes cannot look into the null model."""

    def explain(self, game: Game) -> MethodCoroutine:
        """Run the searches, and count their time towards the search stage."""
        return _TIMER.wrap(super().explain(game), SEARCH_STAGE)


@dataclass(frozen=True, kw_only=True)
class _TimedMetric(Regions):
    """The default metric, whose host time is recorded."""

    def judge(
        self, attribution: Attribution, objective: Objective, game: Game
    ) -> Generator[Any, Any, dict[str, Any]]:
        """Compute the curve, and count its time towards the metric stage."""
        return _TIMER.wrap(super().judge(attribution, objective, game), METRIC_STAGE)


def build_null_work(grid: int, is_exact: bool = True) -> CurvesWork:
    """Build the evaluation that a worker runs, with MoXI's two searches but no model or data.

    Its methods and its metric are wrapped in timers.
    """
    methods: dict[str, Any] = {
        "moxi_insertion": _TimedSearch(score=Target(visible="picked"), search=Greedy()),
        "moxi_deletion": _TimedSearch(score=Target(visible="others", sign=-1), search=Greedy()),
    }
    if not is_exact:
        methods = {"moxi_fast": _TimedFast()}
    side = PATCH_PIXELS * grid
    preprocessing = {"input_size": (3, side, side), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    fingerprints = dict.fromkeys(methods, "")
    masking: Any = _NullMasking()
    return CurvesWork(
        data=Shards(name="null", shards=[]),
        model=Model(module=_NullNetwork(), preprocessing=preprocessing),
        fingerprints=fingerprints,
        order_fingerprints=fingerprints,
        players=PatchGrid(grid=grid),
        masking=masking,
        curve_masking=masking,
        judge=_TimedMetric(),
        methods=methods,
        names={},
    )


def create_image_task(work: CurvesWork, image_index: int) -> Task:
    """Create the engine task for one blank image.

    The image is divided into players here, outside the timing, because a worker does that on its
    decoding threads.
    """
    sample = Sample(shard="null", key=str(image_index), encoded=b"", label=0)
    image_CHW = torch.zeros(work.model.preprocessing["input_size"])
    view = View(image_CHW, work.model.preprocessing, sample)
    regions_HW = work.players(view)
    masking_inputs = {work.masking: work.masking.begin(work.model, image_CHW, regions_HW)}
    image = PreparedImage(sample, view, regions_HW, masking_inputs)
    return _TIMER.wrap(work.compute_rows(image, work.expected_rows, {}), METRIC_STAGE)


def measure_stages(
    work: CurvesWork, engine: Engine, n_images: int, in_flight: int
) -> dict[str, float]:
    """Evaluate blank images once, and split the time into stages.

    The result is in seconds, with the total under `host`. The engine must be new.
    """
    tasks = [create_image_task(work, image_index) for image_index in range(n_images)]
    _TIMER.seconds.clear()
    wall_start = time.perf_counter()
    cpu_start = time.process_time()
    rows = [row for image_rows in engine.run(tasks, in_flight=in_flight) for row in image_rows]
    seconds = time.perf_counter() - wall_start
    cpu_seconds = time.process_time() - cpu_start
    assert len(rows) == 2 * n_images and all(row["status"] == "ok" for row in rows)
    stages = {stage: _TIMER.seconds[stage] for stage in (SEARCH_STAGE, METRIC_STAGE)}
    stages["launch"] = engine.counters.seconds
    stages["engine"] = seconds - sum(stages.values())
    return {"host": seconds, "host CPU": cpu_seconds} | stages


def main() -> None:
    """Print the time of each stage for one image, in the fastest of several repeats."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--images", type=int, default=16, help="The images in each repeat.")
    parser.add_argument("--in-flight", type=int, default=8, help="The images searched at once.")
    parser.add_argument("--grid", type=int, default=14, help="The patches along each side.")
    parser.add_argument(
        "--tokens", type=int, default=32768, help="The tokens of a batch (default: as on a GPU)."
    )
    parser.add_argument("--repeats", type=int, default=3, help="The number of measurements.")
    parser.add_argument("--fast", action="store_true", help="Use moxi_fast, not exact search.")
    options = parser.parse_args()
    torch.set_num_threads(1)
    work = build_null_work(options.grid, is_exact=not options.fast)
    repeats = []
    for _ in range(options.repeats):
        engine = Engine(work.model, tokens_per_batch=options.tokens)
        stages = measure_stages(work, engine, options.images, options.in_flight)
        repeats.append((stages, engine.counters))
    stages, counters = min(repeats, key=lambda repeat: repeat[0]["host"])
    print(
        f"{options.grid} x {options.grid} players, both objectives, {options.in_flight} in flight, "
        f"batches of {options.tokens} tokens, torch {torch.__version__}, one thread"
    )
    print(f"forwards/image {counters.forwards / options.images:.0f}")
    print(f"calls/image {counters.batches / options.images:.1f}")
    for stage, seconds in stages.items():
        print(f"{stage:14} {1e3 * seconds / options.images:7.1f} ms/image")


if __name__ == "__main__":
    main()
