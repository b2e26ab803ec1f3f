"""The command line of the benchmark. Each checkout is measured in a process of its own."""

import argparse
from collections.abc import Mapping
from pathlib import Path

from benchmarks import gpu
from benchmarks.commands import call_in_checkout
from benchmarks.turns import restart_in_worker_environment

ROOT = Path(__file__).resolve().parents[2]
MODELS = {
    "vit_tiny": "model=vit_tiny_patch16_224 model.kwargs.img_size={pixels} masking=token_drop",
    "resnet18": "model=resnet18 masking=zero",
}
RATES = {"vit_tiny": 17_666, "resnet18": 13_537}
"""Images of 224 pixels per second on an RTX 4090 with mixed precision, from timm's results."""


def estimate_speed(
    costs: Mapping[str, float], rate: float, launch_us: float, cores: int
) -> dict[str, float]:
    """Return the lines of the table: the costs of one image, and the estimates for a card."""
    kernels_s = costs["operations"] * launch_us / 1e6
    host_s = costs["decoding_s"] + costs["search_s"] + costs["launches_s"] + kernels_s
    arithmetic_s = costs["passes"] / rate
    card_s = max(arithmetic_s, kernels_s)
    lines = {
        "most images in flight": costs["in_flight"],
        "calls": costs["calls"],
        "median rows of a call": costs["median_rows"],
        "tensor operations": costs["operations"],
        "waits for the device": costs["waits"],
        "arithmetic, in whole passes": costs["passes"],
        "host: decoding (ms)": 1e3 * costs["decoding_s"],
        "host: searches and engine (ms)": 1e3 * costs["search_s"],
        "host: launches (ms)": 1e3 * (costs["launches_s"] + kernels_s),
        "host: total (ms)": 1e3 * host_s,
        "images with the recorded orders (%)": 100 * costs["equal"],
        "largest difference of log-odds": costs["difference"],
        "the same for the estimates of probes": costs["probe_difference"],
        "estimate: arithmetic on the card (ms)": 1e3 * arithmetic_s,
    }
    for n_workers in sorted({1, cores}):
        image_s = max(card_s, host_s / n_workers)
        lines[f"estimate: images/s, workers={n_workers}"] = 1 / image_s
        lines[f"estimate: busy (%), workers={n_workers}"] = 100 * arithmetic_s / image_s
    return lines


def parse_options() -> argparse.Namespace:
    """Read the command line."""
    parser = argparse.ArgumentParser(
        description=gpu.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("model", choices=MODELS)
    parser.add_argument("--method", default="moxi_fast", help="A search of MoXI.")
    parser.add_argument("--grid", type=int, default=7, help="The patches along each side.")
    parser.add_argument("--pixels", type=int, default=112, help="The side of the input.")
    parser.add_argument("--images", type=int, default=500)
    parser.add_argument("--recorded", type=int, help="Record only so many images, and repeat them.")
    parser.add_argument("--stride", type=int, default=24, help="Compute one in so many calls.")
    parser.add_argument("--tokens", type=int, help="The tokens of a batch (default: a GPU's).")
    parser.add_argument("--real", action="store_true", help="Also run without the recording.")
    parser.add_argument("--baseline", type=Path, help="Another checkout to measure too.")
    parser.add_argument("--rate", type=float, help="The card's images/s (default: an RTX 4090).")
    parser.add_argument("--launch-us", type=float, default=5.0, help="The time of one launch.")
    parser.add_argument("--cores", type=int, default=8, help="The host's cores for the card.")
    parser.add_argument("--device", help="Measure this CUDA device instead of estimating.")
    parser.add_argument("--out", type=Path, default=Path("runs/gpu"), help="For the recordings.")
    return parser.parse_args()


def main() -> None:
    """Print a Markdown table with a column for each measurement."""
    options = parse_options()
    overrides = [
        *MODELS[options.model].format(pixels=options.pixels).split(),
        f"model.preprocessing.input_size=[3,{options.pixels},{options.pixels}]",
        f"dataset={options.data.resolve()}",
        f"dataset.limit={options.recorded or options.images}",
        f"methods=[{options.method}]",
        f"players.grid={options.grid}",
        "target=prediction",
    ]
    if options.device:
        speed, busy = call_in_checkout(
            ROOT, "benchmarks.gpu.replay:measure_on_gpu", overrides, options.device
        )
        print(f"One worker computes {speed:.1f} images/s, and keeps the card {busy:.0%} busy.")
        return
    case = f"{options.model}-{options.method}-grid{options.grid}-{options.pixels}"
    folder = options.out / options.data.resolve().name / case
    call_in_checkout(
        options.baseline or ROOT, "benchmarks.gpu.recording:record_images", overrides, folder
    )
    runs = {"replay": (ROOT, options.stride)}
    if options.real:
        runs["real run"] = (ROOT, 1)
    if options.baseline:
        runs["baseline"] = (options.baseline, options.stride)
    rate = options.rate or RATES[options.model]
    columns = []
    for checkout, stride in runs.values():
        arguments = (overrides, folder, options.images, stride, options.tokens)
        costs = call_in_checkout(checkout, "benchmarks.gpu.replay:replay_images", *arguments)
        columns.append(estimate_speed(costs, rate, options.launch_us, options.cores))
    print(f"| {case}, for each image | {' | '.join(runs)} |\n|---|{'---|' * len(runs)}")
    for name in columns[0]:
        print(f"| {name} | {' | '.join(f'{column[name]:.5g}' for column in columns)} |")


if __name__ == "__main__":
    restart_in_worker_environment()
    main()
