"""The command line of the benchmark."""

import argparse
import math
import tempfile
from pathlib import Path

import torch

from benchmarks import gpu
from benchmarks.gpu.bare_pass import measure_bare_rate
from benchmarks.gpu.peers import PEERS, measure_peer_rate
from benchmarks.gpu.watched_run import watch_run
from benchmarks.support.turns import describe_machine
from benchmarks.whole_job.peer import METHODS
from pixel_quorum.core.system.devices import choose_device

JOB_SETTINGS = {"default": [], "heatmaps": [f"methods=[{','.join(METHODS)}]", "metrics=[regions]"]}
JOB_SIDES = {"default": ["ours", "bare"], "heatmaps": ["ours", *PEERS]}
PEER_S = 10.0


def measure_side(side: str, options: argparse.Namespace, device: torch.device) -> float:
    """Return the passes per second for the default job, and the images per second otherwise."""
    if side == "bare":
        return measure_bare_rate(options.model, options.precision, device)
    if side in PEERS:
        seconds = min(PEER_S, options.seconds)
        return measure_peer_rate(side, options.data, options.model, device, seconds)
    settings = [f"model={options.model}", f"engine.precision={options.precision}", *options.set]
    with tempfile.TemporaryDirectory() as folder:
        arguments = [str(options.data), *JOB_SETTINGS[options.job], *settings]
        rates = watch_run(arguments, Path(folder, "run"), options.seconds)
    print(
        f"With {rates.n_workers} workers, the run was warm after {rates.warm_after_s:.0f} s. For "
        f"{rates.timed_s:.0f} s, it then computed {rates.images_per_s:.2f} images per second."
    )
    return rates.passes_per_s if options.job == "default" else rates.images_per_s


def main() -> None:
    """Print the rate of each side, and our rate as a multiple of it."""
    parser = argparse.ArgumentParser(
        description=gpu.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("--model", default="resnet18", help="A pretrained model of timm.")
    parser.add_argument("--precision", choices=["fp32", "mixed"], default="fp32")
    parser.add_argument("--job", choices=JOB_SETTINGS, default="default")
    parser.add_argument("--sides", nargs="+", choices=["ours", "bare", *PEERS])
    parser.add_argument("--seconds", type=float, default=math.inf, help="The time for each side.")
    parser.add_argument("--set", nargs="*", default=[], help="Further settings of our run.")
    options = parser.parse_args()
    device = torch.device(choose_device())
    unit = "passes" if options.job == "default" else "images"
    rates: dict[str, float] = {}
    for side in options.sides or JOB_SIDES[options.job]:
        rate = rates[side] = measure_side(side, options, device)
        is_compared = side != "ours" and "ours" in rates
        ratio = f", and ours is {rates['ours'] / rate:.2f} times that" if is_compared else ""
        print(f"{side}: {rate:.1f} {unit} per second{ratio}", flush=True)
    print(describe_machine(device))


if __name__ == "__main__":
    main()
