"""The command line of the benchmark."""

import argparse
import json
import shutil
from pathlib import Path

import numpy as np
import torch
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES

from benchmarks import whole_job
from benchmarks.support.commands import Results, measure_command
from benchmarks.support.turns import describe_machine
from benchmarks.whole_job.peer import METHODS, WHOLE_STEPS

ROOT = Path(__file__).resolve().parents[2]
SIDES = ("ours_few", "ours_without_ray_few", "peer_few", "ours", "peer")
Aucs = dict[str, dict[str, float]]
"""The AUC of each image's key, by method and objective."""


def build_command(side: str, options: argparse.Namespace, result: Path) -> list[str]:
    """Return the module and the arguments of one run."""
    data, has_few_points = str(options.data.resolve()), side.endswith("_few")
    if side.startswith("peer"):
        n_steps = options.points + 1 if has_few_points else WHOLE_STEPS[options.metric]
        arguments = (data, options.images, options.metric, n_steps, result)
        return ["benchmarks.whole_job.peer", *map(str, arguments)]
    return [
        *("jobs.run", data, "model=resnet18", f"methods=[{','.join(METHODS)}]"),
        *(f"judge={options.metric}", f"dataset.limit={options.images}", f"out={result}"),
        f"curve_points={options.points if has_few_points else 'null'}",
        *(["cluster.actors=0"] if "without_ray" in side else []),
        *options.set,
    ]


def read_aucs(side: str, result: Path) -> Aucs:
    """Read the result of one run, and fail if `curve_points` had no effect."""
    if side.startswith("peer"):
        return json.loads(result.read_bytes())
    aucs: Aucs = {}
    columns = ["key", "method", "objective", "value", "stride"]
    for row in RunDir(str(result), CURVES).read(columns, status="ok").to_pylist():
        if side.endswith("_few") and row["stride"] is None:
            raise SystemExit("curve_points had no effect. Give fewer --points.")
        aucs.setdefault(f"{row['method']} {row['objective']}", {})[row["key"]] = row["value"]
    return aucs


def print_differences(aucs: Aucs, reference: Aucs) -> None:
    """Compare a run with the peer's, for each method and objective."""
    for name, by_key in sorted(reference.items()):
        own_n, reference_n = np.array([(aucs[name][key], auc) for key, auc in by_key.items()]).T
        difference_n = own_n - reference_n
        widening = own_n.std() / reference_n.std() - 1
        print(
            f"  {name}: mean {own_n.mean():.4f} ({difference_n.mean():+.4f}), largest difference "
            f"{abs(difference_n).max():.4f}, standard error {widening:+.0%}"
        )


def main() -> None:
    """Print the time of each run, its speed against the peer, and the agreement of the AUCs."""
    parser = argparse.ArgumentParser(
        description=whole_job.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("--images", type=int, default=100, help="The number of images.")
    parser.add_argument("--metric", choices=WHOLE_STEPS, default="regions")
    parser.add_argument("--points", type=int, default=4, help="The inner points of a short curve.")
    parser.add_argument("--out", type=Path, default=Path("runs/whole-job"))
    parser.add_argument("--set", nargs="*", default=[], help="Further settings of our runs.")
    parser.add_argument("--few-only", action="store_true", help="Skip the whole curves.")
    options = parser.parse_args()
    out = options.out.resolve() / f"{options.metric}-{options.images}"
    out.mkdir(parents=True, exist_ok=True)
    print(describe_machine(torch.device("cpu")))
    results = Results(out / "benchmark.json")
    times, aucs = {}, {}
    sides = [side for side in SIDES if side.endswith("_few") or not options.few_only]
    reference = sides[-1]
    for side in sides:
        name = side.replace("few", str(options.points))
        if name not in results:
            shutil.rmtree(out / name, ignore_errors=True)
        command = build_command(side, options, out / name)
        result = results.compute_once(name, measure_command, ROOT, command, out / f"{name}.log")
        times[side] = result["wall_s"]["end"], result["cpu_s"]["end"]
        aucs[side] = read_aucs(side, out / name)
    for side, (wall_s, cpu_s) in times.items():
        speed = times[reference][0] / wall_s
        print(f"{side}: {wall_s:.0f} s, {cpu_s:.0f} CPU s, speed {speed:.2f}")
        if side != reference:
            print_differences(aucs[side], aucs[reference])


if __name__ == "__main__":
    main()
