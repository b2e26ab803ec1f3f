"""Measure the CPU time of a further image of the default run, with a network that costs nothing.

    python -m benchmarks.host_time /data/imagenet-val --checkouts ../other-checkout

Each checkout computes two numbers of images in one process with one thread, and the difference is
divided by the further images. On a CPU, the time includes composing and imputing the masked images,
which a GPU would do itself.
"""

import argparse
import tempfile
from pathlib import Path

import torch

from benchmarks.speed.networks import free_network
from benchmarks.support.commands import ROOT, measure_command

SETTINGS = [
    *("model=module", "model.name=free_network.build", "plugins=[free_network]"),
    "model.output=softmax",
    "model.preprocessing={input_size:[3,14,14],mean:[0.5,0.5,0.5],std:[0.25,0.25,0.25]}",
    *("cluster.actors=0", "cluster.threads=1", "label_check=skip"),
    *("tracking=disabled", "report=false"),
]
LOGIT_SCALE = 8
"""With it, the random network is confident enough for the searches to take their usual steps."""


def measure_cpu_seconds(checkout: Path, data: Path, n_images: int) -> float:
    """Return the CPU time of a run in a new directory."""
    torch.manual_seed(0)
    weights = free_network.build().state_dict()
    weights["3.weight"] *= LOGIT_SCALE
    variables = {"PYTHONPATH": str(Path(free_network.__file__).parent)}
    with tempfile.TemporaryDirectory() as folder:
        torch.save(weights, f"{folder}/weights.pt")
        command = ["pixel_quorum", "run", str(data), *SETTINGS, f"dataset.limit={n_images}"]
        command += [f"model.weights={folder}/weights.pt", f"out={folder}/run"]
        result = measure_command(checkout, command, Path(folder, "log"), variables=variables)
    return result["cpu_s"]["end"]


def main() -> None:
    """Print the CPU time of a further image for each checkout."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("--images", type=int, nargs=2, default=[100, 500])
    parser.add_argument("--checkouts", type=Path, nargs="*", default=[], help="Further checkouts.")
    options = parser.parse_args()
    n_few, n_many = options.images
    for checkout in [ROOT, *(path.resolve() for path in options.checkouts)]:
        # The first run compiles the checkout's modules, and indexes the tars.
        _, few_s, many_s = (
            measure_cpu_seconds(checkout, options.data.resolve(), n) for n in (1, n_few, n_many)
        )
        print(f"{checkout}: {1000 * (many_s - few_s) / (n_many - n_few):.0f} ms for an image")


if __name__ == "__main__":
    main()
