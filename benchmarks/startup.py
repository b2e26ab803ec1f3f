"""Measure the fixed cost of starting a command, in this checkout and optionally in another one.

    python -m benchmarks.startup
    python -m benchmarks.startup --against ../other-checkout

The run evaluates one demo image with four patches, so nearly all of its time goes into importing
libraries, starting Ray and loading ResNet-18. The checkouts take turns, and the first round is
discarded because it fills the caches.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

THIS_CHECKOUT = Path(__file__).resolve().parents[1]
COMMANDS = {
    "--help": ["evaluate", "--help"],
    "one image": [
        "evaluate",
        "dataset=demo",
        "dataset.limit=1",
        "players=patch2",
        "methods=[random_0]",
        "tracking=disabled",
    ],
}


def time_command(checkout: Path, arguments: Sequence[str], directory: str) -> float:
    """Run a job in a new process and measure its wall time.

    Args:
        checkout: The checkout whose code is run.
        arguments: The name of the job and its arguments.
        directory: The working directory of the process.

    Returns:
        The time in seconds.

    Raises:
        subprocess.CalledProcessError: If the job fails.
    """
    command = [sys.executable, "-m", "pixel_quorum", *arguments]
    environment = os.environ | {"PYTHONPATH": str(checkout)}
    environment.pop("PYTHONDONTWRITEBYTECODE", None)
    start = time.perf_counter()
    subprocess.run(command, cwd=directory, env=environment, check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - start


def main() -> None:
    """Print the median and the range of each command's wall time in each checkout."""
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--against", type=Path, help="Another checkout to measure in turns.")
    parser.add_argument("--repeats", type=int, default=3, help="The number of timed rounds.")
    options = parser.parse_args()
    checkouts = [THIS_CHECKOUT, *([options.against.resolve()] if options.against else [])]
    seconds: dict[tuple[str, Path], list[float]] = {}
    with tempfile.TemporaryDirectory() as directory:
        time_command(THIS_CHECKOUT, ["demo"], directory)
        for _ in range(1 + options.repeats):
            for name, arguments in COMMANDS.items():
                for checkout in checkouts:
                    out = tempfile.mkdtemp(dir=directory)
                    elapsed = time_command(checkout, [*arguments, f"out={out}"], directory)
                    seconds.setdefault((name, checkout), []).append(elapsed)
    for (name, checkout), (_, *timed) in seconds.items():
        median = statistics.median(timed)
        print(f"{name:10} {median:5.1f} s ({min(timed):.1f} to {max(timed):.1f})  {checkout}")


if __name__ == "__main__":
    main()
