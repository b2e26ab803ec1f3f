"""The command line of the benchmark."""

import argparse
import json
import shutil
from pathlib import Path

import numpy as np
import torch

from benchmarks import whole_job
from benchmarks.support.commands import Results, measure_command
from benchmarks.support.turns import describe_machine
from benchmarks.whole_job.peer import FIRST_IMAGES, METHODS, MODEL, WHOLE_STEPS
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES

ROOT = Path(__file__).resolve().parents[2]
SIDES = ("ours", "peer")
Aucs = dict[str, dict[str, float]]
"""The AUC of each image's key, by method and objective."""


def build_command(side: str, options: argparse.Namespace, result: Path) -> list[str]:
    """Return the module and the arguments of one run."""
    data = str(options.data.resolve())
    if side == "peer":
        arguments = (data, options.images, options.metric, WHOLE_STEPS[options.metric], result)
        return ["benchmarks.whole_job.peer", *map(str, arguments), "--model", options.model]
    return [
        *("pixel_quorum.jobs.run", data, f"model={options.model}", FIRST_IMAGES),
        f"methods=[{','.join(METHODS)}]",
        *(f"metrics=[{options.metric}]", f"dataset.limit={options.images}", f"out={result}"),
        *options.set,
    ]


def read_aucs(side: str, result: Path) -> Aucs:
    """Read the result of one run."""
    if side == "peer":
        return json.loads(result.read_bytes())["aucs"]
    aucs: Aucs = {}
    columns = ["key", "method", "objective", "value"]
    for row in RunDir(str(result), CURVES).read(columns, status="ok").to_pylist():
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
    parser.add_argument("--model", default=MODEL, help="A pretrained model of timm.")
    parser.add_argument("--metric", choices=WHOLE_STEPS, default="regions")
    parser.add_argument("--out", type=Path, default=Path("runs/whole-job"))
    parser.add_argument("--set", nargs="*", default=[], help="Further settings of our runs.")
    options = parser.parse_args()
    out = options.out.resolve() / f"{options.model}-{options.metric}-{options.images}"
    out.mkdir(parents=True, exist_ok=True)
    print(describe_machine(torch.device("cpu")))
    results = Results(out / "benchmark.json")
    times, aucs = {}, {}
    for side in SIDES:
        if side not in results:
            shutil.rmtree(out / side, ignore_errors=True)
        command = build_command(side, options, out / side)
        result = results.compute_once(side, measure_command, ROOT, command, out / f"{side}.log")
        times[side] = result["wall_s"]["end"], result["cpu_s"]["end"]
        aucs[side] = read_aucs(side, out / side)
    for side, (wall_s, cpu_s) in times.items():
        print(f"{side}: {wall_s:.0f} s, {cpu_s:.1f} CPU s")
    by_wall, by_cpu = np.divide(times["peer"], times["ours"])
    print(f"our speed-up: {by_wall:.2f} in wall time, {by_cpu:.2f} in CPU time")
    print_differences(aucs["ours"], aucs["peer"])


if __name__ == "__main__":
    main()
