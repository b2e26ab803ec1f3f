"""Time four jobs with MobileNetV3-Small, and split their CPU time into the model and the rest.

    python -m benchmarks.overhead imagenette/images runs/overhead --images 8

The jobs are the default `run`, which is the README's command, the table of recommended metrics, the
README's call of `compare_methods`, and `explain`. Each starts as a new process with an empty run
directory, and computes with one thread. The total covers all its processes. A sampling profiler
splits it into parts, of which the model's is all forward and backward passes. Use `--ray` only on
an idle machine, because Ray's services take CPU time for as long as the job lasts. This program
needs Linux.
"""

import argparse
import json
import re
import shutil
from collections import defaultdict
from pathlib import Path

from benchmarks.overhead.calls import MODEL
from benchmarks.support.commands import ROOT, measure_command

PAPER_SETTINGS = (
    *("players.grid=4", "curve_points=4", "metrics=[recommended]"),
    "methods=[moxi_fast,moxi_robust,smdl_fast,gradcam,fullgrad,controls]",
)
JOBS = ("default", "paper", "compare_methods", "explain")
PARTS = {
    "profiler": r"sitecustomize\.py",
    "imports": r"importlib\._bootstrap",
    "model": r"module\.py:_call_impl|torch/autograd/|models/model\.py:(encode|classify)",
    "imputation": r"linear_imputation\.py",
    "report": r"/report/|/figures/|matplotlib",
}
"""A stack belongs to the first part whose pattern it matches."""


def list_arguments(job: str, photos: Path, out: Path, uses_ray: bool) -> list[str]:
    """Return a job's module and its arguments."""
    settings = [f"cluster.actors={int(uses_ray)}", "cluster.threads=1"]
    if job in ("compare_methods", "explain"):
        return ["benchmarks.overhead.calls", job, str(photos), str(out), *settings]
    settings += PAPER_SETTINGS if job == "paper" else ()
    return ["pixel_quorum", "run", str(photos), f"model={MODEL}", f"out={out}", *settings]


def sum_parts(samples: Path) -> dict[str, float]:
    """Return the CPU seconds of each of `PARTS` in all processes."""
    seconds: dict[str, float] = defaultdict(float)
    for path in samples.iterdir():
        for line in path.read_text(encoding="utf-8").splitlines():
            for stack, stack_s in json.loads(line).items():
                part = next((x for x, pattern in PARTS.items() if re.search(pattern, stack)), "")
                seconds[part] += stack_s
    return {part: seconds[part] for part in PARTS}


def measure_job(job: str, files: list[Path], folder: Path, uses_ray: bool) -> str:
    """Run a job in a new folder, and describe its time."""
    photos, samples = folder / "photos", folder / "samples"
    photos.mkdir(parents=True)
    samples.mkdir()
    for number, file in enumerate(files):
        shutil.copy(file, photos / f"{number}.jpg")
    variables = {
        "PYTHONPATH": str(Path(__file__).parent),
        "STACK_SAMPLES": str(samples),
        "OMP_NUM_THREADS": "1",
    }
    arguments = list_arguments(job, photos, folder / "run", uses_ray)
    result = measure_command(ROOT, arguments, folder / "log.txt", variables=variables)
    seconds = sum_parts(samples)
    total_s = result["cpu_s"]["end"] - seconds.pop("profiler")
    seconds["rest"] = total_s - sum(seconds.values())
    parts = ", ".join(f"{part} {part_s:.1f}" for part, part_s in seconds.items())
    return (
        f"{job}, {len(files)} images: {total_s:.1f} CPU s ({parts}), "
        f"{1 - seconds['model'] / total_s:.0%} outside the model, {result['wall_s']['end']:.0f} s"
    )


def main() -> None:
    """Print one line for each job."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A folder with JPEG files below it.")
    parser.add_argument("out", type=Path, help="The folder for the runs, logs and samples.")
    parser.add_argument("--images", type=int, default=8)
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS)
    parser.add_argument("--ray", action="store_true", help="Compute in one worker of Ray.")
    options = parser.parse_args()
    files = sorted(path for path in options.data.rglob("*") if path.suffix.lower()[:3] == ".jp")
    files = files[:: len(files) // options.images][: options.images]
    for job in options.jobs:
        folder = options.out.resolve() / f"{job}-{options.images}"
        print(measure_job(job, files, folder, options.ray), flush=True)


if __name__ == "__main__":
    main()
