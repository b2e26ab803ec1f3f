"""Run the command, and derive its warm rate from the progress that it records."""

import json
import runpy
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from pixel_quorum.runtime.run import progress
from pixel_quorum.runtime.run.session import PREVIEW_IMAGES

POLL_INTERVAL_S = 0.25


class RunRates(NamedTuple):
    """The speed of a warm run, and the time that it took to become warm."""

    passes_per_s: float
    images_per_s: float
    warm_after_s: float
    timed_s: float
    n_workers: int


def watch_run(arguments: Sequence[str], out: Path, seconds: float) -> RunRates:
    """Run `pixel-quorum run` in a new directory, and stop it once it was warm for some seconds."""
    command = [sys.executable, "-m", __spec__.name, "run", *arguments, f"out={out}"]
    started_at = time.monotonic()
    records: dict[float, dict[str, Any]] = {}
    warm_at = None
    with subprocess.Popen(command) as job:
        while job.poll() is None:
            time.sleep(POLL_INTERVAL_S)
            with suppress(FileNotFoundError):
                record = json.loads((out / progress.PROGRESS_FILE).read_bytes())
                if warm_at is None and _is_warm(record):
                    warm_at = time.monotonic()
                if warm_at is not None and record["done"] + record["in_flight"] < record["images"]:
                    records[record["seconds"]] = record
            if warm_at is not None and time.monotonic() - warm_at > seconds:
                job.send_signal(signal.SIGINT)
                break
    if warm_at is None or len(records) < 2:
        raise RuntimeError("The run has ended before it was warm. Give it more images.")
    times, last = list(records), records[max(records)]
    passes_per_s = np.polyfit(times, [x["spent"]["forwards"] for x in records.values()], 1)[0]
    images_per_s = passes_per_s * last["spent"]["images"] / last["spent"]["finished"]
    timed_s = times[-1] - times[0]
    return RunRates(passes_per_s, images_per_s, warm_at - started_at, timed_s, len(last["actors"]))


def _is_warm(record: dict[str, Any]) -> bool:
    have_started = all(actor["images"] for actor in record["actors"])
    n_done = record["done"] - PREVIEW_IMAGES
    return have_started and n_done >= record["in_flight"] > 0


if __name__ == "__main__":
    progress.FILE_INTERVAL_S = POLL_INTERVAL_S
    runpy.run_module("pixel_quorum", run_name="__main__")
