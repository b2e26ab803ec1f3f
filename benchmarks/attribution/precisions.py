"""Measure what `engine.precision=mixed` does to the time and to every mean AUC of a run.

    python -m benchmarks.precisions runs/precisions /data/imagenet-val dataset.limit=100

The arguments after the output directory are those of `pixel-quorum run`. The run is computed in
this process, in fp32 and in mixed precision. A search can profit from the rounding under which it
has searched, so a third run scores the orders of the second in fp32. The changes are paired by
image, with 95% intervals. The program resumes, and times only the rows that it computes.

The time is that of the computation, without loading and checking the model. On a CPU, it is the
CPU time of one thread. `--fp16` gives a CPU the format of a GPU, which is slow without instructions
for it. `--no-rescoring` leaves out the third run.

The manual's table is from two commands for each model, one with `'metrics=[regions]'` and one with
`'metrics=[imputed]' curve_points=8`. Both precisions use the same points of the imputed curves. The
images had 224 x 224 pixels. ResNet-18 used the masking `zero`, and ViT-T/16 used `token_drop`.
"""

import argparse
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest.mock import patch

import numpy as np
import torch

from pixel_quorum.analysis.statistics.intervals import estimate_mean
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.system.devices import choose_device
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.inference.acceleration.passes import MIXED_DTYPES
from pixel_quorum.jobs import run
from pixel_quorum.runtime.run.workers.worker_core import WorkerCore

SETTINGS = ("cluster.actors=0", "cluster.threads=1", "tracking=disabled", "report=false")

Aucs = dict[tuple[str, str, str], dict[str, float]]
"""The AUC of each image, by metric, method and objective."""


@contextmanager
def time_computation(name: str) -> Iterator[None]:
    """Print how long the worker of a run in the block takes to begin, and then to compute."""
    clock = time.process_time if choose_device() == "cpu" else time.monotonic
    begin, times = WorkerCore.begin, []

    def begin_and_time(*arguments, **options) -> None:
        times.append(clock())
        begin(*arguments, **options)
        times.append(clock())

    with patch.object(WorkerCore, "begin", begin_and_time):
        yield
    if times:
        print(
            f"{name}: {times[1] - times[0]:.1f} s to begin, {clock() - times[1]:.1f} s to compute"
        )


def compute_aucs(out: Path, arguments: list[str]) -> Aucs:
    """Complete a run, and return its AUCs."""
    with time_computation(out.name):
        if status := run.main.run([*arguments, *SETTINGS, f"out={out}"]):
            raise SystemExit(status)
    directory = RunDir(str(out), CURVES)
    settings = directory.index_stored_settings()
    columns = ["fingerprint", "method", "objective", "shard", "key", "value"]
    aucs: Aucs = defaultdict(dict)
    for row in directory.read(columns).to_pylist():
        names = settings[row["fingerprint"]].metric_name, row["method"], row["objective"]
        aucs[names][f"{row['shard']}/{row['key']}"] = row["value"]
    return aucs


def format_change(full: dict[str, float], other: dict[str, float]) -> str:
    """Return the mean change of the images that both runs have, with its interval."""
    change_N = np.array([other[key] - full[key] for key in sorted(full.keys() & other.keys())])
    if not change_N.any():
        return "0"
    change = estimate_mean(change_N, within=(-1, 1))
    return f"{change.mean:+z.4f} [{change.low:+z.4f}, {change.high:+z.4f}]"


def main() -> None:
    """Print the times, and a row of a Markdown table for each metric, method and objective."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("out", type=Path, help="The directory for the run directories.")
    parser.add_argument("arguments", nargs="+")
    parser.add_argument("--fp16", action="store_true")
    parser.add_argument("--no-rescoring", action="store_true")
    options = parser.parse_args()
    out, arguments = options.out, options.arguments
    name = "fp16" if options.fp16 else "mixed"

    full = compute_aucs(out / "fp32", arguments)
    with ExitStack() as stack:
        if options.fp16:
            stack.enter_context(patch.dict(MIXED_DTYPES, cpu=torch.float16))
        mixed = compute_aucs(out / name, [*arguments, "engine.precision=mixed"])
    if all(format_change(full[names], aucs) == "0" for names, aucs in mixed.items()):
        raise SystemExit("engine.precision=mixed had no effect.")
    rescored: Aucs = {}
    if not options.no_rescoring:
        orders = [f"orders={out / name}", "methods=[moxi_fast]"]
        rescored = compute_aucs(out / f"{name}-rescored", [*arguments, *orders])

    print("| metric | method | objective | images | change | its orders, scored in fp32 |")
    for names, aucs in sorted(mixed.items()):
        cells = [
            format_change(full[names], x[names]) if names in x else "" for x in (mixed, rescored)
        ]
        print(f"| {' | '.join([*names, str(len(aucs)), *cells])} |")


if __name__ == "__main__":
    main()
