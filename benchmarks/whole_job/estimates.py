"""Time RISE's table and mean curves with `curve_points`, beside Captum with Quantus.

    pixel-quorum run /data/imagenet-val model=mobilenetv3_small_100 'methods=[gradcam]' \\
        'metrics=[rise]' out=runs/whole
    python -m benchmarks.whole_job.estimates /data/imagenet-val runs/whole --images 500

The given runs have whole curves. They name the model and the methods, and they decide two numbers:
the fewest points that widen no interval of a mean by more than 10%, and the fewest fixed steps that
bias no mean AUC by more than 0.001. The peer then runs with RISE's 224 steps, with those fewest
steps, and with as many passes as we make.

The four processes run at the same time with one thread each, so that any load affects all of them,
and their CPU seconds are compared. Ours is `pixel-quorum run` without Ray, with its start, its
checks, the report and offline W&B. The peer gets only enough images for about half of our passes,
and its time after the start is scaled to our number of images.

The manual's bias and widening are from the whole curves of 502 images for Grad-CAM, and of 60
images for input x gradient.
"""

import argparse
import json
import math
import os
import shutil
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import torch

from benchmarks.attribution.curve_points import estimate_at_all_offsets
from benchmarks.support.commands import measure_command
from benchmarks.support.turns import describe_machine
from benchmarks.whole_job.peer import BATCH_SIZE, FIRST_IMAGES, WHOLE_STEPS

ROOT = Path(__file__).resolve().parents[2]
N_STEPS = WHOLE_STEPS["rise"]
MAX_WIDENING, MAX_BIAS = 0.1, 0.001
CANDIDATE_POINTS = (4, 8, 16, 32, 56)
"""These divide the steps, so that the peer can make as many passes."""
Curves = dict[tuple[str, str], list[dict]]
"""The rows of each method and objective."""


def read_whole_curves(runs: Sequence[Path]) -> Curves:
    """Read the curves that have RISE's steps."""
    curves: Curves = {}
    columns = ["model", "method", "objective", "fraction", "probability", "auc_probability"]
    for run in runs:
        for row in pq.read_table(run / "results", columns=columns).to_pylist():
            if len(row["fraction"] or ()) == N_STEPS + 1:
                curves.setdefault((row["method"], row["objective"]), []).append(row)
    return curves


def measure_widening(curves: Curves, points: int) -> float:
    """Return by what fraction the estimates widen the interval of a mean AUC, at most."""
    estimates = (estimate_at_all_offsets(rows, points) for rows in curves.values())
    return max(auc_nK.std() / auc_nK.mean(1).std() - 1 for auc_nK in estimates)


def measure_bias(curves: Curves, n_steps: int) -> float:
    """Return the largest error that the peer's fixed steps cause in a mean AUC."""
    kept = np.concatenate([np.arange(0, N_STEPS, math.ceil(N_STEPS / n_steps)), [N_STEPS]])
    errors = []
    for (_, objective), rows in curves.items():
        mean_G = np.mean([row["probability"] for row in rows], 0)
        mean_G = mean_G[::-1] if objective == "insertion" else mean_G  # As the peer computes it.
        errors.append(abs(np.trapezoid(mean_G[kept], kept) - np.trapezoid(mean_G)) / N_STEPS)
    return max(errors)


def read_estimates(out: Path) -> dict[str, dict[str, float]]:
    """Return our AUCs, and fail unless the rows and the mean curves are estimates."""
    rows = pq.read_table(out / "results").to_pylist()
    is_estimate = pq.read_table(out / "curves.parquet")["is_estimate"].to_pylist()
    if not (all(row["stride"] for row in rows) and is_estimate and all(is_estimate)):
        raise SystemExit("curve_points had no effect, or gave no mean curves.")
    aucs: dict[str, dict[str, float]] = {}
    for row in rows:
        aucs.setdefault(f"{row['method']} {row['objective']}", {})[row["key"]] = row["value"]
    return aucs


def main() -> None:
    """Print the two numbers, the CPU time of each run, and our speed."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("whole", type=Path, nargs="+", help="Runs of one model with whole curves.")
    parser.add_argument("--images", type=int, default=500, help="The number of images.")
    parser.add_argument("--points", type=int, help="Our points, instead of the fewest.")
    parser.add_argument("--out", type=Path, default=Path("runs/whole-job/estimates"))
    options = parser.parse_args()
    data, out, n_images = str(options.data.resolve()), options.out.resolve(), options.images
    shutil.rmtree(out / "ours", ignore_errors=True)
    out.mkdir(parents=True, exist_ok=True)
    print(describe_machine(torch.device("cpu")))

    curves = read_whole_curves(options.whole)
    (model,) = {rows[0]["model"] for rows in curves.values()}
    methods = sorted({method for method, _ in curves})
    widening = {
        x: measure_widening(curves, x) for x in filter(None, (*CANDIDATE_POINTS, options.points))
    }
    points = options.points or min(x for x in widening if widening[x] <= MAX_WIDENING)
    fewest_steps = next(x for x in range(1, N_STEPS + 1) if measure_bias(curves, x) <= MAX_BIAS)
    print("Wider intervals:", *(f"{x} points {share:+.1%};" for x, share in widening.items()))

    commands = {
        "ours": [
            *(
                "pixel_quorum.jobs.run",
                data,
                f"model={model}",
                f"methods=[{','.join(methods)}]",
                "metrics=[rise]",
            ),
            *(f"curve_points={points}", f"dataset.limit={n_images}", f"out={out / 'ours'}"),
            *("cluster.actors=0", "cluster.threads=1", FIRST_IMAGES),
        ]
    }
    peer_images = {}
    for n_steps in (N_STEPS, fewest_steps, points + 1):
        n_batches = math.ceil(n_images * (points + 1) / n_steps / BATCH_SIZE / 2)
        peer_images[n_steps] = min(n_images, n_batches * BATCH_SIZE)
        arguments = (data, peer_images[n_steps], "rise", n_steps, out / f"{n_steps}.json")
        commands[str(n_steps)] = [
            *("benchmarks.whole_job.peer", *map(str, arguments)),
            *("--model", model, "--methods", *methods),
        ]
    variables = dict.fromkeys(("OMP_NUM_THREADS", "MKL_NUM_THREADS"), "1")
    variables["PYTHONPATH"] = os.pathsep.join(filter(None, [str(ROOT), os.getenv("PYTHONPATH")]))

    def measure(name: str) -> float:
        times = measure_command(ROOT, commands[name], out / f"{name}.log", variables=variables)
        return times["cpu_s"]["end"]

    with ThreadPoolExecutor(len(commands)) as pool:
        cpu_s = dict(zip(commands, pool.map(measure, commands), strict=True))

    estimates = read_estimates(out / "ours")
    print(f"{model}, {', '.join(methods)}, {n_images} images")
    print(f"ours with {points} points: {cpu_s['ours']:.0f} CPU s")
    for n_steps, n_measured in peer_images.items():
        result = json.loads((out / f"{n_steps}.json").read_bytes())
        scaled_s = cpu_s[str(n_steps)] + result["work_cpu_s"] * (n_images / n_measured - 1)
        difference = max(
            abs(np.mean([estimates[name][key] - auc for key, auc in aucs.items()]))
            for name, aucs in result["aucs"].items()
        )
        print(
            f"peer with {n_steps} steps: {scaled_s:.0f} CPU s from {n_measured} images, our speed "
            f"{scaled_s / cpu_s['ours']:.2f}, its bias {measure_bias(curves, n_steps):.4f}, "
            f"largest difference of a mean on those images {difference:.4f}"
        )


if __name__ == "__main__":
    main()
